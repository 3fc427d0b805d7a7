//! Plays Kubernetes and the operator for [`Caller::Pod`], which has a transparent proxy.
//!
//! The pod calls Kubernetes Services whose endpoints are the primary's instances. Each service has
//! one Service for all instances and one for each version.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use harness::{Family, Machine, binary::binary};
use lictor_api::{
    mesh::v1,
    types::{
        gateway_api::{
            BackendReference, Encoded, ObjectName, Record, RecordChanges, RecordKey, RecordKind,
            RecordUpdate, RouteRecord, RouteRule, ServiceParent,
        },
        kubernetes::PortProtocol,
    },
};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{
    catalog,
    deployment::{Deployment, put},
    model::Model,
    registration::Registration,
    topology::{Caller, Dc, Instance, Node, Part, Protocol, Service, Version},
};
pub(super) use crate::pod_api_server::{NAMESPACE, POD_NAME};
use crate::{federation::wait_for, pod_api_server};

pub(super) const CLUSTER: &str = "east";
/// Only the connections from this address are redirected, and so the sidecar's are not.
pub(super) const SOURCE_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const ROOTS_FILE: &str = "pod-roots.pem";
const PORT: u16 = 80;
const VERSIONS: [Version; 2] = [Version::V1, Version::V2];

pub(super) fn address_of(family: Family, service: Service) -> SocketAddr {
    (family.address(cluster_ip(service, None)), PORT).into()
}

fn cluster_ip(service: Service, version: Option<Version>) -> Ipv4Addr {
    Ipv4Addr::new(10, 96, service as u8, version.map_or(1, |it| 2 + it as u8))
}

fn service_name(service: Service, version: Option<Version>) -> ObjectName {
    let suffix = version.map(|it| format!("-{}", it.name())).unwrap_or_default();
    let name = format!("{service:?}{suffix}").to_lowercase();
    ObjectName { namespace: NAMESPACE.to_owned(), name }
}

pub(super) fn route_name(service: Service) -> String {
    format!("{}-canary", service_name(service, None).name)
}

pub(super) fn api_server_address(family: Family) -> SocketAddr {
    SocketAddr::new(family.address(pod_api_server::MODEL_ADDRESS), 6443)
}

/// The server ends with its machine.
pub(super) fn start_api_server(machine: &Machine) {
    let listener =
        machine.local().run(TcpListener::bind(api_server_address(machine.family()))).unwrap();
    machine.local().spawn(pod_api_server::serve(listener, machine.dir().join(ROOTS_FILE)));
}

/// Registers the pod with an identity, but without an instance, and redirects its connections.
pub(super) fn register(mesh: &Deployment) {
    let machine = mesh.machine(Node::Callers(Dc::Dc1));
    let proxy = Registration::of(Part::POD);
    let request = json!({
        "Node": "worker", "Address": machine.ip(),
        "NodeMeta": {"synthetic-node": "true", "k8s-cluster": CLUSTER},
        "Service": {
            "ID": proxy.id, "Service": format!("{}-sidecar-proxy", proxy.service),
            "Kind": "connect-proxy", "Port": proxy.public_port(),
            "Meta": {
                "managed-by": "lictor-operator", "pod-uid": POD_NAME, "pod-name": POD_NAME,
                "k8s-namespace": NAMESPACE, "k8s-cluster": CLUSTER,
            },
            "Proxy": {
                "DestinationServiceName": proxy.service, "Mode": "transparent",
                "Config": {"lictor_pod": {"transparent": true, "node": "worker"}},
            },
        },
    });
    let claim = format!("/v1/internal/claims/{}", proxy.service);
    put(machine, &claim, &json!({"Namespace": NAMESPACE}));
    put(machine, "/v1/catalog/register", &request);
    let family = machine.family();
    let (ip, source) = (family.nft_name(), family.address(SOURCE_ADDRESS));
    let services = family.network(Ipv4Addr::new(10, 96, 0, 0), 16);
    // A deprecated address is never the default source.
    let output = machine.sh(&format!(
        "ip address add {source} dev lo preferred_lft 0 && ip route add local {services} dev lo && \
         nft 'add table {ip} pod; \
         add chain {ip} pod output {{ type nat hook output priority -100; }}; \
         add rule {ip} pod output {ip} saddr {source} {ip} daddr {services} tcp dport {PORT} \
         redirect to :15001'"
    ));
    assert!(output.status.success(), "{output:?}");
}

/// Also writes the pod's token.
pub(super) fn sidecar_command(mesh: &Deployment) -> String {
    let directory = mesh.machine(Node::Callers(Dc::Dc1)).dir();
    let [roots, token_file] = [ROOTS_FILE, "pod.token"].map(|it| directory.join(it));
    fs::write(&token_file, pod_api_server::token()).unwrap();
    let servers = Dc::Dc1.servers().map(|it| format!("https://{}", mesh.machine(it).socket(8503)));
    format!(
        "'{}' --server {} --server-name server.dc1.consul --roots-file '{}' --token-file '{}' \
         --service {POD_NAME}",
        binary("lictor-sidecar").display(),
        servers.join(","),
        roots.display(),
        token_file.display()
    )
}

