//! Reports traffic that the mesh does not treat as the user expects: as Warning Events about
//! Services, and through the statuses of ServiceIntentions.
//!
//! The pod and route controllers supply a summary of the pods, and the config entries controller
//! supplies the [`MeshSecurityRules`]. This controller therefore needs no watch and no request to
//! the servers.

pub(super) mod enforcement;
mod notices;
pub(super) mod rules;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{
    sync::{Notify, watch},
    time::sleep,
};

use self::rules::MeshSecurityRules;
use crate::{catalog::registration::Notice, context::Context};

/// Delay between a change to the pods or mesh settings and the next check for warnings. The objects
/// of one `kubectl apply` arrive in any order, so an immediate check could warn about a partly
/// applied configuration.
const WARNING_CHECK_DELAY: Duration = Duration::from_secs(2);

/// Returns the ServiceIntentions objects that the current pods do not enforce.
pub(super) fn unenforced_intentions<S>(
    context: &Context<S>,
    rules: &MeshSecurityRules,
) -> Vec<Notice> {
    let (pods, unprotected) =
        (context.pod_exposures.borrow(), context.unprotected_services.borrow());
    enforcement::find_unenforced(&pods, unprotected.as_ref(), rules, &context.config)
}

/// Runs the exposure controller, which publishes one Kubernetes Event for each warning. A warning
/// is published again if its cause disappears and reappears. Notifies `outdated_statuses` when the
/// pods no longer match the statuses.
pub(super) async fn publish_exposure_warnings<S>(
    context: Arc<Context<S>>,
    mut rules: watch::Receiver<Option<MeshSecurityRules>>,
    outdated_statuses: Arc<Notify>,
) {
    let mut pods = context.pod_exposures.subscribe();
    let mut unprotected = context.unprotected_services.subscribe();
    let mut published = BTreeSet::new();
    loop {
        tokio::select! {
            Ok(()) = pods.changed() => {}
            Ok(()) = unprotected.changed() => {}
            Ok(()) = rules.changed() => {}
        }
        sleep(WARNING_CHECK_DELAY).await;
        pods.mark_unchanged();
        unprotected.mark_unchanged();
        let found = match &*rules.borrow_and_update() {
            Some(rules) => {
                if unenforced_intentions(&context, rules) != rules.reported {
                    outdated_statuses.notify_one();
                }
                notices::find_exposure_warnings(&pods.borrow(), rules)
            }
            None => Vec::new(),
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
