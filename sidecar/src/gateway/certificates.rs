//! Loads the certificates of a gateway's listeners, and follows their changes.
//!
//! INVARIANT: a working certificate stays in use if its replacement is unreadable or has a [`Defect`].
//! Tools replace the certificate file and the key file one after the other.

use std::{borrow::Borrow, cell::LazyCell, collections::BTreeMap, net::Ipv4Addr, sync::Arc};

use lictor_api::{
    error::chain,
    mesh::v1::{self, gateway_certificate::Source, reported_problem::Code},
};
use lictor_rules::gateway::{HostMap, HostPattern};
use lictor_sidecar_base::outcome::{Class, Outcome, Side};
use lictor_sidecar_net::tls::{
    expiry::{self, ALWAYS, TimedProblem},
    pem_file::{self, KeyDirectories},
};
use lictor_sidecar_telemetry::access_log::failures::{FailedPeer, Failures};
use rustls::sign::CertifiedKey;
use x509_parser::{
    certificate::{Validity, X509Certificate},
    extensions::GeneralName,
    parse_x509_certificate,
    time::ASN1Time,
};

use super::defect::{self, Defect};

/// A certificate with its key, and the names that it is valid for.
#[derive(Debug)]
pub(super) struct Certificate {
    pub(super) key: Arc<CertifiedKey>,
    pub(super) names: Vec<HostPattern>,
    /// Starts with the leaf.
    validity: Vec<Validity>,
}

/// The certificates of all listeners, by ID.
#[derive(Default)]
pub(super) struct Certificates {
    by_id: BTreeMap<String, Loaded>,
    has_files: bool,
    key_directories: KeyDirectories,
}

#[derive(Default)]
struct Loaded {
    /// The latest input, whether or not it is valid.
    input: Option<Input>,
    served: Option<Arc<Certificate>>,
    /// The defect of `served`. Without another version, clients at least get an error that names it.
    defect: Option<Defect>,
    problem: Option<String>,
    /// The time after which a rejected `input` is checked again.
    retry_at: Option<ASN1Time>,
    /// The configured hosts with which `input` had [`Defect::OtherNames`].
    rejected_for: Option<Vec<HostPattern>>,
}

#[derive(Clone)]
enum Input {
    Mesh(Arc<CertifiedKey>),
    Pem(v1::InlineKeyPair),
    Unreadable(String),
}

impl PartialEq for Input {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Mesh(first), Self::Mesh(second)) => Arc::ptr_eq(first, second),
            (Self::Pem(first), Self::Pem(second)) => first == second,
            (Self::Unreadable(first), Self::Unreadable(second)) => first == second,
            _ => false,
        }
    }
}

impl Certificates {
    pub(super) fn new(key_directories: KeyDirectories) -> Self {
        Self { key_directories, ..Self::default() }
    }

    /// Loads the new and changed certificates, and reports their problems. Returns whether any
    /// certificate in use has changed.
    pub(super) async fn update(
        &mut self,
        wanted: &[impl Borrow<v1::GatewayCertificate>],
        mesh_key: Option<&Arc<CertifiedKey>>,
        hosts: impl Fn() -> Vec<HostPattern>,
        failures: &Failures,
    ) -> bool {
        let hosts = LazyCell::new(hosts);
        let (mut previous, mut has_changed) = (std::mem::take(&mut self.by_id), false);
        self.has_files =
            wanted.iter().any(|it| matches!(it.borrow().source, Some(Source::Files(_))));
        for certificate in wanted {
            let v1::GatewayCertificate { id, source } = certificate.borrow();
            let mut loaded = previous.remove(id).unwrap_or_default();
            let input = match source {
                Some(Source::Mesh(_)) => mesh_key.cloned().map(Input::Mesh),
                Some(Source::Inline(pair)) => Some(Input::Pem(pair.clone())),
                Some(Source::Files(files)) => {
                    Some(read_files(files.clone(), &self.key_directories).await)
                }
                Some(Source::Refusal(reason)) => {
                    // The key in use may come from the refused file.
                    has_changed |= loaded.served.take().is_some();
                    loaded.defect = None;
                    Some(Input::Unreadable(reason.clone()))
                }
                None => Some(Input::Unreadable("its kind needs a newer gateway".to_owned())),
            };
            let is_due = loaded.retry_at.is_some_and(|it| it < ASN1Time::now())
                || loaded.rejected_for.as_ref().is_some_and(|it| *it != *hosts);
            if let Some(input) =
                input.filter(|input| is_due || loaded.input.as_ref() != Some(input))
            {
                has_changed |= loaded.load(id, input, &hosts, failures);
            }
            self.by_id.insert(id.clone(), loaded);
        }
        has_changed
    }

