//! The current problems of sidecars and gateways. `lictor doctor`, `explain`, `top`, the web UI and
//! the alerts take their verdicts from here.

use serde::{Deserialize, Serialize};

use crate::mesh::v1::reported_problem::Code;

const CHECK_CA: &str = "check its token and the servers' CA; its log has the cause";
const CHECK_APPLICATION: &str = "check whether the called application hangs, unless these calls are \
                                 long polls, idle consumers or uploads";

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxyProblem {
    pub code: ProxyProblemCode,
    /// The service that the proxy represents.
    pub service: String,
    /// The port of the affected listener of a gateway.
    pub port: Option<u32>,
    /// Set if the problem affects only the calls to this upstream.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub upstream: String,
    /// Set if the problem affects only the calls from this service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub caller: String,
    /// Empty, like the ID and the detail, if the token may not read the node.
    pub node: String,
    #[serde(rename = "ProxyID")]
    pub proxy_id: String,
    pub verdict: ProblemVerdict,
    /// A verb phrase with the proxy as its subject. This and the next fields are only for display.
    pub effect: String,
    pub detail: String,
    pub fix: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProblemVerdict {
    Broken,
    Warning,
    #[default]
    #[serde(other)]
    Unknown,
}

/// The earlier variants are the more severe ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProxyProblemCode {
    /// The token is revoked, or has lost its permission.
    AccessWithdrawn,
    /// The listener is invalid, or its port cannot be opened.
    ListenerClosed,
    /// The certificate has expired, or no version of it could be loaded.
    CertificateUnusable,
    /// The mesh certificate is missing or has expired.
    IdentityUnusable,
    /// The keys of a JWT provider cannot be loaded.
    KeySetUnusable,
    /// A gateway or its agent is too old for access rules or TLS settings, so their routes are closed.
    GatewayOutdated,
    /// A mesh gateway may not apply the routers and splitters of exported services.
    ExportNotRouted,
    /// Envoy has an open connection from a revoked certificate.
    RevokedCaller,
    /// The proxy passes its health checks but does not respond to the servers.
    Disconnected,
    ConfigNotApplied,
    /// Several calls wait, and no other call of the pair gets a response.
    CallsHang,
    /// Like `CallsHang`, for so few calls that they may be long polls.
    CallWaits,
    /// A gateway denies the routes of an access policy that it cannot apply.
    AccessPolicyUnusable,
    /// A gateway lacks the CAs or the client certificate for a backend that needs TLS.
    BackendTlsUnusable,
    /// The network plugin replaces a Service's address before a transparent proxy sees it.
    AddressesRewritten,
    /// Like `Disconnected`, while older servers cannot confirm their Envoys.
    Unconfirmed,
    /// A caller of an exported service has offered only TLS 1.2, as Consul's Envoys do by default.
    OldTlsCaller,
    /// No certificate of a listener has its hostname.
    CertificateMismatch,
    /// The new version of a certificate is invalid, so the previous one stays in use.
    CertificateNotReplaced,
    /// The renewal of the certificate or of its chain is overdue.
    CertificateExpiring,
    IdentityExpiring,
    StateNotSaved,
    /// Sent data or a begun body has no further response, but the protocol may need none.
    Unanswered,
    /// A problem that a newer version reports.
    #[default]
    #[serde(other)]
    Unknown,
}

