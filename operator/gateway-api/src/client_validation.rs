//! The validation of client certificates in a Gateway's `spec.tls.frontend`.
//!
//! INVARIANT: a listener whose validation is invalid or has no valid CA is rejected.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::types::gateway_api::{ClientValidation, RecordKind};

use crate::{
    ca_bundles::{CaBundles, ResolvedCas},
    objects::{ClientTls, ClientValidationSpec, FrontendTls},
    problem::{Problem, check_fields},
};

const OPTIONAL_MODE: &str = "AllowInsecureFallback";

pub(crate) struct ClientValidations<'a> {
    spec: &'a FrontendTls,
    /// By the port of the entry. `None` is the default.
    cas: BTreeMap<Option<i64>, ResolvedCas>,
}

impl<'a> ClientValidations<'a> {
    /// `namespace` is that of the Gateway.
    pub(crate) fn new(spec: &'a FrontendTls, namespace: &str, bundles: &mut CaBundles<'_>) -> Self {
        let resolve = |(port, validation): (_, &ClientValidationSpec)| {
            let from = (RecordKind::Gateway.as_str(), namespace);
            (
                port,
                bundles.resolve(from, &validation.ca_certificate_refs, "InvalidCACertificateKind"),
            )
        };
        Self { spec, cas: validations(spec).map(resolve).collect() }
    }

    /// Returns `None` if the clients of `port` need no certificate.
    pub(crate) fn cas_of(&self, port: i64) -> Option<&ResolvedCas> {
        self.cas.get(&entry_of(self.spec, port).0)
    }

    /// `ports` are those of the accepted listeners that terminate TLS.
    pub(crate) fn records(&self, ports: &BTreeSet<u16>) -> Vec<ClientValidation> {
        let records = validations(self.spec).filter_map(|(key, validation)| {
            let own = ports.iter().copied().filter(|it| entry_of(self.spec, (*it).into()).0 == key);
            let (ports, ca_bundles) = (Vec::from_iter(own), self.cas.get(&key)?.names.clone());
            let is_optional = validation.mode == OPTIONAL_MODE;
            (!ports.is_empty()).then_some(ClientValidation { ports, ca_bundles, is_optional })
        });
        records.collect()
    }

    /// Returns the warning that the specification requires for an optional validation.
    pub(crate) fn insecure_mode(&self) -> Option<Problem> {
        let message = "clients without a valid certificate are admitted, so the backends must check \
                       the certificate headers: set the mode AllowValidOnly to reject them";
        let is_insecure = validations(self.spec).any(|(_, it)| it.mode == OPTIONAL_MODE);
        is_insecure.then(|| Problem::new("ConfigurationChanged", message))
    }

    /// Fails if a validation applies to none of `ports`, which have listeners that terminate TLS.
    pub(crate) fn check_used(&self, ports: &BTreeSet<i64>) -> Result<(), Problem> {
        let unused =
            validations(self.spec).filter_map(|(port, _)| port).find(|it| !ports.contains(it));
        let subject = match unused {
            Some(port) => format!("port {port} in spec.tls.frontend.perPort"),
            None if ports.is_empty() && !self.cas.is_empty() => "spec.tls.frontend".to_owned(),
            None => return Ok(()),
        };
        Err(Problem::unsupported(format!(
            "{subject} has no listener that terminates TLS, so it verifies no client: correct or \
             remove it"
        )))
    }
}

/// Checks the settings for the listeners of `port`, apart from their references.
pub(crate) fn check_validation(spec: &FrontendTls, port: i64) -> Result<(), Problem> {
    check_fields("spec.tls.frontend", &spec.unknown)?;
    let mut own = spec.per_port.iter().filter(|it| it.port == port);
    own.try_for_each(|it| check_fields("spec.tls.frontend.perPort", &it.unknown))?;
    let (key, tls) = entry_of(spec, port);
    let field =
        if key.is_some() { "spec.tls.frontend.perPort.tls" } else { "spec.tls.frontend.default" };
    check_fields(field, &tls.unknown)?;
    let Some(validation) = &tls.validation else { return Ok(()) };
    check_fields(&format!("{field}.validation"), &validation.unknown)?;
    if matches!(validation.mode.as_str(), "" | "AllowValidOnly" | OPTIONAL_MODE) {
        return Ok(());
    }
    let supported = "AllowValidOnly or AllowInsecureFallback";
    let problem =
        Problem::keyword(&format!("{field}.validation.mode"), &validation.mode, supported);
    Err(Problem { may_restrict: true, ..problem })
}

fn entry_of(spec: &FrontendTls, port: i64) -> (Option<i64>, &ClientTls) {
    let own = spec.per_port.iter().find(|it| it.port == port);
    own.map_or((None, &spec.default), |it| (Some(port), &it.tls))
}

fn validations(spec: &FrontendTls) -> impl Iterator<Item = (Option<i64>, &ClientValidationSpec)> {
    let entries =
        spec.per_port.iter().map(|it| (Some(it.port), &it.tls)).chain([(None, &spec.default)]);
    entries.filter_map(|(port, tls)| Some((port, tls.validation.as_ref()?)))
}
