//! Tests of the entries and statuses that the controller writes.

mod chains;
mod datacenters;
mod effect;
mod exports;
mod gateways;
mod jwt;
mod namespaces;
mod rebuild;
mod shared;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use lictor_api::upstream;
use lictor_operator_base::config::{Config, Inject};
use parking_lot::Mutex;

use super::{objects::object, *};
use crate::{
    controllers::api_server,
    metrics,
    servers::memory::{MemoryServers, State},
};

/// A controller and a log of its API server requests, as `METHOD PATH`.
struct Fixture {
    controller: Controller<MemoryServers>,
    requests: Arc<Mutex<Vec<String>>>,
    _stop: tokio_util::sync::DropGuard,
}

/// Creates a controller with these objects, in a cluster where `shop` owns `web` and `api`. The API
/// server responds with `status`.
async fn fixture(status: u16, objects: &[Arc<Object>]) -> Fixture {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let lines = Arc::clone(&requests);
    let (context, stop) = api_server::context(move |request| {
        lines.lock().push(format!("{} {}", request.method(), request.uri().path()));
        (status, json!({"apiVersion": "v1", "kind": "Any", "metadata": {"name": "x"}}))
    })
    .await;
    let owners = ["web", "api"].map(|name| (name.to_owned(), "shop".to_owned()));
    context.owners.send_replace(Some(owners.into()));
    let mut fixture = Fixture { controller: Controller::new(context), requests, _stop: stop };
    fixture.set_objects(objects);
    fixture
}

impl Fixture {
    /// Replaces the cached objects of each kind that occurs in `objects`.
    fn set_objects(&mut self, objects: &[Arc<Object>]) {
        for object in objects {
            self.controller.objects.entry(object.kind.name).or_default().known = None;
        }
        for object in objects {
            let known = &mut self.controller.objects.entry(object.kind.name).or_default().known;
            known.get_or_insert_default().insert(object.resource(), Arc::clone(object));
        }
    }

    fn delete_objects(&mut self, kind: &'static str) {
        self.controller.objects.entry(kind).or_default().known = Some(BTreeMap::new());
    }

    fn stored_entry(&self, kind: &str, name: &str) -> Value {
        self.servers().entries[&(kind.to_owned(), name.to_owned())].to_json()
    }

    fn servers(&self) -> parking_lot::MutexGuard<'_, State> {
        self.controller.context.servers.state()
    }

    /// Returns the kinds and names of all entries.
    fn entries(&self) -> Vec<String> {
        self.servers().entries.keys().map(|(kind, name)| format!("{kind}/{name}")).collect()
    }

    /// Counts the logged requests that end in `end`, and removes them from the log.
    fn take_request_count(&self, end: &str) -> usize {
        let mut requests = self.requests.lock();
        let before = requests.len();
        requests.retain(|line| !line.ends_with(end));
        before - requests.len()
    }
}

fn service_defaults() -> Arc<Object> {
    object("ServiceDefaults", "shop/web", json!({"protocol": "http"}))
}

fn router() -> Arc<Object> {
    let matching = json!({"http": {"pathPrefix": "/api"}});
    let routes = json!([{"match": matching, "destination": {"service": "api"}}]);
    object("ServiceRouter", "shop/web", json!({"routes": routes}))
}

fn intentions(spec: Value) -> Arc<Object> {
    object("ServiceIntentions", "shop/rules", spec)
}

#[tokio::test]
async fn writes_dependent_entries_in_any_order() {
    let mut fixture = fixture(200, &[service_defaults(), router()]).await;
    // Make the `service-defaults` entry depend on the router, which is written later, so that the
    // first write fails.
    let router = ("service-router".to_owned(), "web".to_owned());
    fixture.servers().needs.insert("service-defaults/web".to_owned(), router);
    assert!(!fixture.controller.reconcile().await, "something was written");
    assert_eq!(fixture.entries(), ["service-defaults/web", "service-router/web"]);
    assert!(fixture.controller.reconcile().await, "nothing is left to write");
    fixture.servers().needs.clear();
    for objects in fixture.controller.objects.values_mut() {
        objects.known = Some(BTreeMap::new());
    }
    fixture.controller.reconcile().await;
    assert_eq!(fixture.entries(), [""; 0]);
}

#[tokio::test]
async fn keeps_entries_until_objects_and_owners_are_known() {
    let mut fixture = fixture(200, &[service_defaults()]).await;
    fixture.controller.reconcile().await;
    fixture.controller.objects.clear();
    fixture.controller.reconcile().await;
    assert_eq!(fixture.entries(), ["service-defaults/web"], "the CRD may be missing");
    fixture.set_objects(&[service_defaults(), router()]);
    fixture.controller.context.owners.send_replace(None);
    fixture.controller.reconcile().await;
    assert_eq!(fixture.entries(), ["service-defaults/web"]);
}

