//! Reads the CA certificates of ConfigMaps, and resolves the references to them.

use std::{collections::BTreeSet, sync::Arc};

use k8s_openapi::api::core::v1::ConfigMap;
use lictor_api::{
    contract::{ROOTS_CONFIG_MAP, ROOTS_KEY},
    text_file,
    types::gateway_api::{MAX_RECORD_BYTES, ObjectName, Record, RecordKey, RecordKind},
};
use lictor_validation::{is_ca_bundle, quote};

use crate::{
    grants::Grants,
    inputs::Documents,
    names::{object_name, quote_object},
    objects::ObjectReferenceSpec,
    outputs::Outputs,
    problem::{Problem, check_fields},
};

pub(crate) const NO_VALID_CA: &str = "NoValidCACertificate";
const INVALID: &str = "InvalidCACertificateRef";
const KEY: &str = "ca.crt";

/// Returns the record of a ConfigMap with at least one CA certificate.
///
/// # Errors
/// The message names the key of the ConfigMap and the fix.
pub fn read_ca_bundle(config_map: &ConfigMap) -> Result<Arc<Record>, String> {
    let key = key_of(config_map.metadata.name.as_deref().unwrap_or_default());
    let text = config_map.data.as_ref().and_then(|it| Some(it.get(key)?.clone().into_bytes()));
    // kubectl stores a file that is not UTF-8 as binary data.
    let bytes = text.or_else(|| Some(config_map.binary_data.as_ref()?.get(key)?.0.clone()));
    let bytes =
        bytes.ok_or_else(|| format!("it has no key {key}: store the CA certificates there"))?;
    let pem = String::from_utf8_lossy(&text_file::to_utf8(bytes).unwrap_or_default()).into_owned();
    let record = Record::CaBundle { pem: pem.clone() };
    if !serde_json::to_vec(&record).is_ok_and(|json| json.len() <= MAX_RECORD_BYTES) {
        return Err(format!(
            "{key} exceeds {} KiB: keep only the needed CAs",
            MAX_RECORD_BYTES >> 10
        ));
    }
    if !is_ca_bundle(&pem) {
        return Err(format!(
            "{key} is damaged, or has no certificate: store the CAs in PEM format"
        ));
    }
    Ok(Arc::new(record))
}

pub(crate) struct CaBundles<'a> {
    grants: &'a Grants<'a>,
    config_maps: &'a Documents,
    /// The ConfigMaps that may be used, whether they exist or not.
    permitted: BTreeSet<(String, String)>,
}

/// The valid references of one list, and the problem of the first invalid one.
#[derive(Clone, Default)]
pub(crate) struct ResolvedCas {
    pub(crate) names: Vec<ObjectName>,
    pub(crate) unresolved: Option<Problem>,
}

impl<'a> CaBundles<'a> {
    pub(crate) fn new(grants: &'a Grants<'a>, config_maps: &'a Documents) -> Self {
        Self { grants, config_maps, permitted: BTreeSet::new() }
    }

    /// `from` is the kind and namespace of the referring object. The specification gives each kind
    /// its own reason for a reference to another kind than ConfigMap.
    pub(crate) fn resolve(
        &mut self,
        from: (&str, &str),
        references: &[ObjectReferenceSpec],
        invalid_kind_reason: &'static str,
    ) -> ResolvedCas {
        let mut resolved = ResolvedCas::default();
        for reference in references {
            match check_kind(reference, invalid_kind_reason)
                .and_then(|()| self.find(from, reference))
            {
                Ok(name) => resolved.names.push(name),
                Err(problem) => resolved.unresolved = resolved.unresolved.or(Some(problem)),
            }
        }
        resolved
    }

    fn find(
        &mut self,
        from: (&str, &str),
        spec: &ObjectReferenceSpec,
    ) -> Result<ObjectName, Problem> {
        check_fields("caCertificateRefs", &spec.unknown).map_err(|it| it.with_reason(INVALID))?;
        let name = object_name(spec.namespace.as_deref().unwrap_or(from.1), &spec.name);
        self.grants.check(from, RecordKind::ConfigMap.as_str(), &name)?;
        let key = (name.namespace.clone(), name.name.clone());
        self.permitted.insert(key.clone());
        let problem = match self.config_maps.get(&key) {
            Some(Ok(_)) => return Ok(name),
            Some(Err(error)) => format!("is not valid: {error}"),
            None => format!("does not exist: create it with the key {}", key_of(&name.name)),
        };
        Err(Problem::new(INVALID, format!("the ConfigMap {} {problem}", quote_object(&name))))
    }

    /// Adds the bundles that the records of `outputs` refer to.
    pub(crate) fn finish(self, outputs: &mut Outputs) {
        let used = BTreeSet::from_iter(outputs.records.values().flat_map(|it| referenced_by(it)));
        for name in used {
            if let Some(Ok(record)) =
                self.config_maps.get(&(name.namespace.clone(), name.name.clone()))
            {
                outputs
                    .records
                    .insert(RecordKey { kind: RecordKind::ConfigMap, name }, Arc::clone(record));
            }
        }
        outputs.config_maps = self.permitted;
    }
}

impl ResolvedCas {
    /// Fails if no CA is valid.
    pub(crate) fn check(&self) -> Result<(), Problem> {
        if !self.names.is_empty() {
            return Ok(());
        }
        let empty = || Problem::new(NO_VALID_CA, "caCertificateRefs is empty: name a ConfigMap");
        Err(self.unresolved.clone().map_or_else(empty, |it| it.with_reason(NO_VALID_CA)))
    }
}

fn key_of(config_map: &str) -> &'static str {
    if config_map == ROOTS_CONFIG_MAP { ROOTS_KEY } else { KEY }
}

fn check_kind(spec: &ObjectReferenceSpec, reason: &'static str) -> Result<(), Problem> {
    let kind = spec.kind.as_deref().unwrap_or_default();
    if spec.group.is_empty() && kind == RecordKind::ConfigMap.as_str() {
        return Ok(());
    }
    let (name, kind, group) = (quote(&spec.name), quote(kind), quote(&spec.group));
    let message = format!(
        "the CA {name} has the kind {kind} in the group {group}: use a ConfigMap with the key {KEY}"
    );
    Err(Problem::new(reason, message))
}

fn referenced_by(record: &Record) -> Vec<ObjectName> {
    let backends = match record {
        Record::Gateway(gateway) => {
            return gateway
                .client_validations
                .iter()
                .flat_map(|it| it.ca_bundles.clone())
                .collect();
        }
        Record::Route(route) => route.backends.as_slice(),
        Record::Policy(policy) => policy.authorizer.as_slice(),
        Record::Certificate(_) | Record::CaBundle { .. } => &[],
    };
    let of_backends = backends.iter().flat_map(|backend| {
        let names = backend.tls.iter().flat_map(|tls| &tls.ca_bundles);
        names.map(|name| object_name(&backend.service.namespace, name))
    });
    of_backends.collect()
}
