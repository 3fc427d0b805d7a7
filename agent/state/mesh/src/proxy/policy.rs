//! Compiles the authorization policy for a service's inbound connections and requests.

mod ports;

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use lictor_api::{
    ServiceName,
    mesh::v1,
    namespace::{Pattern, patterns_matching},
    peer_name,
    types::config_entry::SERVICE_INTENTIONS,
};
use lictor_core::state::{Folded, State, Topic, WatchSet, catalog::revoked::RevokedPods};

pub use self::ports::PortPolicy;
use super::jwt_providers;
use crate::{
    intention::{self, ANY, IntentionRef},
    peering::{ExportTarget, calling_peers, peer_roots},
    routing::service_key,
};

/// Terminated pods whose certificates have not expired yet, by service.
pub type Revocations = OrdMap<Folded<ServiceName>, RevokedPods>;

/// Decides which services may connect to a proxy's service.
#[derive(Debug, Clone, Default)]
pub struct Policy {
    /// Ordered by descending precedence. The first rule that matches decides.
    pub rules: Vec<Rule>,
    /// The rules that replace `rules` on some ports of a pod.
    pub ports: Vec<PortPolicy>,
    /// Whether a connection is allowed if no rule matches.
    pub default_allow: bool,
    /// The usable providers that the rules refer to.
    pub jwt_providers: Vec<v1::JwtProvider>,
    pub revocations: Revocations,
    /// The peers to which the service is exported. `rules` never admit their services.
    pub peers: Vec<PeerPolicy>,
    /// Whether the cluster has ever had a peer, whose connections may still be open.
    pub has_had_peers: bool,
}

/// Like [`Policy`], for the services of one peer.
#[derive(Debug, Clone)]
pub struct PeerPolicy {
    /// Has no certificates if only a mesh gateway forwards the peer's requests.
    pub roots: v1::PeerRoots,
    /// The sources do not include the peer's name.
    pub rules: Vec<Rule>,
    pub default_allow: bool,
    /// See [`v1::PeerIntentions::is_routed`].
    pub is_routed: bool,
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
    /// How narrow the intention's destination is: 2 for a service, 1 for a namespace, 0 for `*`.
    pub destination_rank: u8,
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
        let peers = Vec::from_iter(callers.into_iter().filter_map(|(peer, access)| {
            let mut roots = peer_roots(&state.peerings, peer).ok()?;
            if !access.is_direct {
                roots.roots_pem.clear();
            }
            let is_routed = access.is_routed;
            Some(PeerPolicy { roots, rules: rules_of(peer), default_allow, is_routed })
        }));
        let mut revocations = allowed_source_revocations(state, topics, &rules, default_allow);
        if !peers.is_empty() {
            revocations.extend(gateway_revocations(state, topics));
        }
        let all_rules = rules.iter().chain(peers.iter().flat_map(|peer| &peer.rules));
        let request_rules = all_rules.filter_map(|rule| rule.http.as_ref());
        let jwt_providers = jwt_providers::compile(&state.config_entries, topics, request_rules);
        let has_had_peers = state.peerings.index() > 0;
        let ports = Vec::new();
        Self { rules, ports, default_allow, jwt_providers, revocations, peers, has_had_peers }
    }

    /// Compiles a mesh gateway's policy for the routes to `targets`. Their own proxies decide each
    /// request. The gateway only ends the streams of a caller that all of them deny.
    pub(super) fn of_routed_export(
        state: &State,
        topics: &mut WatchSet,
        targets: &[ExportTarget],
        peers: &BTreeSet<&str>,
        default_allow: bool,
    ) -> Self {
        let services = BTreeSet::from_iter(targets.iter().map(|it| it.service.as_str()));
        for destination in services.iter().flat_map(|it| patterns_matching(it)) {
            topics.add(Topic::config_entry(SERVICE_INTENTIONS, &destination));
        }
        let of_peer = |peer: &&str| {
            let lists = Vec::from_iter(services.iter().map(|service| {
                let mut all = intention::for_destination(&state.config_entries, service);
                all.retain(|it| peer_name::split(&it.source.name).0 == *peer);
                compile_rules(state, topics, service, &all, default_allow)
            }));
            let roots = peer_roots(&state.peerings, peer).ok()?;
            let rules = unite_rules(&lists, default_allow);
            Some(PeerPolicy { roots, rules, default_allow, is_routed: false })
        };
        Self { peers: peers.iter().filter_map(of_peer).collect(), ..Self::default() }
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
        let destination_rank = intention::narrowness(&of_entry[0].entry.name);
        let deny = |source: &str, precedence| Rule { destination_rank, ..deny(source, precedence) };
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

/// Returns rules that allow a source if any of `lists` may allow it.
fn unite_rules(lists: &[Vec<Rule>], default_allow: bool) -> Vec<Rule> {
    combine_rules(&Vec::from_iter(lists.iter().map(Vec::as_slice)), |deciding| {
        let allow = deciding.iter().any(|rule| rule.map_or(default_allow, Rule::may_allow));
        Rule { allow, ..Rule::default() }
    })
}

/// Returns one rule for each source in `lists`, the narrowest first. `combine` gets the rule that
/// decides for the source in each list.
fn combine_rules(lists: &[&[Rule]], combine: impl Fn(&[Option<&Rule>]) -> Rule) -> Vec<Rule> {
    let first_positions = Vec::from_iter(lists.iter().map(|rules| {
        let numbered = rules.iter().enumerate().rev();
        BTreeMap::from_iter(numbered.map(|(at, rule)| (rule.source.to_ascii_lowercase(), at)))
    }));
    let sources = BTreeSet::from_iter(first_positions.iter().flat_map(BTreeMap::keys));
    let mut combined = Vec::from_iter(sources.into_iter().map(|source| {
        let deciding = lists.iter().zip(&first_positions).map(|(rules, positions)| {
            let matching = patterns_matching(source).filter_map(|name| positions.get(&*name));
            matching.min().map(|at| &rules[*at])
        });
        let precedence = u32::from(intention::narrowness(source)) + 1;
        Rule { source: source.clone(), precedence, ..combine(&Vec::from_iter(deciding)) }
    }));
    combined.sort_by_key(|rule| std::cmp::Reverse(rule.precedence));
    combined
}

/// The certificate with which a mesh gateway vouches has no service, so its pods are listed for `*`.
fn gateway_revocations(
    state: &State,
    topics: &mut WatchSet,
) -> Option<(Folded<ServiceName>, RevokedPods)> {
    let any = service_key(ANY);
    topics.add(Topic::RevokedOf(any.clone()));
    let pods = state.catalog.revoked_pods_of_service(&any)?;
    Some((any, pods.clone()))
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