    pub(super) fn get(&self, id: &str) -> Option<&Arc<Certificate>> {
        self.by_id.get(id)?.served.as_ref()
    }

    pub(super) fn needs_polling(&self) -> bool {
        self.has_files || self.by_id.values().any(|it| it.retry_at.is_some())
    }

    /// Returns the problem if there are files, and no certificate is loaded. Other hosts may have them.
    pub(super) fn missing_files(&self) -> Option<String> {
        self.first_problem()
            .filter(|_| self.has_files && self.by_id.values().all(|it| it.served.is_none()))
    }

    /// Returns the Unix time from which no certificate is usable, or `None` if none is configured.
    pub(super) fn unusable_from(&self) -> Option<i64> {
        let configured = self.by_id.values().filter(|it| it.input.is_some() && !it.is_from_mesh());
        configured.map(|it| it.usable_until().map_or(i64::MIN, |end| end.timestamp())).max()
    }

    pub(super) fn problems(&self, id: &str) -> Vec<TimedProblem> {
        let Some(loaded) = self.by_id.get(id) else { return Vec::new() };
        let mut problems = expiry::problems(id, loaded.validity());
        let (period, code) = match loaded.usable_until() {
            Some(end) => (ALWAYS.start..end.timestamp(), Code::CertificateNotReplaced),
            None if matches!(loaded.defect, Some(Defect::Expired(_))) => return problems,
            None => (ALWAYS, Code::CertificateUnusable),
        };
        problems.extend(loaded.problem.clone().map(|detail| (period, code, detail)));
        problems
    }

    /// Reports the first hostname of a listener or its routes that no certificate has. The mesh CA
    /// issues certificates for the right names.
    pub(super) fn mismatch(
        &self,
        tls: &v1::GatewayTls,
        routed: &[&HostPattern],
    ) -> Option<TimedProblem> {
        let mut names = HostMap::default();
        for used in &tls.certificates {
            let loaded = self.by_id.get(&used.id).filter(|it| !it.is_from_mesh())?;
            for name in &loaded.served.as_ref()?.names {
                names.insert(name.clone(), ());
            }
        }
        let own =
            Vec::from_iter(tls.certificates.iter().flat_map(|it| HostPattern::parse(&it.host)));
        own.iter().chain(routed.iter().copied()).find_map(|pattern| {
            let HostPattern::Exact(host) = pattern else { return None };
            let is_name = !host.contains(':') && host.parse::<Ipv4Addr>().is_err();
            (is_name && names.find(host).is_none()).then(|| {
                (ALWAYS, Code::CertificateMismatch, format!("no certificate is valid for {host}"))
            })
        })
    }

    /// Omits mesh certificates, which always expire within days.
    pub(super) fn first_expiry(&self) -> Option<i64> {
        let configured = self.by_id.values().filter(|it| !it.is_from_mesh());
        configured.flat_map(Loaded::validity).map(|it| it.not_after.timestamp()).min()
    }

    pub(super) fn first_problem(&self) -> Option<String> {
        self.by_id.values().find_map(|loaded| loaded.problem.clone())
    }
}

impl Loaded {
    fn is_from_mesh(&self) -> bool {
        matches!(self.input, Some(Input::Mesh(_)))
    }

