//! Lists the filters that authorize HTTP requests.
//!
//! They are resources of their own, and always have a place in the listener. A change therefore
//! applies to the next request, also on an open connection.

use std::sync::Arc;

use envoy_types::pb::{
    envoy::{
        config::core::v3::{ExtensionConfigSource, TypedExtensionConfig},
        extensions::filters::{
            http::{
                ext_authz::v3::ExtAuthz,
                jwt_authn::v3::{JwtAuthentication, JwtRequirement},
                lua::v3::Lua,
                rbac::v3::Rbac,
            },
            network::http_connection_manager::v3::{HttpFilter, http_filter::ConfigType},
        },
    },
    google::protobuf::Any,
};
use lictor_api::mesh::v1::jwt_provider::Keys;
use lictor_mesh::proxy::ProxyConfig;
use prost::{Message as _, Name as _};

use super::{
    condition::Condition, external_authorization, intentions, jwt, matches::Matches, scripts,
};
use crate::{
    message::{from_stream, pack},
    request::Features,
    resource::{Content, Group, Input, Kind, Resource},
};

/// The last of the filters that apply the intentions.
pub(super) const AFTER_INTENTIONS: &str = "after-intentions";
pub(crate) const REMOTE_PROVIDERS: &str = "remote-jwt-providers";
/// `proxy-defaults` and `service-defaults` can each add one service without a new listener.
const MIN_AUTHORIZATION_FILTERS: usize = 2;

/// Adds the filters to `group`, and returns their names in order.
pub(super) fn translate(
    config: &ProxyConfig,
    features: Features,
    group: &mut Group,
) -> Vec<String> {
    let (policy, handling) = (&config.policy, &config.request_handling);
    let http = handling.inbound_http.as_ref();
    // A new version of a filter loses its downloaded keys, so the files have a filter of their own.
    let providers = policy.jwt_providers.iter().filter(|_| http.is_some());
    let (remote, local): (Vec<_>, Vec<_>) =
        providers.partition(|it| matches!(it.keys, Some(Keys::RemoteKeySet(_))));
    let reads_files = local.iter().any(|it| matches!(it.keys, Some(Keys::KeySetFile(_))));
    let checks_readings = !http.and_then(|it| it.normalization).is_some_and(|it| it.keep_raw_path);
    let [before, after] = scripts::translate(policy);
    let script = |name, script: Option<Any>| resource(name, script.is_none(), script);
    let intentions = intentions::translate(policy, Matches { checks_readings, features }, group);
    let inputs = policy.jwt_providers.iter().map(|it| Input::Provider(it.name.clone()));
    let inputs = inputs.chain(scripts::compared_headers(policy).into_iter().map(Input::Header));
    let mut filters = vec![
        script("before-intentions", before),
        Resource {
            reads_files,
            ..resource("local-jwt-providers", true, jwt::translate_providers(&local, group))
        },
        resource(REMOTE_PROVIDERS, true, jwt::translate_providers(&remote, group)),
        Resource {
            inputs: Some(Arc::new(inputs.collect())),
            ..resource("intentions", false, [intentions])
        },
        script(AFTER_INTENTIONS, after),
    ];
    let services = &handling.external_authorization;
    for position in 0..services.len().max(MIN_AUTHORIZATION_FILTERS) {
        let service = services.get(position);
        let filter =
            http.and(service).and_then(|it| external_authorization::request_filter(it, group));
        let is_optional = service.is_none_or(|it| it.allow_on_error);
        filters.push(resource(&format!("ext-authz-{}", position + 1), is_optional, filter));
    }
    let names = filters.iter().map(|it| it.name.clone()).collect();
    filters.into_iter().for_each(|it| group.add(it));
    names
}

/// A filter needs those of the earlier stages.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Cleanup,
    Preparation,
    Decision,
}

pub(crate) fn stage(filter: &Resource) -> Stage {
    match filter.inputs {
        Some(_) => Stage::Decision,
        None if filter.name == AFTER_INTENTIONS => Stage::Cleanup,
        None => Stage::Preparation,
    }
}

/// Envoy uses the first of the `choices` that it accepts.
fn resource(name: &str, allows_without: bool, choices: impl IntoIterator<Item = Any>) -> Resource {
    let encode = |config| {
        TypedExtensionConfig { name: name.to_owned(), typed_config: Some(config) }.encode_to_vec()
    };
    let last = pack(Condition::Constant(allows_without).into_settings());
    let mut choices = choices.into_iter().chain([last]).map(encode);
    let first = Resource::new(Kind::HttpFilter, name, choices.next().unwrap_or_default());
    Resource { fallbacks: choices.map(|it| Some(Content::new(it))).collect(), ..first }
}

pub(super) fn reference(name: &str) -> HttpFilter {
    let source = ExtensionConfigSource {
        config_source: from_stream(),
        type_urls: vec![
            Rbac::type_url(),
            JwtAuthentication::type_url(),
            ExtAuthz::type_url(),
            Lua::type_url(),
        ],
        ..ExtensionConfigSource::default()
    };
    let config_type = Some(ConfigType::ConfigDiscovery(source));
    HttpFilter { name: name.to_owned(), config_type, ..HttpFilter::default() }
}

/// Adds `mark` to an encoded filter without changing its effect. Envoy skips the repetition of a
/// filter, even if it has rejected that filter.
pub(crate) fn with_mark(bytes: &[u8], mark: String) -> Option<Vec<u8>> {
    let mut resource = TypedExtensionConfig::decode(bytes).ok()?;
    let Any { type_url, value } = resource.typed_config.as_mut()?;
    if *type_url == JwtAuthentication::type_url() {
        let requirement_map = [(mark, JwtRequirement::default())].into();
        value.extend(JwtAuthentication { requirement_map, ..<_>::default() }.encode_to_vec());
    } else if *type_url == ExtAuthz::type_url() {
        value.extend(
            ExtAuthz { metadata_context_namespaces: vec![mark], ..<_>::default() }.encode_to_vec(),
        );
    } else if *type_url == Rbac::type_url() {
        let mut filter = Rbac::decode(&**value).ok()?;
        let policies = &mut filter.rules.as_mut()?.policies;
        let (name, policy) = policies.drain().next()?;
        policies.insert(format!("{name}-{mark}"), policy);
        *value = filter.encode_to_vec();
    }
    Some(resource.encode_to_vec())
}
