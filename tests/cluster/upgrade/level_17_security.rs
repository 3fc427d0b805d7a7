//! The rolling upgrade of a cluster whose ACLs deny by default, from either security profile of
//! 0.5.0. The upgrade applies all security rules, and must not interrupt the mesh.

use std::{fs, path::Path};

use harness::{Machine, Network, binary::binary, within};
use serde_json::json;

use super::{
    DEADLINE, DISK_MEGABYTES, LEVEL_17_DIR_VARIABLE, assert_old_binary_exits, old_binary,
    replace_binary, run_under_load, start_server, transfer_leadership,
};
use crate::{
    federation::{MANAGEMENT_TOKEN, get, wait_for},
    flow::{Flow, wait_for_response},
    host::{Host, create_token, write_intention},
    world::World,
};

const OLD_LEVEL: u32 = 17;
/// The old version's error message for data of a higher feature level.
const NEWER_LEVEL_ERROR: &str = "the data has feature level";
const SERVERS: usize = 3;
/// The position of the client agent in `World::machines`.
const CLIENT: usize = SERVERS;
/// The local port on which the sidecar of `web` forwards to `api`.
const UPSTREAM_PORT: u16 = 9001;

/// The security settings of the cluster, besides its ACLs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Setup {
    /// TLS, and no `security` block.
    Tls,
    /// TLS, and `profile = "strict"` in the servers' configuration for both versions.
    StrictProfile,
    /// No TLS. Each server gets `allow_plaintext` together with the new binary.
    Plaintext,
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn default_profile_upgrades_without_failed_calls() {
    check_upgrade(Setup::Tls);
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn strict_profile_upgrades_without_failed_calls() {
    check_upgrade(Setup::StrictProfile);
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn cluster_without_tls_upgrades_without_failed_calls() {
    check_upgrade(Setup::Plaintext);
}

fn check_upgrade(setup: Setup) {
    let (old, new) = (old_binary(LEVEL_17_DIR_VARIABLE), binary("lictor"));
    let mut world = start_cluster(setup, &old);
    // The sidecars keep the old version. They run until the rest of `host` is dropped.
    let mut host = Host::new(world.machines.remove(CLIENT));
    start_services(&mut host);
    world.machines.push(host.machine);
    let flow = Flow::start(&world.machines[CLIENT], UPSTREAM_PORT, &["api"]);

    let mut histories = Vec::new();
    let mut step = |world: &mut World, name: &str, change: &dyn Fn(&mut World)| {
        run_under_load(world, &mut histories, change);
        flow.assert_no_failures(name);
        assert_issues_certificates(&world.machines[CLIENT], histories.len(), name);
    };
    let upgrade = |world: &mut World, number: usize| {
        add_exception(setup, &world.machines[number]);
        replace_binary(world, number, &new);
    };

    step(&mut world, "the upgrade of a follower", &|world| {
        transfer_leadership(world, 0);
        upgrade(world, 1);
    });
    step(&mut world, "the term of an upgraded leader", &|world| {
        upgrade(world, 2);
        transfer_leadership(world, 1);
    });
    for number in [2, 1] {
        step(&mut world, &format!("the rollback of server {number}"), &|world| {
            assert_eq!(feature_level(&world.machines[number]), Some(OLD_LEVEL));
            remove_exception(setup, &world.machines[number]);
            replace_binary(world, number, &old);
        });
    }
    for number in 0..SERVERS {
        let name = format!("the upgrade of server {number}");
        step(&mut world, &name, &|world| upgrade(world, number));
    }
    step(&mut world, "the refused rollback", &|world| {
        wait_for_new_level(world);
        remove_exception(setup, &world.machines[0]);
        assert_old_binary_exits(&mut world.machines[0], &old, NEWER_LEVEL_ERROR);
        add_exception(setup, &world.machines[0]);
        start_server(world, 0, &new);
    });
    step(&mut world, "the upgrade of the client agent", &|world| upgrade_client(world, &new));

    if setup == Setup::StrictProfile {
        let log = world.machines[0].log();
        assert!(log.contains("security.profile"), "no warning about the profile:\n{log}");
    }
    // A sidecar also serves calls from its last configuration, so show that updates still arrive.
    let client = &world.machines[CLIENT];
    write_intention(client, "web", "api", "deny");
    wait_for_response(client, UPSTREAM_PORT, "");
    write_intention(client, "web", "api", "allow");
    wait_for_response(client, UPSTREAM_PORT, "api");
}

/// Starts three servers and a client agent with the `old` binary.
fn start_cluster(setup: Setup, old: &Path) -> World {
    let mut world = World::prepare(Network::alone(), SERVERS, 1, DISK_MEGABYTES);
    for (number, machine) in world.machines.iter_mut().enumerate() {
        let tokens = json!({"agent": MANAGEMENT_TOKEN});
        let mut config =
            json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
        if number < SERVERS {
            config["acl"]["tokens"]["initial_management"] = json!(MANAGEMENT_TOKEN);
            if setup == Setup::StrictProfile {
                config["security"] = json!({"profile": "strict"});
            }
        }
        machine.write_config("security.json", &config);
        machine.use_token(MANAGEMENT_TOKEN);
        machine.install(old);
    }
    if setup != Setup::Plaintext {
        configure_tls(&world);
    }
    world.launch();
    world.wait_for_voters();
    let profile = if setup == Setup::StrictProfile { "strict" } else { "consul" };
    wait_for("the stored profile", || {
        let report = get(&world.machines[0], "/v1/internal/security")?;
        if report["Settings"]["Profile"] == profile { Ok(()) } else { Err(report.to_string()) }
    });
    world
}

fn configure_tls(world: &World) {
    let issuer = &world.machines[0];
    for arguments in ["ca create", "cert create -server", "cert create -client"] {
        let output = issuer.sh(&format!("consul tls {arguments}"));
        assert!(output.status.success(), "{output:?}");
    }
    for (number, machine) in world.machines.iter().enumerate() {
        let role = if number < SERVERS { "server" } else { "client" };
        let files = json!({
            "ca_file": issuer.dir().join("consul-agent-ca.pem"),
            "cert_file": issuer.dir().join(format!("dc1-{role}-consul-0.pem")),
            "key_file": issuer.dir().join(format!("dc1-{role}-consul-0-key.pem")),
        });
        let checks = json!({
            "verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true,
        });
        let config = json!({"tls": {"defaults": files, "internal_rpc": checks}});
        machine.write_config("tls.json", &config);
    }
}

/// Starts `api` and its caller `web`. Each sidecar has a token for only its service.
fn start_services(host: &mut Host) {
    write_intention(&host.machine, "web", "api", "allow");
    host.start_application(8080, "api");
    let [api, web] = ["api", "web"].map(|service| create_token(&host.machine, &[service]));
    host.start_sidecar(json!({"Name": "api", "Port": 8080}), &json!({}), &api);
    let proxy = json!({"Upstreams": [{"DestinationName": "api", "LocalBindPort": UPSTREAM_PORT}]});
    host.start_sidecar(json!({"Name": "web", "Port": 8081}), &proxy, &web);
}

/// Writes the setting that a server without TLS needs with the new binary.
fn add_exception(setup: Setup, server: &Machine) {
    if setup == Setup::Plaintext {
        server.write_config("plaintext.json", &json!({"security": {"allow_plaintext": true}}));
    }
}

/// Undoes [`add_exception`], because the old version rejects the key.
fn remove_exception(setup: Setup, server: &Machine) {
    if setup == Setup::Plaintext {
        fs::remove_file(server.dir().join("consul.d/plaintext.json")).unwrap();
    }
}

/// Upgrades the client agent in place, as the package does. SIGTERM would deregister its services.
fn upgrade_client(world: &mut World, new: &Path) {
    let client = &mut world.machines[CLIENT];
    client.install(new);
    client.upgrade();
    let running = fs::read_link(format!("/proc/{}/exe", client.pid())).unwrap();
    assert_eq!(running, fs::canonicalize(new).unwrap());
    world.wait_for_leader();
}

fn feature_level(server: &Machine) -> Option<u32> {
    fs::read_to_string(server.data().join("raft/feature-level")).ok()?.trim().parse().ok()
}

fn wait_for_new_level(world: &World) {
    within(DEADLINE, "the feature level to rise on all servers", || {
        let mut levels = world.machines[..SERVERS].iter().map(feature_level);
        levels.all(|level| level > Some(OLD_LEVEL)).then_some(())
    });
}

/// Requests the certificate of `web` over HTTP, and one that the agent cannot have in its cache.
fn assert_issues_certificates(client: &Machine, step_number: usize, step: &str) {
    for service in ["web".to_owned(), format!("service-{step_number}")] {
        let leaf = get(client, &format!("/v1/agent/connect/ca/leaf/{service}"));
        let leaf = leaf.unwrap_or_else(|error| panic!("after {step}: {error}"));
        for field in ["CertPEM", "PrivateKeyPEM"] {
            let is_pem = leaf[field].as_str().is_some_and(|pem| pem.starts_with("-----BEGIN"));
            assert!(is_pem, "after {step}: {service} has no {field}");
        }
    }
}
