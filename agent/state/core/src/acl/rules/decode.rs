//! Decodes policy rules from HCL or JSON.
//!
//! COMPAT: Consul CE ignores unknown keys and accepts several forms that probably are mistakes.
//! Running clusters depend on such policies, so each form has Consul's meaning and gets a warning.
//!
//! INVARIANT: no form grants more than in Consul, and nothing is ignored without a warning. A
//! policy that would lose a restriction still decodes, but cannot be written.

use std::fmt;

use lictor_hcl::{Body, Item, Position, Value};

use super::{
    Level, Named, Rule, Rules, RulesError, Single,
    ignored::{IgnoredRule, Target, fold_key},
};

/// Maximum number of listed warnings, which have to fit into a response header.
const MAX_WARNINGS: usize = 8;
/// Maximum number of characters that a warning quotes from a key.
const MAX_QUOTED_CHARS: usize = 32;

const EXPECTED_LEVELS: &str = "\"deny\", \"read\" or \"write\"";
const EXPECTED_KEY_LEVELS: &str = "\"deny\", \"read\", \"list\" or \"write\"";
/// Error message fragment that describes the syntax of a rule such as `operator = "read"`.
const EXPECTED_LEVEL_STRING: &str = "a string: \"deny\", \"read\" or \"write\"";
/// Error message fragment that describes the syntax of a rule for a named resource.
const EXPECTED_RULE_BLOCK: &str = "a block with a name: NAME { policy = \"read\" }";

const RULE_ATTRIBUTE_FIX: &str = "expected policy or, for services, intentions";
const SENTINEL_FIX: &str = "lictor does not run Sentinel code, so remove it and narrow the rule";

/// The rules of a policy, with the problems that did not prevent decoding.
#[derive(Debug, Default)]
pub struct DecodedRules {
    pub rules: Rules,
    /// The first form that works in a stored policy but cannot be written: an attribute that is set
    /// twice to different values, or a deny in a `namespace` or `partition` block.
    pub unwritable: Option<RulesError>,
    /// Whether servers below [`crate::feature_level::LENIENT_ACL_RULES_LEVEL`] may reject the text
    /// or read it differently.
    pub needs_lenient_parser: bool,
    /// The rules that do not apply, each with the error to report if it is a restriction.
    ignored: Vec<(IgnoredRule, RulesError)>,
    warnings: Vec<String>,
    unlisted_warnings: usize,
}

/// The state of an attribute such as `operator` or `policy`.
#[derive(Debug, Clone, Copy, Default)]
struct Attribute {
    is_written: bool,
    level: Option<Level>,
}

/// The resource and match type (exact or prefix) that a top-level key such as `node_prefix`
/// selects.
struct RuleScope<'a> {
    key: &'a str,
    resource: Named,
    is_prefix: bool,
}

impl Rules {
    /// Parses the rules of a stored policy. Errors include the line and column.
    pub fn parse(text: &str) -> Result<Self, RulesError> {
        DecodedRules::decode(text).map(|decoded| decoded.rules)
    }
}

impl DecodedRules {
    pub fn decode(text: &str) -> Result<Self, RulesError> {
        let mut decoded = Self::default();
        let mut singles: Vec<(Single, Attribute)> = Vec::new();
        let mut unknown = Vec::new();
        let document = lictor_hcl::parse(text)?;
        for item in &document.items {
            let key = decoded.normalize_key(item);
            let base = key.strip_suffix("_prefix").unwrap_or(&key);
            if let Some(resource) = Single::from_key(&key) {
                let level = decoded.decode_single_level(item, &key, resource)?;
                match singles.iter_mut().find(|(known, _)| *known == resource) {
                    Some((_, attribute)) => decoded.assign(attribute, item.position, &key, level),
                    None => singles.push((resource, Attribute { is_written: true, level })),
                }
            } else if let Some(resource) = Named::from_key(base) {
                let scope = RuleScope { key: &key, resource, is_prefix: base != key };
                decoded.decode_block(&scope, item)?;
            } else {
                let hint = top_level_hint(base);
                if matches!(base, "namespace" | "partition") {
                    let effect = "grants nothing, and only its denies for \"default\" apply";
                    decoded.warn(item.position, format_args!("\"{key}\" {effect}: {hint}"));
                } else {
                    decoded.warn_about_ignored_key(item, hint);
                }
                unknown.push((item, hint));
            }
        }
        decoded.rules.single = singles
            .into_iter()
            .filter_map(|(resource, attribute)| Some((resource, attribute.level?)))
            .collect();
        for (item, fix) in unknown {
            for rule in IgnoredRule::find_all(item) {
                if rule.apply_deny(&mut decoded.rules) {
                    decoded.unwritable.get_or_insert(RulesError::ScopedDeny { at: rule.at });
                } else {
                    decoded.ignore(rule, first_key(item), fix);
                }
            }
        }
        let Rules { single, capitalized, .. } = &mut decoded.rules;
        capitalized.retain(|(resource, _)| single.iter().all(|(other, _)| other != resource));
        Ok(decoded)
    }

