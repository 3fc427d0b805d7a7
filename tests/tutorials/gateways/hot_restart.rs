//! The old process of an upgraded gateway, while it serves its open connections.

use std::{
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    },
    process,
};

use harness::{eventually, ports};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;

use super::fixture::{Edge, Gateway, is_closed, outcome_on};
use crate::rig::{http1::TIMEOUT, stream::Stream};

/// Ends the new process, which is no child of the test.
struct Successor(Pid);

impl Drop for Successor {
    fn drop(&mut self) {
        kill(self.0, Signal::SIGKILL).ok();
    }
}

#[test]
fn old_process_applies_a_new_deny() {
    let name = format!("lictor-test-{}-{}", process::id(), ports::free());
    let manager = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    manager.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut edge = Edge::start_with("api", |agent| {
        let mut command = Gateway::command(agent, "api", ports::free());
        Gateway::start(agent, command.env("NOTIFY_SOCKET", format!("@{name}")), "-admin-bind")
    });
    let tcp = edge.add_listener(json!({ "Name": "tcp", "Protocol": "tcp" }));
    edge.write_tcp_route("tcp", "tcp");
    let http = edge.serve_blue("http", json!({}));
    tcp.wait_for_outcome("GET /", "db");
    http.wait_for_outcome("GET /", "blue");
    let [mut denied, mut allowed] = [5, 6].map(|host| tcp.with_source([127, 0, 1, host]).connect());
    assert_eq!([outcome_on(&mut denied), outcome_on(&mut allowed)], ["db", "db"]);
    let stream = Stream::start(http.with_source([127, 0, 1, 5]), "/", &edge.blue);

    edge.gateway.process.signal(Signal::SIGUSR2);
    let _successor = loop {
        let mut message = [0; 256];
        let length = manager.recv(&mut message).expect("a notification at the abstract address");
        if let Some(id) = str::from_utf8(&message[..length]).unwrap().strip_prefix("MAINPID=") {
            break Successor(Pid::from_raw(id.trim().parse().unwrap()));
        }
    };
    eventually("the handover", || edge.gateway.process.log().contains("replaced by").then_some(()));
    assert_eq!(outcome_on(&mut denied), "db");

    let access = json!({ "DeniedNetworks": ["127.0.1.5"] });
    edge.replace_listener(tcp, json!({ "Name": "tcp", "Protocol": "tcp", "Access": access }));
    edge.replace_listener(http, json!({ "Name": "http", "Access": access }));
    eventually("the end of the denied connection", || is_closed(&mut denied).then_some(()));
    stream.assert_is_cut_off();
    assert_eq!(outcome_on(&mut allowed), "db");
}
