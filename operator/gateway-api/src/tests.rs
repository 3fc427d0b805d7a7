//! Translates small clusters that are written in YAML.

mod backends;
mod edits;
mod gateways;
mod limits;
mod listener_sets;
mod mirrors;
mod parents;
mod policies;
mod rules;
mod services;
mod statuses;
mod tls_backends;
mod tls_listeners;

use std::{collections::BTreeMap, sync::Arc};

use lictor_api::types::gateway_api::{
    CertificateRecord, GatewayRecord, ListenerRecord, Record, RecordKey, RecordKind, RecordUpdate,
    RouteRecord,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{
    BackendService, Documents, Inputs, ObjectMap, Outputs, Route, ServiceConflicts, WorkloadState,
    names::object_name,
    objects::{
        BackendTlsPolicy, Condition, Gateway, GatewayClass, GatewayStatus, ListenerSet,
        ReferenceGrant, new_class,
    },
    translate,
};

const HTTP: &str = "{name: http, port: 80, protocol: HTTP}";
const TO_WEB: &str = "backendRefs: [{name: web, port: 80}]";

/// Objects are named `NAMESPACE/NAME`, or `NAME` in the namespace `shop`. Each is newer than the
/// one before.
#[derive(Default)]
struct Cluster {
    clock: i64,
    classes: ObjectMap<GatewayClass>,
    gateways: ObjectMap<Gateway>,
    listener_sets: ObjectMap<ListenerSet>,
    http_routes: ObjectMap<Route>,
    grpc_routes: ObjectMap<Route>,
    tcp_routes: ObjectMap<Route>,
    tls_routes: ObjectMap<Route>,
    grants: ObjectMap<ReferenceGrant>,
    tls_policies: ObjectMap<BackendTlsPolicy>,
    access_policies: ObjectMap<crate::Policy>,
    services: ObjectMap<BackendService>,
    namespace_labels: ObjectMap<BTreeMap<String, String>>,
    certificates: Documents,
    ca_bundles: Documents,
    workloads: ObjectMap<WorkloadState>,
    server_problem: Option<&'static str>,
    has_old_servers: bool,
    service_conflicts: Option<ServiceConflicts>,
}

impl Cluster {
    /// Returns a cluster with the Service `web` and the ready Gateway `edge`.
    fn with_listeners(listeners: &str) -> Self {
        let mut cluster = Self::default();
        let class = new_class("lictor", "gateway.networking.k8s.io/v1");
        cluster.classes.insert(key("/lictor"), class);
        cluster.add_gateway("edge", &format!("listeners: [{listeners}]"));
        cluster.add_service("web", "ports: [{port: 80}]");
        let ready = WorkloadState {
            addresses: vec!["192.0.2.1".to_owned()],
            name: Some("edge".to_owned()),
            ..<_>::default()
        };
        cluster.workloads.insert(key("edge"), ready);
        cluster
    }

    /// `spec` is the content of a YAML flow mapping.
    fn object<T: DeserializeOwned>(&mut self, name: &str, spec: &str) -> T {
        self.clock += 1;
        let (namespace, name) = key(name);
        let created = k8s_openapi::jiff::Timestamp::from_second(self.clock).unwrap().to_string();
        let metadata = json!({
            "namespace": namespace, "name": name, "generation": 3, "creationTimestamp": created,
        });
        let spec: Value = yaml(&format!("{{{spec}}}"));
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    }

    fn add_gateway(&mut self, name: &str, spec: &str) {
        let gateway = self.object(name, &format!("gatewayClassName: lictor, {spec}"));
        self.gateways.insert(key(name), gateway);
    }

    fn add_service(&mut self, name: &str, spec: &str) {
        let service = BackendService::of(self.object(name, spec));
        self.services.insert(key(name), service);
    }

    fn add_grant(&mut self, name: &str, from_kind: &str, to: &str) {
        let from = format!("group: gateway.networking.k8s.io, kind: {from_kind}, namespace: shop");
        let grant = self.object(name, &format!("from: [{{{from}}}], to: [{{group: '', {to}}}]"));
        self.grants.insert(key(name), grant);
    }

    fn add_certificate(&mut self, name: &str, bytes: usize) {
        let record = CertificateRecord { certificate: "c".repeat(bytes), private_key: "k".into() };
        self.certificates.insert(key(name), Ok(Arc::new(Record::Certificate(record))));
    }

    fn add_ca(&mut self, name: &str) {
        self.ca_bundles.insert(key(name), Ok(Arc::new(Record::CaBundle { pem: name.to_owned() })));
    }

    /// The parent is `shop/edge`, unless `spec` names parents.
    fn add_route(&mut self, kind: RecordKind, name: &str, spec: &str) {
        let parent = "parentRefs: [{namespace: shop, name: edge}],";
        let spec = format!("{} {spec}", if spec.contains("parentRefs") { "" } else { parent });
        let route = match kind {
            RecordKind::HttpRoute => Route::from_http(self.object(name, &spec)),
            RecordKind::GrpcRoute => Route::from_grpc(self.object(name, &spec)),
            RecordKind::TlsRoute => Route::from_tls(self.object(name, &spec)),
            _ => Route::from_tcp(self.object(name, &spec)),
        };
        let routes = match kind {
            RecordKind::HttpRoute => &mut self.http_routes,
            RecordKind::GrpcRoute => &mut self.grpc_routes,
            RecordKind::TlsRoute => &mut self.tls_routes,
            _ => &mut self.tcp_routes,
        };
        routes.insert(key(name), route);
    }

    /// Adds a route with one rule that forwards to `web`.
    fn add_web_route(&mut self, kind: RecordKind, name: &str, spec: &str) {
        self.add_route(kind, name, &format!("rules: [{{{TO_WEB}}}], {spec}"));
    }

    fn translate(&self) -> Outputs {
        translate(Inputs {
            classes: &self.classes,
            gateways: &self.gateways,
            http_routes: &self.http_routes,
            grpc_routes: &self.grpc_routes,
            tcp_routes: &self.tcp_routes,
            tls_routes: &self.tls_routes,
            listener_sets: &self.listener_sets,
            ca_bundles: &self.ca_bundles,
            grants: &self.grants,
            default_classes: &["lictor".to_owned()],
            tls_policies: &self.tls_policies,
            access_policies: &self.access_policies,
            jwt_providers: Some(&["okta".to_owned()].into()),
            services: &self.services,
            namespace_labels: &self.namespace_labels,
            certificates: &self.certificates,
            workloads: &self.workloads,
            server_problem: self.server_problem,
            feature_level: if self.has_old_servers { 16 } else { 18 },
            reserved_ports: &[19000],
            service_conflicts: self.service_conflicts.as_ref(),
        })
    }
}

fn yaml<T: DeserializeOwned>(text: &str) -> T {
    serde_json::from_value(serde_yaml::from_str::<Value>(text).unwrap()).unwrap()
}

fn key(name: &str) -> (String, String) {
    let (namespace, name) = name.split_once('/').unwrap_or(("shop", name));
    (namespace.to_owned(), name.to_owned())
}

fn record_key(kind: RecordKind, name: &str) -> RecordKey {
    let (namespace, name) = key(name);
    RecordKey { kind, name: object_name(&namespace, &name) }
}

/// Returns `STATUS REASON: MESSAGE`, or `absent`.
fn describe(conditions: &[Condition], kind: &str) -> String {
    match conditions.iter().find(|it| it.r#type == kind) {
        Some(it) => format!("{} {}: {}", it.status, it.reason, it.message),
        None => "absent".to_owned(),
    }
}

#[track_caller]
fn assert_condition(conditions: &[Condition], kind: &str, start: &str) {
    let found = describe(conditions, kind);
    assert!(found.starts_with(start), "{kind} is {found:?}, not {start:?}");
}

#[track_caller]
fn assert_fits_old_servers(outputs: &Outputs) {
    for (key, record) in outputs.records.clone() {
        let update = RecordUpdate { key, digest: String::new(), record };
        assert_eq!(update.feature_level(), None, "{}", update.key);
    }
}

fn gateway_status<'a>(outputs: &'a Outputs, name: &str) -> &'a GatewayStatus {
    &outputs.gateway_statuses[&key(name)]
}

