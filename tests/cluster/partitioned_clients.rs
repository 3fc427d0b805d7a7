//! Client agents recover from network partitions.

use std::time::Duration;

use harness::{
    Machine,
    fault::net,
    wait::{pause, within},
};

use crate::world::World;

const DEADLINE: Duration = Duration::from_secs(120);

/// A client agent must switch servers when its current server is partitioned.
#[test]
fn client_leaves_partitioned_server() {
    let world = World::start(3, 1);
    let client = &world.machines[3];
    let service = r#"{"Node": "external", "Address": "10.9.9.9", "Service": {"Service": "gone"}}"#;
    assert_eq!(client.put("/v1/catalog/register", service), "true");
    let rows = |machine: &Machine| {
        let rows = machine.get_json("/v1/health/service/gone?cached");
        rows.as_array().map(Vec::len)
    };
    within(DEADLINE, "the client to have the view", || (rows(client) == Some(1)).then_some(()));
    // The client may use any server, so partition each in turn and change the catalog meanwhile.
    for cut_off in 0..3 {
        let others: Vec<&Machine> =
            (0..3).filter(|it| *it != cut_off).map(|it| &world.machines[it]).collect();
        net::partition(&[&world.machines[cut_off]], &others).unwrap();
        let removed = r#"{"Node": "external"}"#;
        within(DEADLINE, "the row to be removed", || {
            (others[0].put("/v1/catalog/deregister", removed) == "true").then_some(())
        });
        within(Duration::from_secs(20), "the client to see that", || {
            (rows(client) == Some(0)).then_some(())
        });
        world.machines.iter().for_each(net::heal);
        world.wait_for_leader();
        assert_eq!(client.put("/v1/catalog/register", service), "true");
        within(DEADLINE, "the row again", || (rows(client) == Some(1)).then_some(()));
    }
}

#[test]
fn partitioned_agent_receives_missed_events_once() {
    let world = World::start(3, 1);
    let (servers, client) = (&world.machines[..3], &world.machines[3]);
    net::partition(&[client], &servers.iter().collect::<Vec<_>>()).unwrap();
    within(DEADLINE, "the client to have failed", || {
        let members = servers[0].get_json("/v1/agent/members");
        members.as_array()?.iter().any(|member| member["Status"] == 4).then_some(())
    });
    for name in ["first", "second"] {
        let fired = servers[0].put(&format!("/v1/event/fire/{name}"), "payload");
        assert!(fired.contains(name), "{fired}");
    }
    // Wait until gossip stops retransmitting the events, so that only a state sync can deliver
    // them.
    pause(Duration::from_secs(5));
    world.machines.iter().for_each(net::heal);
    within(DEADLINE, "the events to reach the client", || {
        let events = client.get_json("/v1/event/list");
        let names: Vec<_> = events.as_array()?.iter().map(|event| event["Name"].clone()).collect();
        assert!(names.len() <= 2, "{names:?}");
        (names == ["first", "second"]).then_some(())
    });
    assert_eq!(servers[0].get_json("/v1/event/list").as_array().map(Vec::len), Some(2));
}