#[tokio::test]
async fn publishes_configured_names_before_they_have_an_owner() {
    let to = |name: &str| json!({"destination": {"name": name}});
    let objects = [
        object("ServiceIntentions", "bank/rules", to("Ledger")),
        object("ServiceIntentions", "bank/all", to("*")),
        object("ServiceDefaults", "shop/cart", json!({})),
        object("ProxyDefaults", "shop/global", json!({})),
        object("Registration", "outside", json!({})),
    ];
    let mut fixture = fixture(200, &objects).await;
    let names = fixture.controller.context.configured_names.subscribe();
    fixture.controller.context.owners.send_replace(None);
    fixture.controller.reconcile().await;
    let expect = [("bank", "ledger"), ("shop", "cart")].map(|(a, b)| (a.to_owned(), b.to_owned()));
    assert_eq!(*names.borrow(), BTreeSet::from(expect));
    fixture.controller.objects.clear();
    fixture.controller.reconcile().await;
    assert!(names.borrow().is_empty());
}

#[tokio::test]
async fn writes_status_on_change_and_publishes_problems() {
    let mut spec = json!({
        "destination": {"name": "web"}, "sources": [{"name": "api", "action": "allow"}],
    });
    let mut fixture = fixture(200, &[intentions(spec.clone())]).await;
    fixture.controller.reconcile().await;
    let status = "/serviceintentions/rules/status";
    assert_eq!(
        (fixture.take_request_count(status), fixture.take_request_count("/events")),
        (1, 0),
        "a synced object needs no Event"
    );
    fixture.controller.reconcile().await;
    assert_eq!((fixture.take_request_count(status), fixture.take_request_count("/events")), (0, 0));

    spec["sources"][0] =
        json!({"name": "api", "permissions": [{"action": "allow", "http": {"pathPrefix": "/"}}]});
    fixture.set_objects(&[intentions(spec.clone())]);
    fixture.controller.reconcile().await;
    assert_eq!(
        (fixture.take_request_count(status), fixture.take_request_count("/events")),
        (1, 0),
        "the entry is written again, and permissions need no Event"
    );

    spec["destination"]["name"] = "payments".into();
    fixture.set_objects(&[intentions(spec)]);
    fixture.controller.reconcile().await;
    assert_eq!(
        (fixture.take_request_count(status), fixture.take_request_count("/events")),
        (1, 1),
        "the namespace does not own the name"
    );
    assert_eq!(fixture.entries(), [""; 0]);
}

#[tokio::test]
async fn a_new_object_waits_for_an_owner_without_a_warning() {
    let mut new = Object::clone(&object("ServiceDefaults", "shop/cart", json!({})));
    new.data.metadata.creation_timestamp = Some(Time(Timestamp::now()));
    let mut fixture = fixture(200, &[Arc::new(new.clone())]).await;
    assert!(!fixture.controller.reconcile().await, "the object is retried");
    assert_eq!(fixture.take_request_count(""), 0);
    new.data.metadata.creation_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
    fixture.set_objects(&[Arc::new(new)]);
    fixture.controller.reconcile().await;
    assert_eq!(fixture.take_request_count("/events"), 1);
}

#[tokio::test]
async fn permissive_mode_is_synced_when_the_mesh_object_arrives_later() {
    let defaults = object("ServiceDefaults", "shop/web", json!({"mutualTLSMode": "permissive"}));
    let mut fixture = fixture(200, &[Arc::clone(&defaults)]).await;
    let mesh = ("mesh".to_owned(), "mesh".to_owned());
    fixture.servers().needs.insert("service-defaults/web".to_owned(), mesh);
    fixture.controller.reconcile().await;
    assert_eq!(fixture.controller.current_conditions(&defaults)[0].status, "False");
    let spec = json!({"allowEnablingPermissiveMutualTLS": true});
    let mesh = object("Mesh", "lictor/mesh", spec);
    fixture.set_objects(&[Arc::clone(&mesh)]);
    fixture.controller.reconcile().await;
    for object in [defaults, mesh] {
        let conditions = fixture.controller.current_conditions(&object);
        let statuses: Vec<&str> = conditions.iter().map(|it| it.status.as_str()).collect();
        assert_eq!(statuses, ["True", "True"], "{conditions:?}");
    }
}

#[tokio::test]
async fn an_object_with_a_required_envoy_extension_is_not_synced() {
    let spec = json!({"envoyExtensions": [{"name": "builtin/ext-authz", "required": true}]});
    let defaults = object("ServiceDefaults", "shop/web", spec);
    let mut fixture = fixture(200, &[Arc::clone(&defaults)]).await;
    fixture.controller.reconcile().await;
    assert_eq!(fixture.entries(), [""; 0]);
    let synced = &fixture.controller.current_conditions(&defaults)[0];
    assert_eq!((&*synced.status, &*synced.reason), ("False", "Invalid"));
    assert!(synced.message.contains("is Required"), "{}", synced.message);
}