    /// Returns an error for a rule that does not apply although it denies access or narrows a
    /// broader rule of the policy. Takes quadratic time in the worst case.
    pub fn dropped_restriction(&self) -> Option<&RulesError> {
        self.ignored.iter().find(|(rule, _)| rule.restricts(&self.rules)).map(|(_, error)| error)
    }

    /// Returns the reason why the policy cannot be created or updated with these rules.
    pub fn write_error(&self) -> Option<&RulesError> {
        self.dropped_restriction().or(self.unwritable.as_ref())
    }

    /// Returns all warnings as one line of ASCII text.
    pub fn warning(&self) -> Option<String> {
        let listed = self.warnings.join("; ");
        match self.unlisted_warnings {
            0 => (!listed.is_empty()).then_some(listed),
            count => Some(format!("{listed}; and {count} more")),
        }
    }

    /// Returns the item's key in lower case.
    fn normalize_key(&mut self, item: &Item) -> String {
        let key = fold_key(first_key(item));
        self.needs_lenient_parser |= key != first_key(item);
        key
    }

    /// Decodes the level of a rule such as `operator = "read"`.
    fn decode_single_level(
        &mut self,
        item: &Item,
        key: &str,
        resource: Single,
    ) -> Result<Option<Level>, RulesError> {
        let at = item.position;
        let Some(text) = attribute_text(item) else {
            return Err(RulesError::Shape {
                at,
                key: key.to_owned(),
                expected: EXPECTED_LEVEL_STRING,
            });
        };
        let level = self.decode_optional_level(at, key, text)?;
        // Consul validates these levels case-insensitively, but then applies only lower-case ones.
        let lower_case = text.to_ascii_lowercase();
        if lower_case != text && level != Some(Level::Deny) {
            self.warn(at, format_args!("{key} = {text:?} grants nothing: write {lower_case:?}"));
            self.rules.capitalized.extend(level.map(|level| (resource, level)));
            return Ok(None);
        }
        Ok(level)
    }

    fn decode_optional_level(
        &mut self,
        at: Position,
        key: &str,
        text: &str,
    ) -> Result<Option<Level>, RulesError> {
        if text.is_empty() {
            self.warn(at, format_args!("{key} is empty and has no effect"));
            return Ok(None);
        }
        parse_level(at, key, text, false).map(Some)
    }

    /// Sets an attribute. The last value wins, as in Consul, except that `deny` is never replaced.
    fn assign(&mut self, attribute: &mut Attribute, at: Position, key: &str, level: Option<Level>) {
        if attribute.is_written {
            self.warn(at, format_args!("{key} appears twice: keep one"));
            if attribute.level != level && self.unwritable.is_none() {
                self.unwritable = Some(RulesError::Repeated { at, key: key.to_owned() });
            }
        }
        if attribute.level != Some(Level::Deny) {
            *attribute = Attribute { is_written: true, level };
        }
    }