fn edge_record(outputs: &Outputs) -> &GatewayRecord {
    match &*outputs.records[&record_key(RecordKind::Gateway, "edge")] {
        Record::Gateway(record) => record,
        other => panic!("{other:?}"),
    }
}

fn listener_records(outputs: &Outputs) -> &[ListenerRecord] {
    &edge_record(outputs).listeners
}

/// Returns the conditions for the first parent of the only route with this name.
fn route_conditions<'a>(outputs: &'a Outputs, name: &str) -> &'a [Condition] {
    let name = record_key(RecordKind::HttpRoute, name).name;
    let (_, parents) = outputs.route_statuses.iter().find(|(key, _)| key.name == name).unwrap();
    &parents[0].conditions
}

fn route_record<'a>(outputs: &'a Outputs, name: &str) -> Option<&'a RouteRecord> {
    let name = record_key(RecordKind::HttpRoute, name).name;
    outputs.records.iter().find_map(|(key, record)| match &**record {
        Record::Route(route) if key.name == name => Some(route),
        _ => None,
    })
}

/// Returns `BACKEND*WEIGHT` or `STATUS*WEIGHT` for each split of each rule.
fn splits(outputs: &Outputs, name: &str) -> Vec<String> {
    let rules = &route_record(outputs, name).unwrap().rules;
    let all = rules.iter().flat_map(|rule| &rule.actions.0.splits);
    all.map(|split| match split.error_status {
        0 => format!("{}*{}", split.backend, split.weight),
        status => format!("{}{status}*{}", split.backend, split.weight),
    })
    .collect()
}
