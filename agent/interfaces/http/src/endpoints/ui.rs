//! Serves the web UI from `agent/ui`, which is embedded in the binary.
//!
//! The UI is a single-page application that reads its data from the HTTP API with the user's token.
//!
//! INVARIANT: the assets and the settings in the HTML document contain no secrets. They are served
//! to every client, even if the agent cannot reach a server, so that the page can report the
//! outage.

mod mesh;
mod sidecar;
mod sidecar_problems;

use std::{io::Read, sync::OnceLock};

use bytes::Bytes;
use flate2::read::GzDecoder;
use http::StatusCode;
use lictor_config::RuntimeConfig;
pub(super) use mesh::{metrics, services};
use serde_json::json;
pub(super) use sidecar::sidecar_status;
pub(super) use sidecar_problems::sidecar_problems;

use super::{Context, HttpError, Request, Response};

/// The HTML document. [`render_index_html`] replaces its base path and its settings placeholder.
const INDEX_HTML: &str = include_str!("../../../../ui/dist/index.html");
const DEFAULT_BASE_PATH: &str = "/ui/";
const SETTINGS_PLACEHOLDER: &str = r#"content="{}""#;

/// Content Security Policy: only resources from this agent, and no inline scripts or styles.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      font-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types svelte-trusted-html";

/// An asset compressed by `build.rs`.
struct EmbeddedAsset {
    name: &'static str,
    kind: &'static str,
    compressed: &'static [u8],
    /// Decompressed copy of the asset for clients without gzip support. All responses share this
    /// copy, so that slow clients do not multiply the memory use.
    unpacked: OnceLock<Bytes>,
}

macro_rules! file {
    ($name:literal, $kind:literal) => {
        EmbeddedAsset {
            name: $name,
            kind: $kind,
            compressed: include_bytes!(concat!(env!("OUT_DIR"), "/", $name)),
            unpacked: OnceLock::new(),
        }
    };
}

static EMBEDDED_ASSETS: [EmbeddedAsset; 4] = [
    file!("app.css", "text/css; charset=utf-8"),
    file!("app.js", "text/javascript; charset=utf-8"),
    file!("app.woff2", "font/woff2"),
    file!("icon.svg", "image/svg+xml"),
];

/// `GET` under `ui_config.content_path`: serves an asset, or the HTML document for any other path.
pub(super) async fn serve(cx: Context, request: Request) -> Result<Response, HttpError> {
    let config = cx.agent.config.load();
    if !config.ui.enabled {
        return Err(HttpError::UiDisabled);
    }
    let Some(below) = config.ui.strip_base_path(request.path()) else {
        return Err(HttpError::UnknownPath { v1: false });
    };
    let file = EMBEDDED_ASSETS.iter().find(|file| below.strip_prefix('/') == Some(file.name));
    let response = match file {
        Some(file) => file.send(&request),
        None => render_index_html(&config, cx.agent.acl.is_enabled()),
    };
    Ok(response
        .with_header("content-security-policy", CONTENT_SECURITY_POLICY)
        .with_header("referrer-policy", "no-referrer")
        .with_header("x-content-type-options", "nosniff"))
}

impl EmbeddedAsset {
    /// Responds with this asset, compressed if the client accepts gzip.
    fn send(&self, request: &Request) -> Response {
        // Asset URLs contain a checksum. During an upgrade, a page from one server may request
        // assets from a server with another version. Allow caching only if the checksum matches.
        let query = request.raw_query();
        let is_immutable = INDEX_HTML.contains(&format!("/{}?{query}\"", self.name))
            || (self.kind.starts_with("font/") && !query.is_empty());
        let cache = if is_immutable { "public, max-age=31536000, immutable" } else { "no-cache" };
        let response = Response { is_finished: true, ..Response::empty(StatusCode::OK) }
            .with_header("content-type", self.kind)
            .with_header("cache-control", cache)
            .with_header("vary", "Accept-Encoding");
        if request.accepts_gzip() {
            let body = Bytes::from_static(self.compressed);
            return Response { body, ..response }.with_header("content-encoding", "gzip");
        }
        let unpacked = self.unpacked.get_or_init(|| {
            let mut body = Vec::new();
            let read = GzDecoder::new(self.compressed).read_to_end(&mut body);
            read.expect("build.rs writes valid gzip");
            body.into()
        });
        Response { body: unpacked.clone(), ..response }
    }
}

/// Returns the HTML document with the settings that the UI needs at startup.
fn render_index_html(config: &RuntimeConfig, has_acls: bool) -> Response {
    let ui = &config.ui;
    let settings = json!({
        "path": ui.path,
        "datacenter": config.datacenter,
        "acls": has_acls,
        "metrics": ui.shows_metrics && ui.metrics_url.is_some(),
        "dashboards": ui.dashboards,
    });
    let settings = settings.to_string().replace('&', "&amp;").replace('"', "&quot;");
    let text = INDEX_HTML
        .replace(DEFAULT_BASE_PATH, &ui.path)
        .replace(SETTINGS_PLACEHOLDER, &format!("content=\"{settings}\""));
    Response { body: text.into(), ..Response::empty(StatusCode::OK) }
        .with_header("content-type", "text/html; charset=utf-8")
        .with_header("cache-control", "no-cache")
}
