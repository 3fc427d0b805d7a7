//! Applies lictor's security rules to a copy of Consul's data. Performs no I/O.

use std::{collections::BTreeSet, sync::Arc};

use lictor_api::{
    contract::CONSUL_SERVICE,
    default_policy::AclMode,
    types::{
        catalog::ServiceKind,
        security::{Rule, SecurityReport, Violation},
    },
};
use lictor_core::state::{ServerDefaults, State};
use lictor_mesh::{inspection::Inspection, security::stored};
use lictor_validation::printable;

use super::status::Settings;

pub(super) struct Review {
    /// The records whose calls would fail after the takeover.
    pub(super) refusals: Vec<String>,
    /// The records whose fate depends on a token, a proxy's flags or an agent's configuration.
    pub(super) notes: Vec<String>,
}

/// `settings` and `servers` describe lictor's servers, whose rules the data will be under.
pub(super) fn review(consul: &State, settings: &Settings, servers: &SecurityReport) -> Review {
    let mut state = consul.clone();
    let acls = AclMode::new(settings.acls_enabled, !settings.has_acl_default_deny());
    state.cluster.access_defaults.servers =
        Some(ServerDefaults { acls, denies_calls: settings.denies_calls() });
    state.cluster.security = Arc::new(servers.settings.clone());
    let inspection = Inspection {
        state: &state,
        datacenter: &settings.datacenter,
        remote: None,
        viewer: None,
        is_expired: &|| false,
    };
    let mut refusals = stored::in_traffic(inspection);
    if has_proxies_on_clients(&state) {
        let withheld = |found: &&Violation| found.rule == Rule::PlaintextKeys.name();
        refusals.extend(servers.violations.iter().find(withheld).cloned());
    }
    let mut notes = stored::in_imported_entries(&state);
    notes.extend(stored::in_bootstraps(&state, |_| false));
    // Without ACLs, every caller may repeat a registration.
    if settings.acls_enabled {
        notes.extend(stored::in_catalog(inspection));
    }
    let describe = |all: Vec<Violation>| {
        Vec::from_iter(BTreeSet::from_iter(all.iter().map(|found| printable(&found.to_string()))))
    };
    Review { refusals: describe(refusals), notes: describe(notes) }
}

/// A proxy on a server's machine gets its key without the network.
fn has_proxies_on_clients(state: &State) -> bool {
    let servers = state.catalog.service_instances(CONSUL_SERVICE);
    let servers = BTreeSet::from_iter(servers.map(|server| &server.node.name));
    state.catalog.instances().any(|instance| {
        instance.service.kind == ServiceKind::ConnectProxy && !servers.contains(&instance.node.name)
    })
}

#[cfg(test)]
mod tests {
    use lictor_api::types::config_entry::ConfigEntry;
    use lictor_core::{
        fsm::{self, Command, ConfigEntryCommand},
        state::watch::ChangedTopics,
    };
    use serde_json::json;

    use super::*;

    fn consul_data() -> State {
        let listener = json!({"Port": 80, "Protocol": "tcp", "Services": [{"Name": "web"}],
            "Clients": {"ProxyProtocol": true}});
        let link =
            json!({"Name": "db", "CAFile": "/a", "CertFile": "/b", "KeyFile": "/srv/db.key"});
        let entries = [
            json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]}),
            json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [link]}),
        ];
        let upsert = |entry| {
            let entry = ConfigEntry::read(entry).unwrap();
            Command::ConfigEntry(Box::new(ConfigEntryCommand::Upsert { entry, expected: None }))
        };
        let proxy = json!({"Node": "vm", "Address": "10.0.0.9", "Service": {
            "Service": "web-proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": {
                "DestinationServiceName": "web",
                "Config": {"envoy_extra_static_clusters_json": "{}"},
            },
        }});
        let register = Command::Register(Box::new(serde_json::from_value(proxy).unwrap()));
        let mut state = State::default();
        for (index, command) in (1..).zip(entries.map(upsert).into_iter().chain([register])) {
            fsm::apply(&mut state, index, command, &mut ChangedTopics::default());
        }
        state
    }

    #[test]
    fn names_each_record_with_its_rule() {
        let rules = |texts: &[String]| {
            let is_cited =
                |rule: &&Rule| texts.concat().contains(&format!("rule {})", rule.name()));
            Vec::from_iter(Rule::ALL.iter().filter(is_cited).copied())
        };
        let open = review(&consul_data(), &Settings::default(), &SecurityReport::default());
        assert_eq!(
            (rules(&open.refusals), rules(&open.notes)),
            (vec![Rule::TrustedProxies], vec![])
        );

        let settings = json!({"ACLsEnabled": true, "ACLDefaultPolicy": "deny"});
        let violations = vec![Rule::PlaintextKeys.violation("", "no TLS".to_owned())];
        let servers = SecurityReport { violations, ..SecurityReport::default() };
        let closed = review(&consul_data(), &serde_json::from_value(settings).unwrap(), &servers);
        assert_eq!(rules(&closed.refusals), [Rule::PlaintextKeys, Rule::TrustedProxies]);
        assert_eq!(rules(&closed.notes), [Rule::EnvoyBootstrap, Rule::KeyFiles]);
    }
}
