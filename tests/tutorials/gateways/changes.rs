//! Route and certificate changes under load.

use std::{
    collections::BTreeSet,
    sync::mpsc::{self, Receiver, TryRecvError},
    thread,
};

use harness::eventually;

use super::fixture::{Edge, outcome_on, prefix_rule, tls_listener, wait_for_certificate};
use crate::rig::{
    client::Client,
    http1::Connection,
    tls::{TLS_13, peer_certificate},
};

const ROUTE_CHANGES: usize = 200;
const CHANGES_PER_ROUND: usize = 4;

/// The distinct outcomes and certificates of many connections.
#[derive(Default)]
struct Observed {
    outcomes: BTreeSet<String>,
    certificates: BTreeSet<Vec<u8>>,
}

#[test]
fn no_request_fails_during_route_and_certificate_changes() {
    let mut edge = Edge::start("api");
    edge.write_certificate("main", &["shop.test"]);
    let client = edge.serve_blue("main", tls_listener(&["main"])).with_tls(&TLS_13);
    client.wait_for_outcome("GET /", "blue");
    let rounds = ROUTE_CHANGES / CHANGES_PER_ROUND;
    let observed = thread::scope(|scope| {
        // A panic also drops the sender, so the thread always stops.
        let (running, stopped) = mpsc::channel();
        let new_connections = scope.spawn(move || connect_until(client, &stopped));
        client.assert_no_request_fails_during(|| {
            for round in 0..rounds {
                change_routes(&edge, client, round);
                if round == rounds / 2 {
                    wait_for_certificate(client, &edge.write_certificate("main", &["shop.test"]));
                }
            }
        });
        drop(running);
        new_connections.join().unwrap()
    });
    assert!(observed.outcomes.iter().eq(["blue", "green"]), "{:?}", observed.outcomes);
    assert_eq!(observed.certificates.len(), 2);
}

/// Sends one request per connection until the sender of `stopped` is dropped.
fn connect_until(client: Client, stopped: &Receiver<()>) -> Observed {
    let mut observed = Observed::default();
    while stopped.try_recv() == Err(TryRecvError::Empty) {
        let stream = client.handshake(&TLS_13).expect("a handshake under load succeeds");
        observed.certificates.insert(peer_certificate(&stream).to_vec());
        observed.outcomes.insert(outcome_on(&mut Connection::new(stream)));
    }
    observed
}

/// Switches the backend twice, and adds and removes a route. The added route has a new host in
/// even rounds. In odd rounds it shares the host that is under load.
fn change_routes(edge: &Edge, client: Client, round: usize) {
    let host = format!("host-{round}.test");
    let hosts = Vec::from_iter(round.is_multiple_of(2).then_some(host.as_str()));
    let mut connection = client.connect().with_host(&host);
    let mut wait_for = |request: &str, expected: &str| {
        eventually(&format!("{request} to reach {expected} in round {round}"), || {
            let response = connection.exchange(request, &[], b"").unwrap();
            assert_eq!(response.status(), 200, "{request} in round {round}: {response:?}");
            (response.outcome() == expected).then_some(())
        });
    };
    edge.write_http_route("main", "main", &[], &[prefix_rule("/", "green")]);
    wait_for("GET /", "green");
    let rules = [prefix_rule("/extra", "db")];
    edge.write_http_route("extra", "main", &hosts, &rules);
    wait_for("GET /extra", "db");

    edge.write_http_route("main", "main", &[], &[prefix_rule("/", "blue")]);
    edge.mesh.delete_entry("http-route", "extra");
    // This outcome needs both changes.
    wait_for("GET /extra", "blue");
}
