//! Publishes Warning Events about traffic that the mesh does not treat as the user expects.
//!
//! The pod controller supplies a summary of each pod, and the config entries controller supplies
//! the [`Rules`]. This controller therefore needs no watch and no request to the servers.

mod notices;
pub(super) mod rules;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{sync::watch, time::sleep};

use self::rules::Rules;
use crate::{context::Context, registration::Notice};

/// Delay between a change and the next check. The objects of one `kubectl apply` arrive in any
/// order, and a warning about a state in between would be wrong.
const SETTLE_INTERVAL: Duration = Duration::from_secs(2);

/// Publishes each warning once. A warning is published again if it disappears and reappears.
pub(super) async fn run<S>(context: Arc<Context<S>>, mut rules: watch::Receiver<Option<Rules>>) {
    let mut pods = context.pod_exposures.subscribe();
    let mut published = BTreeSet::new();
    loop {
        tokio::select! {
            Ok(()) = pods.changed() => {}
            Ok(()) = rules.changed() => {}
        }
        sleep(SETTLE_INTERVAL).await;
        let found = {
            let (pods, rules) = (pods.borrow_and_update(), rules.borrow_and_update());
            match &*rules {
                Some(rules) => notices::find(&pods, rules, &context.config),
                None => Vec::new(),
            }
        };
        let mut current = BTreeSet::new();
        for Notice { about, reason, note } in found {
            let key = (about.uid.clone(), note);
            if !published.contains(&key) {
                context.warn(&about, reason, "Check", &key.1).await;
            }
            current.insert(key);
        }
        published = current;
    }
}
