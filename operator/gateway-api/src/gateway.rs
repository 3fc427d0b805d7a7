//! A Gateway of this controller: its record, its workload and its status.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use kube::ResourceExt as _;
use lictor_api::types::gateway_api::{
    CLIENTS_LEVEL, ClientsRecord, GatewayRecord, ListenerProtocol, MAX_RECORD_BYTES, ObjectName,
    Record, RecordKey, RecordKind,
};
use lictor_operator_base::{
    annotations::table::ignored_gateway_annotation, contract::GATEWAY_WORKLOAD_NAME,
};
use lictor_validation::quote;

use crate::{
    addresses::{check_assigned, check_supported, status_address},
    ca_bundles::CaBundles,
    class::check_class,
    client_validation::ClientValidations,
    clients::read_clients,
    conditions::{
        ACCEPTED, Conditions, INSECURE_VALIDATION, PROGRAMMED, RESOLVED_REFS, UNSUPPORTED_FIELD,
        WORKLOAD,
    },
    grants::Grants,
    inputs::Inputs,
    listener::{
        Certificates, INVALID_CERTIFICATE, Listener, ListenerContext, describe_invalid,
        find_conflict,
    },
    listener_set::{AttachedSet, Candidate, allowed_namespaces},
    names::{object_name, requested_name, workload_name},
    namespaces::Namespaces,
    objects::{Gateway, GatewayClass, GatewayStatus, StatusAddress},
    outputs::Outputs,
    problem::{Problem, check_fields},
    workload::{WorkloadProblem, WorkloadSpec, WorkloadState},
};

pub(super) struct ManagedGateway<'a> {
    /// The namespace and name of the Gateway.
    pub(super) key: &'a (String, String),
    object: &'a Gateway,
    /// The name of the record and of the workload.
    pub(super) name: ObjectName,
    /// Whether an attached route expects an application's Service with that name.
    pub(super) has_name_of_backend: bool,
    pub(super) lacks_class: bool,
    clients: ClientsRecord,
    clients_problem: Option<Problem>,
    /// The Gateway's own listeners, followed by those of `sets`.
    pub(super) listeners: Vec<Listener<'a>>,
    pub(super) sets: Vec<AttachedSet<'a>>,
    context: ListenerContext<'a>,
    /// The certificate for TLS backends, if the Gateway names one.
    backend_certificate: Option<Result<ObjectName, Problem>>,
    /// A rejected Gateway has no record, and its workload has no ports.
    pub(super) rejection: Option<Problem>,
    /// The size of the attached routes.
    pub(super) route_bytes: usize,
}

