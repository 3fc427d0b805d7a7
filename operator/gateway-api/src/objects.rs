//! The objects of the Gateway API. One type serves all API versions and both release channels.
//!
//! INVARIANT: every object that a CRD accepts deserializes, because one failure stops the watch.
//! Enumerations are therefore strings, numbers are `i64`, and all fields have defaults.

mod access_policy;
mod fields;
mod gateway;
mod route;
mod status;
mod tls;

use std::borrow::Cow;

use kube::{
    Resource,
    core::{ApiResource, DynamicResourceScope, ObjectMeta, TypeMeta},
};
use lictor_operator_base::contract::GATEWAY_CONTROLLER;
use serde::{Deserialize, Serialize};

pub use self::{access_policy::*, fields::*, gateway::*, route::*, status::*, tls::*};

pub type GatewayClass = Object<GatewayClassSpec, GatewayClassStatus>;
pub type Gateway = Object<GatewaySpec, GatewayStatus>;
pub type ReferenceGrant = Object<GrantSpec, Fields>;
pub type ListenerSet = Object<ListenerSetSpec, ListenerSetStatus>;
pub type BackendTlsPolicy = Object<TlsPolicySpec, AncestorsStatus>;
pub type GatewayAccessPolicy = Object<AccessPolicySpec, PolicyStatus>;
pub type HttpRoute = Object<RouteSpec<HttpMatch>, RouteStatus>;
pub type GrpcRoute = Object<RouteSpec<GrpcMatch>, RouteStatus>;
pub type TcpRoute = Object<RouteSpec<Fields>, RouteStatus>;
pub type TlsRoute = TcpRoute;

/// Like [`kube::core::Object`], but comparable, and with an optional `spec`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Object<Spec, Status> {
    #[serde(flatten)]
    pub types: Option<TypeMeta>,
    #[serde(default)]
    pub metadata: ObjectMeta,
    #[serde(default)]
    pub spec: Spec,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
}

/// Returns a GatewayClass of this controller. `api_version` includes the group.
pub fn new_class(name: &str, api_version: &str) -> GatewayClass {
    let types = TypeMeta { api_version: api_version.to_owned(), kind: "GatewayClass".to_owned() };
    let controller_name = GATEWAY_CONTROLLER.to_owned();
    Object {
        types: Some(types),
        metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
        spec: GatewayClassSpec { controller_name, ..GatewayClassSpec::default() },
        status: None,
    }
}

impl<Spec, Status> Object<Spec, Status> {
    /// Returns the creation time in Unix seconds.
    pub(super) fn created(&self) -> i64 {
        self.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second())
    }

    pub(super) fn served_version(&self) -> String {
        self.types.as_ref().map_or_else(|| format!("{GROUP}/v1"), |it| it.api_version.clone())
    }
}

impl<Spec, Status> Resource for Object<Spec, Status> {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        Cow::Borrowed(&resource.group)
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        Cow::Borrowed(&resource.version)
    }

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        Cow::Borrowed(&resource.kind)
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        Cow::Borrowed(&resource.plural)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
