//! Tests of the writes planned for created, changed, conflicting and deleted objects.

use serde_json::json;

use super::*;
use crate::controllers::config_entries::objects::object;

fn service_defaults(resource: &str) -> Arc<Object> {
    object("ServiceDefaults", resource, json!({"protocol": "http"}))
}

fn intentions(resource: &str, destination: &str) -> Arc<Object> {
    let spec = json!({
        "destination": {"name": destination}, "sources": [{"name": "*", "action": "deny"}],
    });
    object("ServiceIntentions", resource, spec)
}

/// The objects of one kind, the servers' entries, and the owners of service names.
#[derive(Default)]
struct Fixture {
    objects: BTreeMap<String, Arc<Object>>,
    found: BTreeMap<String, Entry>,
    owners: Owners,
}

impl Fixture {
    fn new(owners: &[(&str, &str)], objects: &[Arc<Object>]) -> Self {
        let mut fixture = Self::default();
        fixture.set_owners(owners);
        objects.iter().for_each(|object| fixture.add(object));
        fixture
    }

    fn set_owners(&mut self, owners: &[(&str, &str)]) {
        let owners = owners.iter().map(|(name, owner)| ((*name).to_owned(), (*owner).to_owned()));
        self.owners = owners.collect();
    }

    fn add(&mut self, object: &Arc<Object>) {
        self.objects.insert(object.resource(), Arc::clone(object));
    }

    /// Applies the plan. Returns the resulting entries with their source objects, and the rejection
    /// reasons.
    fn apply_plan(&mut self) -> (Vec<(String, String)>, Vec<&'static str>) {
        let mut reasons = Vec::new();
        for is_settled in [false, true] {
            let found: Vec<_> = self.found.values().cloned().collect();
            let plan = plan(&self.objects, &found, &self.owners, &Config::for_tests());
            let is_empty = plan.removals.is_empty() && plan.writes.is_empty();
            assert!(is_empty || !is_settled, "a second pass has nothing to write: {plan:?}");
            for entry in &plan.removals {
                self.found.remove(&entry::key(entry));
            }
            for (_, entry) in plan.writes {
                self.found.insert(entry::key(&entry), entry);
            }
            reasons = plan.refused.iter().map(|(_, conflict)| conflict.reason()).collect();
        }
        let entries = self.found.iter().map(|(name, entry)| {
            let resource = entry.meta("k8s-resource");
            (name.clone(), resource.to_owned())
        });
        (entries.collect(), reasons)
    }
}

fn entries(list: &[(&str, &str)]) -> Vec<(String, String)> {
    list.iter().map(|(name, object)| ((*name).to_owned(), (*object).to_owned())).collect()
}

#[test]
fn creates_and_deletes_entry_with_object() {
    let mut fixture = Fixture::new(&[("web", "shop")], &[service_defaults("shop/web")]);
    assert_eq!(fixture.apply_plan(), (entries(&[("web", "shop/web")]), vec![]));
    fixture.found.insert(
        "vm".to_owned(),
        Entry::from_json(json!({"Kind": "service-defaults", "Name": "vm"})),
    );
    fixture.objects.clear();
    assert_eq!(fixture.apply_plan(), (entries(&[("vm", "")]), vec![]), "foreign entries are kept");
}

#[test]
fn terminating_object_has_no_entry() {
    let mut fixture = Fixture::new(&[("web", "shop")], &[service_defaults("shop/web")]);
    fixture.apply_plan();
    let mut going = Object::clone(&service_defaults("shop/web"));
    going.data.metadata.deletion_timestamp =
        Some(serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap());
    fixture.add(&Arc::new(going));
    assert_eq!(fixture.apply_plan(), (vec![], vec![]));
}

