//! Starts, runs and drains the components of a sidecar.
//!
//! Discovery, identity, the supervisor, the annotations watcher and the admin server run as futures
//! of one task. If any of them fails, the sidecar exits with that error. Accept loops and
//! connections are tracked tasks, and the drain waits for them. The other components keep running
//! during the drain and the last traffic report. When a new process takes over the ports, the
//! components that open ports stop immediately.
//!
//! An application with several services has one set of components per service. They share the admin
//! server and the drain, because a request to one service may need the upstreams of another.

pub mod handover;
pub(crate) mod memory;
mod supervisor;

use std::{
    collections::BTreeMap,
    future::pending,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use lictor_api::{error::chain, mesh::v1};
use lictor_sidecar_base::{
    drain::Drain,
    race::{BoxFuture, first_completed},
};
use lictor_sidecar_net::tls::pem_file::KeyDirectories;
use lictor_sidecar_telemetry::{access_log::failures::Failures, metrics::Metrics};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use self::supervisor::Supervisor;
use crate::{
    admin::{self, readiness::Handle},
    config::{Config, Source, Static, Upstreams},
    control::{
        discovery, identity, report, restore,
        saver::{OpenFile, Saver},
        servers::rejects_token,
        snapshot::Snapshot,
        state::State,
    },
    error::Error,
    inbound::{Inbound, expose::Exposer},
    pod::annotations,
};

/// A running sidecar. It is boxed so that its code is compiled once, in this crate, instead of in
/// every crate that polls it.
pub type Running = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

/// A sidecar that has not started yet.
#[derive(Debug)]
pub struct Sidecar {
    config: Config,
    state: Arc<State>,
    /// The proxies of the application's other services.
    others: Vec<(Arc<State>, Config)>,
}

impl Sidecar {
    /// Returns the sidecar and a handle to observe it.
    pub fn new(config: Config) -> (Self, Handle) {
        Self::of_several(config, Vec::new())
    }

    /// Returns a sidecar for an application with several services, and a handle to observe it. Each
    /// service has its own certificate, intentions and public listener. Process-wide settings come
    /// from `config`.
    pub fn of_several(config: Config, others: Vec<Config>) -> (Self, Handle) {
        let (failures, replaced) = (Arc::<Failures>::default(), CancellationToken::new());
        let state = |config: &Config, others: &[(Arc<State>, Config)]| {
            let local_upstreams = match &config.upstreams {
                Upstreams::Fixed(list) => list.clone(),
                Upstreams::Annotations(file) => annotations::initial_upstreams(file),
            };
            Arc::new(State {
                key_directories: match &config.source {
                    Source::Servers(servers) => KeyDirectories::new(&servers.key_directories),
                    Source::Static(_) => KeyDirectories::default(),
                },
                failures: Arc::clone(&failures),
                replaced: replaced.clone(),
                others: others.iter().map(|(state, _)| Arc::clone(state)).collect(),
                ..State::new(local_upstreams, config.limits.post_quantum)
            })
        };
        let others = others.into_iter().map(|config| (state(&config, &[]), config));
        let others: Vec<_> = others.collect();
        let state = state(&config, &others);
        let handle = Handle(Arc::clone(&state));
        (Self { config, state, others }, handle)
    }

    /// Runs until `shutdown` is canceled or the process is replaced, and then drains the
    /// connections. A gateway first keeps serving for its shutdown delay.
    ///
    /// # Errors
    /// A server rejected the sidecar with a final status, the admin or metrics port is in use, or a
    /// task failed.
    pub fn run(self, shutdown: CancellationToken) -> Running {
        Box::pin(async move {
            let mut files = Vec::from_iter(OpenFile::open(&self.config.source, &self.state)?);
            for (state, config) in &self.others {
                files.extend(OpenFile::open(&config.source, state)?);
            }
            let result = self.serve(shutdown.clone()).await;
            // A process that fails may have been started beside one that keeps running.
            if shutdown.is_cancelled() {
                files.into_iter().for_each(OpenFile::close);
            }
            result
        })
    }

    async fn serve(self, shutdown: CancellationToken) -> Result<(), Error> {
        let Self { mut config, state, mut others } = self;
        let (limits, drain) = (config.limits.clone(), Drain::default());
        // A metrics address from flags overrides the registered one.
        let metrics = Metrics::installed().filter(|_| config.metrics.is_none());
        let admin = admin::Listeners::open(config.admin, config.metrics.take())?;
        others.push((Arc::clone(&state), config));
        let proxies = others.into_iter().map(|(other, config)| {
            // Redirected connections use the identity of the application's first service.
            let redirects = Arc::ptr_eq(&other, &state);
            let metrics = metrics.clone().filter(|_| redirects);
            let exposer = Exposer::new(Arc::clone(&other), drain.clone(), metrics);
            run_proxy(other, config, drain.clone(), redirects, exposer)
        });
        let mut proxies: Vec<_> = proxies.collect();
        let handle = Handle(Arc::clone(&state));
        let running = async {
            let admin = Box::pin(admin.run(handle.clone()));
            tokio::select! {
                (_, failed) = first_completed(&mut proxies) => failed,
                never = run_until_replaced(&state, admin) => match never {},
                never = handle.report_start() => match never {},
                never = warn_about_unused_delay(&state, limits.shutdown_delay) => match never {},
            }
        };
        let mut running = pin!(running);
        let mut result = tokio::select! {
            Err(failed) = &mut running => Err(failed),
            failed = drain.tasks.failed() => Err(failed.into()),
            () = shutdown.cancelled() => Ok(()),
            () = state.replaced.cancelled() => Ok(()),
        };
        state.is_shutting_down.store(true, Relaxed);
        if result.is_ok() {
            result = tokio::select! {
                biased;
                () = wait_for_shutdown_delay(&state, limits.shutdown_delay) => Ok(()),
                Err(failed) = &mut running => Err(failed),
            };
        }
        let mut drained = pin!(async {
            if state.replaced.is_cancelled() {
                let ended = timeout(limits.upgrade_drain, drain.close());
                if let Some(Ok(())) = shutdown.run_until_cancelled(ended).await {
                    return;
                }
            }
            drain.finish(limits.drain, limits.accepts_while_draining).await;
        });
        if result.is_ok() {
            tokio::select! {
                () = &mut drained => {
                    tokio::select! {
                        () = Box::pin(report::flush(&state)) => {}
                        _ = &mut running => {}
                    }
                    return result;
                }
                Err(failed) = &mut running => {
                    tracing::warn!(error = %chain(&failed), "a component failed during the drain");
                }
            }
        }
        drained.await;
        result
    }
}

/// Kubernetes removes a pod from its Service only after SIGTERM, so new clients still reach a
/// gateway for a while. After a hot restart, the new process serves them.
async fn wait_for_shutdown_delay(state: &State, delay: Duration) {
    let is_gateway = state.snapshot.borrow().gateway.is_some();
    if is_gateway && !delay.is_zero() && !state.replaced.is_cancelled() {
        tracing::info!(?delay, "serving until the shutdown delay ends");
        state.replaced.run_until_cancelled(sleep(delay)).await;
    }
}

/// Only the first configuration tells whether the proxy is a gateway. Never returns.
async fn warn_about_unused_delay(state: &State, delay: Duration) -> ! {
    if !delay.is_zero() {
        drop(state.policy.subscribe().wait_for(Option::is_some).await);
        if state.snapshot.borrow().gateway.is_none() {
            tracing::warn!(
                ?delay,
                "ignoring --shutdown-delay, because this proxy is not a gateway; for a sidecar, use \
                 --drain with --drain-listeners=false"
            );
        }
    }
    pending().await
}

/// Runs the proxy of one service, and returns only on error. With `redirects`, this proxy handles
/// the application's redirected connections.
fn run_proxy(
    state: Arc<State>,
    config: Config,
    drain: Drain,
    redirects: bool,
    exposer: Exposer,
) -> BoxFuture<'static, Result<!, Error>> {
    Box::pin(async move {
        let inbound = Inbound::new(Arc::clone(&state), config.limits, drain, config.local_app)
            .with_hidden_callers(config.hides_caller_address);
        let authorizer = Arc::clone(&inbound.authorizer);
        let supervisor = Supervisor::new(config.public_listener, inbound, redirects)
            .with_gateway_health_listener(config.gateway_health_listener);
        let annotations = Box::pin(follow_annotations(&config.upstreams, &state));
        let ports = Box::pin(async {
            tokio::select! {
                // Poll the exposer before the supervisor. After a hot restart, inherited ports that
                // are still unclaimed are closed as soon as the supervisor reports readiness.
                biased;
                never = run_until_replaced(&state, Box::pin(exposer.run())) => never,
                never = supervisor.run() => never,
                never = run_until_replaced(&state, annotations) => never,
            }
        });
        tokio::select! {
            never = ports => match never {},
            never = Box::pin(authorizer.prefetch_keys()) => match never {},
            never = Box::pin(state.telemetry.export_spans(&state.dns)) => match never {},
            failed = follow_source(config.source, &state, config.gateway_health_listener) => failed,
        }
    })
}