impl<'a> ManagedGateway<'a> {
    pub(super) fn new(
        (key, object): (&'a (String, String), &'a Gateway),
        class: &GatewayClass,
        sets: &[Candidate<'a>],
        inputs: Inputs<'a>,
        grants: &'a Grants<'a>,
        bundles: &mut CaBundles<'_>,
    ) -> Self {
        let (namespace, spec) = (key.0.as_str(), &object.spec);
        let mut context = ListenerContext {
            inputs,
            gateway: spec,
            certificates: Certificates::new(grants, inputs.certificates),
            validations: ClientValidations::new(&spec.tls.frontend, namespace, bundles),
        };
        let backend_certificate = resolve_backend_certificate(namespace, &mut context);
        let mut listeners = Vec::from_iter(spec.listeners.iter().map(|it| {
            let (owner, conflict) =
                ((RecordKind::Gateway.as_str(), namespace), find_conflict(it, &spec.listeners));
            Listener::new((it, it.name.clone()), owner, conflict, &mut context)
        }));
        let allowed = allowed_namespaces(spec, namespace).unwrap_or(Namespaces::None);
        let sets =
            sets.iter().map(|it| AttachedSet::new(*it, &allowed, &mut listeners, &mut context));
        let sets = Vec::from_iter(sets);
        Listener::mark_overlaps(&mut listeners);
        let existing = inputs.workloads.get(key).and_then(|it| it.name.clone());
        let mut rejection = check_state(object, class).and_then(|()| check_gateway(object)).err();
        if rejection.is_none() && existing.is_none() {
            rejection = spec.addresses.iter().try_for_each(check_supported).err();
        }
        if rejection.is_none() && listeners.iter().all(|it| it.rejection.is_some()) {
            rejection = Some(describe_invalid(&listeners[..spec.listeners.len()]));
        }
        let (mut clients, mut clients_problem) =
            read_clients(object.annotations()).unwrap_or_default();
        if clients != ClientsRecord::default() && inputs.feature_level < CLIENTS_LEVEL {
            let message = "trusted hops and the PROXY protocol need newer lictor servers: \
                           upgrade all of them";
            clients_problem = Some(Problem::new("Invalid", message));
            rejection = rejection.or(clients_problem.clone().filter(|_| clients.proxy_protocol));
            clients = ClientsRecord::default();
        }
        let name = existing.or_else(|| requested_name(object.annotations()).ok()?);
        let name = object_name(namespace, &name.unwrap_or_else(|| workload_name(&key.1)));
        Self {
            key,
            object,
            name,
            has_name_of_backend: false,
            lacks_class: false,
            clients,
            clients_problem,
            listeners,
            sets,
            context,
            backend_certificate,
            rejection,
            route_bytes: 0,
        }
    }

    /// Returns the positions of the Gateway's own listeners.
    pub(super) fn own_listeners(&self) -> Range<usize> {
        0..self.object.spec.listeners.len()
    }

    /// Rejects the listeners of ListenerSets for which the record has no room. The servers would
    /// otherwise reject the whole Gateway. The listeners must have their policies.
    pub(super) fn limit_record(&mut self) {
        if self.sets.is_empty() {
            return;
        }
        let own = self.own_listeners();
        let without_listeners = GatewayRecord { listeners: Vec::new(), ..self.record() };
        let mut bytes = json_bytes(&Record::Gateway(without_listeners));
        for (position, listener) in self.listeners.iter_mut().enumerate() {
            let total = bytes + json_bytes(&listener.record) + ",".len();
            if own.contains(&position) || total <= MAX_RECORD_BYTES {
                bytes = total;
            } else if listener.record.take().is_some() {
                let message = format!(
                    "the Gateway's listeners exceed {} KiB: use fewer listeners or policies, or another Gateway",
                    MAX_RECORD_BYTES >> 10
                );
                listener.rejection = Some(Problem::new("TooManyListeners", message));
            }
        }
    }

    /// Adds the Gateway's outputs. All routes must have attached.
    pub(super) fn finish(self, inputs: Inputs<'_>, outputs: &mut Outputs) {
        self.add_statuses(inputs, outputs);
        outputs.secrets.extend(self.context.certificates.permitted.iter().cloned());
        let workload = WorkloadSpec::without_ports(self.object, self.has_name_of_backend);
        if self.rejection.is_some() {
            // A mistake in the Gateway must not release the address of its load balancer.
            if self.object.metadata.deletion_timestamp.is_none() {
                outputs.workloads.insert(self.key.clone(), workload);
            }
            return;
        }
        let ports = self.accepted_ports(|_| true).into_iter().collect();
        outputs.workloads.insert(self.key.clone(), WorkloadSpec { ports, ..workload });
        let record = Arc::new(Record::Gateway(self.record()));
        outputs.records.insert(RecordKey { kind: RecordKind::Gateway, name: self.name }, record);
        for (name, record) in self.context.certificates.used {
            outputs.records.insert(RecordKey { kind: RecordKind::Secret, name }, record);
        }
    }

    fn accepted_ports(&self, is_selected: fn(ListenerProtocol) -> bool) -> BTreeSet<u16> {
        let accepted =
            self.listeners.iter().filter(|it| it.rejection.is_none()).flat_map(|it| &it.record);
        accepted.filter(|it| is_selected(it.protocol)).map(|it| it.port).collect()
    }

    fn record(&self) -> GatewayRecord {
        // A listener with unsupported settings gets no routes. It stays on a shared port, so that
        // its hosts do not reach a broader listener that lacks those settings.
        let (ports, records) =
            (self.accepted_ports(|_| true), self.listeners.iter().flat_map(|it| &it.record));
        GatewayRecord {
            listeners: records.filter(|it| ports.contains(&it.port)).cloned().collect(),
            clients: self.clients.clone(),
            client_validations: self
                .context
                .validations
                .records(&self.accepted_ports(ListenerProtocol::terminates_tls)),
            backend_certificate: self.backend_certificate.clone().and_then(Result::ok),
        }
    }

    fn add_statuses(&self, inputs: Inputs<'_>, outputs: &mut Outputs) {
        let workload = inputs.workloads.get(self.key).filter(|_| self.rejection.is_none());
        let values = workload.into_iter().flat_map(|it| &it.addresses);
        let addresses: Vec<StatusAddress> = values.map(|value| status_address(value)).collect();
        let unprogrammed = self.check_programmed(inputs.server_problem, workload, &addresses).err();
        let (generation, own) =
            (self.object.metadata.generation, &self.listeners[self.own_listeners()]);
        let mut conditions = Conditions::new(generation);
        if self.rejection.is_none() && own.iter().any(|it| it.rejection.is_some()) {
            conditions.warn(ACCEPTED, Some(&describe_invalid(own)));
        } else {
            conditions.report(ACCEPTED, self.rejection.as_ref(), "the Gateway is accepted");
        }
        conditions.report(PROGRAMMED, unprogrammed.as_ref(), "the Gateway is ready");
        if let Some(certificate) = &self.backend_certificate {
            conditions.report(
                RESOLVED_REFS,
                certificate.as_ref().err(),
                "the client certificate is valid",
            );
        }
        conditions.warn(INSECURE_VALIDATION, self.context.validations.insecure_mode().as_ref());
        let terminating = self
            .listeners
            .iter()
            .filter(|it| it.protocol.is_some_and(ListenerProtocol::terminates_tls));
        let skipped = (self.check_names().and_then(|()| check_skipped_fields(self.object)))
            .and_then(|()| {
                self.context.validations.check_used(&terminating.map(|it| it.spec.port).collect())
            });
        conditions.warn(UNSUPPORTED_FIELD, skipped.err().as_ref());
        if let Some(WorkloadState { name: Some(name), rollout_problem, .. }) = workload {
            let problem = rollout_problem.as_ref().map(|it| Problem::new("RolloutFailed", it));
            let message = format!(
                "the Deployment, the Service and the source in intentions have the name {name}"
            );
            conditions.report(WORKLOAD, problem.as_ref(), &message);
        }
        for set in &self.sets {
            let status =
                set.status(&self.listeners, self.rejection.as_ref(), unprogrammed.as_ref());
            outputs.listener_set_statuses.insert(set.key.clone(), status);
        }
        let accepted = self
            .sets
            .iter()
            .filter(|it| self.rejection.is_none() && it.is_accepted(&self.listeners));
        let status = GatewayStatus {
            addresses,
            conditions: conditions.list,
            listeners: own.iter().map(|it| it.status(generation, unprogrammed.as_ref())).collect(),
            attached_listener_sets: i64::try_from(accepted.count()).ok().filter(|count| *count > 0),
        };
        outputs.gateway_statuses.insert(self.key.clone(), status);
    }

    fn check_names(&self) -> Result<(), Problem> {
        if self.lacks_class {
            return Err(Problem::unsupported(format!(
                "the GatewayClass {} does not exist, so lictor keeps serving this Gateway: correct \
                 gatewayClassName, or create the class",
                quote(&self.object.spec.gateway_class_name)
            )));
        }
        match requested_name(self.object.annotations()) {
            Ok(Some(name)) if name != self.name.name => Err(Problem::unsupported(format!(
                "annotation {GATEWAY_WORKLOAD_NAME} cannot rename the existing workload {}: recreate \
                 the Gateway, or remove the annotation",
                quote(&self.name.name)
            ))),
            _ => Ok(()),
        }
    }

    fn check_programmed(
        &self,
        server_problem: Option<&str>,
        workload: Option<&WorkloadState>,
        addresses: &[StatusAddress],
    ) -> Result<(), Problem> {
        if let Some(problem) = self.rejection.as_ref().or(self.clients_problem.as_ref()) {
            return Err(problem.clone().with_reason("Invalid"));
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
        self.object.spec.addresses.iter().try_for_each(|it| check_assigned(it, addresses))
    }
}

fn check_state(gateway: &Gateway, class: &GatewayClass) -> Result<(), Problem> {
    // A foreground deletion would never end if the workload were created again.
    if gateway.metadata.deletion_timestamp.is_some() {
        return Err(Problem::new("Invalid", "the Gateway is being deleted"));
    }
    check_class(class).map_err(|problem| {
        let class = quote(&gateway.spec.gateway_class_name);
        let message = format!("the GatewayClass {class} is not accepted: {}", problem.message);
        Problem::new("InvalidParameters", message)
    })
}

/// Fails if the Gateway's own settings, apart from its listeners, keep it from serving.
pub(super) fn check_gateway(gateway: &Gateway) -> Result<(), Problem> {
    let spec = &gateway.spec;
    if spec.infrastructure.parameters_ref.is_some() {
        return Err(Problem::new(
            "InvalidParameters",
            "spec.infrastructure.parametersRef is not supported: remove it, and use annotations \
             such as lictor.dev/gateway-replicas",
        ));
    }
    read_clients(gateway.annotations())?;
    check_fields("spec", &spec.unknown)
        .and_then(|()| check_fields("spec.infrastructure", &spec.infrastructure.unknown))
        .and_then(|()| check_fields("spec.tls", &spec.tls.unknown))
        .map_err(|it| it.with_reason("Invalid"))
}

/// Checks the fields that restrict no access. The Gateway serves without them.
pub(super) fn check_skipped_fields(gateway: &Gateway) -> Result<(), Problem> {
    let spec = &gateway.spec;
    // An invalid filter admits no ListenerSet.
    allowed_namespaces(spec, "")?;
    if spec.default_scope.as_ref().is_some_and(|it| it != "None") {
        return Err(Problem::unsupported(
            "spec.defaultScope is not supported: name this Gateway in each route's parentRefs",
        ));
    }
    check_fields("spec.tls.backend", &spec.tls.backend.unknown)?;
    ignored_gateway_annotation(gateway.annotations())
        .map_or(Ok(()), |it| Err(Problem::unsupported(it)))
}

fn resolve_backend_certificate(
    namespace: &str,
    context: &mut ListenerContext<'_>,
) -> Option<Result<ObjectName, Problem>> {
    let reference = context.gateway.tls.backend.client_certificate_ref.as_ref()?;
    let (from, level) = (
        (RecordKind::Gateway.as_str(), namespace),
        context.inputs.check_tls_level("client certificates"),
    );
    let (mut names, problem) =
        context.certificates.resolve(from, std::slice::from_ref(reference), level.is_ok());
    let problem = problem.map(|it| match it.reason {
        INVALID_CERTIFICATE => it.with_reason("InvalidClientCertificateRef"),
        _ => it,
    });
    problem.or(level.err()).map(Err).or_else(|| names.pop().map(Ok))
}

fn json_bytes(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).map_or(MAX_RECORD_BYTES, |json| json.len())
}
