//! A secondary enforces the primary's intentions, and fails closed until it has them.

use std::{
    io::{ErrorKind, Read, Write},
    net::{Ipv4Addr, TcpStream},
    process::Command,
    time::Duration,
};

use harness::{Process, binary::binary, ports, within};
use lictor_api::types::replication::{CaSource, DatacenterRole};
use serde_json::json;

use super::member::{LIMIT, Member, assert_response, intention};
use crate::{Web, soon, stays};

fn register_db(member: &Member, port: u16) {
    let service = json!({"Name": "db", "Port": port, "Connect": {"SidecarService": {}}});
    member.must("PUT /v1/agent/service/register", &service);
}

fn start_proxy(member: &Member, name: &str, flags: &[&str]) -> Process {
    let mut command = Command::new(binary("lictor"));
    command.args(["connect", "proxy"]).args(flags).env("CONSUL_HTTP_ADDR", member.http_address());
    Process::start(&mut command, &member.agent.dir().join(format!("{name}.log")))
}

/// Returns an open connection to `port`, after the demo application has responded on it.
fn connect(port: u16) -> Option<TcpStream> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: db\r\n\r\n").ok()?;
    let mut status = [0; 12];
    stream.read_exact(&mut status).ok()?;
    (&status == b"HTTP/1.1 200").then_some(stream)
}

#[test]
fn deny_in_the_primary_closes_a_connection_in_the_secondary() {
    let mut primary = Member::primary(&json!({}));
    let secondary = primary.secondary("dc2", &json!({}));
    let application = Web::start(secondary.agent.dir(), "db", &[]);
    register_db(&secondary, application.port);
    let _sidecar = start_proxy(&secondary, "db", &["-sidecar-for", "db"]);
    let port = ports::free();
    let upstream = format!("db:{port}");
    let _caller = start_proxy(&secondary, "web", &["-service", "web", "-upstream", &upstream]);
    let mut open = within(LIMIT, "a mesh connection", || connect(port));

    primary.write(&intention("db", "deny"));
    let end = open.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
    assert!(matches!(end, Ok(_) | Err(ErrorKind::ConnectionReset)), "still open: {end:?}");
    assert!(connect(port).is_none());

    primary.delete("/v1/config/service-intentions/db");
    soon("a connection after the deletion", || connect(port).is_some());

    primary.write(&intention("db", "deny"));
    soon("the second deny", || connect(port).is_none());
    primary.kill();
    secondary.wait_for_report("the lost stream", |report| {
        report.config_entries.as_ref().is_some_and(|progress| !progress.error.is_empty())
    });
    stays("the deny outlives the primary", || connect(port).is_none());
}

#[test]
fn new_secondary_fails_closed_until_it_is_detached() {
    let mut secondary = Member::server("dc2", "dc1", &json!({}));
    // A restart must not turn the new cluster into an existing, independent one.
    secondary.restart();
    secondary.wait_for_report("the role", |report| report.role == DatacenterRole::Waiting);

    register_db(&secondary, ports::free());
    let sidecar = start_proxy(&secondary, "db", &["-sidecar-for", "db"]);
    soon("the sidecar to start", || sidecar.log().contains("proxy starting"));
    let sidecar_port = secondary.agent.ports.sidecars;
    let is_listening = || TcpStream::connect((Ipv4Addr::LOCALHOST, sidecar_port)).is_ok();

    let authorize = |domain: &str| {
        let caller = format!("spiffe://{domain}/ns/default/dc/dc2/svc/web");
        let question = json!({"Target": "db", "ClientCertURI": caller});
        secondary.send("POST /v1/agent/connect/authorize", &question)
    };
    assert_response(&authorize("unknown.consul"), 503, &["dc1"]);
    assert_eq!(secondary.status("/v1/connect/intentions/check?source=web&destination=db"), 503);
    assert!(!secondary.run("intention check web db").status.success());
    let write = secondary.send("PUT /v1/config", &intention("db", "deny"));
    assert_response(&write, 503, &[r#"the primary datacenter "dc1""#, "nothing was changed"]);
    stays("the sidecar has no configuration", || !is_listening());

    for _ in 0..2 {
        secondary.must_run("operator replication detach");
        assert_eq!(secondary.report().role, DatacenterRole::Independent);
    }
    secondary.wait_for_status("/v1/connect/ca/roots", 200);
    within(LIMIT, "the sidecar to listen", || is_listening().then_some(()));
    let ca = secondary.report().ca.unwrap();
    assert_eq!(ca.source, CaSource::Own);
    assert_eq!(authorize(&ca.trust_domain).document().unwrap()["Authorized"], true);
    secondary.write(&intention("db", "deny"));
    assert!(!secondary.allows("db"));
}
