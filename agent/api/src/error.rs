//! Shared Consul error messages, and error formatting for users.
//!
//! INVARIANT: CLI errors, HTTP API errors and log lines all pass through [`plain`], which removes
//! wording that is specific to Rust and its libraries.
//!
//! The messages are part of the API, because clients and scripts match on them. lictor itself never
//! branches on them. Messages that only the HTTP server uses are defined with its error type.

use std::{borrow::Cow, error::Error, io, iter};

/// The cluster has no leader.
pub const NO_LEADER: &str = "No cluster leader";
/// A client agent has not discovered any server.
pub const NO_SERVERS: &str = "No known Consul servers";
/// The datacenter is not reachable.
pub const NO_DATACENTER: &str = "No path to datacenter";
/// Starts the error of a secondary that cannot look up a token in the primary.
// COMPAT: released servers send only this text, and released commands match it.
pub const UNVERIFIED_TOKEN: &str = "ACL not found: the token is unknown here";
/// A client agent cannot verify a token, because it reaches no server.
pub const NO_SERVER_FOR_TOKEN: &str = "no server is available to resolve the token";
/// Starts the readiness of a client agent that lacks its certificate, or cannot renew it.
pub const NO_AGENT_CERTIFICATE: &str = "no certificate from a server yet (auto_encrypt.tls)";
/// One cause of [`NO_AGENT_CERTIFICATE`]. [`REJOIN_ADVICE`] follows it.
pub const UNKNOWN_AGENT_TOKEN: &str =
    "the agent's token was deleted, or expired while the machine was off";
pub const REJOIN_ADVICE: &str = "to rejoin, run 'lictor join-token create' on a server, and its \
    command on this machine; without join tokens, replace acl.tokens.agent";
/// Starts the error of a secondary that has not replicated any entries.
// COMPAT: see `UNVERIFIED_TOKEN`.
pub const MISSING_INTENTIONS: &str =
    "this datacenter has no copy of the intentions of the primary datacenter";

/// Describes a TLS handshake with a plaintext peer, such as an `https://` request to an HTTP port.
pub(crate) const NO_TLS: &str = "the other side does not speak TLS";

/// Library messages and their replacements. The first entries are serde's messages for numbers.
const REPLACEMENTS: [(&str, &str); 19] = [
    ("expected u8", "expected a number from 0 to 255"),
    ("expected u16", "expected a number from 0 to 65535"),
    ("expected u32", "expected a number from 0 to 4294967295"),
    ("expected u64", "expected a whole number that is not negative"),
    ("expected usize", "expected a whole number that is not negative"),
    ("expected i32", "expected a whole number"),
    ("expected i64", "expected a whole number"),
    ("expected f64", "expected a number"),
    ("invalid digit found in string", "it is not a whole number"),
    ("cannot parse integer from empty string", "it is empty, and has to be a number"),
    ("number too large to fit in target type", "the number is too large"),
    ("number too small to fit in target type", "the number is too small"),
    ("invalid float literal", "it is not a number"),
    ("provided string was not `true` or `false`", "it is neither true nor false"),
    ("invalid socket address syntax", "it is not an IP address with a port, as in 10.0.0.1:80"),
    ("invalid IP address syntax", "it is not an IP address"),
    ("invalid IPv4 address syntax", "it is not an IPv4 address"),
    ("invalid IPv6 address syntax", "it is not an IPv6 address"),
    ("received corrupt message of type InvalidContentType", NO_TLS),
];
/// Prefix of rustls's certificate errors.
const CERTIFICATE_ERROR_PREFIX: &str = "invalid peer certificate: ";
/// The reasons that rustls and webpki give for rejecting a certificate, and their explanations.
const CERTIFICATE_REASONS: [(&str, &str); 13] = [
    (": UnknownIssuer", ": certificate signed by unknown authority"),
    (
        ": BadSignature",
        ": a signature is invalid, or was made by a CA whose RSA key has fewer than 2048 bits",
    ),
    (": BadEncoding", ": the certificate is malformed"),
    (
        ": InvalidPurpose",
        ": its extended key usage does not allow this use; servers need serverAuth and clients \
         need clientAuth",
    ),
    (
        "is not valid for any names (according to its subjectAltName extension)",
        "has no subjectAltName; the Common Name is not used, so issue it again with a \
         subjectAltName",
    ),
    (
        "Other(OtherError(ShortRsaKey))",
        "its RSA key has fewer than 2048 bits; issue it again with a longer key",
    ),
    (
        "Other(OtherError(ServiceCertificate))",
        "it is the mesh certificate of a service or a gateway; connect to the server directly",
    ),
    (
        "Other(OtherError(SignatureAlgorithm))",
        "it is signed with an unsupported algorithm such as SHA-1; issue it again with SHA-256",
    ),
    (
        "Other(OtherError(UnsupportedCertVersion))",
        "an intermediate CA or a certificate with extensions is not of X.509 version 3; issue it \
         again as version 3",
    ),
    (
        "Other(OtherError(EndEntityUsedAsCa))",
        "its issuer lacks CA:TRUE; issue that certificate again with basicConstraints=CA:TRUE",
    ),
    (
        "Other(OtherError(PathLenConstraintViolated))",
        "its chain exceeds the path length that a CA allows",
    ),
    (
        "Other(OtherError(NameConstraintViolation))",
        "it has a name outside the name constraints of its CA",
    ),
    (
        "Other(OtherError(UnsupportedCriticalExtension))",
        "it has an unsupported critical extension; issue it again without that extension",
    ),
];
/// Start of the error number suffix, as in `No such file or directory (os error 2)`.
const OS_ERROR_MARKER: &str = " (os error ";
/// Start of a regex syntax error, which continues with a multi-line diagram of the pattern.
const REGEX_DIAGRAM_START: &str = "regex parse error:";
/// Separates the diagram in a regex syntax error from the description.
const REGEX_DIAGRAM_END: &str = "\nerror: ";
/// Prefix of Go's duration error, which does not show the expected format.
const DURATION_ERROR_PREFIX: &str = "time: invalid duration";

