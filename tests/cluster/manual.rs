//! Runs the commands of the manual verbatim, on machines with the Debian package.
//!
//! The first line of an `sh` block says where it runs, such as `# On every server`. Blocks without
//! such a line are skipped, except in the quickstart, which has one machine. A `text` block
//! directly after a command block is its expected output. A word such as `SERVER_TOKEN` in that
//! output stands for a value, which later commands use.

mod page;
mod renewal;
mod vm;

use std::{cell::RefCell, net::Ipv4Addr};

use harness::{Machine, Network, binary::debian_package, tools};

use page::{Placeholders, Step};
use vm::Vm;

const CALL_UPSTREAM: &str =
    "curl -sS -m 5 -o /dev/null -w '%{http_code}\\n' http://127.0.0.1:9191/";
const WORKSTATION: &str = "workstation";

/// The machines of the manual's examples, with the last byte of their address in 10.0.0.0/24.
const HOSTS: [(&str, u8); 5] =
    [("server-1", 1), ("server-2", 2), ("server-3", 3), ("client-1", 11), (WORKSTATION, 100)];

/// A shell script that starts an agent with Consul's insecure defaults. The steps in
/// `docs/operations/security.md` start from this setup.
const INSECURE_AGENT_SCRIPT: &str = r#"
echo 'retry_join = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]' > /etc/consul.d/join.hcl
case $(hostname) in
  server-*) printf 'server = true\nbootstrap_expect = 3\n' > /etc/consul.d/server.hcl ;;
esac
systemctl enable --now consul
"#;

/// A shell script that starts the two example services of `docs/operations/security.md`, without
/// ACL tokens.
const INSECURE_SERVICES_SCRIPT: &str = r#"
mkdir site
echo "Hello from api" > site/index.html
python3 -m http.server 8080 --bind 127.0.0.1 --directory site > api.log 2>&1 &
cat > /etc/consul.d/api.hcl <<'EOF'
service {
  name = "api"
  port = 8080
  connect { sidecar_service {} }
}
EOF
cat > /etc/consul.d/web.hcl <<'EOF'
service {
  name = "web"
  port = 8081
  connect { sidecar_service { proxy { upstreams { destination_name = "api", local_bind_port = 9191 } } } }
}
EOF
lictor reload
systemctl enable --now consul-sidecar@api consul-sidecar@web
"#;

/// The running machines of one test.
struct ExampleCluster<'a> {
    vms: Vec<Vm<'a>>,
    values: RefCell<Placeholders>,
}

impl<'a> ExampleCluster<'a> {
    /// Boots the machines and installs the package.
    fn boot(network: &Network, machines: &'a [Machine]) -> Self {
        tools::require(&["curl", "dig", "jq", "openssl", "python3"]);
        let package = debian_package(network.dir());
        let vms = machines.iter().map(|machine| Vm::boot(machine, &package)).collect();
        Self { vms, values: RefCell::default() }
    }

    fn vm(&self, name: &str) -> &Vm<'a> {
        self.vms.iter().find(|vm| vm.name() == name).unwrap()
    }

    /// Returns the machines that a description from the manual refers to, such as `every server`.
    /// The machines are in the order in which they must run the commands.
    fn select_vms(&self, place: &str) -> Vec<&Vm<'a>> {
        let mut names = match place {
            "every VM" | "every VM, servers first" => {
                vec!["server-1", "server-2", "server-3", "client-1"]
            }
            "every VM, clients first" => vec!["client-1", "server-1", "server-2", "server-3"],
            "every server" | "every server, the leader last" => {
                vec!["server-1", "server-2", "server-3"]
            }
            "the workstation" => vec![WORKSTATION],
            names => names.split(" and ").collect(),
        };
        if place.ends_with("the leader last") {
            let leader = "lictor operator raft list-peers | awk '$4 == \"leader\" { print $1 }'";
            let leader = self.vm("server-1").must(leader);
            names.sort_by_key(|name| *name == leader.trim());
        }
        names.into_iter().map(|name| self.vm(name)).collect()
    }

    /// Runs the manual's command blocks. A block runs on each machine that its first line names,
    /// and a block without such a line is ignored. Calls `check` whenever one machine has finished
    /// a block.
    fn run_steps(&self, steps: &[Step], check: impl Fn()) {
        let placed: Vec<_> = steps.iter().filter_map(|step| Some((step.place()?, step))).collect();
        assert!(!placed.is_empty(), "no command block says where it runs");
        for (place, step) in placed {
            for vm in self.select_vms(place) {
                let found = vm.perform(&step.with_values(&self.values.borrow()));
                self.values.borrow_mut().extend(found);
                for (host, file) in vm.sent_files() {
                    self.vm(&host).receive(&file);
                }
                check();
            }
        }
    }

    /// Waits until all four agents are alive and all servers are healthy.
    fn expect_healthy(&self) {
        let command = "lictor members | grep -c alive; lictor operator autopilot state";
        self.vm("server-1").expect(command, "4\nHealthy: true\nFailure Tolerance: 1");
    }

    fn expect_mesh_traffic(&self) {
        self.vm("client-1").expect(CALL_UPSTREAM, "200");
    }
}

