//! The mesh of both datacenters under continuous traffic, and the steps that must not interrupt it.

use std::{collections::BTreeMap, fs};

use harness::{Machine, Process};
use http::Method;
use serde_json::{Value, json};

use super::site::Site;
use crate::{
    federation::{Datacenter, Federation, get, put, send_until_accepted, wait_for},
    flow::{Flow, request_on, wait_for_response},
};

const CALLER: &str = "web";
/// Runs in both datacenters, and is called from both.
const API: &str = "api";
/// Runs in both datacenters, and fails over from dc1 to dc2.
const DATABASE: &str = "db";
/// Runs in dc1. Only one sidecar calls it, so only that sidecar's server subscribes to it.
const ARCHIVE: &str = "archive";
/// Starts in both datacenters during the partition.
const ADDED: &str = "added";

const LOCAL_PORT: u16 = 9001;
const REMOTE_PORT: u16 = 9002;
const FAILOVER_PORT: u16 = 9003;
const ADDED_LOCAL_PORT: u16 = 9004;
const ADDED_REMOTE_PORT: u16 = 9005;
const ARCHIVE_PORT: u16 = 9006;
const GRPC_TLS_PORT: u16 = 8503;

const ROOTS_PATH: &str = "/v1/connect/ca/roots";

pub(super) struct Mesh {
    failover: Flow,
    flows: Vec<Flow>,
    /// The site of dc1, then that of dc2.
    sites: [Site; 2],
    /// The token of each service.
    tokens: BTreeMap<&'static str, String>,
}

impl Mesh {
    pub(super) fn start(federation: &Federation) -> Self {
        let server = &federation.primary.servers[0];
        write_entries(server);
        let services = [CALLER, API, DATABASE, ARCHIVE, ADDED];
        let tokens = BTreeMap::from(services.map(|name| (name, create_token(server, name))));
        federation.wait_for_equal_entries();

        let mut sites = [Site::start(federation, 1, "dc1"), Site::start(federation, 2, "dc2")];
        sites[0].add_service(ARCHIVE, &tokens[ARCHIVE]);
        for (site, other) in sites.iter_mut().zip(["dc2", "dc1"]) {
            site.add_service(API, &tokens[API]);
            site.add_service(DATABASE, &tokens[DATABASE]);
            let arguments = [
                format!("--service={CALLER}"),
                format!("--upstream={API}:{LOCAL_PORT}"),
                format!("--upstream={API}:{REMOTE_PORT}:{other}"),
                format!("--upstream={DATABASE}:{FAILOVER_PORT}"),
                format!("--upstream={ADDED}:{ADDED_LOCAL_PORT}"),
                format!("--upstream={ADDED}:{ADDED_REMOTE_PORT}:{other}"),
            ];
            site.start_sidecar(&tokens[CALLER], &arguments);
        }
        let mut flows = Vec::new();
        for (site, other) in sites.iter().zip(["dc2", "dc1"]) {
            flows.push(Flow::start(&site.client, LOCAL_PORT, &[site.datacenter]));
            flows.push(Flow::start(&site.client, REMOTE_PORT, &[other]));
        }
        // The failover target must listen before it gets traffic.
        wait_for_response(&sites[1].client, FAILOVER_PORT, "dc2");
        let failover = Flow::start(&sites[0].client, FAILOVER_PORT, &["dc1", "dc2"]);
        Self { failover, flows, sites, tokens }
    }

    /// Asserts that all flows are running, and that none of their requests has failed.
    pub(super) fn assert_no_failures(&self, step: &str) {
        self.flows.iter().chain([&self.failover]).for_each(|flow| flow.assert_no_failures(step));
    }

    pub(super) fn fail_over_and_return(&self) {
        self.failover.wait_for_route("dc1");
        for (update, datacenter) in [("fail", "dc2"), ("pass", "dc1")] {
            self.sites[0].update_check(DATABASE, update);
            self.failover.wait_for_route(datacenter);
        }
        self.assert_no_failures("the failover");
    }

    /// Rotates the root and then removes the old one, so that a leftover certificate fails.
    pub(super) fn rotate_root(&self, federation: &Federation) {
        let sidecars: Vec<&Process> = self.sites.iter().flat_map(|site| &site.sidecars).collect();
        let issued: Vec<usize> = sidecars.iter().map(|it| wait_for_certificate(it, 0)).collect();
        let server = &federation.primary.servers[0];
        let old_root = wait_for("the roots", || get(server, ROOTS_PATH))["ActiveRootID"].clone();
        let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
        let config = json!({"Provider": "consul", "Config": {"PrivateKey": key}});
        send_until_accepted(server, &Method::PUT, "/v1/connect/ca/configuration", &config);
        for (sidecar, before) in sidecars.into_iter().zip(issued) {
            wait_for_certificate(sidecar, before);
        }
        self.assert_no_failures("the root rotation");

        let path = format!("{ROOTS_PATH}/{}", old_root.as_str().unwrap());
        send_until_accepted(server, &Method::DELETE, &path, &Value::Null);
        for server in federation.servers() {
            wait_for(&format!("only the new root on {}", server.name()), || {
                let list = get(server, ROOTS_PATH)?;
                let is_single = list["Roots"].as_array().is_some_and(|roots| roots.len() == 1);
                let is_done = is_single && list["ActiveRootID"] != old_root;
                if is_done { Ok(()) } else { Err(list.to_string()) }
            });
        }
        self.assert_no_failures("the removal of the old root");
    }

