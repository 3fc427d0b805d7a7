//! `lictor intention ...`: manages the rules that allow or deny connections between services.

pub mod create;
mod datacenters;
pub mod inspect;
mod observation;
pub mod plan;
mod replication_lag;
pub mod request_flags;
mod resources;
pub mod suggest;
mod syntax;

use lictor_api::types::intention::{Intention, IntentionAction};

/// Renders an intention as `source => destination (action)`.
fn describe(intention: &Intention) -> String {
    let action =
        intention.action.map_or("L7 permissions".to_owned(), |action| action.as_str().to_owned());
    format!("{} => {} ({action})", intention.source(), intention.destination_name)
}

/// Returns the action selected by `-deny`. The default is allow.
fn action(deny: bool) -> IntentionAction {
    if deny { IntentionAction::Deny } else { IntentionAction::Allow }
}