/// Runs `ports` until a new process takes over the ports. Never returns.
async fn run_until_replaced(state: &State, ports: BoxFuture<'_, !>) -> ! {
    state.replaced.run_until_cancelled(ports).await;
    pending().await
}

async fn follow_annotations(upstreams: &Upstreams, state: &State) -> ! {
    match upstreams {
        Upstreams::Fixed(_) => pending().await,
        Upstreams::Annotations(file) => annotations::follow(file, state).await,
    }
}

async fn follow_source(
    source: Source,
    state: &State,
    health_listener: Option<SocketAddr>,
) -> Result<!, Error> {
    match source {
        Source::Servers(servers) => {
            let connection = watch::Sender::new(None);
            let saver = Saver::new(&servers, state, health_listener);
            let identity = async {
                let ended = identity::run(&servers, state, &connection).await;
                if matches!(&ended, Err(Error::Refused { status, .. }) if rejects_token(status)) {
                    saver.discard().await;
                }
                ended
            };
            tokio::select! {
                ended = discovery::run(&saver, &connection) => ended,
                ended = identity => ended,
                never = saver.run() => match never {},
                never = restore::run(&saver) => match never {},
                never = report::run(&servers, state, &connection) => match never {},
            }
        }
        Source::Static(fixed) => {
            let Static { leaf, roots, policy, targets } = *fixed;
            let service = leaf.summary().spiffe_id.service_name().unwrap_or_default().to_owned();
            state.certs.set_leaf(leaf);
            let targets = targets.into_iter().enumerate();
            let targets = targets.map(|(at, target)| (at.to_string(), Arc::new(target)));
            state.publish(Snapshot {
                roots: Some(Arc::new(roots)),
                proxy: Some(Arc::new(v1::Proxy { service, ..<_>::default() })),
                policy: Some(Arc::new(policy)),
                targets: BTreeMap::from_iter(targets),
                ..Snapshot::default()
            });
            pending().await
        }
    }
}
