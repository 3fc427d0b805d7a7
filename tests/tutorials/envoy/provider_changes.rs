//! Requests with a valid token succeed while their JWT providers are edited and replaced.

use std::{
    fs::{self, Permissions},
    net::{TcpListener, UdpSocket},
    os::unix::fs::PermissionsExt as _,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use harness::{eventually, tools};
use lictor_api::envoy_settings::SUPPORTED_ENVOY_VERSIONS;
use serde_json::{Value, json};

use super::{continuity::SetOnDrop, start_with_envoy_destination};
use crate::rig::{
    http1::Connection,
    jwt::TokenIssuer,
    mesh::{CALLER, Mesh, Pair},
};

const VERSIONS: [&str; 2] =
    [SUPPORTED_ENVOY_VERSIONS[0], SUPPORTED_ENVOY_VERSIONS[SUPPORTED_ENVOY_VERSIONS.len() - 1]];

/// Responds only when the test says so.
struct KeyServer {
    listener: TcpListener,
    downloads: Vec<Connection>,
    issuer: TokenIssuer,
}

impl KeyServer {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Self { listener, downloads: Vec::new(), issuer: TokenIssuer::generate() }
    }

    fn keys(&self) -> Value {
        let uri = format!("http://{}/keys", self.listener.local_addr().unwrap());
        json!({ "Remote": { "URI": uri, "RequestTimeoutMs": 60_000 } })
    }

    fn authorization(&self) -> String {
        format!("authorization: Bearer {}", self.issuer.sign(&json!({ "aud": "api" })))
    }

    fn accept(&mut self) -> usize {
        let streams = self.listener.incoming().map_while(Result::ok);
        self.downloads.extend(streams.map(Connection::new));
        self.downloads.len()
    }

    /// Envoy has cancelled some of the downloads.
    fn respond(&mut self) {
        self.accept();
        let keys = self.issuer.key_set().to_string();
        let head =
            format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}", keys.len());
        for mut download in self.downloads.drain(..) {
            drop(
                download
                    .read_head()
                    .and_then(|_| download.try_send(format!("{head}\r\n\r\n{keys}"))),
            );
        }
    }
}

/// Envoy's configuration shows `label`.
fn write_provider(mesh: &Mesh, name: &str, keys: &Value, label: &str) {
    let entry = json!({ "JSONWebKeySet": keys, "Audiences": ["api", label] });
    mesh.write_entry("jwt-provider", name, entry);
}

pub(super) fn require_provider(mesh: &Mesh, name: &str) {
    let sources = json!([{ "Name": CALLER, "Action": "allow" }]);
    let entry = json!({ "Sources": sources, "JWT": { "Providers": [{ "Name": name }] } });
    mesh.write_entry("service-intentions", "api", entry);
}

