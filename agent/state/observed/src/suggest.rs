//! Derives the intentions that the observed calls need under default deny.
//!
//! INVARIANT: a suggestion changes the decision of observed pairs only. It removes no permission
//! and no JWT requirement. It overrides a deny only on request, and only a wildcard without
//! permissions.

use std::collections::BTreeMap;

use lictor_api::{
    contract::META_K8S_RESOURCE,
    names::fold,
    types::{
        config_entry::{ConfigEntry, HttpPermission, IntentionPermission, Permission},
        intention::{IntentionAction, ServiceIntentions, SourceIntention},
        observed::{PairDecision, PairNote, Suggestion},
        traffic::is_unidentified_caller,
    },
};
use lictor_core::state::{State, observed_calls::ObservedPair};
use prost::Message;

use super::{
    plaintext::PlaintextCalls,
    policy::{Evaluator, Origin, Rules, Unmatched},
    time::format_day,
};
use lictor_mesh::intention::{DefaultPolicies, IntentionRef};

/// Maximum encoded size of the permissions that one suggestion copies from wildcard intentions.
/// Each of thousands of sources could otherwise get a copy of a large list.
const MAX_COPIED_BYTES: usize = 4 << 20;

/// The treatment of one pair. A text is the note for the user.
enum Advice<'a> {
    Nothing,
    Skip(String),
    Allow(String),
    /// Keep the permissions of this intention, and allow all other requests.
    AllowRest(IntentionRef<'a>),
}

/// Returns the entries for `pairs`, which must be sorted by destination. The caller fills in
/// [`Suggestion::observation`].
pub fn suggest_intentions(
    state: &State,
    pairs: &[ObservedPair<'_>],
    default_policies: &DefaultPolicies,
    include_denied: bool,
) -> Suggestion {
    let mut builder = SuggestionBuilder {
        evaluator: Evaluator::new(state),
        default_allow: false,
        plaintext: PlaintextCalls::new(state),
        include_denied,
        copied_bytes: 0,
        suggestion: Suggestion::default(),
    };
    for pairs in pairs.chunk_by(|a, b| a.destination == b.destination) {
        // The calls to any instance that allows them would break.
        builder.default_allow =
            default_policies.of_instances(state, pairs[0].destination).contains(&true);
        builder.add_destination(state.config_entries.intentions_for(pairs[0].destination), pairs);
    }
    builder.suggestion
}

struct SuggestionBuilder<'a> {
    evaluator: Evaluator<'a>,
    /// The default policy of the current destination.
    default_allow: bool,
    plaintext: PlaintextCalls<'a>,
    include_denied: bool,
    copied_bytes: usize,
    suggestion: Suggestion,
}

impl SuggestionBuilder<'_> {
    fn add_destination(&mut self, stored: Option<&ServiceIntentions>, pairs: &[ObservedPair<'_>]) {
        let mut sources = BTreeMap::new();
        let mut first_changed = None;
        for pair in pairs {
            if is_unidentified_caller(pair.source) {
                self.note_unidentified_caller(pair);
            } else if let Some(source) = self.source_for(stored, pair) {
                sources.insert(pair.source, source);
                first_changed.get_or_insert(pair);
            }
        }
        let Some(pair) = first_changed else { return };
        if let Some(resource) = stored.and_then(|entry| entry.meta.get(META_K8S_RESOURCE)) {
            self.skip(
                pair,
                format!(
                    "the Kubernetes operator manages the intentions of this destination: \
                     change the ServiceIntentions resource {resource:?} instead"
                ),
            );
        }
        let entry = merge(stored, pair.destination, sources);
        self.suggestion.entries.push(ConfigEntry::ServiceIntentions(entry));
    }

    fn note_unidentified_caller(&mut self, pair: &ObservedPair<'_>) {
        if !self.plaintext.has_joined(pair) {
            let text = "the caller has no mesh identity, so strict mode refuses it: give it a \
                        sidecar and a ServiceAccount, or exclude the port";
            self.skip(pair, text.to_owned());
        }
    }

    /// Returns the source that `pair` needs in the entry of its destination, and adds its notes.
    fn source_for(
        &mut self,
        stored: Option<&ServiceIntentions>,
        pair: &ObservedPair<'_>,
    ) -> Option<SourceIntention> {
        let (origin, rules) = self.evaluator.evaluate(pair, self.default_allow);
        let mut source = SourceIntention { name: pair.source.to_owned(), ..Default::default() };
        let advice = match (origin, rules.decision()) {
            (Origin::DefaultPolicy, PairDecision::Deny)
                if self.plaintext.bypasses_intentions(pair) =>
            {
                Advice::Allow("the calls work only without mTLS".to_owned())
            }
            _ => advise(pair, origin, &rules, self.include_denied),
        };
        let text = match advice {
            Advice::Nothing => return None,
            Advice::Skip(text) => {
                self.skip(pair, text);
                return None;
            }
            Advice::Allow(text) => {
                source.action = Some(IntentionAction::Allow);
                text
            }
            Advice::AllowRest(row) => {
                if let Err(problem) = self.reserve_copy(pair, row, &rules) {
                    self.skip(
                        pair,
                        format!("{origin} {problem}: write an intention for this pair"),
                    );
                    return None;
                }
                source.permissions.clone_from(&row.source.permissions);
                source.permissions.push(allow_all_requests());
                format!("keeps the permissions of {origin}, and allows all other requests")
            }
        };
        self.suggestion.added.push(note(pair, text));
        let jwt = stored.and_then(|entry| entry.jwt.as_ref());
        if rules.jwt.is_none() && jwt.is_some_and(|jwt| !jwt.providers.is_empty()) {
            let text = "the destination requires a JWT from all of its sources, but the observed \
                        calls were not checked for one: make sure that this caller sends a token";
            self.skip(pair, text.to_owned());
        }
        Some(source)
    }

    /// Checks that `pair` can get the permissions of `row` in a source of its own.
    fn reserve_copy(
        &mut self,
        pair: &ObservedPair<'_>,
        row: IntentionRef<'_>,
        rules: &Rules,
    ) -> Result<(), &'static str> {
        if is_exact(pair, row) {
            return Ok(());
        }
        // Writes reject a JWT for a wildcard destination, but an imported snapshot can have one.
        if rules.jwt.is_some() && row.entry.name != pair.destination {
            return Err("requires a JWT, which a narrower intention would bypass");
        }
        let bytes: usize = rules.permissions.iter().map(Message::encoded_len).sum();
        if self.copied_bytes + bytes > MAX_COPIED_BYTES {
            return Err("has too many permissions to copy for each caller");
        }
        self.copied_bytes += bytes;
        Ok(())
    }

    fn skip(&mut self, pair: &ObservedPair<'_>, text: String) {
        self.suggestion.skipped.push(note(pair, text));
    }
}

