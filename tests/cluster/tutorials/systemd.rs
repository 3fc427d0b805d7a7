//! Tests the Debian package, its units and `os_service` checks under a real systemd.

use std::fs;

use harness::{
    Machine, Network, Systemd,
    binary::{binary, debian_package},
    tools,
};
use serde_json::json;

use super::{all_alive, ip, soon, statuses, wait_for_leader};

/// Writes a typical configuration: a join address, DNS on port 53, and a service with a script
/// check. The check needs to see `/tmp`, and fails if it inherits the agent's capability to bind
/// low ports.
fn write_agent_config(host: &Systemd<'_>) {
    let script = "test -e /tmp/web-is-up && grep -q 'CapAmb:[[:space:]]*0*$' /proc/self/status";
    let check = json!({"args": ["sh", "-c", script], "interval": "1s"});
    let config = json!({
        "retry_join": ["192.168.0.6"], "ports": {"dns": 53}, "enable_local_script_checks": true,
        "service": {"name": "web", "port": 80, "check": check},
    });
    fs::write(host.path("/tmp/web-is-up"), "").unwrap();
    host.must(&format!("echo '{config}' > /etc/consul.d/web.json"));
}

/// Returns the agent's process ID inside the machine, or 0 if the agent is not running.
fn main_pid(host: &Systemd<'_>) -> String {
    host.must("systemctl show consul --property MainPID --value")
}

/// Waits until the agent has joined the cluster, runs health checks and serves DNS. The join is
/// observed on the server, so that no request to the agent can trigger it.
fn assert_agent_works(server: &Machine, host: &Systemd<'_>) {
    all_alive(server, &["test06", "test07"]);
    soon("the script check to pass", || {
        let passing = server.get_json("/v1/health/service/web?passing");
        passing.as_array().is_some_and(|rows| rows.len() == 1)
    });
    soon("DNS on port 53", || {
        host.stdout("dig @127.0.0.1 +tries=1 +short test06.node.consul") == "192.168.0.6"
    });
    assert_eq!(host.must("systemctl is-active consul lictor"), "active\nactive");
    let process = format!("/proc/{}", main_pid(host));
    assert_eq!(host.must(&format!("stat -c %U {process}")), "consul");
    let status = host.must(&format!("cat {process}/status"));
    assert!(status.contains("NoNewPrivs:\t0"), "script checks may use sudo:\n{status}");
    wait_for_journal_line(host, "Starting Consul agent");
}

/// Waits for a line in the journal of the current boot.
fn wait_for_journal_line(host: &Systemd<'_>, line: &str) {
    soon(&format!("{line:?} in the journal"), || {
        host.must("journalctl -u consul --boot --output cat").contains(line)
    });
}

/// Tests `systemctl` reload, restart, stop and start, with a file in `/etc/consul`.
fn check_systemctl_commands(host: &Systemd<'_>) {
    let db = json!({"service": {"name": "db", "port": 5432, "connect": {"sidecar_service": {}}}});
    host.must(&format!("echo '{db}' > /etc/consul/db.json"));
    let pid = main_pid(host);
    host.must("systemctl reload consul");
    soon("the service of the new file", || {
        host.stdout("curl -s http://127.0.0.1:8500/v1/agent/services").contains("db")
    });
    assert_eq!(main_pid(host), pid, "a reload keeps the process");
    host.must("systemctl restart consul");
    assert!(!["0", &pid].contains(&&*main_pid(host)), "a restart makes another one");
    host.must("systemctl stop consul");
    assert_eq!(main_pid(host), "0");
    let group = "/sys/fs/cgroup/system.slice/consul.service/cgroup.procs";
    assert_eq!(host.stdout(&format!("cat {group}")), "", "nothing is left of it");
    host.must("systemctl start consul");
    host.must("curl -sSf http://127.0.0.1:8500/v1/agent/service/db");
}

/// Reloading a sidecar's unit starts a new process, which becomes the unit's main process.
fn check_sidecar_reload(host: &Systemd<'_>) {
    let main = || host.must("systemctl show consul-sidecar@db --property MainPID --value");
    host.must("systemctl start consul-sidecar@db");
    let old = main();
    host.must("systemctl reload consul-sidecar@db");
    soon("the new process", || main() != old);
    soon("the old one to end", || !host.sh(&format!("kill -0 {old}")).status.success());
    let new = main();
    assert_eq!(host.must("systemctl is-active consul-sidecar@db"), "active");
    host.must(&format!("kill -9 {new}"));
    soon("a process after one that died", || !["0", &new].contains(&&*main()));
    host.must("systemctl stop consul-sidecar@db");
}

/// A package upgrade replaces the agent in place, and reloads sidecars and gateways.
fn check_package_upgrade(host: &Systemd<'_>) {
    let variables = "GATEWAY_KIND=mesh\nGATEWAY_FLAGS=-address 192.168.0.7:443";
    host.must(&format!("echo '{variables}' > /etc/consul.d/gateway-edge.env"));
    host.must("systemctl start consul-sidecar@db consul-gateway@edge");
    let modes = host.must("stat -c %a /var/lib/consul-sidecar/db /var/lib/consul-gateway/edge");
    assert_eq!(modes, "700\n700");
    let pid = main_pid(host);
    host.must("dpkg -i /root/lictor_*.deb");
    assert_eq!(main_pid(host), pid);
    for unit in ["consul", "consul-sidecar@db", "consul-gateway@edge"] {
        // The link to a replaced binary ends in "(deleted)".
        let binary = format!("readlink /proc/$(systemctl show {unit} -p MainPID --value)/exe");
        soon(&format!("the new binary in {unit}"), || host.stdout(&binary) == "/usr/bin/lictor");
    }
    host.must("systemctl stop consul-sidecar@db consul-gateway@edge");
}

