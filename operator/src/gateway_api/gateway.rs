//! A Gateway of this controller: its record, its workload and its status.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use lictor_api::types::gateway_api::{GatewayRecord, ObjectName, Record, RecordKey, RecordKind};
use lictor_validation::quote;

use super::{
    class::check_class,
    conditions::{ACCEPTED, Conditions, PROGRAMMED, UNSUPPORTED_FIELD},
    grants::Grants,
    inputs::Inputs,
    listener::{Certificates, Listener},
    names::{object_name, workload_name},
    objects::{Address, Gateway, GatewayClass, GatewaySpec, GatewayStatus, StatusAddress},
    outputs::Outputs,
    problem::{Problem, check_fields},
    workload::{WorkloadProblem, WorkloadSpec, WorkloadState},
};
use crate::annotations::table::ignored_gateway_annotation;

const MAX_ADDRESSES: usize = 16;
const IP_ADDRESS: &str = "IPAddress";
const HOSTNAME: &str = "Hostname";

pub(super) struct ManagedGateway<'a> {
    /// The namespace and name of the Gateway.
    pub(super) key: &'a (String, String),
    object: &'a Gateway,
    /// The name of the record and of the workload.
    pub(super) name: ObjectName,
    pub(super) listeners: Vec<Listener<'a>>,
    certificates: Certificates<'a>,
    /// A rejected Gateway has no record, and its workload has no ports.
    pub(super) rejection: Option<Problem>,
    /// The size of the attached routes.
    pub(super) route_bytes: usize,
}

impl<'a> ManagedGateway<'a> {
    pub(super) fn new(
        key: &'a (String, String),
        object: &'a Gateway,
        class: &GatewayClass,
        inputs: Inputs<'a>,
        grants: &'a Grants<'a>,
    ) -> Self {
        let (namespace, spec) = (key.0.as_str(), &object.spec);
        let mut certificates = Certificates::new(namespace, grants, inputs.certificates);
        let listeners: Vec<Listener<'a>> = (spec.listeners.iter())
            .map(|it| {
                Listener::new(it, (namespace, spec), inputs.reserved_ports, &mut certificates)
            })
            .collect();
        let mut rejection = check_gateway(object, class).err();
        if rejection.is_none() && listeners.iter().all(|it| it.rejection.is_some()) {
            rejection = Some(describe_rejected(&listeners));
        }
        let name = object_name(namespace, &workload_name(&key.1));
        Self { key, object, name, listeners, certificates, rejection, route_bytes: 0 }
    }

    /// Adds the Gateway's outputs. All routes must have attached.
    pub(super) fn finish(self, inputs: Inputs<'_>, outputs: &mut Outputs) {
        outputs.gateway_statuses.insert(self.key.clone(), self.status(inputs));
        outputs.secrets.extend(self.certificates.permitted.iter().cloned());
        if self.rejection.is_some() {
            // A mistake in the Gateway must not release the address of its load balancer.
            if self.object.metadata.deletion_timestamp.is_none() {
                outputs.workloads.insert(self.key.clone(), WorkloadSpec::default());
            }
            return;
        }
        let accepted = self.listeners.iter().filter(|it| it.rejection.is_none());
        let ports: BTreeSet<u16> =
            accepted.filter_map(|it| it.record.as_ref().map(|record| record.port)).collect();
        // A listener with unsupported settings gets no routes. It stays on a shared port, so that
        // its hosts do not reach a broader listener that lacks those settings.
        let records = self.listeners.into_iter().filter_map(|it| it.record);
        let listeners = records.filter(|record| ports.contains(&record.port)).collect();
        let metadata = &self.object.metadata;
        let infrastructure = &self.object.spec.infrastructure;
        let workload = WorkloadSpec {
            name: self.name.name.clone(),
            gateway_uid: metadata.uid.clone().unwrap_or_default(),
            api_version: self.object.served_version(),
            gateway_annotations: metadata.annotations.clone().unwrap_or_default(),
            labels: infrastructure.labels.clone(),
            annotations: infrastructure.annotations.clone(),
            ports: ports.into_iter().collect(),
        };
        outputs.workloads.insert(self.key.clone(), workload);
        let key = RecordKey { kind: RecordKind::Gateway, name: self.name };
        outputs.records.insert(key, Arc::new(Record::Gateway(GatewayRecord { listeners })));
        for (name, record) in self.certificates.used {
            outputs.records.insert(RecordKey { kind: RecordKind::Secret, name }, record);
        }
    }

    fn status(&self, inputs: Inputs<'_>) -> GatewayStatus {
        let workload = inputs.workloads.get(self.key).filter(|_| self.rejection.is_none());
        let values = workload.into_iter().flat_map(|it| &it.addresses).take(MAX_ADDRESSES);
        let addresses: Vec<StatusAddress> = values.map(|value| status_address(value)).collect();
        let unprogrammed = self.check_programmed(inputs.server_problem, workload, &addresses).err();
        let generation = self.object.metadata.generation;
        let mut conditions = Conditions::new(generation);
        if self.rejection.is_none() && self.listeners.iter().any(|it| it.rejection.is_some()) {
            conditions.warn(ACCEPTED, Some(&describe_rejected(&self.listeners)));
        } else {
            conditions.report(ACCEPTED, self.rejection.as_ref(), "the Gateway is accepted");
        }
        conditions.report(PROGRAMMED, unprogrammed.as_ref(), "the Gateway is ready");
        let annotations = self.object.metadata.annotations.as_ref();
        let ignored = annotations.and_then(ignored_gateway_annotation).map(Problem::unsupported);
        let skipped = check_skipped_fields(&self.object.spec).err().or(ignored);
        conditions.warn(UNSUPPORTED_FIELD, skipped.as_ref());
        let listeners =
            self.listeners.iter().map(|it| it.status(generation, unprogrammed.as_ref()));
        GatewayStatus { addresses, conditions: conditions.list, listeners: listeners.collect() }
    }

