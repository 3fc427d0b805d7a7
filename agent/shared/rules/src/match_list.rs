//! Finds the first matching rule in a list, without trying every rule.
//!
//! Rules are grouped by the literal start of their path condition. Within a group, a rule that
//! requires an exact header or query parameter value is indexed by that value. The index only
//! selects candidates, and each candidate is then checked in full.

use std::collections::{BTreeMap, HashMap};

use http::request::Parts;
use lictor_api::mesh::v1;

use crate::{
    condition::Condition, error::InvalidRule, expression::ExpressionCompiler, fields::Field,
    path::PathForm, prefix_index::PrefixIndex, reading::Reading,
};

/// Maximum size of a list or group that is searched without an index, because that is faster.
const MAX_UNINDEXED_RULES: usize = 4;

/// The compiled conditions of an ordered list of routes, permissions or rate limits.
#[derive(Debug, Clone)]
pub struct MatchList {
    conditions: Vec<Condition>,
    groups: PrefixIndex<Group>,
}

/// The positions of the rules with the same path prefix. Every list of positions is ascending.
#[derive(Debug, Clone, Default)]
struct Group {
    unindexed: Vec<usize>,
    by_field: HashMap<Field, PositionsByValue>,
}

type PositionsByValue = HashMap<Vec<u8>, Vec<usize>>;

impl MatchList {
    /// Compiles the conditions in order. `None` matches every request.
    ///
    /// # Errors
    /// A header name, method or regular expression is invalid, or the regular expressions are too
    /// many or too costly.
    pub fn compile<'a>(
        matches: impl IntoIterator<Item = Option<&'a v1::HttpMatch>>,
    ) -> Result<Self, InvalidRule> {
        let mut expressions = ExpressionCompiler::new();
        let mut conditions = Vec::new();
        let mut positions_by_prefix: BTreeMap<Vec<u8>, Vec<usize>> = BTreeMap::new();
        for (position, rule) in matches.into_iter().enumerate() {
            let condition = match rule {
                Some(rule) => Condition::compile(rule, &mut expressions)?,
                None => Condition::default(),
            };
            let prefix = condition.path_prefix().to_ascii_lowercase();
            positions_by_prefix.entry(prefix).or_default().push(position);
            conditions.push(condition);
        }
        let groups = positions_by_prefix
            .into_iter()
            .map(|(prefix, positions)| (prefix, Group::new(positions, &conditions)))
            .collect();
        Ok(Self { conditions, groups: PrefixIndex::new(groups) })
    }

    /// Checks that the conditions compile, and that the path of each can match. Only new rules must
    /// pass the second check.
    ///
    /// # Errors
    /// Returns the position of the first rule that [`Self::compile`] rejects, or that no path of
    /// this form matches.
    pub fn check(
        matches: &[Option<v1::HttpMatch>],
        form: PathForm,
    ) -> Result<(), (usize, InvalidRule)> {
        let mut expressions = ExpressionCompiler::new();
        for (position, rule) in matches.iter().enumerate() {
            let Some(rule) = rule else { continue };
            Condition::compile(rule, &mut expressions)
                .and_then(|condition| condition.check_path(form))
                .map_err(|error| (position, error))?;
        }
        Ok(())
    }

    /// Checks that the path of each rule can match.
    pub(crate) fn check_paths(&self, form: PathForm) -> Result<(), InvalidRule> {
        self.conditions.iter().try_for_each(|it| it.check_path(form))
    }

    pub(crate) fn conditions(&self) -> &[Condition] {
        &self.conditions
    }

    /// Returns the position of the first rule that matches `request` as the client sent it.
    pub fn first_match(&self, request: &Parts) -> Option<usize> {
        self.first_match_of(&Reading::literal(request))
    }

    /// Returns the first matching rule for each way in which an application can read the path.
    /// `request` must have been normalized with `settings`. No position is repeated.
    pub fn first_matches(
        &self,
        request: &Parts,
        settings: &v1::RequestNormalization,
    ) -> impl Iterator<Item = usize> + use<> {
        let first = self.first_match_of(&Reading::normalized(request, settings));
        let mut others = self.other_matches(request, settings);
        others.retain(|position| Some(*position) != first);
        others.sort_unstable();
        others.dedup();
        first.into_iter().chain(others)
    }

    /// Like [`Self::first_matches`], but without the path as it stands. Positions can repeat.
    pub(crate) fn other_matches(
        &self,
        request: &Parts,
        settings: &v1::RequestNormalization,
    ) -> Vec<usize> {
        let readings = Reading::normalized(request, settings).other_paths(settings);
        readings.iter().filter_map(|it| self.first_match_of(it)).collect()
    }

    pub(crate) fn first_match_of(&self, reading: &Reading<'_>) -> Option<usize> {
        let (request, path) = (reading.request, reading.path.as_bytes());
        // The index knows only ASCII case, but `(?i)k` also matches the Kelvin sign.
        if self.conditions.len() <= MAX_UNINDEXED_RULES || !path.is_ascii() {
            return self.conditions.iter().position(|it| it.matches(reading));
        }
        let mut first: Option<usize> = None;
        for group in self.groups.lookup(path) {
            for positions in group.candidates(request) {
                let end = first.unwrap_or(usize::MAX);
                let mut earlier = positions.iter().copied().take_while(|position| *position < end);
                first = earlier.find(|it| self.conditions[*it].matches(reading)).or(first);
            }
        }
        first
    }
}

impl Group {
    fn new(positions: Vec<usize>, conditions: &[Condition]) -> Self {
        if positions.len() <= MAX_UNINDEXED_RULES {
            return Self { unindexed: positions, by_field: HashMap::new() };
        }
        let mut uses: HashMap<(&Field, &[u8]), usize> = HashMap::new();
        for required in positions.iter().flat_map(|it| conditions[*it].required_values()) {
            *uses.entry(required).or_default() += 1;
        }
        let mut group = Self::default();
        for position in positions {
            // The rarest value leaves the fewest candidates.
            match conditions[position].required_values().min_by_key(|required| uses[required]) {
                Some((field, value)) => {
                    let by_value = group.by_field.entry(field.clone()).or_default();
                    by_value.entry(value.to_vec()).or_default().push(position);
                }
                None => group.unindexed.push(position),
            }
        }
        group
    }

    /// Returns lists that together contain every rule of the group that can match `request`.
    fn candidates<'a>(&'a self, request: &'a Parts) -> impl Iterator<Item = &'a Vec<usize>> {
        let indexed = self.by_field.iter().filter_map(move |(field, by_value)| {
            let value = field.read(request)?;
            by_value.get(&value[..])
        });
        indexed.chain([&self.unindexed])
    }
}

#[cfg(test)]
mod tests;
