//! Evaluates this service's intentions to decide whether a source may connect or send a request.
//!
//! A source is a service name, `*.NAMESPACE` or `*`. The matching intention with the highest
//! precedence wins, and a deny wins a tie. The list is sorted here, so the order from the server
//! does not matter. Names are case-folded on both sides, as on the servers, because a certificate
//! carries the name as it was registered.
//!
//! A source names a service in every datacenter of the trust domain. Each peered cluster has its
//! own intentions, and the local ones never apply to its services.
//!
//! A pod's port can have its own list, which includes the intentions of the Services that select it.
//!
//! INVARIANT: no intention admits a mesh gateway. It can only vouch for a service of a peered cluster.
//!
//! This module is pure. It reports which JWTs a request needs, but does not verify them.

use std::{cmp::Reverse, collections::BTreeMap, fmt, sync::Arc};

use http::request::Parts;
use lictor_api::{
    SpiffeId,
    holder::HolderId,
    mesh::v1,
    names::fold,
    namespace::{Pattern, namespace_of},
};
use lictor_rules::{AmbiguousRequest, Permissions, Verdict};
use lictor_sidecar_net::tls::{peer::Peer, peerings::PeeredCas, revocations::Revocations};

/// COMPAT: log filters select this target.
const LOG_TARGET: &str = "lictor_sidecar::policy";

/// The intentions that decide which client services may connect to this service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    intentions: Arc<CompiledIntentions>,
    revoked: Arc<Revocations>,
}

/// The authenticated service whose call is decided.
#[derive(Debug, Clone, Copy)]
pub struct Source<'a> {
    service: &'a str,
    /// The trust domain, if it belongs to a peered cluster.
    peered_domain: Option<&'a str>,
    holder: Option<HolderId>,
    is_mesh_gateway: bool,
    /// The requested port of the application, or 0 for the default port.
    port: u16,
    /// Whether the client's connection was admitted when it was opened.
    was_admitted: bool,
}

impl<'a> Source<'a> {
    /// `holder` comes from the client's certificate.
    pub fn local(service: &'a str, holder: Option<HolderId>) -> Self {
        Self {
            service,
            peered_domain: None,
            holder,
            is_mesh_gateway: false,
            port: 0,
            was_admitted: false,
        }
    }

    /// Returns this source as the client of `port`. `None` is the default port.
    #[must_use]
    pub fn at_port(self, port: Option<u16>) -> Self {
        Self { port: port.unwrap_or_default(), ..self }
    }

    /// Returns this source as the client of an open connection, which outlives a change of selectors.
    #[must_use]
    pub fn admitted(self) -> Self {
        Self { was_admitted: true, ..self }
    }

    pub fn of_certificate(id: &'a SpiffeId, certificate: &Peer) -> Self {
        Self::new(id, certificate.peered_cluster().is_some(), certificate.holder())
    }

    pub(crate) fn new(id: &'a SpiffeId, is_peered: bool, holder: Option<HolderId>) -> Self {
        let Some(service) = id.service_name() else {
            return Self { is_mesh_gateway: true, ..Self::local("", holder) };
        };
        match is_peered {
            true => Self { peered_domain: Some(id.trust_domain()), ..Self::local(service, None) },
            false => Self::local(service, holder),
        }
    }
}

/// The reason why a client is denied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    #[error("no intention allows it")]
    Intention,
    #[error("the service is not exported to the client's cluster")]
    NotExported,
    #[error("a mesh gateway may send only HTTP requests that name a caller from a peer")]
    NoVouchedCaller,
    #[error("the client's pod is gone")]
    PodGone,
    #[error("the client's token is revoked")]
    TokenRevoked,
    #[error("the intention has L7 permissions or requires a JWT, so it allows only HTTP requests")]
    HttpOnly,
    /// The position of the permission, counted from 1.
    #[error("permission {0} of the intention denies the request")]
    Permission(usize),
    #[error("no permission of the intention allows the request")]
    NoPermission,
    #[error("the intention has an invalid permission")]
    InvalidPermission,
    #[error("{0}")]
    Ambiguous(AmbiguousRequest),
}

struct CompiledIntentions {
    /// The intentions as the server sent them.
    received: v1::Intentions,
    local: SourceRules,
    /// One item for each of `received.ports`.
    of_ports: Vec<PortRules>,
    /// By trust domain.
    peered: BTreeMap<String, SourceRules>,
    peered_cas: PeeredCas,
}

/// The rules that replace the local ones on some ports.
struct PortRules {
    current: SourceRules,
    for_open_connections: Option<SourceRules>,
}

/// The rules for the services of one cluster.
struct SourceRules {
    /// INVARIANT: hidden rules are omitted, so the narrowest match has the highest precedence.
    by_service: RuleTable,
    by_namespace: RuleTable,
    /// The rule of all other sources: the intention for `*`, or the default policy.
    fallback: Rule,
}

