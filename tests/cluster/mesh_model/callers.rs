//! Runs all flows, and reports each result.

use std::{
    fmt,
    sync::mpsc::{self, Receiver, Sender},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use tokio::time::{sleep, timeout};

use super::{
    client::{Client, Messages},
    deployment::Deployment,
    topology::{Flow, Instance, Node, Style},
};

const CALL_PAUSE: Duration = Duration::from_millis(500);
/// Exceeds the proxies' connect timeout, so that a call can reach a failover target.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// A stream spans several operations. Its successor then takes the current path.
const STREAM_DURATION: Duration = Duration::from_secs(20);

#[derive(Debug, Clone)]
pub(super) struct Observation {
    pub(super) flow: Flow,
    /// For a broken stream, the time at which it was opened.
    pub(super) started: Instant,
    pub(super) ended: Instant,
    pub(super) outcome: Outcome,
}

#[derive(Debug, Clone)]
pub(super) enum Outcome {
    Response(Instance),
    Denied,
    Failed(String),
    StreamContinued(Instance),
    StreamBroke(Instance, String),
}

/// The flows end when the receiver is dropped.
pub(super) fn start(mesh: &Deployment) -> Receiver<Observation> {
    let (sender, receiver) = mpsc::channel();
    for flow in Flow::all() {
        let machine = mesh.machine(Node::Callers(flow.caller.dc()));
        machine.local().spawn(run_flow(flow, machine.family(), sender.clone()));
    }
    receiver
}

pub(super) async fn run_flow(
    flow: Flow,
    family: harness::Family,
    sender: Sender<Observation>,
) -> Result<()> {
    let report = |started, outcome| {
        sender.send(Observation { flow, started, ended: Instant::now(), outcome })
    };
    let mut client = Client::new(flow, family);
    loop {
        // Without jitter, flows would take fixed turns in a proxy's round robin.
        sleep(CALL_PAUSE.mul_f64(rand::random_range(0.5..1.5))).await;
        let started = Instant::now();
        match in_time(call(&mut client, flow.style)).await {
            Ok(Some((instance, mut messages))) => {
                report(started, Outcome::Response(instance))?;
                while flow.style == Style::LongStream && started.elapsed() < STREAM_DURATION {
                    let waiting_since = Instant::now();
                    if let Err(error) = in_time(messages.next()).await {
                        report(started, Outcome::StreamBroke(instance, format!("{error:#}")))?;
                        break;
                    }
                    report(waiting_since, Outcome::StreamContinued(instance))?;
                }
            }
            Ok(None) => report(started, Outcome::Denied)?,
            Err(error) => {
                client.disconnect();
                report(started, Outcome::Failed(format!("{error:#}")))?;
            }
        }
        if flow.style != Style::PooledConnection {
            client.disconnect();
        }
    }
}

/// Returns the responding instance and its further messages, or `None` after a denial.
async fn call(client: &mut Client, style: Style) -> Result<Option<(Instance, Messages)>> {
    let Some(mut messages) = client.call().await? else { return Ok(None) };
    let instance = messages.next().await?;
    if style != Style::LongStream {
        messages.finish().await?;
    }
    Ok(Some((instance, messages)))
}

async fn in_time<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(CALL_TIMEOUT, work).await.ok().context("timed out")?
}

impl fmt::Display for Observation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.outcome {
            Outcome::Response(instance) => write!(f, "a response from {instance}"),
            Outcome::Denied => write!(f, "a denial"),
            Outcome::Failed(error) => write!(f, "a failure ({error})"),
            Outcome::StreamContinued(instance) => write!(f, "more data from {instance}"),
            Outcome::StreamBroke(from, error) => write!(f, "a broken stream from {from} ({error})"),
        }?;
        write!(f, " after {:.2?}", self.ended - self.started)
    }
}
