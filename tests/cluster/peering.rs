//! Two peered clusters with default-deny ACLs. `east` is the acceptor and `west` the dialer.

mod calls;
mod gateways;
mod prepare_move;

use std::{net::Ipv4Addr, process::Output, thread};

use harness::{Machine, Network, tools};
use http::Method;
use serde_json::{Value, json};

use crate::{
    federation::{MANAGEMENT_TOKEN, get, put, send_until_accepted, wait_for},
    host::{Host, create_token, write_entry},
};

struct Cluster {
    servers: Vec<Machine>,
    client: Host,
    /// This cluster's name for the other one.
    peer: &'static str,
}

impl Cluster {
    fn start(network: &Network, name: &str, peer: &'static str, first: u8, count: u8) -> Self {
        let start = |offset: u8, flags: &[&str]| {
            let address = Ipv4Addr::new(10, 0, 0, first + offset);
            let mut machine = network.machine(&format!("{name}{offset}"), address);
            let tokens = ["initial_management", "agent", "dns"]
                .map(|it| (it.into(), json!(MANAGEMENT_TOKEN)));
            let tokens = Value::Object(tokens.into_iter().collect());
            let config = json!({
                "acl": {"enabled": true, "default_policy": "deny", "tokens": tokens},
                "addresses": {"grpc_tls": "0.0.0.0"},
                "retry_join": [format!("10.0.0.{first}")], "retry_interval": "1s",
            });
            machine.write_config("cluster.json", &config);
            if offset < count {
                // The agents have no TLS, and Envoy gets its key from a server.
                let security = json!({"allow_plaintext": true, "mesh_gateways": ["edge"]});
                machine.write_config("security.json", &json!({"security": security}));
            }
            machine.use_token(MANAGEMENT_TOKEN);
            machine.launch(flags);
            machine
        };
        let expect = format!("-bootstrap-expect={count}");
        let servers = (0..count).map(|it| start(it, &["-server", &expect])).collect();
        let cluster = Self { servers, client: Host::new(start(count, &[])), peer };
        wait_for("the mesh CA", || {
            let roots = get(&cluster.client.machine, "/v1/connect/ca/roots")?;
            roots["Roots"].get(0).map(drop).ok_or_else(|| roots.to_string())
        });
        for service in ["api", "hidden"] {
            let check = json!({"TTL": "1h", "Status": "passing"});
            let service = json!({"Name": service, "Port": 80, "Check": check});
            send_until_accepted(
                &cluster.client.machine,
                &Method::PUT,
                "/v1/agent/service/register",
                &service,
            );
        }
        cluster.cli(&format!("services export -name api -consumer-peers {peer}"));
        cluster
    }

    fn run(&self, arguments: &str) -> Output {
        self.client.machine.sh(&format!("CONSUL_HTTP_TOKEN={MANAGEMENT_TOKEN} consul {arguments}"))
    }

    fn doctor(&self) -> String {
        String::from_utf8(self.run("doctor").stdout).unwrap()
    }