#[tokio::test]
async fn shares_intentions_with_webhook_while_leading() {
    let sources = json!([{"name": "api", "action": "allow"}]);
    let spec = json!({"destination": {"name": "web"}, "sources": sources});
    let mut fixture = fixture(200, &[intentions(spec)]).await;
    for _ in ["to write them", "to read them"] {
        fixture.controller.reconcile().await;
    }
    let shared = Arc::clone(&fixture.controller.context.intentions);
    let upstreams = upstream::parse("web:5000").unwrap();
    let warnings = |account: &str| {
        let spec = json!({"serviceAccountName": account, "containers": []});
        let pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        shared.warnings(&pod, "shop", &upstreams, &Inject::default()).len()
    };
    assert_eq!((warnings("api"), warnings("db")), (0, 1));
    drop(fixture);
    assert_eq!(warnings("db"), 0);
}

#[tokio::test]
async fn reports_unreachable_servers_only_on_unsynced_objects() {
    let mut fixture = fixture(200, &[service_defaults()]).await;
    fixture.controller.reconcile().await;
    fixture.servers().broken.insert("service-defaults".to_owned());
    let status = "/status";
    fixture.take_request_count(status);
    fixture.controller.reconcile().await;
    assert_eq!(fixture.take_request_count(status), 0, "the object is already synced");
    fixture.set_objects(&[service_defaults(), object("ServiceDefaults", "shop/api", json!({}))]);
    fixture.controller.reconcile().await;
    assert_eq!(fixture.take_request_count("/servicedefaults/api/status"), 1);
    assert_eq!(fixture.take_request_count(status), 0);
}

#[tokio::test]
async fn removes_legacy_finalizers_from_own_objects() {
    let mut own = Object::clone(&intentions(json!({
        "destination": {"name": "web"}, "sources": [{"name": "*", "action": "deny"}],
    })));
    own.data.metadata.finalizers = Some(vec![FORMER_FINALIZER.to_owned()]);
    let status = |generation: i64| {
        let synced = json!({"type": "Synced", "observedGeneration": generation});
        json!({"conditions": [synced]})
    };
    own.data.data["status"] = status(1);
    let mut other = own.clone();
    other.data.metadata.name = Some("other".to_owned());
    other.data.data["status"] = status(0);
    let fixture = fixture(200, &[Arc::new(own), Arc::new(other)]).await;
    assert!(fixture.controller.remove_legacy_finalizers().await);
    assert_eq!(fixture.take_request_count("/namespaces/shop/serviceintentions/rules"), 1);
    assert_eq!(fixture.take_request_count(""), 0, "the other object belongs to Consul");
}

#[tokio::test]
async fn an_uninstall_removes_this_clusters_entries_only() {
    let mut fixture = fixture(200, &[service_defaults(), router()]).await;
    fixture.controller.reconcile().await;
    let foreign = Entry::from_json(json!({"Kind": "service-defaults", "Name": "vm"}));
    fixture.controller.context.servers.put_entry(&foreign).await.unwrap();
    remove_all(&fixture.controller.context.servers, &Config::for_tests()).await.unwrap();
    assert_eq!(fixture.entries(), ["service-defaults/vm"]);
}

/// Runs one reconciliation that fails. If `api_status` is 200, the lictor servers fail. Otherwise
/// the Kubernetes API server fails with that status.
async fn run_failing_reconcile(api_status: u16) {
    let mut fixture = fixture(api_status, &[service_defaults()]).await;
    if api_status == 200 {
        fixture.servers().broken.insert("service-defaults".to_owned());
    }
    assert!(!fixture.controller.reconcile().await);
}

#[test]
fn counts_api_server_and_server_failures() {
    let recorded = metrics::capture_metrics(async {
        run_failing_reconcile(500).await;
        run_failing_reconcile(200).await;
    });
    let expect = "lictor_operator_controller_failures_total{controller=\"config_entries\"} 2";
    assert!(recorded.contains(expect), "{recorded}");
}

#[tokio::test]
async fn deleted_resource_ends_permissive_mode_although_its_protocol_is_in_use() {
    let spec = json!({"protocol": "http", "mutualTLSMode": "permissive"});
    let mut fixture = fixture(200, &[object("ServiceDefaults", "shop/web", spec)]).await;
    fixture.servers().broken.insert("in use".into());
    for mode in [Some("permissive"), None] {
        fixture.controller.reconcile().await;
        let stored = fixture.stored_entry("service-defaults", "web");
        assert_eq!(
            (stored["Protocol"].as_str(), stored["MutualTLSMode"].as_str()),
            (Some("http"), mode)
        );
        fixture.delete_objects("ServiceDefaults");
    }
}
