//! The filters that prepare the [`Inputs`] of the intentions, and clean up after them.

use std::sync::Arc;

use lictor_api::mesh::v1::jwt_provider::Keys;

use super::{filter_resource, inputs::Inputs, jwt, jwt_filter::JwtFilter, scripts};
use crate::resource::{Content, Group, Resource, Resources};

pub(super) const BEFORE_INTENTIONS: &str = "before-intentions";
/// COMPAT: Envoy drops the dots from its metrics, which keep the name `jwt-providers`. A resource of
/// that name would reach the draining listeners of version 127823c5, which lack the scripts.
pub(super) const LOCAL_PROVIDERS: &str = "jwt-providers.";
pub(crate) const REMOTE_PROVIDERS: &str = "jwt-providers..";
pub(crate) const AFTER_INTENTIONS: &str = "after-intentions";

pub(super) fn translate(inputs: &Inputs, group: &mut Group) {
    let [before, after] = scripts::translate(inputs);
    for (name, script) in [(BEFORE_INTENTIONS, before), (AFTER_INTENTIONS, after)] {
        group.add(filter_resource::new(name, script.is_none(), script));
    }
    // A new version of a filter loses its downloaded keys, so the files have a filter of their own.
    let (remote, local): (Vec<_>, Vec<_>) =
        inputs.providers().partition(|it| matches!(it.keys, Some(Keys::RemoteKeySet(_))));
    for (name, providers) in [(LOCAL_PROVIDERS, local), (REMOTE_PROVIDERS, remote)] {
        let reads_files = providers.iter().any(|it| matches!(it.keys, Some(Keys::KeySetFile(_))));
        let filter = jwt::translate_providers(name, &providers, group);
        group.add(Resource { reads_files, ..jwt_resource(filter) });
    }
}

/// Replaces the filters and clusters of the inputs `old` with those of `new`.
pub(crate) fn replace(resources: &mut Resources, old: &Inputs, new: &Inputs) {
    let [old, new] = [old, new].map(|inputs| {
        let mut group = Group::default();
        translate(inputs, &mut group);
        group.resources
    });
    for resource in old {
        resources.by_kind[resource.kind as usize].remove(&resource.name);
    }
    for resource in new {
        resources.by_kind[resource.kind as usize].insert(resource.name.clone(), resource);
    }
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
