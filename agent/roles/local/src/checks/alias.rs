//! Alias checks mirror the worst check of another instance, on this node or another.
//!
//! INVARIANT: with ACLs enabled, write access to one service does not reveal the check output of
//! other services. See `may_include_aliased_output`.
//!
//! COMPAT: as in Consul, an alias of another node needs read access, and a local alias needs none.
//! The rule `alias-checks` authorizes a local alias at its registration.

use std::{sync::Arc, time::Duration};

use lictor_api::{
    NodeName, ServiceId,
    names::prefix,
    types::{
        catalog::NodeService,
        health::{CheckStatus, HealthCheck},
    },
};
use lictor_cluster::{
    acl::{Acl, AclError},
    views::Views,
};
use lictor_core::{
    acl::{Access, Caller},
    state::{State, Topic, WatchSet, catalog::fold, view::View},
};
use lictor_store::Store;
use tokio::time::{sleep, timeout};

use super::Outcome;
use crate::{LocalCheck, LocalState, Source};

/// Delay before a client agent requests the aliased node's catalog entries again after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Interval at which a check's token is resolved again, so that ACL changes take effect.
const TOKEN_INTERVAL: Duration = Duration::from_secs(10);

/// The source from which alias checks read the health checks of other nodes.
#[derive(Clone)]
pub enum Catalog {
    /// A server's own state.
    Server(Arc<Store>, Arc<Acl>),
    /// A client agent's cached parts of the catalog, filtered by the node's ACL token.
    Client(Arc<Views>, Arc<Acl>),
}

