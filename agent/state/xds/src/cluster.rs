//! Translates the clusters of upstreams, and builds clusters for fixed addresses.

use std::{collections::HashMap, time::Duration};

use envoy_types::pb::{
    envoy::{
        config::{
            cluster::v3::{
                self as envoy, CircuitBreakers,
                circuit_breakers::{Thresholds, thresholds::RetryBudget},
                cluster::{
                    ClusterDiscoveryType, CommonLbConfig, DiscoveryType, DnsLookupFamily,
                    EdsClusterConfig, LbConfig, LbPolicy, LeastRequestLbConfig, RingHashLbConfig,
                    SlowStartConfig,
                },
            },
            core::v3::{
                self as core, Address, Http1ProtocolOptions, Http2ProtocolOptions, Metadata,
                address,
            },
            endpoint::v3::{ClusterLoadAssignment, LocalityLbEndpoints},
        },
        extensions::filters::{
            http::upstream_codec::v3::UpstreamCodec,
            network::http_connection_manager::v3::{HttpFilter, http_filter::ConfigType},
        },
        extensions::upstreams::http::v3::{
            HttpProtocolOptions,
            http_protocol_options::{
                ExplicitHttpConfig, UpstreamProtocolOptions, explicit_http_config::ProtocolConfig,
            },
        },
        r#type::v3::Percent,
    },
    google::protobuf::{Any, BoolValue, Struct, UInt64Value},
};
use lictor_api::{
    mesh::{
        DEFAULT_EJECTION_TIME, SLOW_START_TIME,
        v1::{self, Protocol, load_balancer::Policy},
    },
    peer_name,
};
use lictor_mesh::{
    proxy::{Cluster, ClusterLimits, Upstream},
    remote::RemoteProblem,
    server_name::{peer_server_name, server_name},
};
use prost::{Message as _, Name as _};

use crate::{
    anchors::Anchors,
    endpoints,
    message::{duration, from_stream, is_ip, number, pack, positive},
    request::Features,
    resource::{Content, Group, Kind, Resource},
};

/// The default of lictor's sidecar for connections and requests. Envoy's own default is 1,024.
const DEFAULT_LIMIT: u32 = 10_000;
/// Retries that may run at once, even if they exceed 20% of the active requests.
const MIN_CONCURRENT_RETRIES: u32 = 10;
/// Interval at which Envoy restores endpoints whose ejection has ended.
const EJECTION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Outlasts the retries of a refused connection. It does not grow, because Envoy cannot see that an
/// ejected endpoint has recovered.
const TCP_EJECTION_TIME: Duration = Duration::from_millis(500);
/// How long Envoy reuses an HTTP connection through a mesh gateway. The gateway may have selected
/// its instance just before it learned of a change.
const GATEWAY_CONNECTION_LIFETIME: Duration = Duration::from_secs(10);

/// One cluster of an upstream.
pub(crate) struct UpstreamCluster<'a> {
    pub(crate) name: String,
    pub(crate) upstream: &'a Upstream,
    pub(crate) cluster: &'a Cluster,
    pub(crate) protocol: Protocol,
    pub(crate) trust_domain: &'a str,
    pub(crate) datacenter: &'a str,
    pub(crate) anchors: &'a Anchors,
    pub(crate) features: Features,
}