/// Rules sorted by their lowercase name.
struct RuleTable(Vec<(String, Rule)>);

enum Rule {
    Allow,
    Deny(Denied),
    Http { permissions: Box<Permissions>, allows_some_requests: bool, has_permissions: bool },
}

/// The decision that allows a request.
pub(crate) struct Allowed<'a> {
    pub(crate) verdict: Verdict<'a>,
    /// Whether the intention has L7 permissions and none of them matches.
    pub(crate) is_unmatched: bool,
}

impl Policy {
    /// Returns a policy without intentions. It allows every client if `default_allow` is true, and
    /// denies every client otherwise.
    pub fn without_rules(default_allow: bool) -> Self {
        v1::Intentions { default_allow, ..<_>::default() }.into()
    }

    pub fn with_revoked(self, revoked: Arc<Revocations>) -> Self {
        Self { revoked, ..self }
    }

    /// Checks that the client may open a TCP connection.
    pub fn admit(&self, source: Source<'_>) -> Result<(), Denied> {
        match self.intentions.rule_for(source) {
            Rule::Allow => self.check_holder(source),
            Rule::Deny(reason) => Err(*reason),
            Rule::Http { .. } => Err(Denied::HttpOnly),
        }
    }

    /// Checks that at least some HTTP requests of the client may be allowed.
    pub fn admit_requests(&self, source: Source<'_>) -> Result<(), Denied> {
        match self.intentions.rule_for(source) {
            _ if source.is_mesh_gateway && !self.intentions.peered.is_empty() => Ok(()),
            Rule::Deny(reason) => Err(*reason),
            Rule::Http { allows_some_requests: false, .. } => Err(Denied::NoPermission),
            Rule::Allow | Rule::Http { .. } => self.check_holder(source),
        }
    }

    /// Decides one request that was normalized with `settings`. The request is allowed only if it
    /// also has the JWTs that the returned verdict requires.
    pub(crate) fn decide_request(
        &self,
        source: Source<'_>,
        request: &Parts,
        settings: &v1::RequestNormalization,
    ) -> Result<Allowed<'_>, Denied> {
        let rule = self.intentions.rule_for(source);
        let verdict = match rule {
            Rule::Allow => Verdict { allow: true, permission: None, jwt: [None, None] },
            Rule::Deny(reason) => return Err(*reason),
            Rule::Http { permissions, .. } => {
                permissions.decide(request, settings).map_err(Denied::Ambiguous)?
            }
        };
        let is_unmatched = verdict.permission.is_none()
            && matches!(rule, Rule::Http { has_permissions: true, .. });
        match (verdict.allow, verdict.permission) {
            (true, _) => self.check_holder(source).map(|()| Allowed { verdict, is_unmatched }),
            (false, Some(index)) => Err(Denied::Permission(index + 1)),
            (false, None) => Err(Denied::NoPermission),
        }
    }

    /// Returns whether the service `source` of this trust domain may open a TCP connection. Ignores
    /// case.
    #[inline]
    pub fn allows(&self, source: &str) -> bool {
        self.admit(Source::local(source, None)).is_ok()
    }

    /// Returns whether the service `source` may send a request that was normalized with the default
    /// settings, provided that the request has all required JWTs.
    #[inline]
    pub fn allows_request(&self, source: &str, request: &Parts) -> bool {
        self.decide_request(
            Source::local(source, None),
            request,
            &v1::RequestNormalization::default(),
        )
        .is_ok()
    }

    pub fn jwt_providers(&self) -> &[v1::JwtProvider] {
        &self.intentions.received.jwt_providers
    }

    /// Returns the CAs of the clusters to which the service is exported.
    pub fn peered_cas(&self) -> &PeeredCas {
        &self.intentions.peered_cas
    }

    /// Returns the settings for the cluster with `trust_domain`, if the service is exported to it.
    pub fn peered_cluster(&self, trust_domain: &str) -> Option<&v1::PeerIntentions> {
        let mut all = self.intentions.received.peers.iter();
        all.find(|peer| peer.roots.as_ref().is_some_and(|it| it.trust_domain == trust_domain))
    }

    fn check_holder(&self, source: Source<'_>) -> Result<(), Denied> {
        match source.holder.filter(|it| self.revoked.contains(source.service, *it)) {
            Some(id) if id.is_token() => Err(Denied::TokenRevoked),
            Some(_) => Err(Denied::PodGone),
            None => Ok(()),
        }
    }
}