    fn check_programmed(
        &self,
        server_problem: Option<&str>,
        workload: Option<&WorkloadState>,
        addresses: &[StatusAddress],
    ) -> Result<(), Problem> {
        if let Some(rejection) = &self.rejection {
            return Err(rejection.clone().with_reason("Invalid"));
        }
        if !self.listeners.iter().any(Listener::can_serve) {
            let message = "no listener has a usable certificate: see the listeners' conditions";
            return Err(Problem::new("Invalid", message));
        }
        if let Some(message) = server_problem {
            return Err(Problem::new("Pending", message));
        }
        let Some(workload) = workload else {
            return Err(Problem::new("Pending", "waiting for the Deployment and the Service"));
        };
        if let Some(problem) = &workload.problem {
            let (reason, message) = match problem {
                WorkloadProblem::InvalidParameters(message) => ("Invalid", message),
                WorkloadProblem::NoResources(message) => ("NoResources", message),
                WorkloadProblem::AddressNotAssigned(message) => ("AddressNotAssigned", message),
                WorkloadProblem::Pending(message) => ("Pending", message),
            };
            return Err(Problem::new(reason, message.as_str()));
        }
        let mut wanted = self.object.spec.addresses.iter().map(address_type);
        match wanted.find(|wanted| addresses.iter().all(|it| it.r#type != *wanted)) {
            Some(missing) => Err(Problem::new(
                "AddressNotAssigned",
                format!("the Service has no address of the type {missing}: remove spec.addresses"),
            )),
            None => Ok(()),
        }
    }
}

fn check_gateway(gateway: &Gateway, class: &GatewayClass) -> Result<(), Problem> {
    let spec = &gateway.spec;
    // A foreground deletion would never end if the workload were created again.
    if gateway.metadata.deletion_timestamp.is_some() {
        return Err(Problem::new("Invalid", "the Gateway is being deleted"));
    }
    check_class(class).map_err(|problem| {
        let class = quote(&spec.gateway_class_name);
        let message = format!("the GatewayClass {class} is not accepted: {}", problem.message);
        Problem::new("InvalidParameters", message)
    })?;
    if spec.infrastructure.parameters_ref.is_some() {
        return Err(Problem::new(
            "InvalidParameters",
            "spec.infrastructure.parametersRef is not supported: remove it, and use annotations \
             such as lictor.dev/gateway-replicas",
        ));
    }
    spec.addresses
        .iter()
        .try_for_each(check_address)
        .map_err(|it| it.with_reason("UnsupportedAddress"))?;
    check_fields("spec", &spec.unknown)
        .and_then(|()| check_fields("spec.infrastructure", &spec.infrastructure.unknown))
        .and_then(|()| check_fields("spec.tls", &spec.tls.unknown))
        .and_then(|()| check_fields("spec.tls.backend", &spec.tls.backend))
        .map_err(|it| it.with_reason("Invalid"))
}

fn check_address(address: &Address) -> Result<(), Problem> {
    if !address.value.is_empty() {
        return Err(Problem::unsupported(format!(
            "spec.addresses cannot request {}: remove the value, and configure the load balancer \
             with spec.infrastructure.annotations",
            quote(&address.value)
        )));
    }
    match address_type(address) {
        IP_ADDRESS | HOSTNAME => check_fields("spec.addresses", &address.unknown),
        other => Err(Problem::keyword("the address type", other, "IPAddress or Hostname")),
    }
}

/// Checks the fields that only add listeners or routes. The Gateway serves without them.
fn check_skipped_fields(spec: &GatewaySpec) -> Result<(), Problem> {
    let is_set = |value: Option<&str>| value.is_some_and(|value| value != "None");
    if is_set(spec.allowed_listeners.namespaces.from.as_deref()) {
        return Err(Problem::unsupported(
            "spec.allowedListeners has no effect, because ListenerSets are not supported: move \
             their listeners to spec.listeners",
        ));
    }
    if is_set(spec.default_scope.as_deref()) {
        return Err(Problem::unsupported(
            "spec.defaultScope is not supported: name this Gateway in each route's parentRefs",
        ));
    }
    check_fields("spec.allowedListeners", &spec.allowed_listeners.unknown)
}

fn describe_rejected(listeners: &[Listener<'_>]) -> Problem {
    let rejected = listeners.iter().filter_map(|listener| {
        let message = &listener.rejection.as_ref()?.message;
        Some(format!("the listener {} is rejected: {message}", quote(&listener.spec.name)))
    });
    Problem::new("ListenersNotValid", rejected.collect::<Vec<_>>().join("; "))
}

fn address_type(address: &Address) -> &str {
    address.r#type.as_deref().unwrap_or(IP_ADDRESS)
}

fn status_address(value: &str) -> StatusAddress {
    let kind = if value.parse::<IpAddr>().is_ok() { IP_ADDRESS } else { HOSTNAME };
    StatusAddress { r#type: kind.to_owned(), value: value.to_owned() }
}
