//! Drains gateways, and changes the addresses of the external service.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use nix::sys::signal::Signal;
use serde_json::Value;
use tokio::time::timeout;

use super::{
    callers::CALL_TIMEOUT,
    client::Client,
    deployment::{Deployment, put},
    model::{Fault, Model},
    registration::Registration,
    topology::{Dc, Flow, Node, PAIR, Part, Service, Style},
};
use crate::federation::wait_for;

/// The manual's limit for the use of a removed address, and a margin.
const MOVE_TIME: Duration = Duration::from_secs(17);

pub(super) fn external_host(node: Node) -> &'static str {
    if matches!(node, Node::Apps(_, 1)) { "one.legacy.test" } else { "two.legacy.test" }
}

fn address(mesh: &Deployment, node: Node, is_moved: bool) -> Ipv4Addr {
    Ipv4Addr::from_bits(mesh.machine(node).address().to_bits() + 100 * u32::from(is_moved))
}

/// The old addresses stay reachable, but soon fail every request.
pub(super) fn publish_external_addresses(mesh: &Deployment, model: &Model) {
    for dc in Dc::ALL {
        let hosts = PAIR.map(|it| Node::Apps(dc, it)).map(|node| {
            let machine = mesh.machine(node);
            let added = machine.family().address(address(mesh, node, true));
            machine.stdout(&format!("ip address replace {added} dev eth0 preferred_lft 0"));
            (address(mesh, node, model.is_legacy_moved), external_host(node))
        });
        PAIR.into_iter().for_each(|it| mesh.machine(Node::Border(dc, it)).write_hosts(hosts));
    }
    for (instance, application) in
        mesh.applications.iter().filter(|(it, _)| it.0 == Service::Legacy)
    {
        let old = address(mesh, instance.node(), !model.is_legacy_moved);
        let old = mesh.machine(instance.node()).family().address(old);
        application.retired.send_replace(Some((old, Instant::now() + MOVE_TIME)));
    }
}

/// Takes a gateway out of service, stops it gracefully, and puts it back. Its own streams must
/// continue after the signal.
pub(super) fn drain(mesh: &mut Deployment, model: &Model, part: Part) {
    let registration = Registration::of(part);
    let set_maintenance = |mesh: &mut Deployment, is_on: bool| {
        let (host, id) = (mesh.host_of(part), &registration.id);
        put(
            &host.machine,
            &format!("/v1/agent/service/maintenance/{id}?enable={is_on}"),
            &Value::Null,
        );
        let page =
            format!("curl -s --noproxy '*' {}/ready | cut -d, -f1", registration.admin_address());
        host.wait_for_output(
            &page,
            if is_on { "the gateway is in maintenance mode" } else { "ready" },
        );
    };
    set_maintenance(mesh, true);
    let family = mesh.host_of(part).machine.family();
    let machine = mesh.host_of(part).machine.local();
    let mut flows = Flow::all();
    flows.retain(|it| Part::Caller(it.caller) == part && it.style == Style::LongStream);
    flows.retain(|it| !model.expect(*it).may_fail && !model.expect(*it).may_be_denied);
    let streams = Vec::from_iter(flows.into_iter().map(|flow| {
        wait_for("a stream before the signal", || {
            let opening = async move {
                let mut messages = Client::new(flow, family).call().await.ok()??;
                messages.next().await.ok().map(|_| (flow, messages))
            };
            let opened = machine.run(async { timeout(CALL_TIMEOUT, opening).await.ok()? });
            opened.ok_or_else(|| format!("{flow} fails"))
        })
    }));
    mesh.signal(part, Signal::SIGTERM);
    for (flow, mut messages) in streams {
        let continued =
            machine.run(async move { messages.next().await.and(messages.next().await) });
        assert!(continued.is_ok(), "{flow} ended with the signal: {continued:?}");
    }
    assert!(mesh.host_of(part).wait_for_exit(&registration.id).success());
    mesh.repair(model, part, Fault::Killed);
    set_maintenance(mesh, true);
    set_maintenance(mesh, false);
}
