//! Resolves the certificates of one Gateway: those of its listeners, and its client certificate.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lictor_api::types::gateway_api::{
    MAX_CERTIFICATE_BYTES, MAX_RECORD_BYTES, ObjectName, Record, RecordKind,
};
use lictor_validation::quote;

use crate::{
    grants::Grants,
    inputs::Documents,
    names::{object_name, quote_object},
    objects::ObjectReferenceSpec,
    problem::{Problem, check_fields},
};

pub(crate) const INVALID: &str = "InvalidCertificateRef";
/// Maximum JSON size of the references in a gateway's record. The rest holds 64 listeners.
const MAX_REFERENCE_BYTES: usize = MAX_RECORD_BYTES - (64 << 10);
/// The JSON around the two names of a reference.
const REFERENCE_OVERHEAD_BYTES: usize = 32;

/// The kind and namespace of the object that has a reference.
pub(crate) type Referrer<'a> = (&'a str, &'a str);

pub(crate) struct Certificates<'a> {
    grants: &'a Grants<'a>,
    secrets: &'a Documents,
    /// The Secrets that the listeners may use, whether they exist or not.
    pub(crate) permitted: BTreeSet<(String, String)>,
    /// The certificates of the accepted listeners.
    pub(crate) used: BTreeMap<ObjectName, Arc<Record>>,
    certificate_bytes: usize,
    reference_bytes: usize,
}

impl<'a> Certificates<'a> {
    pub(crate) fn new(grants: &'a Grants<'a>, secrets: &'a Documents) -> Self {
        let (permitted, used) = (BTreeSet::new(), BTreeMap::new());
        Self { grants, secrets, permitted, used, certificate_bytes: 0, reference_bytes: 0 }
    }

    /// Returns the usable certificates among `references`, and the first problem.
    pub(crate) fn resolve(
        &mut self,
        from: Referrer<'_>,
        references: &[ObjectReferenceSpec],
        is_accepted: bool,
    ) -> (Vec<ObjectName>, Option<Problem>) {
        if references.is_empty() {
            let message = "tls.certificateRefs is empty: name a Secret with a certificate";
            return (Vec::new(), Some(Problem::new(INVALID, message)));
        }
        let (mut names, mut problem) = (Vec::new(), None);
        for reference in references {
            match self.find(from, reference) {
                Ok((name, _)) if !is_accepted || names.contains(&name) => {}
                Ok((name, record)) => match self.admit(&name, record) {
                    Ok(()) => names.push(name),
                    Err(other) => problem = problem.or(Some(other)),
                },
                Err(other) => problem = problem.or(Some(other)),
            }
        }
        (names, problem)
    }

    fn find(
        &mut self,
        from: Referrer<'_>,
        spec: &ObjectReferenceSpec,
    ) -> Result<(ObjectName, Arc<Record>), Problem> {
        check_fields("certificateRefs", &spec.unknown).map_err(|it| it.with_reason(INVALID))?;
        let kind = spec.kind.as_deref().unwrap_or("Secret");
        if !spec.group.is_empty() || kind != "Secret" {
            let (name, kind, group) = (quote(&spec.name), quote(kind), quote(&spec.group));
            let message = format!(
                "the certificate {name} has the kind {kind} in the group {group}: use a Secret"
            );
            return Err(Problem::new(INVALID, message));
        }
        let name = object_name(spec.namespace.as_deref().unwrap_or(from.1), &spec.name);
        self.grants.check(from, RecordKind::Secret.as_str(), &name)?;
        let key = (name.namespace.clone(), name.name.clone());
        self.permitted.insert(key.clone());
        let problem = match self.secrets.get(&key) {
            Some(Ok(record)) => return Ok((name, Arc::clone(record))),
            Some(Err(error)) => format!("is not valid: {error}"),
            None => "does not exist, or lacks the type kubernetes.io/tls: create it with \
                     `kubectl create secret tls`"
                .to_owned(),
        };
        Err(Problem::new(INVALID, format!("the Secret {} {problem}", quote_object(&name))))
    }

    /// Counts a reference against the Gateway's limits.
    fn admit(&mut self, name: &ObjectName, record: Arc<Record>) -> Result<(), Problem> {
        let certificate_bytes = match &*record {
            Record::Certificate(new) if !self.used.contains_key(name) => new.bytes(),
            _ => 0,
        };
        let reference_bytes = name.namespace.len() + name.name.len() + REFERENCE_OVERHEAD_BYTES;
        if self.certificate_bytes + certificate_bytes > MAX_CERTIFICATE_BYTES
            || self.reference_bytes + reference_bytes > MAX_REFERENCE_BYTES
        {
            let message = format!(
                "the Secret {} exceeds the Gateway's limit of {} MiB of certificates or {} KiB of \
                 references: move some listeners to another Gateway",
                quote_object(name),
                MAX_CERTIFICATE_BYTES >> 20,
                MAX_REFERENCE_BYTES >> 10
            );
            return Err(Problem::new(INVALID, message));
        }
        self.certificate_bytes += certificate_bytes;
        self.reference_bytes += reference_bytes;
        self.used.insert(name.clone(), record);
        Ok(())
    }
}
