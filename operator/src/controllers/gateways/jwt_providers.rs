//! Reads the names of the JWT providers, for the statuses of access policies. The servers are asked,
//! because a provider need not come from a Kubernetes object.

use std::{sync::Arc, time::Duration};

use lictor_api::{names::fold, types::config_entry::JWT_PROVIDER};
use tokio::time::sleep;

use super::view::SharedView;
use crate::{
    context::Context,
    servers::{Entry, Servers},
};

const POLL_INTERVAL: Duration = Duration::from_secs(3);

pub(super) async fn run<S: Servers>(context: Arc<Context<S>>, view: Arc<SharedView>) {
    loop {
        sleep(POLL_INTERVAL).await;
        let is_needed = view
            .lock()
            .access_policies
            .known
            .values()
            .any(|it| it.jwt_providers().next().is_some());
        let mut names = None;
        if is_needed {
            // The other controllers already report unreachable servers.
            let Ok(entries) = context.servers.entries(JWT_PROVIDER).await else { continue };
            let name = |entry: &Entry| match entry {
                Entry::Config(provider) => Some(fold(provider.name()).into_owned()),
                Entry::Registration(_) => None,
            };
            names = Some(entries.iter().filter_map(name).collect());
        }
        if std::mem::replace(&mut view.lock().jwt_providers, names.clone()) != names {
            view.changed.notify_one();
        }
    }
}