    /// Omits the chain of a mesh certificate, because its cross-signed roots are meant to expire.
    fn validity(&self) -> &[Validity] {
        let chain = self.served.as_ref().map_or(&[][..], |it| &it.validity);
        if self.is_from_mesh() { chain.get(..1).unwrap_or_default() } else { chain }
    }

    fn usable_until(&self) -> Option<ASN1Time> {
        self.validity().first().filter(|_| self.defect.is_none()).map(|leaf| leaf.not_after)
    }

    /// Returns whether the listeners get a new certificate.
    fn load(&mut self, id: &str, input: Input, hosts: &[HostPattern], failures: &Failures) -> bool {
        let key = match &input {
            Input::Mesh(key) => Ok(Arc::clone(key)),
            Input::Pem(pair) if pair.private_key_pem == lictor_api::types::acl::HIDDEN_SECRET => {
                Err("the security rule plaintext-keys withholds its key: use TLS on each hop to the servers".to_owned())
            }
            Input::Pem(pair) => {
                pem_file::parse_key_pair(&pair.certificate_pem, &pair.private_key_pem).map(Arc::new)
            }
            Input::Unreadable(reason) => Err(reason.clone()),
        };
        (self.input, self.retry_at, self.rejected_for) = (Some(input), None, None);
        let key = key.inspect_err(|error| self.report(id, error, self.served.is_some(), failures));
        let (Ok(key), now) = (key, ASN1Time::now()) else { return false };
        let works_until = self.usable_until().filter(|end| now <= *end);
        let (new, working) = (Certificate::parse(key), works_until.and(self.served.as_ref()));
        let loses_hosts =
            || working.is_some_and(|it| it.serves_any(hosts)) && !new.serves_any(hosts);
        let defect =
            defect::check(&new.key.cert, working.map_or(&[], |it| &it.key.cert), now).err();
        let defect = defect
            .or_else(|| loses_hosts().then_some(Defect::OtherNames))
            .filter(|_| !self.is_from_mesh());
        self.rejected_for = (defect == Some(Defect::OtherNames)).then(|| hosts.to_vec());
        if let Some(defect) = defect {
            self.report(id, &defect.to_string(), works_until.is_some(), failures);
            self.retry_at =
                if let Defect::Premature(start) = defect { Some(start) } else { works_until };
            if works_until.is_some() {
                return false;
            }
        } else {
            tracing::info!(certificate = id, "certificate loaded");
            self.problem = None;
        }
        (self.served, self.defect) = (Some(Arc::new(new)), defect);
        true
    }

    fn report(&mut self, id: &str, error: &str, keeps_previous: bool, failures: &Failures) {
        tracing::error!(certificate = id, %error, keeps_previous, "the certificate is not valid");
        let problem = format!("the certificate {id} is not valid: {error}");
        let outcome = Outcome::because(Class::HandshakeFailed, &problem);
        failures.record_failure(Side::Inbound, id, FailedPeer::default(), &outcome);
        self.problem = Some(problem);
    }
}

impl Certificate {
    fn serves_any(&self, hosts: &[HostPattern]) -> bool {
        hosts.iter().any(|host| {
            self.names.iter().any(|name| match (name, host) {
                (_, HostPattern::Any) => false,
                (pattern, HostPattern::Exact(it)) | (HostPattern::Exact(it), pattern) => {
                    pattern.matches(it)
                }
                _ => name == host,
            })
        })
    }

    fn parse(key: Arc<CertifiedKey>) -> Self {
        let chain =
            Vec::from_iter(key.cert.iter().map_while(|der| parse_x509_certificate(der).ok()));
        let names = chain.first().map(|(_, leaf)| dns_names(leaf)).unwrap_or_default();
        let validity = chain.into_iter().map(|(_, it)| it.validity().clone()).collect();
        Self { key, names, validity }
    }
}

