//! `/v1/snapshot`: saves and restores the replicated state as one archive (Consul "Snapshot HTTP
//! API").
//!
//! Both directions require the snapshot permission, because the archive contains the CA's private
//! key. Downloads are streamed while the archive is built, to a few clients at a time. Uploads are
//! authorized first and then written to a file, one at a time, up to
//! [`lictor_server::archive::max_archive_bytes`].

use std::{io, time::Duration};

use http::StatusCode;
use lictor_api::go::parse_bool;
use lictor_cluster::message::Parts;
use lictor_core::{
    acl::Access,
    fsm::{Command, RestoreCommand},
};
use lictor_server::{
    archive::UploadedArchive,
    ca::CaError,
    consul_import::{ACCEPT_WEAKER_SECURITY, RestoreResponse},
    snapshots::WeakerSecurity,
};

use super::{Context, HttpError, Request, Response, secrets};
use crate::{RequestExt, ResponseExt};

/// Chunk size for streaming an archive.
const DOWNLOAD_CHUNK_BYTES: usize = 64 << 10;
/// Maximum time a client may stall a snapshot download. The time is limited because a download
/// keeps a second copy of the state in memory.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// `GET /v1/snapshot`: streams the archive. `?stale` uses this server's state without contacting
/// the leader.
pub(super) async fn save(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Snapshot)?;
    secrets::check_global_secrets(&cx, "the snapshot")?;
    let reader = cx.server()?.reserve_snapshot_download()?;
    let (meta, capture) = cx.server()?.capture_snapshot(request.options()?.consistency).await?;
    let parts = Parts::written_by(DOWNLOAD_CHUNK_BYTES, SEND_TIMEOUT, |to| {
        let _until_packed = reader;
        capture.write_archive(to).map_err(io::Error::other)?;
        Ok(())
    });
    let response = Response { parts: Some(parts), ..Response::empty(StatusCode::OK) };
    Ok(response.with_header("content-type", "application/x-gzip").with_meta(&meta))
}

/// `PUT /v1/snapshot`: restores an archive on all servers. The response has a body only if there
/// are warnings or kept data. `?accept-weaker-security` allows the loss of restrictions.
pub(super) async fn restore(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Snapshot)?;
    let archive = match &request.archive {
        Some(file) => UploadedArchive::File(file.clone()),
        None => UploadedArchive::Memory(request.body.clone()),
    };
    let weaker_security = match request.param(ACCEPT_WEAKER_SECURITY) {
        Some(value) if value.is_empty() || parse_bool(value) == Some(true) => {
            WeakerSecurity::Accept
        }
        _ => WeakerSecurity::Refuse(lictor_core::state::ServerDefaults {
            acls: cx.agent.acl.mode(),
            denies_calls: !cx.agent.default_policy().allows(),
        }),
    };
    let (kept, replication_warning) = match cx.agent.secondary() {
        Some(secondary) => secondary.plan_restore().await?,
        None => (Vec::new(), None),
    };
    let restored = cx.server()?.restore_snapshot(archive, weaker_security, kept).await?;
    // COMPAT: an archive without a seal needs no key, because a new root can replace its CA.
    let ca_warning = cx
        .agent
        .authority()
        .and_then(|it| it.signing_error())
        .filter(|it| matches!(it, CaError::KeyEncrypted | CaError::OtherEncryptionKey))
        .map(|it| format!("no certificate can be signed, because {it}"));
    let response = RestoreResponse { replication_warning, ca_warning, ..restored };
    if response == RestoreResponse::default() {
        return Ok(Response::empty(StatusCode::OK));
    }
    Response::json(&response)
}

/// `PUT /v1/internal/consul-origin`: applies each client's default deny from now on, as Consul does.
pub(super) async fn record_consul_origin(cx: Context, _: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Snapshot)?;
    Response::json(&cx.propose(Command::Restore(RestoreCommand::RecordConsulOrigin)).await?)
}
