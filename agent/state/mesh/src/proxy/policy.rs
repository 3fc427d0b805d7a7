//! Compiles the authorization policy for a service's inbound connections and requests.

use std::collections::BTreeSet;

use imbl::OrdMap;
use lictor_api::{
    ServiceName,
    mesh::v1,
    namespace::{Pattern, patterns_matching},
    peer_name,
    types::config_entry::SERVICE_INTENTIONS,
};
use lictor_core::state::{Folded, State, Topic, WatchSet, catalog::revoked::RevokedPods};

use super::jwt_providers;
use crate::{
    intention::{self, ANY, IntentionRef},
    peering::{calling_peers, peer_roots},
    routing::service_key,
};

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
    /// The peers to which the service is exported. `rules` never admit their services.
    pub peers: Vec<PeerPolicy>,
}

/// Like [`Policy`], for the services of one peer.
#[derive(Debug, Clone)]
pub struct PeerPolicy {
    pub roots: v1::PeerRoots,
    /// The sources do not include the peer's name.
    pub rules: Vec<Rule>,
    pub default_allow: bool,
}

impl PeerPolicy {
    pub fn may_allow(&self) -> bool {
        self.default_allow || self.rules.iter().any(Rule::may_allow)
    }
}

/// One intention, as a proxy applies it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Rule {
    /// A service name, `*.NAMESPACE` or `*`.
    pub source: String,
    /// Whether TCP connections are allowed. Always false if `http` is set.
    pub allow: bool,
    pub precedence: u32,
    /// If set, decides HTTP requests instead of `allow`.
    pub http: Option<v1::HttpIntention>,
    /// Whether the rule denies `NAME-sidecar-proxy` only because `NAME` has rules for requests.
    pub follows_permissions: bool,
}

impl Rule {
    fn pattern(&self) -> Pattern<'_> {
        Pattern::parse(&self.source)
    }

    fn may_allow(&self) -> bool {
        self.allow || self.http.is_some()
    }
}

impl Policy {
    /// Compiles the authorization policy for inbound connections to `service`. Adds the parts of
    /// the state that the policy depends on to the watch set `topics`.
    pub fn compile(
        state: &State,
        topics: &mut WatchSet,
        datacenter: &str,
        service: &str,
        default_allow: bool,
    ) -> Self {
        for destination in patterns_matching(service) {
            topics.add(Topic::config_entry(SERVICE_INTENTIONS, &destination));
        }
        let intentions = intention::for_destination(&state.config_entries, service);
        let callers = calling_peers(state, topics, datacenter, service);
        let mut rules_of = |peer: &str| {
            let own = intentions.iter().filter(|it| peer_name::split(&it.source.name).0 == peer);
            compile_rules(state, topics, service, &Vec::from_iter(own.copied()), default_allow)
        };
        let rules = rules_of("");
        let roots = callers.into_iter().filter_map(|peer| peer_roots(&state.peerings, peer).ok());
        let peers = Vec::from_iter(roots.map(|roots| PeerPolicy {
            rules: rules_of(&roots.peer),
            roots,
            default_allow,
        }));
        let revocations = allowed_source_revocations(state, topics, &rules, default_allow);
        let all_rules = rules.iter().chain(peers.iter().flat_map(|peer| &peer.rules));
        let request_rules = all_rules.filter_map(|rule| rule.http.as_ref());
        let jwt_providers = jwt_providers::compile(&state.config_entries, topics, request_rules);
        Self { rules, default_allow, jwt_providers, revocations, peers }
    }

    /// Replaces `*.NAMESPACE` sources with the names of registered services, for a proxy that cannot
    /// match namespaces.
    ///
    /// INVARIANT: a service that the proxy has not heard of gains no access. If a broader rule would
    /// allow such a member of a restricted namespace, that rule is also replaced with names.
    pub fn expand_namespace_wildcards(&mut self, state: &State, topics: &mut WatchSet) {
        let of_namespaces: Vec<&Rule> =
            self.rules.iter().filter(|rule| rule.pattern().namespace().is_some()).collect();
        if of_namespaces.is_empty() {
            return;
        }
        let default = Rule { source: ANY.into(), allow: self.default_allow, ..Rule::default() };
        let fallback = self.rules.iter().find(|rule| rule.source == ANY).unwrap_or(&default);
        let lists_all = fallback.may_allow() && of_namespaces.iter().any(|rule| !rule.allow);
        if lists_all {
            topics.add(Topic::Mesh);
        }
        of_namespaces.iter().for_each(|rule| topics.add(Topic::Connect(service_key(&rule.source))));
        let mesh = state.catalog.mesh(None);
        let registered = mesh.services().map(Folded::as_str).filter(|name| {
            lists_all || of_namespaces.iter().any(|rule| rule.pattern().matches(name))
        });
        let named = self.rules.iter().filter(|rule| !rule.pattern().is_wildcard());
        let names: BTreeSet<&str> = registered.chain(named.map(|rule| &*rule.source)).collect();
        let rule_for = |name: &str| {
            let rule = self.rules.iter().find(|rule| rule.pattern().matches(name));
            Rule { source: name.to_owned(), precedence: 1, ..rule.unwrap_or(&default).clone() }
        };
        let mut rules: Vec<Rule> = names.into_iter().map(rule_for).collect();
        if lists_all {
            self.default_allow = false;
        } else {
            rules.push(Rule { precedence: 0, ..fallback.clone() });
        }
        self.rules = rules;
    }