    /// Decodes a top-level block such as `service "web" { … }`.
    fn decode_block(&mut self, scope: &RuleScope<'_>, item: &Item) -> Result<(), RulesError> {
        let at = item.position;
        match (&item.keys[..], &item.value) {
            ([_], value) => scope
                .bodies(at, value)?
                .into_iter()
                .flat_map(|body| &body.items)
                .try_for_each(|entry| self.decode_entry(scope, entry)),
            ([_, name], Value::Object(body)) => {
                self.decode_rule(scope, at, name.as_str(), body).map(drop)
            }
            // Consul rejects a block with two labels, but accepts three or more.
            ([_, name, _, _, ..], Value::Object(body)) => {
                self.warn(at, format_args!("only the first name of {} has an effect", scope.key));
                let level = self.decode_rule(scope, at, name.as_str(), body)?;
                for other in &item.keys[2..] {
                    let rule = scope.ignored_rule(at, other.as_str(), level);
                    self.ignore(rule, scope.key, "write one block for each name");
                }
                Ok(())
            }
            _ => Err(scope.expected_block_error(at)),
        }
    }

    /// Decodes one member of an object that maps names to rules: `"web": {"policy": "read"}`.
    fn decode_entry(&mut self, scope: &RuleScope<'_>, entry: &Item) -> Result<(), RulesError> {
        let (at, name, key) = (entry.position, first_key(entry), scope.key);
        if name.eq_ignore_ascii_case("policy") && attribute_text(entry).is_some() {
            // In `node { policy = "read" }`, Consul uses the attribute's key as the rule's name.
            self.warn(
                at,
                format_args!("{key} has no name, so it applies to {name:?}: write {key} \"NAME\""),
            );
            let level = self.decode_rule(scope, at, name, &Body { items: vec![entry.clone()] })?;
            if level == Level::Deny {
                self.ignore_restriction(at, key, "write a name between the key and the block");
            }
            return Ok(());
        }
        if entry.keys.len() != 1 {
            return Err(scope.expected_block_error(at));
        }
        let bodies = scope.bodies(at, &entry.value)?;
        bodies.into_iter().try_for_each(|body| self.decode_rule(scope, at, name, body).map(drop))
    }

    /// Decodes the body of a rule for `name`, and returns the rule's level.
    fn decode_rule(
        &mut self,
        scope: &RuleScope<'_>,
        at: Position,
        name: &str,
        body: &Body,
    ) -> Result<Level, RulesError> {
        let RuleScope { key, resource, is_prefix } = *scope;
        // The rule is kept, because it covers the query template and the KV root with that name.
        if name.is_empty() && !is_prefix {
            let advice = format!("use {key}_prefix \"\" for all names");
            self.warn(at, format_args!("{key} \"\" matches only the empty name: {advice}"));
        }
        let (mut policy, mut intentions) = (Attribute::default(), Attribute::default());
        let mut first_unknown = None;
        for item in &body.items {
            let (at, word) = (item.position, self.normalize_key(item));
            let text = || attribute_text(item).ok_or_else(|| scope.expected_block_error(at));
            if word == "policy" {
                let level = parse_level(at, key, text()?, resource == Named::Key)?;
                self.assign(&mut policy, at, &word, Some(level));
            } else if word == "intentions" && resource == Named::Service {
                let level = self.decode_optional_level(at, &word, text()?)?;
                self.assign(&mut intentions, at, &word, level);
            } else {
                first_unknown = first_unknown.or(Some(item));
                self.warn_about_ignored_key(item, RULE_ATTRIBUTE_FIX);
                if word == "sentinel" {
                    self.ignore_restriction(at, &word, SENTINEL_FIX);
                } else if IgnoredRule::find_all(item).iter().any(|rule| rule.level == Level::Deny) {
                    self.ignore_restriction(at, first_key(item), RULE_ATTRIBUTE_FIX);
                }
            }
        }
        let level = policy.level.ok_or_else(|| match first_unknown {
            Some(item) => {
                RulesError::UnknownKey { at: item.position, key: first_key(item).to_owned() }
            }
            None => scope.expected_block_error(at),
        })?;
        let (name, intentions) = (name.to_owned(), intentions.level);
        // Before Consul 1.4, the empty name matched all names. Only a query can have that name.
        let denies = level == Level::Deny || intentions == Some(Level::Deny);
        if denies && name.is_empty() && !is_prefix && resource != Named::Query {
            self.ignore_restriction(
                at,
                key,
                "add _prefix to the key, so that \"\" covers all names",
            );
        }
        self.rules.named.push(Rule { resource, name, is_prefix, level, intentions });
        Ok(level)
    }