fn has_label(mesh: &Mesh, label: &str) -> bool {
    let dump = mesh.admin_of("api-1").send("GET /config_dump?resource=ecds_filters", &[]);
    String::from_utf8_lossy(&dump.body).contains(label)
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn request_that_waits_for_keys_outlasts_changes_of_its_provider() {
    for version in VERSIONS {
        let Pair { mesh, client, application: _application } =
            start_with_envoy_destination(Mesh::start("http"), version);
        let mut servers = [(); 2].map(|()| KeyServer::start());
        write_provider(&mesh, "login", &servers[0].keys(), "label-0");
        require_provider(&mesh, "login");
        client.wait_for_outcome("GET /", "403");
        let (mut waiting, mut previous) = (Vec::new(), "label-0");
        for (name, label) in [("login", "label-1"), ("other", "label-2"), ("other", "label-3")] {
            servers.reverse();
            let [next_server, server] = &mut servers;
            let before = server.accept();
            waiting.push(client.start_request("GET /", &[&server.authorization()]));
            // The background download may start only now.
            eventually("the request's downloads", || (server.accept() > before + 1).then_some(()));
            write_provider(&mesh, name, &next_server.keys(), label);
            require_provider(&mesh, name);
            eventually("the change", || {
                (has_label(&mesh, label) && !has_label(&mesh, previous)).then_some(())
            });
            previous = label;
        }
        servers.iter_mut().for_each(KeyServer::respond);
        for mut connection in waiting {
            assert_eq!(connection.read_head().unwrap().status(), 200, "{version}");
        }
    }
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn no_request_fails_while_one_provider_replaces_another() {
    let Pair { mesh, client, application: _application } =
        start_with_envoy_destination(Mesh::start("http"), VERSIONS[0]);
    let mut server = KeyServer::start();
    let file = mesh.agent.dir().join("keys.json");
    fs::write(&file, server.issuer.key_set().to_string()).unwrap();
    let (local, remote) = (json!({ "Local": { "Filename": file } }), server.keys());
    let providers = [("one", &local), ("two", &local), ("three", &remote), ("four", &remote)];
    for (name, keys) in providers {
        write_provider(&mesh, name, keys, &format!("label-{name}"));
    }
    require_provider(&mesh, "four");
    client.wait_for_outcome("GET /", "403");
    let (token, is_done) = (server.authorization(), AtomicBool::new(false));
    thread::scope(|scope| {
        let call = || {
            let mut connection = client.connect();
            while !is_done.load(Ordering::Relaxed) {
                assert_eq!(connection.exchange("GET /", &[&token], b"").unwrap().status(), 200);
            }
        };
        let callers = [(); 3].map(|()| scope.spawn(call));
        let stop = SetOnDrop(&is_done);
        for (name, _) in providers.into_iter().cycle().take(40) {
            require_provider(&mesh, name);
            eventually("only the new provider", || {
                server.respond();
                let is_right = |it: &str| has_label(&mesh, &format!("label-{it}")) == (it == name);
                providers.iter().all(|it| is_right(it.0)).then_some(())
            });
        }
        drop(stop);
        eventually("the last responses", || {
            server.respond();
            callers.iter().all(|it| it.is_finished()).then_some(())
        });
    });
}

#[test]
#[ignore = "needs root, pip3 and a download of Envoy"]
fn replaced_keys_do_not_outlast_a_hanging_dns_lookup() {
    tools::require_root();
    let (mut mesh, dns_server) = (Mesh::start("http"), UdpSocket::bind("127.0.0.1:0").unwrap());
    let [settings, program, file] =
        ["resolv.conf", "envoy", "keys.json"].map(|it| mesh.agent.dir().join(it));
    fs::write(&settings, format!("nameserver {}\n", dns_server.local_addr().unwrap())).unwrap();
    let command = format!("mount --bind {settings:?} /etc/resolv.conf && exec \"$0\" \"$@\"");
    let envoy = tools::envoy();
    fs::write(&program, format!("#!/bin/sh\nexec unshare -m sh -c '{command}' {envoy:?} \"$@\"\n"))
        .unwrap();
    fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    mesh.envoy = Some(program);
    let Pair { mesh, client, application: _application } = Pair::start_in(mesh);
    let old = KeyServer::start();
    fs::write(&file, old.issuer.key_set().to_string()).unwrap();
    write_provider(&mesh, "old", &json!({ "Local": { "Filename": file } }), "");
    write_provider(&mesh, "new", &json!({ "Remote": { "URI": "http://keys.test/" } }), "");
    require_provider(&mesh, "old");
    client.wait_for_outcome("GET /", "403");
    let outcome = || client.outcome("GET /", &[&old.authorization()]);
    assert_eq!(outcome(), "api-1");

    require_provider(&mesh, "new");
    eventually("the denial", || (outcome() == "403").then_some(()));
    let warming = mesh.admin_of("api-1").outcome("GET /stats?filter=warming_clusters", &[]);
    assert!(warming.contains("warming_clusters: 2"), "the lookup has ended: {warming}");
    mesh.expect_output("doctor", 1, &["provider new: Envoy cannot download"]);
}
