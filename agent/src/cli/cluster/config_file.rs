//! Writes an [`Enrollment`] as the agent's configuration.

use std::{fs, path::Path};

use anyhow::Context as _;
use lictor_api::{
    Secret, text_file,
    types::join::{Enrollment, ServerEnrollment},
};
use lictor_runtime::files::write_atomically;
use serde_json::{Value, json};

use super::machine::{CONFIG_FILE, Machine};

pub(super) const ENCRYPTION_KEY_FILE: &str = "ca-encryption.key";
pub(super) const MANAGEMENT_TOKEN_FILE: &str = "management.token";
const CA_FILE: &str = "agent-ca.pem";
const SERVER_CA_FILE: &str = "server-ca.pem";
const SERVER_CA_KEY_FILE: &str = "server-ca-key.pem";
/// A separate file, so that a repeated command can change the address.
const BIND_FILE: &str = "cluster-bind.json";

/// Writes the files of a new agent. With `is_founder`, no other server has stored its token, so the
/// agent does that itself.
pub(super) fn write(
    machine: &Machine,
    enrollment: &Enrollment,
    is_founder: bool,
) -> anyhow::Result<()> {
    machine.write(CA_FILE, &enrollment.ca_certificates)?;
    if let Some(server) = &enrollment.server {
        machine.write(SERVER_CA_FILE, &server.server_ca)?;
        for (file, secret) in [
            (SERVER_CA_KEY_FILE, &server.server_ca_key),
            (ENCRYPTION_KEY_FILE, &server.encryption_keys),
        ] {
            if let Some(secret) = secret {
                machine.write(file, &format!("{}\n", secret.expose().trim_end()))?;
            }
        }
        // The administrator owns this file. The proxies' units hide it, but only until a rotation
        // replaces it, and the proxies run as the agent's user.
        if let Some(secret) = &server.management_token {
            let path = machine.dir.join(MANAGEMENT_TOKEN_FILE);
            write_atomically(&path, format!("{}\n", secret.expose()).as_bytes())
                .with_context(|| format!("writing {}", path.display()))?;
        }
    }
    write_keyrings(machine, enrollment)?;
    write_bind_address(machine)?;
    let mut config = render(&machine.node, &machine.dir, enrollment);
    if !machine.has_data_dir {
        config["data_dir"] = json!(machine.data_dir());
    }
    if is_founder {
        config["acl"]["initial_tokens"] = json!([{
            "Description": format!("Agent {} in {}", machine.node, enrollment.datacenter),
            "SecretID": enrollment.node_token,
            "NodeIdentities": [{ "NodeName": machine.node, "Datacenter": enrollment.datacenter }],
            "TemplatedPolicies": [{ "TemplateName": "builtin/dns" }],
        }]);
    }
    machine.write(CONFIG_FILE, &format!("{config:#}\n"))
}

/// Replaces the credentials of an agent that joins again, and keeps its other settings. Returns
/// whether a running agent needs a restart.
pub(super) fn update(machine: &Machine, enrollment: &Enrollment) -> anyhow::Result<bool> {
    let path = machine.dir.join(CONFIG_FILE);
    let text = text_file::read(&path).with_context(|| format!("reading {}", path.display()))?;
    let mut config = lictor_config::files::to_json(&text).map_err(anyhow::Error::msg)?;
    let has_new_token = machine.config.acl.tokens.agent.as_ref() != Some(&enrollment.node_token);
    let knows_a_server =
        machine.config.join.lan.targets.iter().any(|it| enrollment.retry_join.contains(it));
    set_credentials(&mut config, enrollment);
    let has_new_keys = write_keyrings(machine, enrollment)?;
    write_bind_address(machine)?;
    machine.write(CONFIG_FILE, &format!("{config:#}\n"))?;
    Ok(has_new_token || has_new_keys || !knows_a_server || machine.bind.is_some())
}

pub(super) fn write_bind_address(machine: &Machine) -> anyhow::Result<()> {
    match &machine.bind {
        Some(bind) => machine.write(BIND_FILE, &format!("{:#}\n", json!({ "bind_addr": bind }))),
        None => Ok(()),
    }
}

