//! The CAs of a Kubernetes Gateway, and the TLS settings of its backends.
//!
//! INVARIANT: a backend whose CAs are not available keeps its settings, so that it gets no plaintext.

use std::collections::BTreeMap;

use lictor_api::{
    mesh::v1,
    types::gateway_api::{BackendTls, ObjectName, RecordKind},
};
use lictor_core::state::{State, Topic, WatchSet};

/// Maximum total size of one gateway's distinct CA bundles. All public CAs have about 220 KiB.
const MAX_CA_BYTES: usize = 2 << 20;

#[derive(Debug, Clone, Default)]
pub(crate) struct TlsSettings {
    /// The position of each bundle, by its content. Many namespaces have copies of one bundle.
    bundles: BTreeMap<String, u32>,
    bytes: usize,
    /// By upstream ID.
    backends: BTreeMap<String, v1::BackendTls>,
    /// The ID of the certificate for the backends, or empty.
    pub(super) certificate: String,
}

/// The records of one Kubernetes cluster.
pub(super) struct CaSource<'a> {
    pub(super) state: &'a State,
    pub(super) topics: &'a mut WatchSet,
    pub(super) cluster: &'a str,
}

impl TlsSettings {
    /// Earlier bundles take precedence at the size limit.
    pub(super) fn add_cas(&mut self, source: CaSource<'_>, names: &[ObjectName]) -> v1::TrustedCas {
        let CaSource { state, topics, cluster } = source;
        let mut cas = v1::TrustedCas::default();
        for name in names {
            topics.add(Topic::kubernetes_object(cluster, RecordKind::ConfigMap.as_str(), name));
            let stored = state.gateway_records.ca_bundle(cluster, name);
            let missing = || "the operator has not stored it; see the operator's log".to_owned();
            match stored.ok_or_else(missing).and_then(|pem| self.add_bundle(pem)) {
                Ok(position) => cas.bundles.push(position),
                Err(problem) => {
                    cas.problem = format!("ConfigMap {}/{}: {problem}", name.namespace, name.name);
                }
            }
        }
        cas
    }

    fn add_bundle(&mut self, pem: &str) -> Result<u32, String> {
        if let Some(position) = self.bundles.get(pem) {
            return Ok(*position);
        }
        if self.bytes + pem.len() > MAX_CA_BYTES {
            let limit = MAX_CA_BYTES >> 20;
            return Err(format!("the gateway's CAs exceed {limit} MiB: use smaller bundles"));
        }
        self.bytes += pem.len();
        let position = u32::try_from(self.bundles.len()).unwrap_or(u32::MAX);
        self.bundles.insert(pem.to_owned(), position);
        Ok(position)
    }

    /// `namespace` is that of the backend's Service.
    pub(super) fn add_backend(
        &mut self,
        source: CaSource<'_>,
        id: &str,
        namespace: &str,
        tls: &BackendTls,
    ) {
        if self.backends.contains_key(id) {
            return;
        }
        let BackendTls { server_name, ca_bundles, includes_system_cas, dns_names, uris } =
            tls.clone();
        let in_namespace = |name| ObjectName { namespace: namespace.to_owned(), name };
        let cas = self.add_cas(source, &Vec::from_iter(ca_bundles.into_iter().map(in_namespace)));
        let cas = Some(v1::TrustedCas { includes_system_cas, ..cas });
        let message = v1::BackendTls { backend: id.to_owned(), cas, server_name, dns_names, uris };
        self.backends.insert(id.to_owned(), message);
    }

    pub(crate) fn backend(&self, id: &str) -> Option<&v1::BackendTls> {
        self.backends.get(id)
    }

    /// Returns a gateway that has only these settings.
    pub(crate) fn into_message(self) -> v1::Gateway {
        let bundles = BTreeMap::from_iter(self.bundles.into_iter().map(|(pem, at)| (at, pem)));
        v1::Gateway {
            ca_bundles: bundles.into_values().collect(),
            backend_certificate: if self.backends.is_empty() {
                String::new()
            } else {
                self.certificate
            },
            backend_tls: self.backends.into_values().collect(),
            ..v1::Gateway::default()
        }
    }
}