/// Proxies have the agent's user. They cannot read its secrets, but can read their own files.
fn check_proxies_cannot_read_secrets(host: &Systemd<'_>) {
    let secrets = [
        "/etc/consul.d/management.token",
        "/etc/consul.d/server-ca-key.pem",
        "/etc/consul.d/cluster.json",
        "/opt/consul/secret",
    ];
    let (ca, units) = ("/etc/consul.d/ledger-ca.pem", ["consul-sidecar@db", "consul-gateway@edge"]);
    let files = format!("{ca} {}", secrets.join(" "));
    host.must(&format!("echo '{{}}' | tee {files} && chown consul {files}"));
    for unit in units {
        host.must(&format!("systemctl start {unit}"));
        let enter = format!(
            "nsenter -m -t $(systemctl show {unit} -p MainPID --value) -S $(id -u consul) -G $(id -g consul)"
        );
        let can_read = |path: &str| host.sh(&format!("{enter} cat {path}")).status.success();
        assert!(can_read(ca), "{unit}");
        for path in secrets {
            assert!(!can_read(path), "{unit} reads {path}");
        }
        host.must(&format!("systemctl stop {unit}"));
    }
    host.must(&format!("rm {files}"));
}

#[test]
fn packaged_agent_follows_systemctl_and_survives_reboot() {
    let network = Network::new();
    tools::require(&["dpkg-deb", "dig"]);
    let machine = network.machine("test07", ip("192.168.0.7"));
    let mut host = Systemd::boot(&machine);
    let mut server = network.machine("test06", ip("192.168.0.6"));
    server.start(&["-server", "-bootstrap-expect", "1"]);
    wait_for_leader(&server);

    debian_package(&host.path("/root"));
    host.must("dpkg -i /root/lictor_*.deb");
    assert_eq!(main_pid(&host), "0", "installing must not start the agent");
    write_agent_config(&host);
    host.must("systemctl enable --now consul");
    // The unit only becomes active when the agent is serving, so dependent units need not wait.
    host.must("curl -sSf http://127.0.0.1:8500/v1/agent/self");
    assert_agent_works(&server, &host);
    // Check this log line only after the first start. After a restart, the catalog may still have
    // the service, so the agent need not sync it.
    wait_for_journal_line(&host, "Synced service: service=web");

    host.reboot();
    assert_agent_works(&server, &host);
    let before = host.must("journalctl -u consul --boot=-1 --output cat");
    assert!(before.contains("Starting Consul agent"), "the journal is kept:\n{before}");

    check_systemctl_commands(&host);
    assert_agent_works(&server, &host);
    check_sidecar_reload(&host);
    check_package_upgrade(&host);
    check_proxies_cannot_read_secrets(&host);
    assert_agent_works(&server, &host);
    for (what, command) in [
        ("kill -9", "systemctl kill --signal KILL consul"),
        ("its second directory is gone", "rm -r /etc/consul && systemctl restart consul"),
    ] {
        let pid = main_pid(&host);
        host.must(command);
        soon(&format!("a new agent after {what}"), || !["0", &pid].contains(&&*main_pid(&host)));
        assert_agent_works(&server, &host);
    }

    host.must("dpkg --purge lictor");
    soon("the server to see it leave", || statuses(&server)["test07"] == "left");
    assert!(!host.path("/opt/consul").exists());
    assert_eq!(
        host.stdout(
            "ls -d /etc/consul* /var/lib/consul-*; systemctl list-units --all --plain -q consul"
        ),
        ""
    );
}

#[test]
fn os_service_checks_follow_unit_state() {
    let network = Network::new();
    let machine = network.machine("test07", ip("192.168.0.7"));
    let host = Systemd::boot(&machine);
    host.must("systemd-run --unit web sleep infinity");
    host.must("systemd-run --unit loop -p Restart=always -p RestartSec=1h false");
    let check = |unit: &str| json!({"name": unit, "os_service": unit, "interval": "1s"});
    let config = json!({"checks": [check("web"), check("loop"), check("none")]});
    fs::write(host.path("/checks.json"), config.to_string()).unwrap();
    fs::copy(binary("lictor"), host.path("/lictor")).unwrap();
    host.must("systemd-run --unit agent /lictor agent -dev -config-file /checks.json");
    let becomes = |unit: &str, status: &str, output: &str| {
        soon(&format!("{unit}: {output}"), || {
            let checks = machine.get_json("/v1/agent/checks");
            checks[unit]["Status"] == status && checks[unit]["Output"] == output
        });
    };
    becomes("web", "passing", "Service \"web\" is healthy");
    becomes("loop", "critical", "service status: auto-restart - OS Service unhealthy");
    becomes("none", "critical", "service status: not-found - OS Service unhealthy");
    host.must("systemctl kill --signal KILL web");
    becomes("web", "critical", "service status: failed - OS Service unhealthy");
}