impl UpstreamCluster<'_> {
    /// Adds the cluster and its endpoints to `group`.
    pub(crate) fn translate(&self, group: &mut Group) {
        let mut message = self.without_endpoints();
        self.limit_reuse_through_mesh_gateways(&mut message);
        let mut dependents = Vec::new();
        if endpoints::has_host_names(self.cluster) {
            resolve_host_names(&mut message);
            message.load_assignment = Some(endpoints::assignment(&self.name, self.cluster));
        } else {
            // The endpoints select the cluster's TLS settings. With a name for each version of the
            // cluster, the old version never gets the endpoints of the new one.
            let version = Content::new(message.encode_to_vec()).version;
            let name = format!("{}#{version}", self.name);
            let bytes = endpoints::encode_assignment(&name, self.cluster);
            group.add(Resource::new(Kind::Endpoints, &name, bytes));
            dependents.push((Kind::Endpoints, name.clone()));
            message.cluster_discovery_type = discovery(DiscoveryType::Eds);
            message.eds_cluster_config =
                Some(proto!(EdsClusterConfig { eds_config: from_stream(), service_name: name }));
        }
        let mut resource = Resource { dependents, ..resource(&message) };
        // After a restart, a server may not know a remote target whose endpoints Envoy still has.
        if self.cluster.endpoints.is_empty() {
            resource.kept_versions = self.cluster.pending_targets.iter().map(version_end).collect();
        } else if let Some(target) = &self.cluster.active_target {
            resource.content.version.push_str(&version_end(target));
            // Envoy does not fail over by itself, so it waits only for the server's first attempt.
            let preferred =
                self.cluster.pending_targets.iter().zip(&self.cluster.preferred_pending);
            let loading = preferred.filter(|(_, problem)| **problem == RemoteProblem::Loading);
            resource.kept_versions = loading.map(|(target, _)| version_end(target)).collect();
        }
        group.add(resource);
    }

    fn without_endpoints(&self) -> envoy::Cluster {
        let limits = &self.upstream.settings.limits;
        let (default_socket, transport_socket_matches) =
            endpoints::transport_sockets(self.cluster, self.anchors);
        let (policy, lb_config) =
            load_balancer(self.cluster.load_balancer.unwrap_or_default(), self.ejects_one());
        let timeout = self.upstream.connect_timeout(self.cluster);
        proto!(envoy::Cluster {
            alt_stat_name: self.metrics_name(),
            transport_socket: Some(default_socket),
            transport_socket_matches,
            lb_policy: policy.into(),
            lb_config,
            common_lb_config: Some(proto!(CommonLbConfig {
                // Any positive value makes Envoy use all endpoints once all are ejected.
                healthy_panic_threshold: Some(proto!(Percent {
                    value: if self.ejects_for_retries() || self.ejects_one() { 1.0 } else { 0.0 },
                })),
                // Otherwise an endpoint that is ejected again gets calls for another second.
                update_merge_window: duration(Duration::ZERO)
            })),
            circuit_breakers: circuit_breakers(Some(limits)),
            outlier_detection: Some(self.outlier_detection()),
            ..base(&self.name, self.protocol, timeout)
        })
    }

    /// Envoy retries a TCP connection at any endpoint, so only an ejection avoids the failed one.
    /// For HTTP, a single server error would eject an endpoint too.
    fn ejects_for_retries(&self) -> bool {
        self.protocol == Protocol::Tcp && self.upstream.settings.limits.outlier_detection.is_none()
    }

    /// Returns whether server errors can eject one endpoint of any number. The only endpoint of a
    /// target must not hand its calls to a failover target.
    fn ejects_one(&self) -> bool {
        let written = self.upstream.settings.limits.outlier_detection.as_ref();
        let is_before_failover =
            self.cluster.endpoints.len() == 1 && self.cluster.backup_target.is_some();
        self.features.single_ejection
            && self.protocol != Protocol::Tcp
            && written.is_none_or(|settings| settings.max_ejection_percent != Some(0))
            && !is_before_failover
    }

    fn outlier_detection(&self) -> envoy::OutlierDetection {
        let mut configured = outlier_detection(&self.upstream.settings.limits);
        configured.always_eject_one_host =
            self.ejects_one().then(|| proto!(BoolValue { value: true }));
        if !self.ejects_for_retries() {
            return configured;
        }
        proto!(envoy::OutlierDetection {
            consecutive_5xx: number(1),
            base_ejection_time: duration(TCP_EJECTION_TIME),
            max_ejection_time: duration(TCP_EJECTION_TIME),
            interval: duration(TCP_EJECTION_TIME),
            // With a lower limit, a recovered endpoint could take the place of a failed one.
            max_ejection_percent: number(100),
            ..configured
        })
    }

    /// A pooled connection through a mesh gateway ends at one instance, whatever its later health.
    fn limit_reuse_through_mesh_gateways(&self, message: &mut envoy::Cluster) {
        let [primary, backup] = [&self.cluster.endpoints, &self.cluster.backup_endpoints]
            .map(|list| list.first()?.gateway.as_ref().filter(|hop| hop.backend_count > 0));
        if self.protocol == Protocol::Tcp || primary.or(backup).is_none() {
            return;
        }
        message.typed_extension_protocol_options =
            http_options(self.protocol, Some(GATEWAY_CONNECTION_LIFETIME));
        // Envoy drains the pools of a changed cluster.
        message.metadata = primary.map(|hop| {
            let key = format!("lictor.backends.{:x}", hop.backend_hash);
            proto!(Metadata { filter_metadata: [(key, Struct::default())].into() })
        });
    }

    /// COMPAT: dashboards for Consul find the destination in this form of the name.
    fn metrics_name(&self) -> String {
        let target = self.cluster.active_target.as_ref();
        let service = target.map_or(&self.upstream.service, |it| &it.service);
        let datacenter = target.map(|it| it.datacenter.as_str()).filter(|it| !it.is_empty());
        if let Some(peer) = datacenter.and_then(peer_name::of_location) {
            return peer_server_name(service, peer, self.trust_domain);
        }
        let subset = target.map_or("", |it| &it.subset);
        server_name(service, subset, datacenter.unwrap_or(self.datacenter), self.trust_domain)
    }
}