    /// Starts a caller in dc2 that connects to the servers without a client agent, like a pod.
    pub(super) fn start_direct_sidecar(&mut self, secondary: &Datacenter) {
        let site = &mut self.sites[1];
        let list = wait_for("the roots", || get(&site.client, ROOTS_PATH));
        let root = list["Roots"][0]["RootCert"].as_str().unwrap();
        fs::write(site.client.dir().join("roots.pem"), root).unwrap();
        let mut arguments = vec![
            format!("--service={CALLER}"),
            format!("--upstream={ARCHIVE}:{ARCHIVE_PORT}:dc1"),
            "--server-name=server.dc2.consul".to_owned(),
            "--roots-file=roots.pem".to_owned(),
        ];
        let flag = |server: &Machine| format!("--server=https://{}", grpc_address(server));
        arguments.extend(secondary.servers.iter().map(flag));
        site.start_sidecar(&self.tokens[CALLER], &arguments);
        self.flows.push(Flow::start(&site.client, ARCHIVE_PORT, &["dc1"]));
    }

    /// The new sidecars need a certificate, and the local callers need the new endpoints.
    pub(super) fn add_service_during_partition(&mut self) {
        for site in &mut self.sites {
            site.add_service(ADDED, &self.tokens[ADDED]);
            wait_for_response(&site.client, ADDED_LOCAL_PORT, site.datacenter);
        }
        self.assert_no_failures("the partition");
        for site in &self.sites {
            assert_eq!(request_on(&site.client, ADDED_REMOTE_PORT), "", "the partition leaks");
        }
    }

    /// During the partition, the sidecar's next server cannot load the endpoints in dc1.
    pub(super) fn kill_server_of_direct_sidecar(&self, secondary: &mut Datacenter) {
        let site = &self.sites[1];
        let sidecar = site.sidecars.iter().find(|it| it.log().contains(ARCHIVE)).unwrap();
        let streams = || sidecar.log().matches("configuration stream open").count();
        let position = wait_for("one connection to a server", || {
            let sockets =
                site.client.stdout(&format!("ss -Htn state established dport = :{GRPC_TLS_PORT}"));
            let is_connected =
                |it: &usize| sockets.contains(&grpc_address(&secondary.servers[*it]));
            let connected: Vec<usize> = (0..secondary.servers.len()).filter(is_connected).collect();
            if connected.len() == 1 { Ok(connected[0]) } else { Err(sockets) }
        });
        let before = streams();
        secondary.servers[position].kill();
        wait_for("a stream from another server", || {
            if streams() > before { Ok(()) } else { Err(sidecar.log()) }
        });
        self.assert_no_failures("the loss of a server in the partition");
        secondary.servers[position].relaunch();
        secondary.wait_until_ready();
    }

    pub(super) fn wait_for_added_service_across_datacenters(&self) {
        for (site, other) in self.sites.iter().zip(["dc2", "dc1"]) {
            wait_for_response(&site.client, ADDED_REMOTE_PORT, other);
        }
        self.assert_no_failures("the end of the partition");
    }
}

fn write_entries(server: &Machine) {
    let sources = json!([{"Name": CALLER, "Action": "allow"}]);
    let intentions = [API, DATABASE, ARCHIVE, ADDED]
        .map(|name| json!({"Kind": "service-intentions", "Name": name, "Sources": sources}));
    let failover = json!({"*": {"Datacenters": ["dc2"]}});
    let resolver = json!({"Kind": "service-resolver", "Name": DATABASE, "Failover": failover});
    for entry in intentions.iter().chain([&resolver]) {
        wait_for("the write of an entry", || put(server, "/v1/config", entry));
    }
}

fn create_token(server: &Machine, service: &str) -> String {
    let request = json!({"ServiceIdentities": [{"ServiceName": service}]});
    let token = wait_for("a new token", || put(server, "/v1/acl/token", &request));
    token["SecretID"].as_str().unwrap().to_owned()
}

/// Waits until a sidecar has received more than `before` certificates, and returns their number.
fn wait_for_certificate(sidecar: &Process, before: usize) -> usize {
    wait_for("a new certificate of a sidecar", || {
        let log = sidecar.log();
        let count = log.matches("certificate issued").count();
        if count > before { Ok(count) } else { Err(log) }
    })
}

fn grpc_address(server: &Machine) -> String {
    format!("{}:{GRPC_TLS_PORT}", server.address())
}
