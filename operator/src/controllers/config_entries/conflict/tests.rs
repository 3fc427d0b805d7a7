//! Tests of which namespaces may write which entries.

use lictor_api::types::claim::MACHINES;
use serde_json::json;

use super::*;
use crate::controllers::config_entries::objects::object;

fn revokes(conflict: &Conflict, kind: &str) -> bool {
    conflict.revokes(object(kind, "any/any", json!({})).kind)
}

/// Checks whether an object in `namespace` may write the config entry for `service`. Namespace
/// `bank` owns the service `payments`, and hosts outside Kubernetes own `ledger`.
fn check_write_permission(
    kind: &str,
    namespace: &str,
    service: &str,
    owns_entry: bool,
) -> Result<(), Conflict> {
    let owners = [("payments", "bank"), ("ledger", MACHINES)];
    let owners = Owners::from(owners.map(|(name, owner)| (name.to_owned(), owner.to_owned())));
    let resource = format!("{namespace}/rules");
    let object = object(kind, &resource, json!({}));
    let owner = owns_entry.then_some(Owner::Object(&resource));
    may_write(&object, service, owner.as_ref(), &owners, &Config::for_tests())
}

#[test]
fn only_owner_and_release_namespace_may_write() {
    for kind in ["ServiceIntentions", "ServiceDefaults", "ServiceResolver", "ServiceRouter"] {
        assert_eq!(check_write_permission(kind, "bank", "payments", false), Ok(()));
        assert_eq!(check_write_permission(kind, "lictor", "payments", false), Ok(()));
        for owns_entry in [false, true] {
            let refused = check_write_permission(kind, "evil", "payments", owns_entry).unwrap_err();
            assert!(revokes(&refused, kind), "its existing entry must be deleted too");
            assert_eq!(
                refused.to_string(),
                "service \"payments\" belongs to namespace \"bank\": create this object there, or \
                 in namespace \"lictor\""
            );
        }
    }
}

#[test]
fn mesh_wide_entries_require_release_namespace() {
    for (kind, name) in [
        ("ServiceIntentions", "*"),
        ("ProxyDefaults", "global"),
        ("Mesh", "mesh"),
        ("JWTProvider", "payments"),
        ("TerminatingGateway", "payments"),
        ("IngressGateway", "payments"),
    ] {
        assert_eq!(check_write_permission(kind, "lictor", name, false), Ok(()));
        let refused = check_write_permission(kind, "bank", name, false).unwrap_err();
        assert_eq!((refused.reason(), revokes(&refused, kind)), ("DestinationNotOwned", true));
    }
}

#[test]
fn unowned_service_allows_updates_but_no_new_entry() {
    assert_eq!(check_write_permission("ServiceDefaults", "lictor", "legacy", false), Ok(()));
    let refused = check_write_permission("ServiceDefaults", "evil", "legacy", false).unwrap_err();
    assert!(matches!(refused, Conflict::NoOwner { .. }) && !revokes(&refused, "ServiceDefaults"));
    let kept = check_write_permission("ServiceDefaults", "bank", "legacy", true);
    assert_eq!(kept, Ok(()), "rules outlive the service's last pod");
}

#[test]
fn only_release_namespace_configures_services_outside_kubernetes() {
    assert_eq!(check_write_permission("ServiceIntentions", "lictor", "ledger", false), Ok(()));
    for owns_entry in [false, true] {
        let refused =
            check_write_permission("ServiceIntentions", "evil", "ledger", owns_entry).unwrap_err();
        assert!(matches!(refused, Conflict::Outside { .. }), "{refused}");
        assert!(!revokes(&refused, "ServiceIntentions"));
    }
}

#[test]
fn a_chain_entry_is_revoked_once_its_namespace_does_not_own_the_name() {
    for kind in ["ServiceResolver", "ServiceRouter", "ServiceSplitter"] {
        for service in ["payments", "ledger", "unowned"] {
            let refused = check_write_permission(kind, "shop", service, true).unwrap_err();
            assert!(revokes(&refused, kind), "{kind} {service}: {refused}");
        }
    }
}

#[test]
fn only_release_namespace_or_former_owner_adopts_entry() {
    let owners = Owners::from([("payments".to_owned(), "bank".to_owned())]);
    let config = Config::for_tests();
    for (resource, owner, asks, expect) in [
        ("lictor/rules", Owner::Elsewhere, false, false),
        ("lictor/rules", Owner::Elsewhere, true, true),
        ("bank/rules", Owner::Elsewhere, true, false),
        ("bank/rules", Owner::Former("bank/rules"), false, true),
        ("bank/rules", Owner::Former("shop/rules"), false, false),
        ("bank/rules", Owner::Object("shop/rules"), false, true),
    ] {
        let mut object = Object::clone(&object("ServiceDefaults", resource, json!({})));
        let annotation = ("consul.hashicorp.com/migrate-entry".to_owned(), asks.to_string());
        object.data.metadata.annotations = Some([annotation].into());
        let checked = may_write(&object, "payments", Some(&owner), &owners, &config);
        assert_eq!(checked.is_ok(), expect, "{resource} {owner:?} {asks}: {checked:?}");
    }
}

#[test]
fn admin_namespaces_configure_the_mesh_and_any_service() {
    let owners = Owners::from([("payments".to_owned(), "bank".to_owned())]);
    let mut config = Config::for_tests();
    config.inject.admin_namespaces.push("consul".to_owned());
    for (kind, name) in
        [("ServiceIntentions", "*"), ("Mesh", "mesh"), ("ServiceDefaults", "payments")]
    {
        for (resource, is_allowed) in [("consul/rules", true), ("shop/rules", false)] {
            let checked =
                may_write(&object(kind, resource, json!({})), name, None, &owners, &config);
            assert_eq!(checked.is_ok(), is_allowed, "{resource} {name}");
        }
    }
}