    /// Removes the rules for HTTP requests, which leaves their sources denied.
    pub(super) fn remove_request_rules(&mut self) {
        self.rules.iter_mut().for_each(|rule| rule.http = None);
        self.jwt_providers.clear();
        self.peers.clear();
    }

    pub(super) fn deny_all(&mut self) {
        self.rules.clear();
        self.peers.clear();
        self.default_allow = false;
    }
}

/// Converts the intentions of one cluster's sources, which are sorted by precedence.
fn compile_rules(
    state: &State,
    topics: &mut WatchSet,
    service: &str,
    intentions: &[IntentionRef<'_>],
    default_allow: bool,
) -> Vec<Rule> {
    fn pattern(name: &str) -> Pattern<'_> {
        Pattern::parse(peer_name::split(name).1)
    }
    let mut names = intentions.iter().flat_map(|it| [&it.source.name, &it.entry.name]);
    let has_namespaces = names.any(|name| pattern(name).namespace().is_some());
    let admits_unnamed = default_allow
        || intentions.iter().any(|it| it.may_allow() && pattern(&it.source.name).is_wildcard());
    let deny = |source: &str, precedence| Rule {
        source: peer_name::split(source).1.to_owned(),
        precedence,
        ..Rule::default()
    };
    let (mut rules, mut has_unlisted) = (Vec::with_capacity(intentions.len()), false);
    for of_entry in intentions.chunk_by(|a, b| a.entry.name == b.entry.name) {
        if peer_name::split(&of_entry[0].source.name).0.is_empty() {
            let unlisted = intention::unlisted_names(state, topics, of_entry[0].entry);
            has_unlisted |= !unlisted.is_empty();
            rules.extend(unlisted.iter().map(|name| deny(name, 0)));
        }
        for &intention in of_entry {
            let (source, precedence) =
                (&intention.source.name, intention.source.shown_precedence());
            // Invalid permissions deny the source entirely, because `allow` is false.
            let http =
                intention::convert_request_rules(intention, default_allow).and_then(Result::ok);
            let follows_permissions = http.is_some();
            rules.push(Rule { allow: intention.allows(), http, ..deny(source, precedence) });
            if admits_unnamed {
                let name = intention::denied_proxy_name(&state.config_entries, service, intention);
                rules.extend(name.map(|it| Rule { follows_permissions, ..deny(&it, precedence) }));
            }
        }
    }
    // With namespaces, overlapping intentions can have equal precedence. A proxy would let the
    // deny win instead of the narrower source. Unlisted names have no precedence of their own.
    if has_namespaces || has_unlisted {
        rules.iter_mut().rev().zip(1..).for_each(|(rule, rank)| rule.precedence = rank);
    }
    rules
}

/// Returns the revoked pods of the services that may connect or send requests. Other services are
/// denied anyway, so omitting them avoids updating every proxy whenever a pod terminates.
fn allowed_source_revocations(
    state: &State,
    topics: &mut WatchSet,
    rules: &[Rule],
    default_allow: bool,
) -> Revocations {
    let allowed = || rules.iter().filter(|rule| rule.may_allow());
    if default_allow || allowed().any(|rule| rule.source == ANY) {
        topics.add(Topic::Revoked);
        return state.catalog.revoked().clone();
    }
    let mut revocations = Revocations::new();
    for rule in allowed() {
        let source = service_key(&rule.source);
        if rule.pattern().is_wildcard() {
            let all = state.catalog.revoked().iter();
            let matching = all.filter(|(service, _)| rule.pattern().matches(service.as_str()));
            revocations.extend(matching.map(|(service, pods)| (service.clone(), pods.clone())));
        } else if let Some(pods) = state.catalog.revoked_pods_of_service(&source) {
            revocations.insert(source.clone(), pods.clone());
        }
        topics.add(Topic::RevokedOf(source));
    }
    revocations
}
