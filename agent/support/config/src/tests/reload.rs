//! Tests of which changes a reload applies and which need a restart.

use super::{
    super::{ReloadPlan, keys::Reload, plan_reload},
    *,
};

/// Keys with no observable effect. `ca_provider` needs other keys to change,
/// `optional_encryption_key_file` needs its file, and `verify_server_hostname` applies only to server RPC.
const UNOBSERVABLE_KEYS: [&str; 4] = [
    "connect.ca_provider",
    "kubernetes.optional_encryption_key_file",
    "tls.https.verify_server_hostname",
    "tls.grpc.verify_server_hostname",
];

/// Reloadable keys that are reported along with the key that they depend on.
const DEPENDENT: [&str; 4] = [
    "default_intention_policy",
    "leave_on_terminate",
    "skip_leave_on_interrupt",
    "tls.internal_rpc",
];

#[test]
fn every_setting_has_effect_and_reloads_as_documented() {
    for row in settings() {
        let (Kind::Setting { reload, .. }, key) = (row.key.kind, row.dotted()) else { continue };
        // Vault keys take effect only together, which `build/vault_ca.rs` tests.
        let is_vault_key = key.starts_with("connect.ca_config.")
            && (key.contains(".auth_method.") || row.key.effect.concat().contains("Vault"));
        if is_vault_key || UNOBSERVABLE_KEYS.contains(&key.as_str()) {
            continue;
        }
        let [old, new] = change_of(&row).unwrap_or_else(|| panic!("{key} changes nothing"));
        let ReloadPlan { config, restart_required: keys } = plan_reload(&old, new.clone());
        assert_eq!(keys.is_empty(), reload == Reload::Live, "{key}: {keys:?}");
        let names = |named: &&str| key.starts_with(named) || named.starts_with(&key);
        assert!(keys.iter().all(|it| names(it) || DEPENDENT.contains(it)), "{key}: {keys:?}");
        assert!(keys.is_empty() || keys.iter().any(names), "{key}: {keys:?}");
        let expected = if keys.is_empty() { &new } else { &old };
        let expected = RuntimeConfig { warnings: new.warnings.clone(), ..expected.clone() };
        assert_eq!(format!("{config:?}"), format!("{expected:?}"), "{key}");
        assert_eq!(plan_reload(&config, new).restart_required, keys, "second reload of {key}");
    }
}

#[test]
fn optional_key_file_applies_only_if_it_exists() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("keys");
    let mut document = full();
    document["connect"].as_object_mut().unwrap().remove("ca_encryption_key_file");
    document["kubernetes"]["optional_encryption_key_file"] = path.to_str().into();
    assert_eq!(built(&document).unwrap().connect.ca_encryption_key_file, None);
    std::fs::write(&path, "").unwrap();
    assert_eq!(built(&document).unwrap().connect.ca_encryption_key_file, Some(path));
}

/// Returns two configurations that differ in the key `row`: one without and one with the key, or
/// with two different values if the key requires other keys.
fn change_of(row: &KeyPath) -> Option<[RuntimeConfig; 2]> {
    let with = |mut document: Value, value: Value| {
        put(&mut document, row, value);
        document
    };
    // `cert_file` and `key_file` must be set together.
    let with_counterpart = |mut document: Value| {
        let other = match row.path.split_last().unwrap() {
            (&"cert_file", blocks) => [blocks, &["key_file"]].concat(),
            (&"key_file", blocks) => [blocks, &["cert_file"]].concat(),
            _ => return document,
        };
        put(&mut document, &KeyPath { path: other, key: row.key }, example(row));
        document
    };
    [
        [small(true), with(small(true), example(row))],
        [full(), with(full(), another(&example(row)))],
        [small(true), with_counterpart(with(small(true), example(row)))],
        [small(false), with(small(false), example(row))],
        // `acl.default_policy` requires `acl.enabled`.
        [with_acls(), with(with_acls(), example(row))],
    ]
    .iter()
    .filter_map(|[old, new]| Some([built(old).ok()?, built(new).ok()?]))
    // Secrets are redacted in debug output, so also detect changes through the reload plan.
    .find(|[old, new]| {
        format!("{old:?}") != format!("{new:?}")
            || !plan_reload(old, new.clone()).restart_required.is_empty()
    })
}

/// Returns a server configuration with ACLs enabled.
fn with_acls() -> Value {
    let mut document = small(true);
    document["acl"] = json!({"enabled": true});
    document
}

/// Returns a different value that is probably also valid.
fn another(value: &Value) -> Value {
    match value {
        Value::Bool(value) => json!(!value),
        Value::Number(value) => value.as_i64().map_or(json!(0.25), |value| json!(value + 1)),
        Value::String(text) if text.starts_with("127.") => json!("127.0.0.77"),
        Value::String(text) => json!(format!("{text}x")),
        Value::Array(items) => json!([&items[..], &items[..]].concat()),
        Value::Object(_) | Value::Null => Value::Null,
    }
}

/// Plans a reload from a server with the `given` keys to one with the `changed` keys.
fn plan(given: &Value, changed: &Value) -> ReloadPlan {
    let with = |keys: &Value| {
        let mut document = small(true);
        for (key, value) in keys.as_object().unwrap() {
            document[key] = value.clone();
        }
        built(&document).unwrap()
    };
    plan_reload(&with(given), with(changed))
}