    #[track_caller]
    fn cli(&self, arguments: &str) -> String {
        let output = self.run(arguments);
        assert!(output.status.success(), "{arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    fn cli_error(&self, arguments: &str) -> String {
        let output = self.run(arguments);
        assert!(!output.status.success(), "{arguments}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    fn token(&self) -> String {
        self.cli(&format!("peering generate-token -name {}", self.peer))
    }

    fn wait_for_state(&self, state: &str) {
        wait_for(&format!("the state {state} of {}", self.peer), || {
            let peering = get(&self.client.machine, &format!("/v1/peering/{}", self.peer))?;
            (peering["State"] == state).then_some(()).ok_or_else(|| peering.to_string())
        });
    }

    fn dig(&self, question: &str) -> String {
        self.client.machine.stdout(&format!("dig +short -p 8600 @127.0.0.1 {question}"))
    }

    fn wait_for_dns(&self, question: &str, expected: &str) {
        wait_for(&format!("{expected:?} for {question}"), || {
            let answer = self.dig(question);
            if answer == expected { Ok(()) } else { Err(answer) }
        });
    }

    fn set_health(&self, action: &str) {
        let path = format!("/v1/agent/check/{action}/service:api");
        send_until_accepted(&self.client.machine, &Method::PUT, &path, &Value::Null);
    }

    /// Asserts that a failure and a recovery of this cluster's `api` reach `importer`.
    fn assert_health_reaches(&self, importer: &Self) {
        let name = format!("api.service.{}.peer.consul", importer.peer);
        let address = self.client.machine.ip().to_string();
        for (action, expected) in [("pass", &*address), ("fail", ""), ("pass", &address)] {
            self.set_health(action);
            importer.wait_for_dns(&name, expected);
        }
    }

    fn kill_leader(&mut self) {
        let leader = get(&self.client.machine, "/v1/status/leader").unwrap();
        let at = self.servers.iter().position(|it| leader == it.socket(8300).to_string());
        self.servers[at.unwrap()].kill();
    }

    fn rotate_root(&self) {
        let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
        let config = json!({"Provider": "consul", "Config": {"PrivateKey": key}});
        send_until_accepted(
            &self.client.machine,
            &Method::PUT,
            "/v1/connect/ca/configuration",
            &config,
        );
    }
}

fn start_peered(network: &Network, servers: u8) -> (Cluster, Cluster) {
    tools::require(&["curl", "dig", "socat"]);
    let east = Cluster::start(network, "east", "west", 10, servers);
    let west = Cluster::start(network, "west", "east", 20, servers);
    let token = east.token();
    east.wait_for_state("PENDING");
    west.cli(&format!("peering establish -name east -peering-token {token}"));
    for cluster in [&east, &west] {
        cluster.wait_for_state("ACTIVE");
    }
    (east, west)
}

#[test]
fn stream_survives_root_rotations_and_leader_kills_on_each_side() {
    let network = Network::new();
    let (mut east, mut west) = start_peered(&network, 3);
    east.rotate_root();
    west.rotate_root();
    wait_for("the new root in the dialer", || {
        let peering = get(&west.client.machine, "/v1/peering/east")?;
        peering["PeerCAPems"].get(1).map(drop).ok_or_else(|| peering.to_string())
    });
    east.kill_leader();
    east.assert_health_reaches(&west);
    west.kill_leader();
    west.assert_health_reaches(&east);
    east.assert_health_reaches(&west);

    east.servers.retain_mut(Machine::is_running);
    east.servers.iter_mut().for_each(Machine::kill);
    west.wait_for_state("FAILING");
    assert_eq!(west.dig("api.service.east.peer.consul"), east.client.machine.ip().to_string());
    let report = west.doctor();
    assert!(report.contains("the stream of the peer east is down"), "{report}");
}

#[test]
fn exports_are_discovered_until_the_export_or_the_peering_ends() {
    let network = Network::new();
    let (east, west) = start_peered(&network, 1);
    east.assert_health_reaches(&west);
    let (local, imported) =
        (west.client.machine.ip().to_string(), east.client.machine.ip().to_string());
    assert_eq!(west.dig("hidden.service.east.peer.consul"), "");
    west.wait_for_dns("api.service.consul", &local);
    assert_eq!(west.dig("api.service.east.peer.consul SRV"), "1 1 80 east1.node.east.peer.consul.");
    assert_eq!(west.dig("EAST1.node.EAST.peer.consul"), imported);
    let report = west.doctor();
    assert!(report.contains("the peering east is active"), "{report}");
    let template = r#"{{ range service "api?peer=east" }}{{ .Address }}{{ end }}"#;
    west.client.machine.stdout(&format!("echo '{template}' > peer.ctmpl"));
    assert!(west.cli("template -once -dry -template peer.ctmpl:out").ends_with(&imported));

    let path = "/v1/health/service/api?peer=east";
    let rows = get(&west.client.machine, &format!("{path}&cached")).unwrap();
    assert_eq!([&rows[0]["Node"]["PeerName"], &rows[0]["Checks"][0]["PeerName"]], ["east", "east"]);
    let reader =
        put(&west.client.machine, "/v1/acl/token", &json!({})).unwrap()["SecretID"].clone();
    for (token, count) in
        [(reader.as_str().unwrap(), 0), (&create_token(&west.client.machine, &["web"]), 1)]
    {
        let command = format!("curl -s -H 'X-Consul-Token: {token}' 'localhost:8500{path}'");
        let rows: Vec<Value> = serde_json::from_str(&west.client.machine.stdout(&command)).unwrap();
        assert_eq!(rows.len(), count);
    }

    let failover = json!({"Targets": [{"Peer": "unknown"}, {"Peer": "east"}]});
    let query = json!({"Name": "any", "Service": {"Service": "api", "Failover": failover}});
    send_until_accepted(&west.client.machine, &Method::POST, "/v1/query", &query);
    west.wait_for_dns("any.query.consul", &local);
    west.set_health("fail");
    west.wait_for_dns("any.query.consul", &imported);

    let index = west.client.machine.get(path).unwrap().index();
    thread::scope(|scope| {
        let blocked = format!(
            "curl -s -m 60 -H 'X-Consul-Token: {MANAGEMENT_TOKEN}' 'localhost:8500{path}&index={index}'"
        );
        let mut command = west.client.machine.command("sh");
        let waiting = scope.spawn(move || command.args(["-c", &blocked]).output().unwrap().stdout);
        write_entry(&east.client.machine, &json!({"Kind": "exported-services", "Name": "default"}));
        assert_eq!(waiting.join().unwrap().trim_ascii(), b"[]");
    });

    west.assert_health_reaches(&east);
    west.cli("peering delete -name east");
    east.wait_for_state("TERMINATED");
    assert_eq!(east.dig("api.service.west.peer.consul"), "");
    west.cli(&format!("peering establish -name east -peering-token {}", east.token()));
    west.assert_health_reaches(&east);
    east.cli("peering delete -name west");
    west.wait_for_state("TERMINATED");
}

#[test]
fn token_establishes_one_peering_and_gives_no_other_access() {
    let network = Network::new();
    let (east, west) = start_peered(&network, 1);
    let (replaced, token) = (east.token(), east.token());
    let establish =
        |name: &str, token: &str| format!("peering establish -name {name} -peering-token {token}");
    for (cluster, command, expected) in [
        (&west, establish("east", &replaced), "a token can be used once"),
        (&west, establish("other", &token), "already has the trust domain"),
        (&east, establish("own", &token), "cannot peer with itself"),
        (&west, establish("East", &token), "is not a valid peer name"),
        (&west, establish("east", &token[..40]), "the peering token is invalid"),
        (&west, "peering generate-token -name east".to_owned(), "generate the new token there"),
    ] {
        let error = cluster.cli_error(&command);
        assert!(error.contains(expected), "{command}: {error}");
    }
    east.cli("snapshot save unused.snap");
    west.cli(&establish("east", &token));
    east.assert_health_reaches(&west);
    east.cli("snapshot restore unused.snap");
    assert!(west.cli_error(&establish("east", &token)).contains("a token can be used once"));
    east.assert_health_reaches(&west);

    let name = get(&west.client.machine, "/v1/peering/east").unwrap()["PeerServerName"].clone();
    let (name, server) = (name.as_str().unwrap(), east.servers[0].ip());
    let curl = |name: &str, arguments: &str| {
        west.client.machine.stdout(&format!(
            "curl -ski --http2 --resolve {name}:8503:{server} https://{name}:8503{arguments}"
        ))
    };
    assert!(curl("other", "/v1/status/leader").starts_with("HTTP/2 200"));
    assert!(curl(name, "/v1/status/leader").starts_with("HTTP/2 403"));
    let call = "/hashicorp.consul.internal.peerstream.PeerStreamService/ExchangeSecret \
                -H content-type:application/grpc -d ''";
    assert!(curl("other", call).contains("peers%20need%20the%20TLS%20gRPC%20port"));
    assert!(curl(name, call).contains("secret%20is%20not%20valid"));
}

#[test]
fn disabling_peering_removes_the_imports() {
    let network = Network::new();
    let (east, mut west) = start_peered(&network, 1);
    east.assert_health_reaches(&west);
    let server = &mut west.servers[0];
    server.kill();
    server.write_config("peering.json", &json!({"peering": {"enabled": false}}));
    server.restart();
    wait_for("the removal of the imports", || {
        let rows = get(&west.client.machine, "/v1/health/service/api?peer=east")?;
        (rows == json!([])).then_some(()).ok_or_else(|| rows.to_string())
    });
    let report = west.doctor();
    assert!(report.contains("peering is disabled, so the peer east has no services"), "{report}");
}
