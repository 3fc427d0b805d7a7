//! Lua filters for the checks that Envoy's other filters cannot express. Only services with header
//! conditions or JWTs get them.
//!
//! INVARIANT: users' text enters a script only through [`quote`].

use std::fmt::Write as _;

use envoy_types::pb::{
    envoy::{config::core::v3::data_source::Specifier, extensions::filters::http::lua::v3::Lua},
    google::protobuf::Any,
};
use lictor_api::mesh::v1::{self, jwt_location::Location};
use lictor_mesh::proxy::Policy;
use lictor_rules::stable_hash;

use super::inputs::Inputs;
use crate::message::{data, pack};

/// The metadata namespace with a record for each repeated header. Its list `all` has the values and
/// their joined text, or `true` for text outside ASCII. `value0` to `value4` have the same, if they fit.
pub(super) const REPEATED_HEADERS: &str = "lictor.repeated_headers";
pub(super) const MAX_VALUES: usize = 4;
const TOKEN_HEADER_PREFIX: &str = "x-lictor-jwt-";
const LIBRARY: &str = include_str!("scripts.lua");

/// Returns the headers that pass a provider's first and second token to the JWT filter.
pub(super) fn token_headers(provider: &str) -> [String; 2] {
    let hash = stable_hash(provider.as_bytes(), 0);
    [1, 2].map(|slot| format!("{TOKEN_HEADER_PREFIX}{hash:016x}-{slot}"))
}

/// Returns whether the condition compares a header that a request can have several times.
pub(super) fn is_repeatable(rule: &v1::FieldMatch) -> bool {
    rule.value.is_some() && !rule.name.starts_with(':') && !rule.name.eq_ignore_ascii_case("host")
}

pub(super) fn compares_headers(policy: &Policy) -> bool {
    let permissions = policy.rules.iter().flat_map(|it| &it.http).flat_map(|it| &it.permissions);
    permissions.flat_map(|it| &it.r#match).flat_map(|it| &it.headers).any(is_repeatable)
}

/// Returns the filters that run before and after the intentions.
pub(super) fn translate(inputs: &Inputs) -> [Option<Any>; 2] {
    let providers = table(inputs.providers().map(provider));
    let script = |handler: String| {
        let source = format!("{LIBRARY}\nenvoy_on_request = {handler}\n");
        pack(Lua {
            default_source_code: Some(data(Specifier::InlineString(source))),
            ..Lua::default()
        })
    };
    [
        (!inputs.is_empty()).then(|| {
            let (slots, namespace) = (quote(TOKEN_HEADER_PREFIX), quote(REPEATED_HEADERS));
            script(format!("Prepare({providers}, {slots}, {namespace})"))
        }),
        inputs.providers().next().map(|_| script(format!("Finish({providers})"))),
    ]
}

fn provider(provider: &v1::JwtProvider) -> String {
    let defaults = [
        (Location::Header("authorization".into()), "Bearer "),
        (Location::QueryParameter("access_token".into()), ""),
    ]
    .map(|(location, prefix)| v1::JwtLocation {
        location: Some(location),
        value_prefix: prefix.into(),
        forward: false,
    });
    let locations = if provider.locations.is_empty() { &defaults } else { &provider.locations[..] };
    let locations = locations.iter().filter_map(|it| {
        let (kind, name) = match it.location.as_ref()? {
            Location::Header(name) => ("header", name.to_ascii_lowercase()),
            Location::QueryParameter(name) => ("parameter", name.clone()),
            Location::Cookie(name) => ("cookie", name.clone()),
        };
        let prefix = quote(&it.value_prefix.to_ascii_lowercase());
        Some(format!("{{{kind} = {}, prefix = {prefix}, forward = {}}}", quote(&name), it.forward))
    });
    format!(
        "{{name = {}, slots = {}, claims_header = {}, pads = {}, locations = {}}}",
        quote(&provider.name),
        table(token_headers(&provider.name).iter().map(|it| quote(it))),
        quote(&provider.payload_header.to_ascii_lowercase()),
        provider.pad_payload_header,
        table(locations)
    )
}

fn table(items: impl Iterator<Item = String>) -> String {
    format!("{{{}}}", Vec::from_iter(items).join(", "))
}

fn quote(text: &str) -> String {
    let mut quoted = "'".to_owned();
    for byte in text.bytes() {
        match byte.is_ascii_alphanumeric() || b"-._".contains(&byte) {
            true => quoted.push(byte.into()),
            false => _ = write!(quoted, "\\{byte:03}"),
        }
    }
    quoted + "'"
}

#[cfg(test)]
mod tests {
    #[test]
    fn text_cannot_end_its_string() {
        assert_eq!(super::quote("a'\\\n1é"), r"'a\039\092\0101\195\169'");
    }
}
