//! Tests in the background whether an instance responds, so that calls need not wait for it.
//!
//! A probe is a TCP and TLS handshake without a request. It marks an instance as silent only if a
//! backup can take the calls.
//!
//! INVARIANT: an instance that awaits a probe has exactly one task.

use std::{
    sync::{Arc, Weak, atomic::Ordering::SeqCst},
    time::{Duration, Instant},
};

use tokio::time::sleep;

use super::{
    cluster::Instance,
    connection::{self, Purpose, Timeouts},
    handle::ClusterHandle,
};
use crate::control::state::State;

const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of further instances that one failed call causes to be probed.
const MAX_PROBES_PER_CALL: usize = 32;

/// Follows up on a failed attempt that has waited for a timeout.
pub(super) fn after_timeout(handle: &ClusterHandle, instance: &Arc<Instance>, timeouts: Timeouts) {
    if has_backup(handle, instance) {
        instance.health().record_timeout();
        if instance.health().awaits_probe() {
            spawn(handle, instance, timeouts);
        }
    }
}

/// Completes an attempt that was dropped before its timeout. Otherwise callers with a short
/// deadline would never fail over.
pub(super) fn after_drop(handle: &ClusterHandle, instance: &Arc<Instance>, timeouts: Timeouts) {
    if has_backup(handle, instance) {
        spawn(handle, instance, timeouts);
    }
}

/// Measures the connect time of an instance whose attempt was overtaken. A distant instance would
/// otherwise lose every race against the pooled connections of the others.
pub(super) fn after_overtaking(
    handle: &ClusterHandle,
    instance: &Arc<Instance>,
    timeouts: Timeouts,
) {
    if !instance.is_plaintext() {
        spawn(handle, instance, timeouts);
    }
}

/// Probes more primary instances, because each call can try only a few.
pub(super) fn untried_instances(handle: &ClusterHandle, timeouts: Timeouts) {
    let Some(cluster) = handle.current() else { return };
    let others = cluster.instances_with_backup().iter().filter(|it| !it.is_probed.load(SeqCst));
    others.take(MAX_PROBES_PER_CALL).for_each(|instance| spawn(handle, instance, timeouts));
}

fn has_backup(handle: &ClusterHandle, instance: &Arc<Instance>) -> bool {
    let Some(cluster) = handle.current() else { return false };
    cluster.instances_with_backup().iter().any(|other| Arc::ptr_eq(other, instance))
}

fn spawn(handle: &ClusterHandle, instance: &Arc<Instance>, timeouts: Timeouts) {
    if instance.is_probed.swap(true, SeqCst) {
        return;
    }
    let (state, has_backup) = (Arc::clone(&handle.state), has_backup(handle, instance));
    let probing = probe_while_silent(state, Arc::downgrade(instance), timeouts, has_backup);
    let shutdown = handle.tasks.shutdown().clone();
    handle.tasks.spawn_transient("endpoint probe", async move {
        shutdown.run_until_cancelled(Box::pin(probing)).await;
    });
}

async fn probe_while_silent(
    state: Arc<State>,
    instance: Weak<Instance>,
    timeouts: Timeouts,
    has_backup: bool,
) {
    while let Some(instance) = instance.upgrade() {
        let began = Instant::now();
        let has_failed = fails(&state, &instance, timeouts).await;
        let is_silent = has_backup && timeouts.is_timeout(began.elapsed());
        if !record_result(&instance, began, has_failed, is_silent) {
            return;
        }
        sleep(PROBE_PAUSE).await;
    }
}

async fn fails(state: &State, instance: &Arc<Instance>, timeouts: Timeouts) -> bool {
    let Some(identity) = state.certs.current().borrow().clone() else { return false };
    let (instance, purpose) = (Arc::clone(instance), Purpose::Stream { use_pool: false });
    connection::connect(&state.dns, &identity, instance, timeouts, purpose).await.is_err()
}

/// Returns whether the instance needs another probe.
fn record_result(instance: &Instance, began: Instant, has_failed: bool, is_silent: bool) -> bool {
    let mut health = instance.health();
    if !has_failed {
        health.record_probe_response();
    } else if is_silent && !health.awaits_probe() {
        // Further probes do not extend the ejection, so traffic returns promptly.
        health.fail(began, Instant::now());
        health.record_timeout();
    }
    // The lock orders this against a call that marks the instance as silent.
    instance.is_probed.store(health.awaits_probe(), SeqCst);
    health.awaits_probe()
}