/// Updates the endpoints after an operation. An instance becomes ready only after its checks pass.
pub(super) fn follow_health(mesh: &Deployment, before: &Model, after: &Model) {
    let instances = Caller::Pod.upstreams().flat_map(|(service, dc)| service.instances(dc));
    let state = |model: &Model, it: Instance| (model.instances.contains(&it), model.is_healthy(it));
    let changed = Vec::from_iter(instances.filter(|it| state(before, *it) != state(after, *it)));
    if changed.iter().any(|it| after.is_healthy(*it)) {
        wait_for("passing checks", || catalog::compare(mesh, after));
    }
    if !changed.is_empty() {
        write_services(mesh, after);
    }
}

pub(super) fn write_services(mesh: &Deployment, model: &Model) {
    let (mut updated, family) = (Vec::new(), mesh.server(model, Dc::Dc1).family());
    for (service, dc) in Caller::Pod.upstreams() {
        for version in [None].into_iter().chain(VERSIONS.map(Some)) {
            let selected = service.instances(dc).into_iter();
            let (present, absent): (Vec<_>, Vec<_>) = selected
                .filter(|it| version.is_none_or(|version| version == it.version()))
                .partition(|it| model.instances.contains(it));
            let slice = |it: Instance| endpoint_slice(mesh.machine(it.node()), model, it);
            let alias = alias(model, service).filter(|_| version.is_none());
            let protocol = alias.as_ref().map(|_| PortProtocol::Http);
            let route = json!({
                "Namespace": NAMESPACE, "Name": service_name(service, version).name,
                "MeshService": if version.is_none() { service.name() } else { "" },
                "OwnService": alias.unwrap_or_default(),
                "ClusterIPs": [family.address(cluster_ip(service, version))],
                "Ports": [{"Port": PORT, "Protocol": protocol}],
                "Slices": Value::from_iter(present.into_iter().map(slice)),
            });
            let removed = Vec::from_iter(absent.iter().map(Instance::to_string));
            updated.push(json!({"Route": route, "RemovedSlices": removed}));
        }
    }
    let changes = json!({"Cluster": CLUSTER, "Updated": updated});
    put(mesh.server(model, Dc::Dc1), "/v1/internal/service-routes", &changes);
}

/// Returns the mesh name of the service's Kubernetes Service, if it differs from that of the pods.
fn alias(model: &Model, service: Service) -> Option<String> {
    model.config.renamed_services.contains(&service).then(|| format!("front-{}", service.name()))
}

/// Each instance has its own target port, and therefore its own slice.
fn endpoint_slice(machine: &Machine, model: &Model, instance: Instance) -> Value {
    let proxy = json!({
        "Service": instance.0.name(), "Address": machine.ip(), "DefaultPort": instance.port(),
        "Port": Registration::of(Part::Sidecar(instance)).public_port(),
        "SelectedBy": Vec::from_iter(alias(model, instance.0)),
    });
    let state = if model.is_healthy(instance) { "ready" } else { "not-ready" };
    json!({
        "Name": instance.to_string(), "Ports": [{"Port": instance.port()}],
        "Endpoints": [{"Address": machine.ip(), "State": state, "Proxies": [proxy]}],
    })
}

/// Stores or removes the HTTPRoute or GRPCRoute of a service.
pub(super) fn write_route(mesh: &Deployment, model: &Model, service: Service) {
    let (kind, protocol) = match service.protocol() {
        Protocol::Grpc => (RecordKind::GrpcRoute, PortProtocol::Grpc),
        _ => (RecordKind::HttpRoute, PortProtocol::Http),
    };
    let name = ObjectName { namespace: NAMESPACE.to_owned(), name: route_name(service) };
    let key = RecordKey { kind, name };
    let mut changes = RecordChanges { cluster: CLUSTER.to_owned(), ..RecordChanges::default() };
    match model.config.attached_routes.get(&service) {
        Some(percent) => {
            let record = Arc::new(Record::Route(route_record(service, protocol, *percent)));
            changes.updated.push(RecordUpdate { key, digest: percent.to_string(), record });
        }
        None => changes.removed.push(key),
    }
    put(mesh.server(model, Dc::Dc1), "/v1/internal/gateway-records", &json!(changes));
}

fn route_record(service: Service, protocol: PortProtocol, percent: u8) -> RouteRecord {
    let backends = VERSIONS.map(|it| BackendReference {
        tls: None,
        service: service_name(service, Some(it)),
        port: PORT,
        protocol,
    });
    // A copy to the split's own backend fails only with its original, so no diagnosis changes.
    let mirror =
        |backend| v1::RequestMirror { backend, numerator: 1, denominator: 2, ..<_>::default() };
    let split = |(backend, weight): (&BackendReference, u8)| v1::GatewaySplit {
        backend: backend.id(),
        mirrors: vec![mirror(backend.id())],
        weight: weight.into(),
        ..<_>::default()
    };
    let splits = backends.iter().zip([percent, 100 - percent]).map(split).collect();
    let name = format!("{}.{NAMESPACE}/1", route_name(service));
    let actions = Encoded(v1::GatewayRoute { name, splits, ..<_>::default() });
    RouteRecord {
        rules: vec![RouteRule { matches: vec![Encoded::default()], actions, ..<_>::default() }],
        backends: backends.into(),
        services: vec![ServiceParent { service: service_name(service, None), port: PORT }],
        ..RouteRecord::default()
    }
}