fn advise<'a>(
    pair: &ObservedPair<'_>,
    origin: Origin<'a>,
    rules: &Rules,
    include_denied: bool,
) -> Advice<'a> {
    let if_included = |problem: String| {
        if include_denied {
            Advice::Allow(format!("allows the pair, although {problem}"))
        } else {
            Advice::Skip(format!("{problem}; -include-denied allows the pair"))
        }
    };
    match (origin, rules.decision()) {
        (Origin::DefaultPolicy, PairDecision::Deny) => if_included(format!("{origin} denies it")),
        (Origin::DefaultPolicy, _) if pair.has_undenied => {
            Advice::Allow("only the default policy allows the calls".to_owned())
        }
        (Origin::DefaultPolicy, _) => if_included("all of its calls were denied".to_owned()),
        (Origin::Intention(row), _) if rules.uses_default => {
            advise_on_permissions(pair, row, rules, include_denied)
        }
        (Origin::Intention(row), PairDecision::Deny)
            if !is_exact(pair, row) && !row.may_allow() =>
        {
            if_included(format!("{origin} denies it"))
        }
        (_, PairDecision::Deny) => {
            Advice::Skip(format!("{origin} denies it: change that intention to allow the pair"))
        }
        (_, PairDecision::Partial) if !pair.has_undenied => review_denials(origin),
        _ => Advice::Nothing,
    }
}

/// Advises on an intention whose permissions leave some requests to the default policy.
fn advise_on_permissions<'a>(
    pair: &ObservedPair<'_>,
    row: IntentionRef<'a>,
    rules: &Rules,
    include_denied: bool,
) -> Advice<'a> {
    let origin = Origin::Intention(row);
    if !rules.allows_rest && (pair.has_unmatched || rules.decision() == PairDecision::Deny) {
        if include_denied {
            return Advice::AllowRest(row);
        }
        return Advice::Skip(format!(
            "the default policy denies requests that match no permission of {origin}; \
             -include-denied allows them"
        ));
    }
    if !pair.has_undenied || !rules.allows_rest && include_denied && pair.has_denied {
        return review_denials(origin);
    }
    match rules.unmatched_requests(pair) {
        _ if !rules.allows_rest => Advice::Nothing,
        Unmatched::Seen => Advice::AllowRest(row),
        Unmatched::Absent => Advice::Nothing,
        Unmatched::Unknown => Advice::Skip(format!(
            "it is unknown whether all requests match a permission of {origin}, and default deny \
             rejects the others: review the permissions"
        )),
    }
}

fn review_denials(origin: Origin<'_>) -> Advice<'static> {
    Advice::Skip(format!(
        "calls were denied, and requests are not recorded: review the permissions and JWT \
         requirements of {origin}"
    ))
}

fn is_exact(pair: &ObservedPair<'_>, row: IntentionRef<'_>) -> bool {
    row.entry.name == pair.destination && row.source.name == pair.source
}

fn allow_all_requests() -> IntentionPermission {
    let http = HttpPermission { path_prefix: "/".to_owned(), ..HttpPermission::default() };
    Permission { action: Some(IntentionAction::Allow), http: Some(http), jwt: None }.into()
}

/// Returns the stored entry as a client would write it, with `sources` added. An existing source
/// takes only the new permissions, so that it keeps its ID and description.
fn merge(
    stored: Option<&ServiceIntentions>,
    destination: &str,
    mut sources: BTreeMap<&str, SourceIntention>,
) -> ServiceIntentions {
    let new = || ServiceIntentions { name: destination.to_owned(), ..ServiceIntentions::default() };
    let mut entry = stored.map_or_else(new, ServiceIntentions::to_written_form);
    (entry.create_index, entry.modify_index) = (0, 0);
    for source in &mut entry.sources {
        source.precedence = 0;
        source.source_type.clear();
        let name = fold(&lictor_api::peer_name::join(&source.peer, &source.name)).into_owned();
        if let Some(changed) = sources.remove(name.as_str()) {
            source.permissions = changed.permissions;
        }
    }
    entry.sources.extend(sources.into_values());
    entry
}

fn note(pair: &ObservedPair<'_>, note: String) -> PairNote {
    PairNote {
        source: pair.source.to_owned(),
        destination: pair.destination.to_owned(),
        last_seen: format_day(pair.last_seen),
        note,
        is_inferred: pair.is_inferred,
    }
}
