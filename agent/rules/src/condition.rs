//! The conditions of one route, permission or rate limit.

use http::{Method, request::Parts};
use lictor_api::mesh::v1;

use crate::{error::InvalidRule, expression::ExpressionCompiler, fields::Field, text::TextMatcher};

/// A compiled [`v1::HttpMatch`]. The default matches every request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Condition {
    path: Option<TextMatcher>,
    methods: Vec<Method>,
    fields: Vec<FieldCondition>,
}

#[derive(Debug, Clone)]
struct FieldCondition {
    field: Field,
    value: Option<TextMatcher>,
    invert: bool,
}

impl Condition {
    pub(crate) fn compile(
        rule: &v1::HttpMatch,
        expressions: &mut ExpressionCompiler,
    ) -> Result<Self, InvalidRule> {
        let mut compile_text = |text: Option<&v1::TextMatch>| {
            text.map(|text| TextMatcher::compile_with(text, expressions)).transpose()
        };
        let path = compile_text(rule.path.as_ref())?;
        let headers = rule.headers.iter().map(|it| (Field::from_header_name(&it.name), it));
        let parameters =
            rule.query_parameters.iter().map(|it| (Ok(Field::QueryParameter(it.name.clone())), it));
        let mut fields = Vec::with_capacity(rule.headers.len() + rule.query_parameters.len());
        for (field, field_match) in headers.chain(parameters) {
            let value = compile_text(field_match.value.as_ref())?;
            fields.push(FieldCondition { field: field?, value, invert: field_match.invert });
        }
        let methods = rule.methods.iter().map(|name| {
            Method::from_bytes(name.as_bytes()).map_err(|_| {
                InvalidRule(format!("invalid HTTP method {name:?}: use a name such as GET"))
            })
        });
        Ok(Self { path, methods: methods.collect::<Result<_, _>>()?, fields })
    }

    /// Returns whether `request` meets all conditions if its path is `path`.
    pub(crate) fn matches(&self, request: &Parts, path: &[u8]) -> bool {
        (self.methods.is_empty() || self.methods.contains(&request.method))
            && self.path.as_ref().is_none_or(|matcher| matcher.matches(path))
            && self.fields.iter().all(|field| field.matches(request))
    }

    /// Returns a text with which every matching ASCII path starts, if case is ignored.
    pub(crate) fn path_prefix(&self) -> &[u8] {
        self.path.as_ref().map(TextMatcher::literal_prefix).unwrap_or_default()
    }

    /// Returns the fields for which only one value matches, each with that value.
    pub(crate) fn required_values(&self) -> impl Iterator<Item = (&Field, &[u8])> {
        let required = self.fields.iter().filter(|it| !it.invert);
        required.filter_map(|it| Some((&it.field, it.value.as_ref()?.only_value()?)))
    }
}

impl FieldCondition {
    fn matches(&self, request: &Parts) -> bool {
        match (self.field.read(request), &self.value) {
            (value, None) => value.is_some() != self.invert,
            (Some(value), Some(matcher)) => matcher.matches(&value) != self.invert,
            // As in Envoy, an inverted comparison does not match a missing field.
            (None, Some(_)) => false,
        }
    }
}