    fn ignore(&mut self, rule: IgnoredRule, key: &str, fix: &'static str) {
        let error = RulesError::DroppedRestriction { at: rule.at, key: quotable(key), fix };
        self.ignored.push((rule, error));
    }

    /// Records a rule that does not apply, and that is a restriction in any policy.
    fn ignore_restriction(&mut self, at: Position, key: &str, fix: &'static str) {
        let (target, level) = (Target::Unknown, Level::Deny);
        self.ignore(IgnoredRule { at, target, level, covers_default: true }, key, fix);
    }

    fn warn_about_ignored_key(&mut self, item: &Item, hint: &str) {
        let key = quotable(first_key(item));
        self.warn(item.position, format_args!("\"{key}\" grants and denies nothing: {hint}"));
    }

    fn warn(&mut self, at: Position, problem: fmt::Arguments<'_>) {
        self.needs_lenient_parser = true;
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.push(format!("{at}: {problem}"));
        } else {
            self.unlisted_warnings += 1;
        }
    }
}

impl RuleScope<'_> {
    /// Returns the bodies of an object or of a list of objects.
    fn bodies<'v>(&self, at: Position, value: &'v Value) -> Result<Vec<&'v Body>, RulesError> {
        let values = match value {
            Value::List(values) => values.as_slice(),
            single => std::slice::from_ref(single),
        };
        let bodies = values.iter().map(|value| match value {
            Value::Object(body) => Ok(body),
            _ => Err(self.expected_block_error(at)),
        });
        bodies.collect()
    }

    fn ignored_rule(&self, at: Position, name: &str, level: Level) -> IgnoredRule {
        let (resource, name) = (Some(self.resource), name.to_owned());
        let target = Target::Named { resource, name, is_prefix: self.is_prefix };
        IgnoredRule { at, target, level, covers_default: true }
    }

    fn expected_block_error(&self, at: Position) -> RulesError {
        RulesError::Shape { at, key: self.key.to_owned(), expected: EXPECTED_RULE_BLOCK }
    }
}

/// Returns the start of a key as ASCII text, for a message.
fn quotable(key: &str) -> String {
    key.chars().take(MAX_QUOTED_CHARS).flat_map(char::escape_default).collect()
}

fn first_key(item: &Item) -> &str {
    item.keys.first().map_or("", |key| key.as_str())
}

/// Returns the value of `key = "text"`. Consul reads JSON's `null` as an empty string.
fn attribute_text(item: &Item) -> Option<&str> {
    match (&item.keys[..], &item.value) {
        ([_], Value::String(text)) => Some(text),
        ([_], Value::Null) => Some(""),
        _ => None,
    }
}

/// Parses the access level of the rule `key`. `list` is valid only with `lists`.
fn parse_level(at: Position, key: &str, text: &str, lists: bool) -> Result<Level, RulesError> {
    Level::from_text(text).filter(|level| lists || *level != Level::List).ok_or_else(|| {
        let expected = if lists { EXPECTED_KEY_LEVELS } else { EXPECTED_LEVELS };
        RulesError::Level { at, key: key.to_owned(), level: text.to_owned(), expected }
    })
}

/// Returns advice for an unknown top-level key, which is given without its `_prefix` suffix.
fn top_level_hint(key: &str) -> &'static str {
    match key {
        "namespace" | "partition" => {
            "it is a Consul Enterprise block, so move its rules to the top level"
        }
        "sentinel" | "identity" => "lictor does not have this feature, so remove it",
        "policy" => "it belongs inside a block, such as key \"NAME\" { policy = \"read\" }",
        _ => {
            "expected one of acl, agent, event, key, keyring, mesh, node, operator, peering, \
             query, service and session, or a _prefix form such as key_prefix"
        }
    }
}
