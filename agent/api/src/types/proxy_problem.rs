//! The current problems of sidecars and gateways. `lictor doctor`, `explain` and `top` share them.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxyProblem {
    pub code: ProxyProblemCode,
    /// The service that the proxy represents.
    pub service: String,
    /// The port of the affected listener. `None` if the problem affects the whole proxy.
    pub port: Option<u32>,
    pub node: String,
    #[serde(rename = "ProxyID")]
    pub proxy_id: String,
    /// Only for display.
    pub detail: String,
}

/// The earlier variants are the more severe ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProxyProblemCode {
    /// The listener is invalid, or its port cannot be opened.
    ListenerClosed,
    /// The certificate has expired, or no version of it could be loaded.
    CertificateUnusable,
    /// The proxy passes its health checks but does not respond to the servers. It may follow old
    /// intentions and routes.
    Disconnected,
    /// The new version of a certificate is invalid, so the previous one stays in use.
    CertificateNotReplaced,
    /// The renewal of the certificate or of its chain is overdue.
    CertificateExpiring,
    /// A problem that a newer version reports.
    #[default]
    #[serde(other)]
    Unknown,
}