/// Returns the keys in `changed` that require a server restart.
fn pending(changed: &Value) -> Vec<&'static str> {
    plan(&json!({}), changed).restart_required
}

#[test]
fn datacenter_change_requires_restart() {
    assert_eq!(pending(&json!({"datacenter": "dc2"})), ["datacenter"]);
    assert_eq!(pending(&json!({"datacenter": "dc2", "primary_datacenter": "dc1"})), ["datacenter"],);
    assert_eq!(pending(&json!({"primary_datacenter": "dc2"})), ["primary_datacenter"]);
}

#[test]
fn name_or_address_change_requires_restart() {
    assert_eq!(pending(&json!({"node_name": "other"})), ["node_name"]);
    assert_eq!(pending(&json!({"bind_addr": "192.0.2.101"})), ["bind_addr"]);
    assert_eq!(pending(&json!({"advertise_addr": "192.0.2.101"})), ["advertise_addr"]);
    assert_eq!(
        pending(&json!({"bind_addr": "192.0.2.101", "advertise_addr_wan": "198.51.100.1"})),
        ["advertise_addr_wan", "bind_addr"],
    );
}

#[test]
fn applies_reloadable_keys_while_others_need_restart() {
    let changed = json!({
        "ports": {"http": 80, "dns": -1}, "data_dir": "/elsewhere", "client_addr": "192.0.2.100",
        "snapshot": {"retain": 3}, "domain": "live.example", "log_level": "debug",
    });
    let ReloadPlan { config, restart_required } = plan(&json!({}), &changed);
    let keys = ["client_addr", "data_dir", "ports.dns", "ports.http", "snapshot"];
    assert_eq!(restart_required, keys);
    assert_eq!((&*config.domain, &*config.log.level), ("live.example", "debug"));
    assert_eq!(config.listen.http[0].port(), 8500);
}

#[test]
fn removing_acls_from_the_files_does_not_open_the_mesh() {
    let deny = json!({"acl": {"enabled": true, "default_policy": "deny"}});
    let ReloadPlan { config, restart_required } = plan(&deny, &json!({}));
    assert_eq!(restart_required, ["acl.default_policy", "acl.enabled", "default_intention_policy"]);
    assert!(config.acl.enabled && !config.acl.default_allow && !config.connect.default_allow);
}

#[test]
fn remote_execution_stays_off_until_acls_take_effect() {
    let mut changed = json!({"enable_script_checks": true, "disable_remote_exec": false});
    assert!(pending(&changed).is_empty());
    changed["acl"] = json!({"enabled": true});
    let ReloadPlan { config, restart_required } = plan(&json!({}), &changed);
    assert_eq!(restart_required, ["acl.enabled", "disable_remote_exec", "enable_script_checks"]);
    assert!(config.disable_remote_exec && !config.enable_remote_script_checks);
}

#[test]
fn reports_protocol_address_or_client_addr() {
    assert_eq!(pending(&json!({"addresses": {"dns": "127.0.0.2"}})), ["addresses.dns"]);
    assert_eq!(
        pending(&json!({"addresses": {"http": "127.0.0.1 unix:///run/x.sock"}})),
        ["addresses.http"],
    );
    assert_eq!(pending(&json!({"client_addr": "0.0.0.0"})), ["client_addr"]);
}

#[test]
fn reports_only_keys_that_require_restart() {
    let live = json!({
        "domain": "other.example", "node_meta": {"a": "b"}, "services": [{"name": "web"}],
        "recursors": ["192.0.2.53"], "limits": {"rpc_rate": 5}, "ui": true, "start_join": [],
        "tls": {"internal_rpc": {"tls_min_version": "TLSv1_3"}}, "max_query_time": "1m",
    });
    assert!(pending(&live).is_empty());
    let joined = json!({"retry_join": ["192.0.2.9"], "autopilot": {"min_quorum": 3}});
    assert_eq!(pending(&joined), ["autopilot", "retry_join"]);
    assert!(pending(&json!({})).is_empty());
}

#[test]
fn replacing_mesh_certificate_or_removing_certificate_requires_restart() {
    let files = |protocol: &str, auto: bool| json!({"tls": {"auto": auto, protocol: {"cert_file": "/c", "key_file": "/k"}}});
    let without = |auto: bool| json!({"tls": {"auto": auto}});
    let keys = |given: Value, changed: Value| plan(&given, &changed).restart_required;
    assert!(keys(without(false), files("https", false)).is_empty());
    assert_eq!(keys(without(true), files("https", true)), ["tls.https"]);
    assert_eq!(keys(without(false), files("grpc", false)), ["tls.grpc"]);
    let mut newer = files("grpc", false);
    newer["tls"]["grpc"]["tls_min_version"] = json!("TLSv1_3");
    assert!(keys(files("grpc", false), newer).is_empty());
    let mut mutual = files("https", false);
    mutual["tls"]["https"]["ca_file"] = json!("/ca");
    mutual["tls"]["https"]["verify_incoming"] = json!(true);
    let ReloadPlan { config, restart_required } = plan(&mutual, &without(false));
    assert_eq!(restart_required, ["tls.https"]);
    assert!(config.tls.https.verify_incoming && config.tls.https.cert_file.is_some());
}
