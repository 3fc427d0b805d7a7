//! `PUT /v1/catalog/register` and `/deregister`. The `access` module computes the required
//! permissions.

use std::collections::BTreeMap;

use lictor_api::types::{
    catalog::{DeregisterRequest, NodeService, RegisterRequest, ServiceKind, Weights},
    health::{HealthCheck, HealthCheckDefinition},
};
use lictor_core::{acl::Access, fsm::Command};
use lictor_local::registration::{resolve_default_port, validate_upstreams, validate_weights};
use lictor_mesh::security::{check_instance, check_node};

use super::{
    Context, HttpError, Request, Response,
    access::{
        deregistration_permissions, is_check_update_by_node, node_write_permission,
        registration_permissions,
    },
    names, rename,
};
use crate::{RequestExt, ResponseExt};

/// Atomically upserts a node, an instance and checks.
pub(crate) async fn register(cx: Context, request: Request) -> Result<Response, HttpError> {
    let mut registration: RegisterRequest = request.decode()?;
    let datacenter = cx.agent.config.load().datacenter.clone();
    require_datacenter(&registration.datacenter, &datacenter)?;
    registration.datacenter = datacenter;
    lictor_api::ip::normalize(&mut registration.address);
    if let Some(service) = &mut registration.service {
        complete_service(service)?;
    }
    // Clients send an empty check object when there is no health check. Drop empty checks, because
    // storing them would mark the node as critical.
    let is_given = |check: &HealthCheck| *check != HealthCheck::default();
    registration.check = registration.check.filter(is_given);
    registration.checks.retain(is_given);
    for check in registration.checks.iter_mut().chain(&mut registration.check) {
        if check.check_id.is_empty() && check.name.is_empty() {
            return Err(HttpError::UnnamedCheck);
        }
        if check.check_type.is_empty() {
            check.check_type = check_type(&check.definition).to_owned();
        }
    }
    let state = match rename::may_rename(&cx, &registration.node, &registration.id) {
        true => cx.current().await?,
        false => cx.state_for_authorization().await?,
    };
    names::check_registration(&state, &registration)?;
    let authorized = registration_permissions(&state, &registration)
        .iter()
        .try_for_each(|access| cx.authorize(access));
    if authorized.is_err() && !is_check_update_by_node(&state, &registration, &cx.caller()?) {
        authorized?;
    }
    let RegisterRequest { node, address, service, skip_node_update, .. } = &registration;
    let address =
        if *skip_node_update && state.catalog.node(node).is_some() { "" } else { address };
    cx.enforce(|caller| {
        let of_instance =
            service.iter().flat_map(|it| check_instance(&state, caller, node, address, it));
        of_instance.chain(check_node(&state, caller, node, address)).collect()
    })?;
    Response::json(&rename::register(&cx, &state, registration).await?)
}

/// Removes an instance, a check, or a node with all its instances and checks.
pub(crate) async fn deregister(cx: Context, request: Request) -> Result<Response, HttpError> {
    let removal: DeregisterRequest = request.decode()?;
    require_datacenter(&removal.datacenter, &cx.agent.config.load().datacenter)?;
    if removal.node.is_empty() {
        return Err(HttpError::MissingNode);
    }
    let state = cx.state_for_authorization().await?;
    let caller = cx.caller()?;
    let on_node = node_write_permission(&state, &removal.node, &BTreeMap::new());
    // COMPAT: node write access also allows removing the node's services, because the token that
    // registered them may have been deleted.
    let is_by_node = |access: &Access<'_>| {
        matches!(access, Access::Service { of_pod: false, .. }) && caller.may(&on_node)
    };
    let removed = deregistration_permissions(&state, &removal);
    let mut others = removed.iter().filter(|access| !is_by_node(access));
    others.try_for_each(|access| caller.authorize(access))?;
    Response::json(&cx.propose(Command::Deregister(removal)).await?)
}

fn require_datacenter(asked: &str, own: &str) -> Result<(), HttpError> {
    if asked.is_empty() || asked == own { Ok(()) } else { Err(HttpError::NoDatacenter) }
}

/// Validates an instance and fills in its default port and weights.
pub(crate) fn complete_service(service: &mut NodeService) -> Result<(), HttpError> {
    if service.service.is_empty() {
        return Err(HttpError::ServiceIdWithoutName);
    }
    lictor_api::ip::normalize(&mut service.address);
    service.tagged_addresses.values_mut().for_each(|it| lictor_api::ip::normalize(&mut it.address));
    service.proxy.normalize_addresses();
    let is_proxy = service.kind == ServiceKind::ConnectProxy;
    if is_proxy && service.proxy.destination_service_name.is_empty() {
        return Err(HttpError::MissingProxyDestination);
    }
    validate_upstreams(service.kind, &service.proxy.upstreams)?;
    resolve_default_port(&mut service.port, &service.ports)?;
    // COMPAT: the Go client sends zero for unset weights, and Consul treats all out-of-range
    // weights as unset.
    if validate_weights(service.weights).is_err() {
        service.weights = Weights::default();
    }
    Ok(())
}

/// Infers the type of a check from its definition.
pub(crate) fn check_type(definition: &HealthCheckDefinition) -> &'static str {
    match definition {
        check if !check.session_name.is_empty() => "session",
        check if !check.ttl.is_zero() => "ttl",
        check if !check.alias_node.is_empty() || !check.alias_service.is_empty() => "alias",
        check if check.interval.is_zero() => "",
        check if !check.grpc.is_empty() => "grpc",
        check if !check.http.is_empty() => "http",
        check if !check.tcp.is_empty() => "tcp",
        check if !check.udp.is_empty() => "udp",
        check if !check.docker_container_id.is_empty() => "docker",
        check if !check.script_args.is_empty() => "script",
        check if !check.h2ping.is_empty() => "h2ping",
        check if !check.os_service.is_empty() => "os_service",
        _ => "",
    }
}
