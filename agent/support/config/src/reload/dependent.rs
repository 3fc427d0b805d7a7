//! Reloadable settings that depend on a setting that needs a restart.
//!
//! Applying only the reloadable half of such a change could weaken security or cut the agent off,
//! so both halves wait for the restart.

use super::{Keys, keep, runtime::RuntimeConfig};

/// Reverts reloadable settings whose default derives from a changed setting that needs a restart.
pub(super) fn keep_defaults(old: &RuntimeConfig, new: &mut RuntimeConfig, keys: &mut Keys) {
    let acl_default = new.acl.default_allow;
    if old.acl.default_allow != acl_default && new.connect.default_allow == acl_default {
        let key = "default_intention_policy";
        keep(&old.connect.default_allow, &mut new.connect.default_allow, key, keys);
    }
    if old.server == new.server {
        return;
    }
    if new.leave_on_terminate != new.server {
        keep(&old.leave_on_terminate, &mut new.leave_on_terminate, "leave_on_terminate", keys);
    }
    if new.skip_leave_on_interrupt == new.server {
        let key = "skip_leave_on_interrupt";
        keep(&old.skip_leave_on_interrupt, &mut new.skip_leave_on_interrupt, key, keys);
    }
}

/// Reverts a protocol's TLS settings if the source or the subject of its certificate changes. The
/// reload still rereads the files at the running paths.
pub(super) fn keep_tls_files(old: &RuntimeConfig, new: &mut RuntimeConfig, keys: &mut Keys) {
    let same_role = old.server == new.server;
    if !same_role
        || old.datacenter != new.datacenter
        || old.auto_encrypt.tls != new.auto_encrypt.tls
    {
        let (old, new) = (&old.tls, &mut new.tls);
        if old.internal_rpc != new.internal_rpc
            || old.verify_server_hostname != new.verify_server_hostname
        {
            keys.push("tls.internal_rpc");
        }
        new.internal_rpc.clone_from(&old.internal_rpc);
        new.verify_server_hostname = old.verify_server_hostname;
    }
    // Without `auto_encrypt`, gRPC inherits the default certificate, which sidecars may not trust.
    let leaves_auto_encrypt = old.auto_encrypt.tls && !new.auto_encrypt.tls;
    // The task that renews the certificate from the mesh CA is only started at agent startup.
    for (key, old, new, mesh_serves) in [
        ("tls.https", &old.tls.https, &mut new.tls.https, old.server && old.tls.auto),
        ("tls.grpc", &old.tls.grpc, &mut new.tls.grpc, old.server || leaves_auto_encrypt),
    ] {
        let (before, after) = (old.cert_file.is_some(), new.cert_file.is_some());
        if (before && !after) || (!before && after && mesh_serves) {
            keep(old, new, key, keys);
        }
    }
}

/// Keeps remote execution disabled while a change to ACLs or listeners is waiting for a restart.
/// The operator may be relying on that change to make remote execution safe.
pub(super) fn keep_remote_execution_off(
    old: &RuntimeConfig,
    new: &mut RuntimeConfig,
    keys: &mut Keys,
) {
    let policy = |config: &RuntimeConfig| (config.acl.enabled, config.acl.default_allow);
    if policy(old) == policy(new) && old.listen == new.listen {
        return;
    }
    if !old.enable_remote_script_checks {
        keep(&false, &mut new.enable_remote_script_checks, "enable_script_checks", keys);
    }
    if old.disable_remote_exec {
        keep(&true, &mut new.disable_remote_exec, "disable_remote_exec", keys);
    }
}
