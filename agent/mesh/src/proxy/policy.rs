//! Compiles the authorization policy for a service's inbound connections and requests.

use imbl::OrdMap;
use lictor_api::{ServiceName, mesh::v1, types::config_entry::SERVICE_INTENTIONS};
use lictor_core::state::{
    Folded, State, Topic, WatchSet,
    catalog::{fold, revoked::RevokedPods},
};

use super::jwt_providers;
use crate::intention::{self, ANY};

/// Terminated pods whose certificates have not expired yet, by service.
pub type Revocations = OrdMap<Folded<ServiceName>, RevokedPods>;

/// Decides which services may connect to a proxy's service.
#[derive(Debug, Clone)]
pub struct Policy {
    /// Ordered by descending precedence. The first rule that matches decides.
    pub rules: Vec<Rule>,
    /// Whether a connection is allowed if no rule matches.
    pub default_allow: bool,
    /// The usable providers that the rules refer to.
    pub jwt_providers: Vec<v1::JwtProvider>,
    pub revocations: Revocations,
}

/// One intention, as a proxy applies it.
#[derive(Debug, Clone, PartialEq)]
pub struct Rule {
    /// A service name, or `*`.
    pub source: String,
    /// Whether TCP connections are allowed. Always false if `http` is set.
    pub allow: bool,
    pub precedence: u32,
    /// If set, decides HTTP requests instead of `allow`.
    pub http: Option<v1::HttpIntention>,
}

impl Policy {
    /// Compiles the authorization policy for inbound connections to `service`. Adds the parts of
    /// the state that the policy depends on to the watch set `topics`.
    pub fn compile(
        state: &State,
        topics: &mut WatchSet,
        service: &str,
        default_allow: bool,
    ) -> Self {
        topics.add(Topic::config_entry(SERVICE_INTENTIONS, service));
        topics.add(Topic::config_entry(SERVICE_INTENTIONS, ANY));
        let rules: Vec<Rule> = intention::for_destination(&state.config_entries, service)
            .into_iter()
            .map(|intention| Rule {
                source: intention.source.name.clone(),
                allow: intention.allows(),
                precedence: intention.source.precedence,
                // Invalid permissions deny the source entirely, because `allow` is false.
                http: intention::convert_request_rules(intention, default_allow)
                    .and_then(Result::ok),
            })
            .collect();
        let revocations = allowed_source_revocations(state, topics, &rules, default_allow);
        let request_rules = rules.iter().filter_map(|rule| rule.http.as_ref());
        let jwt_providers = jwt_providers::compile(&state.config_entries, topics, request_rules);
        Self { rules, default_allow, jwt_providers, revocations }
    }

    /// Removes the rules for HTTP requests, which leaves their sources denied.
    pub(super) fn remove_request_rules(&mut self) {
        self.rules.iter_mut().for_each(|rule| rule.http = None);
        self.jwt_providers.clear();
    }

    pub(super) fn deny_all(&mut self) {
        self.rules.clear();
        self.default_allow = false;
    }
}

/// Returns the revoked pods of the services that may connect or send requests. Other services are
/// denied anyway, so omitting them avoids updating every proxy whenever a pod terminates.
fn allowed_source_revocations(
    state: &State,
    topics: &mut WatchSet,
    rules: &[Rule],
    default_allow: bool,
) -> Revocations {
    let allowed = || rules.iter().filter(|rule| rule.allow || rule.http.is_some());
    if default_allow || allowed().any(|rule| rule.source == ANY) {
        topics.add(Topic::Revoked);
        return state.catalog.revoked().clone();
    }
    let for_source = |rule: &Rule| {
        let service = fold(&ServiceName::from(rule.source.as_str()));
        topics.add(Topic::RevokedOf(service.clone()));
        let pods = state.catalog.revoked_pods_of_service(&service)?.clone();
        Some((service, pods))
    };
    allowed().filter_map(for_source).collect()
}
