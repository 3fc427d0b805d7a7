//! Translates one upstream into its clusters, its routes and its local listener.

use std::{collections::BTreeMap, sync::Arc};

use envoy_types::pb::envoy::config::{
    core::v3::TrafficDirection,
    listener::v3::{Filter, FilterChain},
};
use lictor_api::mesh::v1::Protocol;
use lictor_mesh::proxy::{Entrance, ListenAddress, Upstream};

use crate::{
    cluster::UpstreamCluster,
    listener::{
        Settings, bind_address, grpc_metrics, http_manager_filter, listener, named_routes,
        tcp_proxy_filter,
    },
    message::unix_address,
    resource::{Group, Kind, Renewal, Resource},
    retries, routes,
};

pub(crate) fn translate(id: &str, upstream: &Upstream, settings: &Settings) -> Group {
    let (mut group, resolved) = (Group::for_upstream(&upstream.service), &*upstream.resolved);
    let splits = resolved.routes.iter().flat_map(|route| &route.splits);
    let mut protocols = BTreeMap::from_iter(splits.map(|it| (it.cluster.as_str(), it.protocol())));
    if resolved.routes.is_empty() {
        protocols.insert("", Protocol::Tcp);
    }
    for (target, protocol) in protocols {
        let cluster = resolved.others.get(target).unwrap_or(&resolved.own);
        if let Some(reason) = &cluster.rejection {
            group.report(format!("the upstream {id:?} cannot be used: {reason}"));
        }
        let (name, Settings { trust_domain, datacenter, anchors, features, .. }) =
            (cluster_name(id, target), settings);
        UpstreamCluster {
            name,
            upstream,
            cluster,
            protocol,
            trust_domain,
            datacenter,
            anchors,
            features: *features,
        }
        .translate(&mut group);
    }
    let mut dependents = Vec::new();
    if !resolved.routes.is_empty() {
        let translated = routes::translate(id, &resolved.routes, |it| cluster_name(id, it));
        group.add(routes::resource(&translated));
        if resolved.routes.iter().any(routes::has_conflicting_hash_policies) {
            group.report_ignored(format!(
                "Envoy applies the hash policies of one split of {id:?} to all splits; give their resolvers the same policies"
            ));
        }
        dependents.push((Kind::Routes, id.to_owned()));
    }
    if let Entrance::Listener { address, .. } = &upstream.entrance {
        let resource = settings.listener_resource(|settings| {
            let filters = vec![filter(id, upstream, settings)];
            let (name, address) = match address {
                ListenAddress::Tcp { host, port } => (id.to_owned(), bind_address(host, *port)),
                ListenAddress::Unix { path, mode } => {
                    (format!("{id}:mode={mode:o}"), unix_address(path, *mode))
                }
            };
            let chains = vec![proto!(FilterChain { filters })];
            listener(&name, address, TrafficDirection::Outbound, chains)
        });
        let renewal = match address {
            ListenAddress::Tcp { .. } => None,
            ListenAddress::Unix { path, .. } => {
                Some(Arc::new(Renewal::SocketMode { id: id.to_owned(), path: path.clone() }))
            }
        };
        group.add(Resource { dependents, renewal, ..resource });
    }
    group
}

/// Returns the filter that forwards a connection or its requests to the upstream.
pub(crate) fn filter(id: &str, upstream: &Upstream, settings: &Settings) -> Filter {
    let datacenter = Some(&upstream.settings.datacenter).filter(|it| !it.is_empty());
    // COMPAT: dashboards for Consul find the upstream in this form of the name.
    let stat_prefix = format!(
        "upstream.{}.default.default.{}",
        upstream.service,
        datacenter.unwrap_or(&settings.datacenter)
    );
    match upstream.resolved.routes.is_empty() {
        true => tcp_proxy_filter(retries::for_connections(
            settings.tcp_proxy(&stat_prefix, id),
            settings.features,
        )),
        false => {
            let mut splits = upstream.resolved.routes.iter().flat_map(|route| &route.splits);
            let filters = Vec::from_iter(splits.find_map(|it| grpc_metrics(it.protocol())));
            http_manager_filter(settings.http_manager(&stat_prefix, named_routes(id), filters))
        }
    }
}

fn cluster_name(id: &str, target: &str) -> String {
    if target.is_empty() { id.to_owned() } else { format!("{id}/{target}") }
}
