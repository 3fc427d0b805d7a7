//! Finds the rules that the destination's sidecars apply to a pair, in a comparable form.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    rc::Rc,
};

use lictor_api::{
    mesh::v1::{self, text_match::Comparison},
    namespace::patterns_matching,
    types::{intention::ServiceIntentions, observed::PairDecision},
};
use lictor_core::state::{State, WatchSet, observed_calls::ObservedPair};

use lictor_mesh::{
    intention::{self, IntentionRef},
    selection,
};

/// The origin of a pair's rules.
#[derive(Debug, Clone, Copy)]
pub(super) enum Origin<'a> {
    DefaultPolicy,
    Intention(IntentionRef<'a>),
    /// The entry denies the source until the Kubernetes operator lists it.
    UnlistedName(&'a ServiceIntentions),
}

impl fmt::Display for Origin<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DefaultPolicy => f.write_str("the default policy"),
            Self::Intention(it) => {
                write!(f, "the intention {} => {}", it.source.name, it.entry.name)
            }
            Self::UnlistedName(entry) => write!(f, "a namespace intention of {}", entry.name),
        }
    }
}

/// The rules for the calls of a pair. An L4 decision has no permissions.
///
/// A permission that matches every request is converted to `allows_rest`. It therefore compares
/// equal to a default policy with the same effect.
#[derive(Debug, Default)]
pub(super) struct Rules {
    pub(super) permissions: Vec<v1::Permission>,
    pub(super) jwt: Option<v1::JwtRequirement>,
    /// Whether calls that match no permission are allowed.
    pub(super) allows_rest: bool,
    /// Whether `allows_rest` comes from the default policy.
    pub(super) uses_default: bool,
}

/// Whether observed requests depend on the default policy, because they match no permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unmatched {
    Seen,
    Absent,
    Unknown,
}

impl Rules {
    fn from_request_rules(rules: v1::HttpIntention) -> Self {
        let v1::HttpIntention { mut permissions, otherwise_allow, jwt } = rules;
        let (mut allows_rest, mut uses_default) = (otherwise_allow, !permissions.is_empty());
        if let Some(position) = permissions.iter().position(matches_every_request) {
            let last = &permissions[position];
            let needs_token = last.allow && last.jwt.is_some();
            (allows_rest, uses_default) = (last.allow && !needs_token, false);
            permissions.truncate(position + usize::from(needs_token));
        }
        Self { permissions, jwt, allows_rest, uses_default }
    }

    /// Never returns [`PairDecision::Unknown`].
    pub(super) fn decision(&self) -> PairDecision {
        let restricts = |it: &v1::Permission| !it.allow || it.jwt.is_some();
        if !self.allows_rest && !self.has_allow_permission() {
            PairDecision::Deny
        } else if self.allows_rest && self.jwt.is_none() && !self.permissions.iter().any(restricts)
        {
            PairDecision::Allow
        } else {
            PairDecision::Partial
        }
    }

    /// Judges the undenied calls of `pair`, if these rules have permissions and use the default.
    pub(super) fn unmatched_requests(&self, pair: &ObservedPair<'_>) -> Unmatched {
        match (pair.has_unmatched, pair.is_from_destination, self.has_allow_permission()) {
            // Without an allow permission, only the default policy can allow a call.
            (true, _, _) | (false, _, false) => Unmatched::Seen,
            (false, true, true) => Unmatched::Absent,
            (false, false, true) => Unmatched::Unknown,
        }
    }

    fn has_allow_permission(&self) -> bool {
        self.permissions.iter().any(|it| it.allow)
    }
}

fn matches_every_request(permission: &v1::Permission) -> bool {
    let is_every_path = |path: &v1::TextMatch| match &path.comparison {
        Some(Comparison::Prefix(prefix)) => prefix == "/",
        Some(Comparison::Regex(regex)) => matches!(regex.as_str(), ".*" | "/.*"),
        _ => false,
    };
    permission.r#match.as_ref().is_none_or(|it| {
        it.headers.is_empty()
            && it.query_parameters.is_empty()
            && it.methods.is_empty()
            && it.path.as_ref().is_none_or(is_every_path)
    })
}

/// Evaluates many pairs against one state. It compiles each intention only once.
pub(super) struct Evaluator<'a> {
    state: &'a State,
    /// Keyed by the name of the entry.
    unlisted: BTreeMap<&'a str, BTreeSet<String>>,
    /// Keyed by the names of the entry and the source, and the default policy.
    compiled: BTreeMap<(&'a str, &'a str, bool), Rc<Rules>>,
}

impl<'a> Evaluator<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        Self { state, unlisted: BTreeMap::new(), compiled: BTreeMap::new() }
    }

    pub(super) fn evaluate(
        &mut self,
        pair: &ObservedPair<'_>,
        default_allow: bool,
    ) -> (Origin<'a>, Rc<Rules>) {
        let origin = self.find_origin(pair);
        let l4 = |allows_rest: bool, uses_default: bool| {
            Rc::new(Rules { allows_rest, uses_default, ..Rules::default() })
        };
        let rules = match origin {
            Origin::DefaultPolicy => l4(default_allow, true),
            Origin::UnlistedName(_) => l4(false, false),
            Origin::Intention(it) if !it.inspects_requests() => l4(it.allows(), false),
            Origin::Intention(it) => self.request_rules(it, pair.destination, default_allow),
        };
        (origin, rules)
    }

    /// Follows the order of [`lictor_mesh::proxy`]'s policy: the unlisted names of an entry come before
    /// its sources.
    fn find_origin(&mut self, pair: &ObservedPair<'_>) -> Origin<'a> {
        let state = self.state;
        let entries = &state.config_entries;
        let destination = intention::deciding_name(state, pair.source, pair.destination);
        let deciding = intention::find_deciding_intention(entries, pair.source, &destination);
        for name in patterns_matching(&destination) {
            let Some(entry) = entries.intentions_for(&name) else { continue };
            let unlisted = self.unlisted.entry(entry.name.as_str()).or_insert_with(|| {
                intention::unlisted_names(state, &mut WatchSet::default(), entry)
            });
            if unlisted.contains(pair.source) {
                return Origin::UnlistedName(entry);
            }
            if let Some(deciding) = deciding.filter(|it| it.entry.name == entry.name) {
                return Origin::Intention(deciding);
            }
        }
        Origin::DefaultPolicy
    }

    /// Sidecars deny the source if its permissions are invalid, or if the destination is not HTTP.
    fn request_rules(
        &mut self,
        row: IntentionRef<'a>,
        destination: &str,
        default_allow: bool,
    ) -> Rc<Rules> {
        if !selection::has_requests(self.state, destination) {
            return Rc::default();
        }
        let compile = || match intention::compile_request_rules(row, default_allow) {
            Some(Ok((rules, _))) => Rc::new(Rules::from_request_rules(rules)),
            _ => Rc::default(),
        };
        let key = (row.entry.name.as_str(), row.source.name.as_str(), default_allow);
        Rc::clone(self.compiled.entry(key).or_insert_with(compile))
    }
}