impl From<v1::Intentions> for Policy {
    fn from(received: v1::Intentions) -> Self {
        let peered = received.peers.iter().filter_map(|peer| {
            let trust_domain = peer.roots.as_ref()?.trust_domain.to_ascii_lowercase();
            Some((trust_domain, SourceRules::compile(&peer.list, peer.default_allow)))
        });
        let compile = |list: &[v1::Intention]| SourceRules::compile(list, received.default_allow);
        let of_ports = received.ports.iter().map(|group| PortRules {
            current: compile(&group.list),
            for_open_connections: (!group.for_open_connections.is_empty())
                .then(|| compile(&group.for_open_connections)),
        });
        let intentions = Arc::new(CompiledIntentions {
            of_ports: of_ports.collect(),
            local: SourceRules::compile(&received.list, received.default_allow),
            peered: peered.collect(),
            peered_cas: received.peers.iter().flat_map(|peer| &peer.roots).collect(),
            received,
        });
        Self { intentions, revoked: Arc::default() }
    }
}

impl CompiledIntentions {
    fn rule_for(&self, source: Source<'_>) -> &Rule {
        static NOT_EXPORTED: Rule = Rule::Deny(Denied::NotExported);
        static NO_CALLER: Rule = Rule::Deny(Denied::NoVouchedCaller);
        if source.is_mesh_gateway {
            return &NO_CALLER;
        }
        if let Some(domain) = source.peered_domain {
            return self
                .peered
                .get(domain)
                .map_or(&NOT_EXPORTED, |rules| rules.find(source.service));
        }
        let mut groups = self.received.ports.iter().zip(&self.of_ports);
        let Some((_, rules)) = groups.find(|(group, _)| group.ports.contains(&source.port.into()))
        else {
            return self.local.find(source.service);
        };
        match (rules.current.find(source.service), &rules.for_open_connections) {
            (Rule::Deny(_), Some(former)) if source.was_admitted => former.find(source.service),
            (rule, _) => rule,
        }
    }
}

impl SourceRules {
    fn compile(list: &[v1::Intention], default_allow: bool) -> Self {
        let mut sorted: Vec<&v1::Intention> = list.iter().collect();
        // At equal precedence, a deny comes first, then permissions, then an allow.
        sorted.sort_by_key(|it| (Reverse(it.precedence), it.allow, it.http.is_some()));
        let mut by_service = BTreeMap::<String, Rule>::new();
        let mut by_namespace = BTreeMap::<String, Rule>::new();
        let mut fallback = Rule::from_action(default_allow);
        for intention in sorted {
            let source = fold(&intention.source);
            // A wildcard hides the later intentions for the sources that it matches.
            let (rules, name) = match Pattern::parse(&source) {
                Pattern::Any => {
                    fallback = Rule::compile(intention);
                    break;
                }
                Pattern::Namespace(namespace) => (&mut by_namespace, namespace),
                Pattern::Service(name) if by_namespace.contains_key(namespace_of(name)) => continue,
                Pattern::Service(name) => (&mut by_service, name),
            };
            rules.entry(name.to_owned()).or_insert_with(|| Rule::compile(intention));
        }
        Self {
            by_service: RuleTable(by_service.into_iter().collect()),
            by_namespace: RuleTable(by_namespace.into_iter().collect()),
            fallback,
        }
    }

    fn find(&self, source: &str) -> &Rule {
        self.by_service
            .get(source)
            .or_else(|| self.by_namespace.get(namespace_of(source)))
            .unwrap_or(&self.fallback)
    }
}

impl RuleTable {
    fn get(&self, name: &str) -> Option<&Rule> {
        // Fold while comparing, so that no request has to allocate.
        let folded = || name.bytes().map(|byte| byte.to_ascii_lowercase());
        let index = self.0.binary_search_by(|(key, _)| key.bytes().cmp(folded())).ok()?;
        Some(&self.0[index].1)
    }
}

impl PartialEq for CompiledIntentions {
    fn eq(&self, other: &Self) -> bool {
        self.received == other.received
    }
}

impl Eq for CompiledIntentions {}

/// Omits the JWT providers, whose key sets can contain secret keys.
impl fmt::Debug for CompiledIntentions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("CompiledIntentions")
            .field("default_allow", &self.received.default_allow)
            .field("list", &self.received.list)
            .finish_non_exhaustive()
    }
}

impl Rule {
    fn from_action(allow: bool) -> Self {
        if allow { Self::Allow } else { Self::Deny(Denied::Intention) }
    }

    fn compile(intention: &v1::Intention) -> Self {
        let Some(http) = &intention.http else { return Self::from_action(intention.allow) };
        match Permissions::compile(http) {
            Ok(permissions) => Self::Http {
                permissions: Box::new(permissions),
                allows_some_requests: http.otherwise_allow
                    || http.permissions.iter().any(|permission| permission.allow),
                has_permissions: !http.permissions.is_empty(),
            },
            Err(error) => {
                tracing::warn!(
                    target: LOG_TARGET,
                    source = %intention.source,
                    %error,
                    "an intention has an invalid permission, so its source is denied"
                );
                Self::Deny(Denied::InvalidPermission)
            }
        }
    }
}

#[cfg(test)]
mod tests;
