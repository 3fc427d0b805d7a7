//! Rewrites paths for Vault's KV version 2 engine, so that templates can omit `data/`.

use lictor_vault::{Client, Error};

/// Returns the mount of `path`, with a trailing slash, if it is a KV version 2 engine.
///
/// COMPAT: if Vault rejects the lookup, the path is used as written.
pub(super) async fn find_versioned_mount(
    client: &Client,
    path: &str,
    namespace: &str,
) -> Result<Option<String>, Error> {
    let mount = match client.read(&format!("sys/internal/ui/mounts/{path}")).await {
        Ok(mount) => mount.unwrap_or_default(),
        Err(error @ Error::Unreachable { .. }) => return Err(error),
        Err(error) => {
            tracing::debug!(target: "template", %error, "failed to look up the Vault mount");
            return Ok(None);
        }
    };
    let version = mount.data.get("options").and_then(|options| options["version"].as_str());
    let is_versioned = mount.text("type") == Some("kv") && version == Some("2");
    let mount = mount.text("path").filter(|_| is_versioned);
    Ok(mount.map(|mount| without_namespace(mount, path, namespace).to_owned()))
}

/// Removes the client's namespace from a mount, because `path` is relative to that namespace.
fn without_namespace<'a>(mount: &'a str, path: &str, namespace: &str) -> &'a str {
    if format!("{path}/").starts_with(mount) {
        return mount;
    }
    let relative = mount.strip_prefix(namespace.trim_matches('/'));
    relative.and_then(|relative| relative.strip_prefix('/')).unwrap_or(mount)
}

/// Returns the API path that reads or writes the secret at `path`.
pub(super) fn data_path(mount: &str, path: &str) -> String {
    insert_endpoint(mount, path, "data", &["data/", "metadata/", "subkeys/"])
}

/// Returns the API path that lists the secrets under `path`.
pub(super) fn metadata_path(mount: &str, path: &str) -> String {
    if path.strip_prefix(mount) == Some("metadata") {
        return path.to_owned();
    }
    insert_endpoint(mount, path, "metadata", &["metadata/"])
}

/// Inserts `endpoint` after the mount, unless the path already continues with one of `explicit`.
fn insert_endpoint(mount: &str, path: &str, endpoint: &str, explicit: &[&str]) -> String {
    if mount.strip_suffix('/') == Some(path) {
        return format!("{mount}{endpoint}");
    }
    match path.strip_prefix(mount) {
        Some(rest) if !explicit.iter().any(|prefix| rest.starts_with(*prefix)) => {
            format!("{mount}{endpoint}/{rest}")
        }
        _ => path.to_owned(),
    }
}