async fn read_files(files: v1::KeyPairFiles, directories: &KeyDirectories) -> Input {
    if let Err(reason) = directories.check(&files.private_key_path) {
        return Input::Unreadable(reason);
    }
    let read = |path: &str| pem_file::read(path).map_err(|error| format!("{path:?}: {error}"));
    let pair = tokio::task::spawn_blocking(move || {
        let certificate_pem = read(&files.certificate_path)?;
        Ok(v1::InlineKeyPair { certificate_pem, private_key_pem: read(&files.private_key_path)? })
    });
    let pair = pair.await.unwrap_or_else(|error| Err(chain(&error)));
    pair.map_or_else(Input::Unreadable, Input::Pem)
}

/// Returns the DNS names of a certificate, or its common name if it has none.
fn dns_names(certificate: &X509Certificate<'_>) -> Vec<HostPattern> {
    let alternative = certificate.subject_alternative_name().ok().flatten();
    let mut names: Vec<&str> = (alternative.iter().flat_map(|it| &it.value.general_names))
        .filter_map(|name| if let GeneralName::DNSName(name) = name { Some(*name) } else { None })
        .collect();
    if names.is_empty() {
        names.extend(certificate.subject().iter_common_name().filter_map(|it| it.as_str().ok()));
    }
    names.into_iter().filter_map(|name| HostPattern::parse(name).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn issue(name: &str) -> [v1::GatewayCertificate; 1] {
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let source = Some(Source::Inline(v1::InlineKeyPair {
            certificate_pem: made.cert.pem(),
            private_key_pem: made.signing_key.serialize_pem(),
        }));
        [v1::GatewayCertificate { id: "shop".to_owned(), source }]
    }

    #[tokio::test]
    async fn certificate_for_other_names_waits_for_their_routes() {
        let (mut certificates, other) = (Certificates::default(), issue("other.test"));
        for (wanted, host, is_loaded) in [
            (&issue("www.shop.test"), "www.shop.test", true),
            (&issue("*.shop.test"), "www.shop.test", true),
            (&other, "www.shop.test", false),
            (&other, "*.shop.test", false),
            (&other, "other.test", true),
        ] {
            let hosts = || vec![HostPattern::parse(host).unwrap()];
            let has_changed = certificates.update(wanted, None, hosts, &Failures::default()).await;
            assert_eq!(
                [has_changed, certificates.first_problem().is_none()],
                [is_loaded; 2],
                "{host}"
            );
        }
    }

    #[tokio::test]
    async fn refused_key_files_are_not_served() {
        let mut certificates = Certificates::new(KeyDirectories::new(&["/keys".to_owned()]));
        let (mut wanted, failures) = (issue("shop.test"), Failures::default());
        assert!(certificates.update(&wanted, None, Vec::new, &failures).await);
        let files = v1::KeyPairFiles { private_key_path: "/other/key".into(), ..<_>::default() };
        for (source, problem) in [
            (Source::Refusal("key-files".into()), "key-files"),
            (Source::Files(files), "-key-directory"),
        ] {
            wanted[0].source = Some(source);
            certificates.update(&wanted, None, Vec::new, &failures).await;
            assert!(certificates.get("shop").is_none());
            assert!(certificates.first_problem().unwrap().contains(problem));
        }
    }

    #[tokio::test]
    async fn hostname_outside_the_certificate_is_a_problem() {
        let (mut certificates, id) = (Certificates::default(), "shop".to_owned());
        certificates.update(&issue("*.shop.test"), None, Vec::new, &Failures::default()).await;
        for (host, expected) in [("", 0), ("WWW.shop.test", 0), ("*.test", 0), ("shop.test", 1)] {
            let used = vec![v1::ListenerCertificate { id: id.clone(), host: host.to_owned() }];
            let tls = v1::GatewayTls { certificates: used, ..<_>::default() };
            assert_eq!(certificates.mismatch(&tls, &[]).iter().len(), expected, "{host}");
            let routed = HostPattern::parse("other.test").unwrap();
            assert!(certificates.mismatch(&tls, &[&routed]).is_some());
        }
    }
}
