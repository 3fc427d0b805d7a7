//! Rotates the servers' encryption keys, and reads their audit logs.

use std::fs;

use serde_json::{Value, json};

use super::{
    deployment::{AUDIT_FILE, Deployment, KEY_FILE},
    topology::Dc,
};
use crate::federation::{get, wait_for};

/// Follows the manual, but keeps the old keys for the saved archives.
pub(super) fn rotate_key(mesh: &mut Deployment, dc: Dc) {
    let first = mesh.machine(dc.servers()[0]);
    let old = fs::read_to_string(first.dir().join(KEY_FILE)).unwrap();
    let new = String::from_utf8(first.sh("consul keygen").stdout).unwrap();
    for keys in [format!("{old}{new}"), format!("{new}{old}")] {
        for node in dc.servers() {
            fs::write(mesh.machine(node).dir().join(KEY_FILE), &keys).unwrap();
            mesh.upgrade_agent(node);
        }
    }
    wait_for("all servers to seal with the new key", || {
        let report = get(mesh.machine(dc.servers()[0]), "/v1/internal/security")?;
        let mut keys = report["EncryptionKeys"].as_object().unwrap().values();
        let is_done = keys.len() == dc.servers().len()
            && keys.all(|it| it.as_array().unwrap().len() == old.lines().count() + 1)
            && report["ServerProblems"] == json!([]);
        if is_done { Ok(()) } else { Err(report.to_string()) }
    });
}

/// Waits until the audit logs have `count` denials of `token`. They must not contain its secret.
pub(super) fn expect_denials(mesh: &Deployment, token: &Value, count: usize) {
    wait_for("the denials in the audit logs", || {
        let servers = Dc::ALL.into_iter().flat_map(Dc::servers).map(|it| mesh.machine(it));
        let logs = String::from_iter(
            servers.map(|it| fs::read_to_string(it.dir().join(AUDIT_FILE)).unwrap()),
        );
        assert!(!logs.contains(token["SecretID"].as_str().unwrap()));
        let records = logs.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let denials = records
            .filter(|it| {
                it["result"] == "denied" && it["actor"]["accessor_id"] == token["AccessorID"]
            })
            .count();
        if denials >= count { Ok(()) } else { Err(format!("{denials} of {count} denials")) }
    });
}