#[test]
fn adopts_former_cluster_entries_with_local_object() {
    let names = ["api", "db", "web"];
    let objects = names.map(|name| service_defaults(&format!("shop/{name}")));
    let mut fixture = Fixture::new(&names.map(|name| (name, "shop")), &objects);
    fixture.apply_plan();
    let mut going = Object::clone(&objects[2]);
    going.data.metadata.deletion_timestamp =
        Some(serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap());
    fixture.add(&Arc::new(going));
    // Remove the custom resource for `db`. Its config entry may then belong to another cluster, so
    // the operator must neither take over nor delete the entry.
    fixture.objects.remove("shop/db");
    let former_cluster = Some("kubernetes".to_owned());
    let config = Config { cluster: "k8s-1".to_owned(), former_cluster, ..Config::for_tests() };
    let found: Vec<_> = fixture.found.values().cloned().collect();
    let plan = plan(&fixture.objects, &found, &fixture.owners, &config);
    let written: Vec<_> = plan.writes.iter().map(|(_, entry)| entry::key(entry)).collect();
    let removed: Vec<_> = plan.removals.iter().map(entry::key).collect();
    assert_eq!((written, removed), (vec!["api".to_owned()], vec!["web".to_owned()]));
    assert!(plan.has_former);
}

#[test]
fn reverts_external_change() {
    let mut fixture = Fixture::new(&[("web", "shop")], &[service_defaults("shop/web")]);
    fixture.apply_plan();
    let mut edited = fixture.found["web"].to_json();
    edited["Protocol"] = "tcp".into();
    fixture.found.insert("web".to_owned(), Entry::from_json(edited));
    fixture.apply_plan();
    assert_eq!(fixture.found["web"].to_json()["Protocol"], "http");
}

#[test]
fn changing_destination_deletes_old_entry() {
    let owners = [("payments", "bank"), ("ledger", "bank")];
    let mut fixture = Fixture::new(&owners, &[intentions("bank/rules", "payments")]);
    fixture.apply_plan();
    fixture.add(&intentions("bank/rules", "ledger"));
    assert_eq!(fixture.apply_plan(), (entries(&[("ledger", "bank/rules")]), vec![]));
    fixture.add(&intentions("bank/rules", "elsewhere"));
    let refused = vec!["DestinationNotOwned"];
    assert_eq!(fixture.apply_plan(), (vec![], refused), "even if the new destination is rejected");
}

#[test]
fn deletes_entry_when_service_owner_changes() {
    let mut fixture =
        Fixture::new(&[("payments", "evil")], &[intentions("evil/rules", "payments")]);
    let in_force = entries(&[("payments", "evil/rules")]);
    assert_eq!(fixture.apply_plan(), (in_force.clone(), vec![]));
    fixture.set_owners(&[]);
    assert_eq!(
        fixture.apply_plan(),
        (in_force, vec![]),
        "the entry is kept while the name is unowned"
    );
    fixture.set_owners(&[("payments", "bank")]);
    assert_eq!(fixture.apply_plan(), (vec![], vec!["DestinationNotOwned"]));
    fixture.add(&intentions("bank/rules", "Payments"));
    let (found, _) = fixture.apply_plan();
    assert_eq!(found, entries(&[("payments", "bank/rules")]));
}

#[test]
fn current_owner_keeps_contested_entry() {
    let mut fixture = Fixture::new(&[("web", "shop")], &[service_defaults("shop/web")]);
    fixture.apply_plan();
    fixture.add(&service_defaults("lictor/web"));
    let refused = vec!["DuplicateDestination"];
    assert_eq!(fixture.apply_plan(), (entries(&[("web", "shop/web")]), refused));
    fixture.objects.remove("shop/web");
    assert_eq!(fixture.apply_plan(), (entries(&[("web", "lictor/web")]), vec![]));
}

#[test]
fn invalid_update_keeps_existing_entry() {
    let mut fixture = Fixture::new(&[("web", "shop")], &[service_defaults("shop/web")]);
    fixture.apply_plan();
    fixture.add(&object("ServiceDefaults", "shop/web", json!({"mutualTLSMode": "x"})));
    assert_eq!(fixture.apply_plan(), (entries(&[("web", "shop/web")]), vec!["Invalid"]));
    assert_eq!(fixture.found["web"].to_json()["Protocol"], "http");
}