/// `encrypt` has room for one key, and an existing keyring file overrides it. Returns whether a file
/// has changed.
fn write_keyrings(machine: &Machine, enrollment: &Enrollment) -> anyhow::Result<bool> {
    let (keys, dir) = (&enrollment.gossip_keys, machine.data_dir().join("serf"));
    let pools = ["local"].into_iter().chain(enrollment.server.iter().map(|_| "remote"));
    let mut has_changed = false;
    for path in pools.map(|pool| dir.join(format!("{pool}.keyring"))) {
        let stored = fs::read(&path).map(|it| serde_json::from_slice::<Vec<Secret>>(&it).ok());
        if stored.map_or(keys.len() > 1, |stored| stored.as_ref() != Some(keys)) {
            machine.create_directory(machine.data_dir())?;
            machine.create_directory(&dir)?;
            machine.write(&path, &json!(keys).to_string())?;
            has_changed = true;
        }
    }
    Ok(has_changed)
}

fn set_credentials(config: &mut Value, enrollment: &Enrollment) {
    config["encrypt"] = json!(enrollment.gossip_keys.first());
    config["retry_join"] = json!(enrollment.retry_join);
    for purpose in ["agent", "dns"] {
        config["acl"]["tokens"][purpose] = json!(enrollment.node_token);
    }
}

fn render(node: &str, dir: &Path, enrollment: &Enrollment) -> Value {
    let policy = |allows: bool| if allows { "allow" } else { "deny" };
    let mut config = json!({
        "node_name": node,
        "server": enrollment.server.is_some(),
        "datacenter": enrollment.datacenter,
        "primary_datacenter": enrollment.primary_datacenter,
        "domain": enrollment.domain,
        "default_intention_policy": policy(enrollment.intentions_allow_by_default),
        "acl": { "enabled": true, "default_policy": policy(enrollment.acls_allow_by_default) },
        "tls": { "internal_rpc": {
            "ca_file": dir.join(CA_FILE), "verify_outgoing": true, "verify_server_hostname": true,
        } },
        "auto_encrypt": { "tls": true },
    });
    set_credentials(&mut config, enrollment);
    if let Some(server) = &enrollment.server {
        add_server_settings(&mut config, dir, server);
        if enrollment.allows_plaintext {
            config["security"]["allow_plaintext"] = json!(true);
        }
    }
    config
}

fn add_server_settings(config: &mut Value, dir: &Path, server: &ServerEnrollment) {
    let mesh_gateways = server.security.as_ref().map(|security| &security.mesh_gateways);
    let key_file = server.encryption_keys.as_ref().map(|_| dir.join(ENCRYPTION_KEY_FILE));
    config["auto_encrypt"] = json!({ "allow_tls": true, "allow_join": true });
    for (key, value) in [
        ("bootstrap_expect", json!(Some(server.bootstrap_expect).filter(|it| *it > 0))),
        ("retry_join_wan", json!(server.retry_join_wan)),
        ("security.mesh_gateways", json!(mesh_gateways.filter(|names| !names.is_empty()))),
        ("limits.quotas", json!(server.quotas)),
        ("acl.enable_token_replication", json!(server.replicates_tokens.then_some(true))),
        ("acl.tokens.initial_management", json!(server.management_token)),
        ("acl.tokens.replication", json!(server.replication_token)),
        ("auto_encrypt.cert_ttl", json!(server.cert_ttl)),
        ("auto_encrypt.node_token_ttl", json!(server.node_token_ttl)),
        ("connect.ca_config.leaf_cert_ttl", json!(server.leaf_cert_ttl)),
        ("connect.ca_encryption_key_file", json!(key_file)),
        ("tls.internal_rpc.cert_file", json!(dir.join(SERVER_CA_FILE))),
        ("tls.internal_rpc.key_file", json!(dir.join(SERVER_CA_KEY_FILE))),
        ("tls.internal_rpc.verify_incoming", json!(true)),
    ] {
        if !value.is_null() {
            *key.split('.').fold(&mut *config, |block, name| &mut block[name]) = value;
        }
    }
}

#[cfg(test)]
mod tests {
    use lictor_api::types::security::SecuritySettings;

    use super::*;

    fn security_block(gateways: &[&str], allows_plaintext: bool, is_server: bool) -> Value {
        let mesh_gateways = gateways.iter().map(|name| (*name).to_owned()).collect();
        let security = Some(SecuritySettings { mesh_gateways, ..SecuritySettings::default() });
        let server = is_server.then_some(ServerEnrollment { security, ..<_>::default() });
        let enrollment = Enrollment { server, allows_plaintext, ..Enrollment::default() };
        render("node", Path::new("/etc/consul.d"), &enrollment)["security"].take()
    }

    #[test]
    fn only_servers_get_the_security_settings_that_are_set() {
        assert_eq!(security_block(&[], false, true), Value::Null);
        assert_eq!(security_block(&["border"], true, false), Value::Null);
        assert_eq!(
            security_block(&["border"], true, true),
            json!({ "mesh_gateways": ["border"], "allow_plaintext": true })
        );
    }
}
