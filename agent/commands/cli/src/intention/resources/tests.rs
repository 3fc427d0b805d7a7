//! Tests of the conversion between entries and `ServiceIntentions` resources.

use super::*;

fn owners() -> NameOwners {
    NameOwners::from_pairs(&[
        ("*.prod", "prod"),
        ("*.staging", "staging"),
        ("db.prod", "prod"),
        ("cart", "shop"),
        ("my_cart", "shop"),
    ])
}

fn entry(destination: &str, sources: &[&str]) -> Value {
    let sources = Vec::from_iter(sources.iter().map(|it| json!({"Name": it, "Action": "allow"})));
    json!({"Kind": SERVICE_INTENTIONS, "Name": destination, "Sources": sources})
}

/// Converts an entry, and checks that the resource reads back as the same entry.
fn write(entry: &Value, stored: &[(&str, Option<&str>)]) -> anyhow::Result<Value> {
    let stored = stored.iter().map(|(name, it)| ((*name).to_owned(), it.map(str::to_owned)));
    let (owners, stored) = (owners(), StoredEntries::from_iter(stored));
    let (resource, _) = ResourceWriter::new(&owners, &stored, "mesh").write(entry)?;
    let expected = ConfigEntry::read(entry.clone()).unwrap();
    assert_eq!(read_resource(&resource, &owners).unwrap(), expected);
    Ok(resource)
}

#[test]
fn qualified_names_get_namespace_fields() {
    let sources = ["api.prod", "api.staging", "cart", "a.b.prod", "*.staging", "*.default", "*"];
    let resource = write(&entry("db.prod", &sources), &[]).unwrap();
    assert_eq!(resource["metadata"], json!({"name": "db", "namespace": "prod"}));
    assert_eq!(resource["spec"]["destination"], json!({"name": "db"}));
    let sources = list(&resource["spec"], "sources").iter();
    let references = Vec::from_iter(sources.map(|it| (text(it, "name"), text(it, "namespace"))));
    let expected = [
        ("api", ""),
        ("api", "staging"),
        ("cart", "default"),
        ("a.b.prod", "default"),
        ("*", "staging"),
        ("*", "default"),
        ("*", "*"),
    ];
    assert_eq!(references, expected);
}

#[test]
fn metadata_follows_the_owner_of_the_name_and_of_the_entry() {
    let stored = [("db.prod", Some("prod/rules")), ("cart", None), ("x", Some("shop/my-cart"))];
    let adopt = json!({"consul.hashicorp.com/migrate-entry": "true"});
    for (destination, expected) in [
        ("db.prod", json!({"name": "rules", "namespace": "prod"})),
        ("cart", json!({"name": "cart", "namespace": "mesh", "annotations": adopt})),
        ("my_cart", json!({"name": "my-cart-2", "namespace": "shop"})),
        ("vm.v1", json!({"name": "vm-v1", "namespace": "mesh"})),
    ] {
        assert_eq!(write(&entry(destination, &["web"]), &stored).unwrap()["metadata"], expected);
    }
}

#[test]
fn sources_of_other_resources_are_not_copied() {
    let mut entry = entry("cart", &["own", "shared", "other"]);
    entry["Meta"] = json!({META_K8S_RESOURCE: "shop/a"});
    entry["Sources"][1]["LegacyMeta"] = json!({META_K8S_RESOURCE: "shop/b,shop/a"});
    entry["Sources"][2]["LegacyMeta"] = json!({META_K8S_RESOURCE: "shop/b"});
    let stored = StoredEntries::from([("cart".to_owned(), Some("shop/a".to_owned()))]);
    let (resource, _) = ResourceWriter::new(&owners(), &stored, "mesh").write(&entry).unwrap();
    let names = list(&resource["spec"], "sources").iter().map(|source| text(source, "name"));
    assert_eq!(Vec::from_iter(names), ["own", "shared"]);
}

#[test]
fn permissions_and_jwt_use_the_keys_of_the_crd() {
    let claims = json!([{"Path": ["role"], "Value": "admin"}]);
    let http =
        json!({"PathPrefix": "/a", "Header": [{"Name": "x", "Exact": "1", "IgnoreCase": true}]});
    let mut entry = entry("cart", &[]);
    entry["JWT"] = json!({"Providers": [{"Name": "idp", "VerifyClaims": claims}]});
    entry["Sources"] = json!([{"Name": "web", "Permissions": [{"Action": "allow", "HTTP": http}]}]);
    let resource = write(&entry, &[]).unwrap();
    let http =
        json!({"pathPrefix": "/a", "header": [{"name": "x", "exact": "1", "ignoreCase": true}]});
    let source = json!({"name": "web", "permissions": [{"action": "allow", "http": http}]});
    assert_eq!(resource["spec"]["sources"][0], source);
    assert_eq!(resource["spec"]["jwt"]["providers"][0]["verifyClaims"][0]["value"], "admin");
}

#[test]
fn entry_without_an_equivalent_resource_is_rejected() {
    for (source, expected) in [("*.shop", "matches other services"), ("a b", "is not valid")] {
        let error = write(&entry("cart", &[source]), &[]).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let mut expanded = entry("db.prod", &["cart", "my_cart", "*.shop"]);
    expanded["Sources"][2]["Action"] = "deny".into();
    assert!(write(&expanded, &[]).is_ok());
}

#[test]
fn names_that_only_the_operator_resolves_are_rejected() {
    for (space, name, source_namespace, expected) in [
        ("", "web", "", "set metadata.namespace"),
        ("prod", "*", "", "needs a namespace field"),
        ("prod", "cart", "shop", "has no qualified names"),
        ("prod", "*", "shop", "matches other services"),
    ] {
        let source = json!({"name": name, "namespace": source_namespace, "action": "allow"});
        let spec = json!({"destination": {"name": "db"}, "sources": [source]});
        let resource = json!({"kind": KIND, "metadata": {"namespace": space}, "spec": spec});
        let error = read_resource(&resource, &owners()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