impl Catalog {
    /// Waits until the catalog entries of `node` are available. Call this again after each change,
    /// because the agent's token may have changed and idle subscriptions are closed.
    async fn store_for_node(&self, node: &NodeName) -> Arc<Store> {
        let (views, acl) = match self {
            Self::Server(store, _) => return store.clone(),
            Self::Client(views, acl) => (views, acl),
        };
        loop {
            let key = (View::node(node), acl.node_token_hash());
            if views.wait(&key).await.is_some()
                && let Some(store) = views.store(&key)
            {
                return store;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Runs an alias check, which copies the health status of another instance or node. Runs until the
/// future is dropped.
pub(super) async fn run(local: &LocalState, catalog: &Catalog, check: &LocalCheck) {
    let node = &check.definition.alias_node;
    let own = local.node();
    if node.is_empty() || node.eq_ignore_ascii_case(&own.name) {
        mirror_local_checks(local, check).await;
    } else {
        // Boxed so that token resolution does not enlarge the tasks of other checks.
        Box::pin(mirror_remote_checks(local, catalog, check)).await;
    }
}

async fn mirror_local_checks(local: &LocalState, check: &LocalCheck) {
    let mut changes = local.changes();
    loop {
        changes.mark_unchanged();
        let table = local.snapshot();
        let alias = &check.definition.alias_service;
        let aliased = table.service(alias).map(|aliased| &aliased.service);
        let outcome = if !alias.is_empty() && aliased.is_none() {
            missing_service_outcome(alias, &local.node().name)
        } else {
            let of_service = table.service_checks(alias).filter(|_| !alias.is_empty());
            let mut checks: Vec<&HealthCheck> = table
                .service_checks(&ServiceId::default())
                .chain(of_service)
                .map(|other| &other.check)
                .filter(|other| other.check_id != check.check.check_id)
                .collect();
            // Sort by check ID, as the catalog does. The order matters because the last check is
            // reported if several have the same worst status.
            checks.sort_by(|a, b| a.check_id.cmp(&b.check_id));
            worst_outcome(alias, &checks, may_include_aliased_output(local, check, aliased))
        };
        report_outcome(local, check, &outcome);
        if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn mirror_remote_checks(local: &LocalState, catalog: &Catalog, check: &LocalCheck) {
    let (node, alias) = (&check.definition.alias_node, &check.definition.alias_service);
    let outcome = |state: &State, caller: &Caller| {
        if !caller.may(&Access::read_node(node)) {
            return Outcome::critical(format!("The check's token lacks 'node:read' on {node}"));
        }
        if state.catalog.node(node).is_none() {
            return Outcome::critical(format!("Node {node} could not be found"));
        }
        let aliased = state.catalog.service(node, alias).map(|aliased| &**aliased);
        let aliased = aliased.filter(|it| caller.may(&Access::read_service(&it.service)));
        if !alias.is_empty() && aliased.is_none() {
            return missing_service_outcome(alias, node);
        }
        let checks: Vec<&HealthCheck> =
            state.catalog.node_checks(node).map(|check| &**check).collect();
        worst_outcome(alias, &checks, may_include_aliased_output(local, check, aliased))
    };
    let (Catalog::Server(_, acl) | Catalog::Client(_, acl)) = catalog;
    // Configuration files are trusted. A check that an older version has saved has no token.
    let token =
        Some(&check.definition.token).filter(|it| check.source != Source::File && !it.is_empty());
    let topics = WatchSet::from(Topic::Node(fold(node)));
    let (mut store, mut index) = (catalog.store_for_node(node).await, 0);
    loop {
        let (state, caller) = if let Some(token) = token {
            drop(timeout(TOKEN_INTERVAL, store.changed_after(index, &topics)).await);
            let caller = acl.caller(Some(token.expose())).await.map(|(_, caller)| caller);
            (store.snapshot(), caller)
        } else {
            (store.changed_after(index, &topics).await, Ok(lictor_cluster::acl::local()))
        };
        match caller {
            Ok(caller) => report_outcome(local, check, &outcome(&state, &caller)),
            // An outage of the servers must not change the status.
            Err(AclError::NoServers | AclError::NoPrimary { .. }) => {}
            Err(error) => {
                let output = format!("{error}: register the check again with a valid token");
                report_outcome(local, check, &Outcome::critical(output));
            }
        }
        let next = catalog.store_for_node(node).await;
        index = if Arc::ptr_eq(&store, &next) { topics.index(&state) } else { 0 };
        store = next;
    }
}

fn report_outcome(local: &LocalState, check: &LocalCheck, outcome: &Outcome) {
    // Truncate the output. An alias check quotes the output of the aliased check, so two checks
    // that alias each other would otherwise grow their outputs without limit.
    let output = prefix(&outcome.output, check.definition.output_max_size as usize);
    local.update_check(&check.check.check_id, check.generation, outcome.status, output);
}

fn missing_service_outcome(service: &ServiceId, node: &str) -> Outcome {
    Outcome::critical(format!("Service {service} could not be found on node {node}"))
}

/// Returns whether an alias check may include the output of the checks that it mirrors.
///
/// With ACLs enabled, an alias check that was registered over HTTP may only include the output of a
/// service that its registrant can write. That is the service that the alias check belongs to or,
/// if that service is a proxy, the proxy's destination.
fn may_include_aliased_output(
    local: &LocalState,
    check: &LocalCheck,
    aliased: Option<&NodeService>,
) -> bool {
    if !local.has_access_control() || check.source == Source::File {
        return true;
    }
    let table = local.snapshot();
    let own = table.service(&check.check.service_id).map(|own| &own.service);
    own.zip(aliased).is_some_and(|(own, aliased)| {
        let names = [Some(own.service.as_str()), own.mesh_destination()];
        names.into_iter().flatten().any(|name| name.eq_ignore_ascii_case(&aliased.service))
    })
}

/// Returns the worst result of the instance's checks and of the node's own checks.
fn worst_outcome(
    service: &ServiceId,
    checks: &[&HealthCheck],
    may_include_aliased_output: bool,
) -> Outcome {
    let relevant = |check: &&&HealthCheck| {
        check.service_id.is_empty() || (!service.is_empty() && check.service_id == *service)
    };
    match checks.iter().filter(relevant).max_by_key(|check| check.status) {
        None => Outcome::passing("No checks found."),
        Some(check) if check.status == CheckStatus::Passing => {
            Outcome::passing("All checks passing.")
        }
        Some(check) if !may_include_aliased_output => Outcome {
            status: check.status,
            output: format!("An aliased check is {}", check.status),
        },
        Some(check) => Outcome {
            status: check.status,
            output: format!("Aliased check \"{}\" failing: {}", check.name, check.output),
        },
    }
}
