//! `lictor operator replication status | follow | detach`.

mod backup;
mod change;
pub mod detach;
mod fields;
pub mod follow;
mod intentions;
mod restore;
mod review;
pub mod status;

use anyhow::anyhow;
use http::StatusCode;
use lictor_api::client::ClientError;

/// Replaces the 404 of an older agent with its remedy.
fn explain_missing_endpoint(error: ClientError) -> anyhow::Error {
    if error.status() == Some(StatusCode::NOT_FOUND) {
        return anyhow!("the agent or its servers do not replicate config entries; upgrade them");
    }
    error.into()
}