/// Rewrites an error message for users who do not know Rust.
///
/// Removes OS error numbers and multi-line regex diagrams, and replaces library messages for parse
/// and certificate errors.
pub fn plain(text: &str) -> Cow<'_, str> {
    let mut plain = Cow::Borrowed(text);
    for (original, replacement) in REPLACEMENTS {
        if plain.contains(original) {
            plain = plain.replace(original, replacement).into();
        }
    }
    if plain.contains(CERTIFICATE_ERROR_PREFIX) {
        for (original, replacement) in CERTIFICATE_REASONS {
            plain = plain.replace(original, replacement).into();
        }
    }
    while let Some(start) = plain.find(OS_ERROR_MARKER)
        && let Some(length) = plain[start..].find(')')
    {
        plain.to_mut().replace_range(start..=start + length, "");
    }
    if let Some(start) = plain.find(REGEX_DIAGRAM_START)
        && let Some(length) = plain[start..].find(REGEX_DIAGRAM_END)
    {
        plain.to_mut().replace_range(start..start + length + REGEX_DIAGRAM_END.len(), "");
    }
    plain
}

/// Formats the reason why a flag value was rejected, using [`plain`]. Duration errors are replaced
/// with an example of the format.
pub fn refusal(reason: &(dyn Error + 'static)) -> String {
    let reason = reason.to_string();
    if reason.starts_with(DURATION_ERROR_PREFIX) {
        return "it is not a duration, as in 1m30s".to_owned();
    }
    plain(&reason).into_owned()
}

/// Formats an OS error as Go does, for example `no such file or directory`.
pub fn as_go(error: &io::Error) -> String {
    let text = error.to_string();
    if error.raw_os_error().is_some() { plain(&text).to_lowercase() } else { text }
}

/// Formats `error` and its sources with [`plain`], separated by `: `.
///
/// A source is skipped if the preceding message already contains it, because many libraries include
/// the source in their own message.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut previous = text.clone();
    for cause in iter::successors(error.source(), |&cause| cause.source()) {
        let next = cause.to_string();
        if !previous.contains(&next) {
            text.push_str(": ");
            text.push_str(&next);
        }
        previous = next;
    }
    plain(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{text}")]
    struct Layer {
        text: &'static str,
        source: Option<Box<Layer>>,
    }

    fn layers(texts: &[&'static str]) -> Layer {
        let (text, rest) = texts.split_first().unwrap();
        let source = (!rest.is_empty()).then(|| Box::new(layers(rest)));
        Layer { text, source }
    }

    #[test]
    fn chain_includes_sources() {
        assert_eq!(chain(&layers(&["alone"])), "alone");
        assert_eq!(chain(&layers(&["reading", "opening", "refused"])), "reading: opening: refused");
    }

    #[test]
    fn plain_removes_rust_specific_wording() {
        let missing = || io::Error::from_raw_os_error(2);
        assert_eq!(plain(&format!("a: {}, b", missing())), "a: No such file or directory, b");
        assert_eq!(as_go(&missing()), "no such file or directory");
        assert_eq!(as_go(&io::Error::other("Our own")), "Our own");
        let twice = format!("{}; {}", missing(), missing());
        assert_eq!(plain(&twice), "No such file or directory; No such file or directory");
        let diagram = "-node: regex parse error:\n    a(\n     ^\nerror: unclosed group";
        assert_eq!(plain(diagram), "-node: unclosed group");
        let (number, address) = ("x".parse::<u16>(), "x".parse::<std::net::SocketAddr>());
        assert_eq!(chain(&number.unwrap_err()), "it is not a whole number");
        assert!(chain(&address.unwrap_err()).ends_with("as in 10.0.0.1:80"));
        assert!(matches!(plain("untouched (yes)"), Cow::Borrowed(_)));
    }

    #[test]
    fn chain_skips_repeated_sources() {
        assert_eq!(chain(&layers(&["asking: refused", "refused"])), "asking: refused");
        assert_eq!(chain(&layers(&["a: b: c", "b: c", "c", "d"])), "a: b: c: d");
        assert_eq!(chain(&layers(&["same", "same", "same"])), "same");
    }
}
