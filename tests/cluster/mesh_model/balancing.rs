//! Makes an instance slow or failing while it passes its checks, and watches a caller avoid it.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    client::Client,
    deployment::Deployment,
    model::Model,
    topology::{Caller, Flow, Instance, Node, Protocol, Style},
};
use crate::federation::{MANAGEMENT_TOKEN, wait_for};

pub(super) const SLOW_RESPONSE_TIME: Duration = Duration::from_secs(1);
const CALL_PAUSE: Duration = Duration::from_millis(20);
/// An avoided instance misses this many calls in a row. Otherwise it gets every second one.
const AVOIDING_CALLS: usize = 20;
const DEADLINE: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Defect {
    Slow,
    /// Status 503, or the gRPC status UNAVAILABLE in the trailers.
    Failing,
}

fn flow_to(instance: Instance) -> Flow {
    let (service, dc, style) = (instance.0, instance.dc(), Style::PooledConnection);
    Flow { caller: Caller::Web, service, dc, style, is_admin: false }
}

/// Returns whether the caller balances requests between `instance` and another one.
pub(super) fn can_degrade(model: &Model, instance: Instance) -> bool {
    let (flow, service) = (flow_to(instance), instance.0);
    let instances = model.expect(flow).instances;
    model.faults.is_empty()
        && service.protocol() != Protocol::Tcp
        && !instance.is_external()
        && instance.dc() == flow.caller.dc()
        && !model.config.splitters.contains_key(&service)
        && instances.len() > 1
        && instances.contains(&instance)
}

/// Gives `instance` the defect until calls avoid it and `doctor` names it. Then waits for its return.
pub(super) fn degrade(mesh: &Deployment, model: &Model, instance: Instance, defect: Defect) {
    let set_defect = |defect| mesh.applications[&instance].defect.send_replace(defect);
    set_defect(Some(defect));
    call_until(mesh, instance, "calls avoid it", |others| others >= AVOIDING_CALLS);
    let finding = format!("calls to {} avoided an instance", instance.0.name());
    wait_for("doctor to name the avoided instance", || {
        let server = mesh.server(model, instance.dc());
        let report = server.sh(&format!("consul doctor -token {MANAGEMENT_TOKEN}")).stdout;
        let report = String::from_utf8(report).unwrap();
        if report.contains(&finding) { Ok(()) } else { Err(report) }
    });
    set_defect(None);
    call_until(mesh, instance, "it gets calls again", |others| others == 0);
}

/// `is_done` gets the number of consecutive responses from the other instances.
fn call_until(mesh: &Deployment, instance: Instance, goal: &str, is_done: fn(usize) -> bool) {
    let machine = mesh.machine(Node::Callers(instance.dc()));
    let mut client = Client::new(flow_to(instance), machine.family());
    let is_reached = machine.local().run(async move {
        let (deadline, mut others) = (Instant::now() + DEADLINE, 0);
        while Instant::now() < deadline {
            let responder = async {
                let mut messages = client.call().await.ok()??;
                let responder = messages.next().await.ok()?;
                messages.finish().await.ok().map(|()| responder)
            };
            let is_other = responder.await.is_some_and(|responder| responder != instance);
            others = if is_other { others + 1 } else { 0 };
            if is_done(others) {
                return true;
            }
            sleep(CALL_PAUSE).await;
        }
        false
    });
    assert!(is_reached, "{instance}: expected within {DEADLINE:?} that {goal}");
}