/// Returns a cluster with one address, and without TLS.
pub(crate) fn fixed(
    name: &str,
    address: Address,
    protocol: Protocol,
    connect_timeout: Duration,
) -> envoy::Cluster {
    let mut cluster = base(name, protocol, connect_timeout);
    if matches!(&address.address, Some(address::Address::SocketAddress(it)) if !is_ip(&it.address))
    {
        resolve_host_names(&mut cluster);
    }
    let lb_endpoints = vec![endpoints::endpoint_at(address)];
    cluster.load_assignment = Some(proto!(ClusterLoadAssignment {
        cluster_name: name.to_owned(),
        endpoints: vec![proto!(LocalityLbEndpoints { lb_endpoints })]
    }));
    cluster
}

/// Returns a cluster that connects to the address which the application dialed.
pub(crate) fn original_destination(name: &str, connect_timeout: Duration) -> envoy::Cluster {
    proto!(envoy::Cluster {
        cluster_discovery_type: discovery(DiscoveryType::OriginalDst),
        lb_policy: LbPolicy::ClusterProvided.into(),
        ..base(name, Protocol::Tcp, connect_timeout)
    })
}

pub(crate) fn resource(cluster: &envoy::Cluster) -> Resource {
    Resource::new(Kind::Cluster, &cluster.name, cluster.encode_to_vec())
}

fn base(name: &str, protocol: Protocol, connect_timeout: Duration) -> envoy::Cluster {
    proto!(envoy::Cluster {
        name: name.to_owned(),
        // Envoy rejects a timeout of zero.
        connect_timeout: duration(connect_timeout.max(Duration::from_millis(1))),
        circuit_breakers: circuit_breakers(None),
        typed_extension_protocol_options: http_options(protocol, None)
    })
}

fn http_options(protocol: Protocol, lifetime: Option<Duration>) -> HashMap<String, Any> {
    let config = match protocol {
        Protocol::Http2 | Protocol::Grpc => {
            ProtocolConfig::Http2ProtocolOptions(Http2ProtocolOptions::default())
        }
        _ if lifetime.is_none() => return HashMap::new(),
        _ => ProtocolConfig::HttpProtocolOptions(Http1ProtocolOptions::default()),
    };
    let common_http_protocol_options = lifetime.map(|lifetime| {
        proto!(core::HttpProtocolOptions { max_connection_duration: duration(lifetime) })
    });
    pack_http_options(config, proto!(HttpProtocolOptions { common_http_protocol_options }))
}

/// Makes an HTTP/1.1 cluster pass its requests and responses through `filter`.
pub(crate) fn set_http_filter(cluster: &mut envoy::Cluster, name: &str, filter: Any) {
    let filters = [(name, filter), ("codec", pack(UpstreamCodec::default()))];
    let filters = filters.map(|(name, config)| {
        proto!(HttpFilter {
            name: name.to_owned(),
            config_type: Some(ConfigType::TypedConfig(config))
        })
    });
    cluster.typed_extension_protocol_options = pack_http_options(
        ProtocolConfig::HttpProtocolOptions(Http1ProtocolOptions::default()),
        proto!(HttpProtocolOptions { http_filters: filters.into() }),
    );
}

fn pack_http_options(
    config: ProtocolConfig,
    mut options: HttpProtocolOptions,
) -> HashMap<String, Any> {
    let explicit = proto!(ExplicitHttpConfig { protocol_config: Some(config) });
    options.upstream_protocol_options = Some(UpstreamProtocolOptions::ExplicitHttpConfig(explicit));
    HashMap::from([(HttpProtocolOptions::full_name(), pack(options))])
}

