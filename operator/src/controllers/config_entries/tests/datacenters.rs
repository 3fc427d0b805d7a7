//! Tests of config entries that several datacenters share.

use super::{super::owner::Owner, *};

const DERIVED_NAME: &str = "k8s-0a1b2c3d";

fn external_config(cluster: &str, datacenter: &str) -> Config {
    let (cluster, datacenter) = (cluster.to_owned(), datacenter.to_owned());
    let mut config = Config { cluster, datacenter, ..Config::for_tests() };
    config.servers.external = true;
    config
}

/// Returns an object that asks to adopt its entry, and has the right to.
fn adopting_object() -> Arc<Object> {
    let mut adopting = Object::clone(&object("ServiceDefaults", "lictor/web", json!({})));
    let annotation = ("consul.hashicorp.com/migrate-entry".to_owned(), "true".to_owned());
    adopting.data.metadata.annotations = Some([annotation].into());
    Arc::new(adopting)
}

fn entry_written_by(cluster: &str, datacenter: &str) -> Entry {
    entry::entry(&adopting_object(), &external_config(cluster, datacenter)).unwrap()
}

fn registration() -> Arc<Object> {
    let spec = json!({"node": "outside", "address": "192.0.2.1", "service": {"name": "legacy"}});
    object("Registration", "legacy", spec)
}

#[test]
fn an_entry_of_another_datacenter_is_not_adopted_or_deleted() {
    let config = external_config("prod", "dc2");
    let objects = BTreeMap::from([("lictor/web".to_owned(), adopting_object())]);
    for cluster in ["prod", "other", DERIVED_NAME] {
        let found = [entry_written_by(cluster, "dc1")];
        let without_object = plan(&BTreeMap::new(), &found, &Owners::default(), &config);
        assert!(without_object.removals.is_empty(), "{cluster}");
        let planned = plan(&objects, &found, &Owners::default(), &config);
        assert!(planned.writes.is_empty() && planned.removals.is_empty(), "{planned:?}");
        let failure = SyncFailure::from(&planned.refused[0].1);
        assert_eq!(failure.reason, "ExternallyManagedConfigError");
        assert!(failure.text.contains(r#"is managed in datacenter "dc1""#), "{}", failure.text);
    }
}

#[test]
fn a_former_cluster_name_does_not_claim_entries_of_another_datacenter() {
    let mut config = external_config(DERIVED_NAME, "dc2");
    config.former_cluster = Some("prod".to_owned());
    let (own, foreign) = (entry_written_by("prod", "dc2"), entry_written_by("prod", "dc1"));
    assert_eq!(entry::owner(&own, &config), Owner::Former("lictor/web"));
    assert_eq!(entry::owner(&foreign, &config), Owner::OtherDatacenter("dc1"));
}

#[test]
fn federated_servers_of_the_chart_do_not_claim_entries_of_another_datacenter() {
    let mut config = external_config("prod", "dc2");
    (config.servers.external, config.servers.federated) = (false, true);
    let foreign = entry_written_by("prod", "dc1");
    assert_eq!(entry::owner(&foreign, &config), Owner::OtherDatacenter("dc1"));
}

#[test]
fn own_entries_are_not_orphaned_by_their_datacenter_name() {
    let mut with_own_servers = external_config("prod", "dc2");
    with_own_servers.servers.external = false;
    for (config, written_in) in [
        (external_config("prod", "dc2"), ""),
        (external_config("prod", "dc2"), "DC2"),
        (external_config(DERIVED_NAME, "dc2"), "dc1"),
        (with_own_servers, "dc1"),
    ] {
        let found = entry_written_by(&config.cluster, written_in);
        assert_eq!(entry::owner(&found, &config), Owner::Object("lictor/web"), "{found:?}");
    }
    let instance = entry::entry(&registration(), &external_config("prod", "dc1")).unwrap();
    assert_eq!(entry::owner(&instance, &external_config("prod", "dc2")), Owner::Object("legacy"));
}

#[test]
fn an_entry_from_consul_k8s_is_adopted_regardless_of_its_datacenter() {
    let meta =
        json!({"external-source": "kubernetes", "consul.hashicorp.com/source-datacenter": "dc1"});
    let found = Entry::from_json(json!({"Kind": "service-defaults", "Name": "web", "Meta": meta}));
    let objects = BTreeMap::from([("lictor/web".to_owned(), adopting_object())]);
    let planned = plan(&objects, &[found], &Owners::default(), &external_config("prod", "dc2"));
    assert_eq!(planned.writes.len(), 1, "{planned:?}");
}

#[tokio::test]
async fn an_uninstall_keeps_the_entries_of_another_datacenter() {
    let servers = MemoryServers::default();
    servers.put_entry(&entry_written_by("prod", "dc1")).await.unwrap();
    for (datacenter, remaining) in [("dc2", 1), ("dc1", 0)] {
        remove_all(&servers, &external_config("prod", datacenter)).await.unwrap();
        assert_eq!(servers.state().entries.len(), remaining, "{datacenter}");
    }
}

#[tokio::test]
async fn a_forwarding_error_is_reported_and_retried() {
    let spec = json!({
        "destination": {"name": "web"}, "sources": [{"name": "api", "action": "allow"}],
        "jwt": {"providers": [{"name": "login"}]},
    });
    let keys = json!({"jsonWebKeySet": {"local": {"filename": "/keys"}}});
    let objects = [intentions(spec), object("JWTProvider", "lictor/login", keys)];
    for (status, message, attempts) in
        [(503, "the primary is unreachable", 1), (403, "Permission denied", 2)]
    {
        let mut fixture = fixture(200, &objects).await;
        fixture.servers().forwarding_error = Some((status, message));
        assert!(!fixture.controller.reconcile().await, "the writes are retried");
        assert_eq!(fixture.servers().writes.len(), attempts, "no substitute is attempted");
        for object in &objects {
            let synced = &fixture.controller.current_conditions(object)[0];
            assert_eq!((&*synced.reason, &*synced.message), ("ConsulAgentError", message));
        }
        assert_eq!(fixture.take_request_count("/events"), 2);

        fixture.servers().forwarding_error = None;
        fixture.controller.reconcile().await;
        for object in &objects {
            assert_eq!(fixture.controller.current_conditions(object)[0].status, "True");
        }
    }
}

#[tokio::test]
async fn registrations_are_written_while_the_primary_is_unreachable() {
    let (servers, config) = (MemoryServers::default(), Config::for_tests());
    servers.state().forwarding_error = Some((503, "the primary is unreachable"));
    let writes = [service_defaults(), registration()]
        .map(|object| (Some(Arc::clone(&object)), entry::entry(&object, &config).unwrap()));
    apply_writes(&servers, writes.into()).await;
    let stored: Vec<String> = servers.state().entries.values().map(entry::key).collect();
    assert_eq!(stored, ["outside/legacy"]);
}
