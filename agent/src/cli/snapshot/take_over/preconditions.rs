//! Compares the two clusters before a takeover. Performs no I/O.

use std::collections::BTreeSet;

use lictor_api::{
    contract::CONSUL_SERVICE,
    types::{
        catalog::ServiceKind,
        config_entry::{MESH, MeshConfig},
    },
};
use lictor_core::state::State;

use super::status::AgentStatus;

/// The anonymous token, and the one for the takeover.
const INITIAL_TOKENS: usize = 2;
const BUILTIN_POLICIES: usize = 2;

pub(super) fn agent_problems(consul: &AgentStatus, lictor: &AgentStatus) -> Vec<String> {
    let (old, new) = (&consul.debug_config, &lictor.debug_config);
    if !new.server_mode {
        return vec!["-http-addr is a client agent. Name one of lictor's servers.".to_owned()];
    }
    let settings = [
        (old.datacenter != new.datacenter, &*format!("datacenter = {:?}", old.datacenter)),
        (old.acls_enabled && !new.acls_enabled, "acl.enabled = true"),
        (
            old.acls_enabled && old.has_acl_default_deny() && !new.has_acl_default_deny(),
            "acl.default_policy = \"deny\"",
        ),
        (old.connect_enabled && !new.connect_enabled, "connect.enabled = true"),
        (old.denies_calls() && !new.denies_calls(), "default_intention_policy = \"deny\""),
        (!old.denies_calls() && new.denies_calls(), "default_intention_policy = \"allow\""),
    ];
    let missing = settings.into_iter().filter(|it| it.0);
    missing
        .map(|(_, setting)| format!("lictor's servers need {setting} to behave like Consul's."))
        .collect()
}

/// Envoys of both clusters call each other until the last agent is replaced.
pub(super) fn tls_problem(consul: &State) -> Option<&'static str> {
    consul.catalog.instances().find(|it| it.service.kind == ServiceKind::ConnectProxy)?;
    let tls = consul
        .config_entries
        .find::<MeshConfig>(MESH)
        .and_then(|it| it.tls.clone())
        .unwrap_or_default();
    let [incoming, outgoing] =
        [tls.incoming, tls.outgoing].map(|it| it.unwrap_or_default().max_version);
    (outgoing != "TLSv1_3" || !matches!(&*incoming, "" | "TLS_AUTO" | "TLSv1_3")).then_some(
        "Consul's proxies must use TLS 1.3. In its mesh entry, set TLS.Outgoing.TLSMaxVersion = \"TLSv1_3\", and no lower maximum for Incoming.",
    )
}

pub(super) fn has_gateways(consul: &State) -> bool {
    consul
        .catalog
        .instances()
        .any(|it| !matches!(it.service.kind, ServiceKind::Typical | ServiceKind::ConnectProxy))
}

/// Names the kinds of data that a restore would delete. New servers already have the services and
/// entries from their configuration, and a secondary has its primary's data.
pub(super) fn existing_data(lictor: &State, consul: &State) -> Vec<&'static str> {
    let servers = lictor.catalog.instances().filter(|it| it.service.service == CONSUL_SERVICE);
    let servers = BTreeSet::from_iter(servers.map(|it| &it.node.name));
    let (acl, is_primary) = (&lictor.acl, lictor.replication.followed_datacenter().is_none());
    let has_entries = lictor
        .config_entries
        .all()
        .any(|it| consul.config_entries.get(it.kind(), it.name()).is_none());
    let has_acls = acl.tokens().len() > INITIAL_TOKENS
        || acl.policies().len() > BUILTIN_POLICIES
        || acl.roles().next().is_some();
    let kinds = [
        ("keys", !lictor.kv.is_empty()),
        ("sessions", lictor.sessions.list().next().is_some()),
        ("prepared queries", lictor.prepared_queries.list().next().is_some()),
        ("services", lictor.catalog.instances().any(|it| !servers.contains(&it.node.name))),
        ("config entries", is_primary && has_entries),
        ("ACL records", is_primary && has_acls),
    ];
    kinds.into_iter().filter(|it| it.1).map(|it| it.0).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_form_of_default_deny_must_continue() {
        let status = |settings| {
            serde_json::from_value::<AgentStatus>(json!({"DebugConfig": settings})).unwrap()
        };
        let lictor = status(json!({"ServerMode": true, "DefaultIntentionPolicy": "allow"}));
        for (consul, expected) in [
            (json!({"ACLDefaultPolicy": "deny"}), 1),
            (json!({"ACLResolverSettings": {"ACLDefaultPolicy": "deny"}}), 1),
            (json!({"DefaultIntentionPolicy": "deny"}), 1),
            (json!({"ACLDefaultPolicy": "deny", "DefaultIntentionPolicy": "allow"}), 0),
            (json!({"ACLDefaultPolicy": "deny", "ACLsEnabled": true}), 3),
        ] {
            assert_eq!(
                agent_problems(&status(consul.clone()), &lictor).len(),
                expected,
                "{consul}"
            );
        }
    }
}