fn discovery(kind: DiscoveryType) -> Option<ClusterDiscoveryType> {
    Some(ClusterDiscoveryType::Type(kind.into()))
}

/// Keeps the addresses of a [`fixed`] cluster while its host name has none.
pub(crate) fn keep_last_addresses(cluster: &mut envoy::Cluster) {
    if cluster.cluster_discovery_type == discovery(DiscoveryType::StrictDns) {
        cluster.cluster_discovery_type = discovery(DiscoveryType::LogicalDns);
    }
}

fn resolve_host_names(cluster: &mut envoy::Cluster) {
    cluster.cluster_discovery_type = discovery(DiscoveryType::StrictDns);
    cluster.dns_lookup_family = DnsLookupFamily::V4Preferred.into();
}

/// Returns the end of a cluster's version, which names the target of its endpoints.
fn version_end(target: &v1::ServiceSubset) -> String {
    format!("@{}/{}/{}", target.datacenter, target.service, target.subset)
}

fn circuit_breakers(limits: Option<&ClusterLimits>) -> Option<CircuitBreakers> {
    let or_default = |limit: Option<u32>| number(limit.unwrap_or(DEFAULT_LIMIT));
    let min_retry_concurrency = number(MIN_CONCURRENT_RETRIES);
    let thresholds = proto!(Thresholds {
        max_connections: or_default(limits.and_then(|it| it.max_connections)),
        max_requests: or_default(limits.and_then(|it| it.max_concurrent_requests)),
        max_pending_requests: limits.and_then(|it| number(it.max_pending_requests?)),
        retry_budget: Some(proto!(RetryBudget { min_retry_concurrency }))
    });
    Some(proto!(CircuitBreakers { thresholds: vec![thresholds] }))
}

fn outlier_detection(limits: &ClusterLimits) -> envoy::OutlierDetection {
    let settings = limits.outlier_detection.as_ref();
    let ejection_time = settings.map(|it| it.base_ejection_time).filter(|it| !it.is_zero());
    proto!(envoy::OutlierDetection {
        consecutive_5xx: settings.and_then(|it| positive(it.max_failures)),
        base_ejection_time: duration(ejection_time.unwrap_or(DEFAULT_EJECTION_TIME)),
        max_ejection_time: ejection_time.map_or(duration(DEFAULT_EJECTION_TIME), |_| None),
        max_ejection_percent: settings.and_then(|it| number(it.max_ejection_percent?)),
        enforcing_consecutive_5xx: settings.and_then(|it| number(it.enforcing_percent?)),
        enforcing_success_rate: number(0),
        interval: duration(EJECTION_CHECK_INTERVAL)
    })
}

/// Without an ejection, least requests would prefer an endpoint that fails at once.
fn load_balancer(balancer: v1::LoadBalancer, can_eject: bool) -> (LbPolicy, Option<LbConfig>) {
    let size = |value: u64| (value > 0).then_some(proto!(UInt64Value { value }));
    match balancer.policy() {
        Policy::Default if can_eject => {
            let slow_start =
                proto!(SlowStartConfig { slow_start_window: duration(SLOW_START_TIME) });
            let config = proto!(LeastRequestLbConfig { slow_start_config: Some(slow_start) });
            (LbPolicy::LeastRequest, Some(LbConfig::LeastRequestLbConfig(config)))
        }
        Policy::Default | Policy::RoundRobin => (LbPolicy::RoundRobin, None),
        Policy::Random => (LbPolicy::Random, None),
        Policy::Maglev => (LbPolicy::Maglev, None),
        Policy::LeastRequest => {
            // Envoy compares at least two endpoints.
            let choice_count = number(balancer.choice_count.max(2));
            let config = proto!(LeastRequestLbConfig { choice_count });
            (LbPolicy::LeastRequest, Some(LbConfig::LeastRequestLbConfig(config)))
        }
        Policy::RingHash => {
            let config = proto!(RingHashLbConfig {
                minimum_ring_size: size(balancer.min_ring_size),
                maximum_ring_size: size(balancer.max_ring_size)
            });
            (LbPolicy::RingHash, Some(LbConfig::RingHashLbConfig(config)))
        }
    }
}