impl ProxyProblem {
    /// Returns a problem with the verdict, the effect and the fix of `code`.
    #[expect(clippy::too_many_lines, reason = "one arm for each code")]
    pub fn new(code: ProxyProblemCode) -> Self {
        use ProblemVerdict::{Broken, Unknown, Warning};
        use ProxyProblemCode as Code;
        let (verdict, effect, fix) = match code {
            Code::AccessWithdrawn => (
                Broken,
                "has lost its access, so it closes its ports",
                "write a valid token into its token file, or restart it with one",
            ),
            Code::ListenerClosed => {
                (Broken, "does not listen", "free the port, or correct the listener")
            }
            Code::CertificateUnusable => {
                (Broken, "fails TLS handshakes", "correct or renew the certificate")
            }
            Code::IdentityUnusable => (Broken, "has no valid mesh certificate", CHECK_CA),
            Code::KeySetUnusable => (
                Broken,
                "rejects valid JWTs",
                "check the provider's key file, or its key server, URI and TrustedCA",
            ),
            Code::GatewayOutdated => {
                (Broken, "is too old for some routes, and denies them", "upgrade it and its agent")
            }
            Code::ExportNotRouted => (
                Broken,
                "does not apply routers and splitters to calls from peers",
                "give its token mesh:write, and check that it and its agent run a current version",
            ),
            Code::RevokedCaller => (
                Unknown,
                "still has a connection from a revoked caller",
                "wait for the end of Envoy's drain time, or restart Envoy",
            ),
            Code::Disconnected => (
                Unknown,
                "does not respond to the servers, so it may follow old intentions and routes",
                "check that it runs a current version, that its token is valid, and that its agent \
                 is connected; its log, or lictor doctor on its node, has the cause",
            ),
            Code::ConfigNotApplied => (
                Unknown,
                "has not applied its whole configuration",
                "read its log, and check that it runs a current version",
            ),
            Code::CallsHang => (Unknown, "gets no responses", CHECK_APPLICATION),
            Code::CallWaits => (Warning, "waits for a response", CHECK_APPLICATION),
            Code::AccessPolicyUnusable => (
                Warning,
                "denies all requests of an access policy",
                "correct the policy's rules or its references",
            ),
            Code::BackendTlsUnusable => {
                (Warning, "cannot use TLS to a backend", "correct its CAs or client certificate")
            }
            Code::AddressesRewritten => (
                Warning,
                "does not see Service addresses, so its calls skip their routes and balancing",
                "set socketLB.hostNamespaceOnly: true for Cilium, or bpfConnectTimeLoadBalancing: \
                 Disabled for Calico, and restart the pods",
            ),
            Code::Unconfirmed => (
                Warning,
                "is not confirmed as connected",
                "upgrade all servers; unless the proxy is Envoy, also check its token and its agent",
            ),
            Code::CertificateMismatch => (
                Warning,
                "fails clients that verify its name",
                "add the hostname to the certificate, or correct the listener",
            ),
            Code::CertificateNotReplaced => {
                (Warning, "keeps an old certificate", "correct the new certificate and its key")
            }
            Code::CertificateExpiring => {
                (Warning, "needs a new certificate", "renew the certificate and its chain")
            }
            Code::IdentityExpiring => (Warning, "has not renewed its mesh certificate", CHECK_CA),
            Code::OldTlsCaller => (
                Warning,
                "rejects a caller that offers only TLS 1.2",
                "if the caller is in a Consul peer, set TLS.Outgoing.TLSMaxVersion = \"TLSv1_3\" in \
                 that cluster's mesh config entry",
            ),
            Code::StateNotSaved => (
                Warning,
                "cannot save its state for a restart",
                "make its state directory writable, or free disk space",
            ),
            Code::Unanswered => (
                Unknown,
                "cannot tell an idle connection from a hang",
                "if callers wait, check the called application",
            ),
            Code::Unknown => (Unknown, "has a problem", "read its log, and upgrade the servers"),
        };
        Self { code, verdict, effect: effect.to_owned(), fix: fix.to_owned(), ..Self::default() }
    }
}

impl From<Code> for ProxyProblemCode {
    fn from(code: Code) -> Self {
        match code {
            Code::AccessWithdrawn => Self::AccessWithdrawn,
            Code::ListenerClosed => Self::ListenerClosed,
            Code::CertificateUnusable => Self::CertificateUnusable,
            Code::IdentityUnusable => Self::IdentityUnusable,
            Code::ConfigNotApplied => Self::ConfigNotApplied,
            Code::KeySetUnusable => Self::KeySetUnusable,
            Code::RevokedCaller => Self::RevokedCaller,
            Code::OldTlsCaller => Self::OldTlsCaller,
            Code::AddressesRewritten => Self::AddressesRewritten,
            Code::AccessPolicyUnusable => Self::AccessPolicyUnusable,
            Code::BackendTlsUnusable => Self::BackendTlsUnusable,
            Code::GatewayOutdated => Self::GatewayOutdated,
            Code::ExportNotRouted => Self::ExportNotRouted,
            Code::CallsHang => Self::CallsHang,
            Code::CallWaits => Self::CallWaits,
            Code::CertificateMismatch => Self::CertificateMismatch,
            Code::CertificateNotReplaced => Self::CertificateNotReplaced,
            Code::CertificateExpiring => Self::CertificateExpiring,
            Code::IdentityExpiring => Self::IdentityExpiring,
            Code::StateNotSaved => Self::StateNotSaved,
            Code::Unanswered => Self::Unanswered,
            Code::Unspecified => Self::Unknown,
        }
    }
}