fn create_machines(network: &Network, hosts: &[(&str, u8)]) -> Vec<Machine> {
    hosts.iter().map(|(name, last)| network.machine(name, Ipv4Addr::new(10, 0, 0, *last))).collect()
}

#[test]
fn quickstart_commands_work() {
    let network = Network::new();
    let machines = create_machines(&network, &[(WORKSTATION, 100)]);
    let site = ExampleCluster::boot(&network, &machines);
    let laptop = site.vm(WORKSTATION);
    for step in page::steps("quickstart.md") {
        laptop.perform(&step);
    }
    laptop.expect("ss -Hltn | wc -l", "0");
}

#[test]
fn vm_cluster_deploy_backup_and_upgrade_commands_work() {
    let network = Network::new();
    let machines = create_machines(&network, &HOSTS[..4]);
    let site = ExampleCluster::boot(&network, &machines);
    for name in ["vms/cluster.md", "vms/services.md", "vms/dns.md", "operations/backup.md"] {
        site.run_steps(&page::steps(name), || ());
    }

    // The documented snapshot restore must also work after all servers have lost their data.
    for command in ["systemctl stop consul; rm -r /opt/consul/*", "systemctl start consul"] {
        for server in site.select_vms("every server") {
            server.must(command);
        }
    }
    site.run_steps(&page::section("operations/backup.md", "## Restore a snapshot"), || ());
    site.expect_healthy();

    site.run_steps(&page::steps("vms/upgrade.md"), || ());
    site.expect_healthy();
    site.expect_mesh_traffic();
}

#[test]
fn offline_ca_commands_work() {
    let network = Network::new();
    let hosts = [&HOSTS[..], &[("client-2", 12), ("client-3", 13), ("dc2-server-1", 21)]].concat();
    let machines = create_machines(&network, &hosts);
    let site = ExampleCluster::boot(&network, &machines);
    site.run_steps(&page::steps("vms/offline-ca.md"), || ());
    site.expect_healthy();
    let renewed = "journalctl -u consul | grep -c 'certificate received from a server'";
    site.vm("client-1").expect(renewed, "1");

    // Agents with certificates from `init` and a client with a join token work side by side.
    for host in ["client-2", "dc2-server-1"] {
        let commands = format!("# On the workstation\nscp -r cluster/{host} {host}:agent-config\n");
        site.run_steps(&[Step { commands, sample: None }], || ());
        site.vm(host).must(
            "sed -i 's/\"bootstrap_expect\": 3/\"bootstrap_expect\": 1/' agent-config/agent.json
            install -o consul -m 600 -t /etc/consul.d agent-config/*; systemctl start consul",
        );
    }
    let server = site.vm("server-1");
    let token = server.must("lictor join-token create -format token");
    site.vm("client-3").must(&format!("lictor cluster join -token {} 10.0.0.2", token.trim()));
    for name in ["client-2", "client-3"] {
        let lookup = format!("dig @127.0.0.1 -p 8600 +short {name}.node.consul | grep -c 10.0.0");
        site.vm(name).expect(&lookup, "1");
    }
    server.expect(renewal::IS_FOLLOWING, "1");
    let refusal = server.must("! lictor join-token create -new-datacenter dc3");
    assert!(refusal.contains("may not sign the CA of another datacenter"), "{refusal}");
}

#[test]
fn security_commands_work_without_splitting_cluster() {
    let network = Network::new();
    let machines = create_machines(&network, &HOSTS);
    let site = ExampleCluster::boot(&network, &machines);
    for vm in site.select_vms("every VM") {
        vm.must(INSECURE_AGENT_SCRIPT);
    }
    site.expect_healthy();
    site.vm("client-1").must(INSECURE_SERVICES_SCRIPT);
    site.expect_mesh_traffic();

    for name in ["operations/security.md", "operations/rotation.md"] {
        site.run_steps(&page::steps(name), || site.expect_healthy());
    }
}
