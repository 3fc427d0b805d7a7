//! Types the VM guides with short certificate lifetimes, and keeps that cluster under traffic.

use std::{collections::BTreeSet, time::Duration};

use harness::{Network, wait::pause, within};

use super::{
    CALL_UPSTREAM, ExampleCluster, HOSTS, create_machines,
    page::{self, Step},
    vm::COMMAND_TIMEOUT,
};

const SECONDARY: [(&str, u8); 3] =
    [("dc2-server-1", 21), ("dc2-server-2", 22), ("dc2-server-3", 23)];
/// Each guide with its maximum number of commands, counted once per machine.
const GUIDES: [(&str, usize); 3] =
    [("vms/cluster.md", 5), ("vms/services.md", 5), ("vms/datacenters.md", 4)];
const CREATE: &str = "lictor cluster create";
const RENEWALS: usize = 3;
const LEADER: &str = "lictor operator raft list-peers | awk '$4 == \"leader\" { print $1 }'";
pub(super) const IS_FOLLOWING: &str =
    "lictor operator replication status | grep -c '^dc2.*following.*intermediate'";

impl ExampleCluster<'_> {
    fn type_guide(&self, name: &str, max_commands: usize) {
        let mut steps = page::numbered_steps(name);
        let count = |it: &Step| it.setup_commands() * self.select_vms(it.place().unwrap()).len();
        let commands: usize = steps.iter().map(count).sum();
        assert!((1..=max_commands).contains(&commands), "{name} has {commands} commands");
        for step in &mut steps {
            let handles_files = ["tee ", "cp ", " > ", "<<"].map(|it| step.commands.contains(it));
            assert!(!handles_files.contains(&true), "{}", step.commands);
            let short_lived = format!("{CREATE} -cert-ttl 10s -node-token-ttl 30s");
            step.commands = step.commands.replace(CREATE, &short_lived);
        }
        self.run_steps(&steps, || ());
    }

    /// Waits until the client, and a server of each datacenter, have had `count` new certificates.
    fn wait_for_renewals(&self, count: usize) {
        let client = self.vm("client-1");
        let received = || -> usize {
            let lines = "journalctl -u consul | grep -c 'certificate received from a server'";
            client.must(lines).trim().parse().unwrap()
        };
        let (before, mut serials) = (received(), [BTreeSet::new(), BTreeSet::new()]);
        within(COMMAND_TIMEOUT, "certificate renewals", || {
            for (address, seen) in ["10.0.0.2", "10.0.0.22"].into_iter().zip(&mut serials) {
                let connect = format!("openssl s_client -connect {address}:8300 2> /dev/null");
                let serial =
                    client.must(&format!("{connect} | openssl x509 -noout -serial || true"));
                seen.extend(serial.starts_with("serial=").then_some(serial));
            }
            pause(Duration::from_millis(500));
            (received() >= before + count && serials.iter().all(|it| it.len() > count))
                .then_some(())
        });
    }
}

#[test]
fn joined_cluster_renews_under_traffic_and_lets_an_expired_client_rejoin() {
    let network = Network::new();
    let machines = create_machines(&network, &[&HOSTS[..4], &SECONDARY].concat());
    let site = ExampleCluster::boot(&network, &machines);
    for (name, max_commands) in GUIDES {
        site.type_guide(name, max_commands);
    }
    let (server, client) = (site.vm("server-1"), site.vm("client-1"));
    server.expect(IS_FOLLOWING, "1");
    server.expect("lictor operator autopilot state -datacenter dc2", "Failure Tolerance: 1");
    server.expect("lictor doctor -security", "");
    server.expect("lictor doctor", "");

    client.must(&format!("(while [ ! -e stop ]; do {CALL_UPSTREAM} || true; sleep 0.05; done > calls 2>&1) & calling=$!"));
    site.wait_for_renewals(RENEWALS);
    let leader = server.must(LEADER);
    site.vm(leader.trim()).must("systemctl kill -s KILL consul");
    site.wait_for_renewals(1);
    site.expect_healthy();
    let calls = client.must("touch stop; wait $calling; cat calls");
    assert!(calls.lines().count() > 50 && calls.lines().all(|it| it == "200"), "{calls}");

    client.must("systemctl stop consul");
    server.expect("lictor acl token list | grep -c 'Agent client-1' || true", "0");
    client.must("systemctl start consul");
    let advice = "to rejoin, run .lictor join-token create";
    client.expect(&format!("lictor doctor | tr -s ' \\n' ' ' | grep -c '{advice}' || true"), "1");
    client.must(&format!("journalctl -u consul | grep '{advice}'"));
    let token = server.must("lictor join-token create -format token");
    client.must(&format!("lictor cluster join -token {} 10.0.0.3", token.trim()));
    site.expect_healthy();
    site.expect_mesh_traffic();
    for vm in &site.vms {
        let tokens =
            "journalctl | grep -cE 'lictor-(client|server|datacenter)-[0-9a-f]{12}-' || true";
        assert_eq!(vm.must(tokens), "0\n");
    }
}
