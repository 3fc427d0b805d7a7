//! The filters that provide the [`Prerequisites`] of the intentions, and clean up after them.

use std::sync::Arc;

use lictor_api::mesh::v1::jwt_provider::Keys;

use super::{
    filter_resource, jwt,
    jwt_filter::JwtFilter,
    key_slots::{KeySlots, SLOT_FILTERS},
    prerequisites::Prerequisites,
    scripts,
};
use crate::resource::{Content, Group, Resource};

pub(super) const BEFORE_INTENTIONS: &str = "before-intentions";
/// COMPAT: Envoy drops the dot from its metrics, which keep the name `jwt-providers`. Without the
/// dot, the filter would reach the draining listeners of version 127823c5, which lack the scripts.
pub(crate) const LOCAL_PROVIDERS: &str = "jwt-providers.";
pub(crate) const AFTER_INTENTIONS: &str = "after-intentions";

pub(crate) fn translate(needed: &Prerequisites, slots: &KeySlots, report_ticket: &str) -> Group {
    let mut group = Group::default();
    let [before, after] = scripts::translate(needed, report_ticket);
    for (name, script) in [(BEFORE_INTENTIONS, before), (AFTER_INTENTIONS, after)] {
        group.add(filter_resource::new(name, script.is_none(), script));
    }
    for name in SLOT_FILTERS.into_iter().chain([LOCAL_PROVIDERS]) {
        let filter_of = |id| slots.filter_of(id).unwrap_or(LOCAL_PROVIDERS);
        let providers = Vec::from_iter(needed.providers().filter(|it| filter_of(it.0) == name));
        let reads_files = providers.iter().any(|it| matches!(it.1.keys, Some(Keys::KeySetFile(_))));
        let refresh_clusters = slots.refresh_clusters(providers.iter().map(|it| it.0));
        let filter = jwt::translate_providers(name, &providers, &refresh_clusters, &mut group);
        let mut resource = Resource { reads_files, ..jwt_resource(filter) };
        resource.content.version.extend(refresh_clusters.values().flat_map(|it| ["/", it]));
        group.add(resource);
    }
    group
}

/// COMPAT: the draining listeners of version 127823c5 keep their providers. This filter revokes them.
pub(crate) fn without_legacy_providers() -> Resource {
    filter_resource::new(LOCAL_PROVIDERS.trim_end_matches('.'), true, None)
}

fn jwt_resource(filter: JwtFilter) -> Resource {
    let without_providers = filter_resource::new(filter.name, true, None);
    let Some(bytes) = filter.encode() else { return without_providers };
    Resource {
        content: Content::new(bytes),
        fallbacks: vec![Some(without_providers.content.clone())],
        jwt_filter: Some(Arc::new(filter)),
        ..without_providers
    }
}
