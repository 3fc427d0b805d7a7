//! Lists the filters that authorize HTTP requests.
//!
//! They are resources of their own, and always have a place in the listener. A change therefore
//! applies to the next request, also on an open connection.

use std::sync::Arc;

use lictor_mesh::proxy::ProxyConfig;

use super::{
    external_authorization, filter_resource,
    inputs::Inputs,
    intentions,
    matches::Matches,
    preparation::{self, AFTER_INTENTIONS, BEFORE_INTENTIONS, LOCAL_PROVIDERS, REMOTE_PROVIDERS},
    scripts,
};
use crate::{request::Features, resource::Group};

pub(crate) const INTENTIONS: &str = "intentions";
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
    let providers = http.map_or(&[][..], |_| &policy.jwt_providers);
    let inputs = Inputs::new(providers, scripts::compares_headers(policy));
    preparation::translate(&inputs, group);
    let checks_readings = !http.and_then(|it| it.normalization).is_some_and(|it| it.keep_raw_path);
    let rules = intentions::translate(policy, Matches { checks_readings, features }, group);
    let mut intentions = filter_resource::new(INTENTIONS, false, Some(rules));
    intentions.content.version += &inputs.version_suffix();
    intentions.inputs = Some(Arc::new(inputs));
    group.add(intentions);

    let names =
        [BEFORE_INTENTIONS, LOCAL_PROVIDERS, REMOTE_PROVIDERS, INTENTIONS, AFTER_INTENTIONS];
    let mut names = Vec::from(names.map(String::from));
    let services = &handling.external_authorization;
    for position in 0..services.len().max(MIN_AUTHORIZATION_FILTERS) {
        let (name, service) = (format!("ext-authz-{}", position + 1), services.get(position));
        let filter =
            http.and(service).and_then(|it| external_authorization::request_filter(it, group));
        let is_optional = service.is_none_or(|it| it.allow_on_error);
        group.add(filter_resource::new(&name, is_optional, filter));
        names.push(name);
    }
    names
}
