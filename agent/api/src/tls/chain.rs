//! Chain verification with URI name constraints (RFC 5280 section 4.2.1.10).
//!
//! webpki rejects every URI below a CA with such a constraint, and all mesh certificates have a
//! URI. A rejected chain is therefore verified again with masked constraints: in memory, their type
//! changes from URI to registered ID. webpki then performs all other checks, and [`check_path`]
//! enforces the masked constraints on each path that webpki finds.
//!
//! INVARIANT: constraints are read from the masked bytes that webpki verified. A peer that sends an
//! already masked certificate thus cannot avoid them.

use std::net::Ipv4Addr;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, Error, KeyUsage, VerifiedPath};
use x509_parser::{
    asn1_rs::{Any, FromDer as _},
    oid_registry::OID_X509_EXT_NAME_CONSTRAINTS,
    parse_x509_certificate,
};

use super::leaf::{self, Original};

/// DER tags of the two lists in the extension.
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
/// DER tags of a constraint's name type.
const URI: u8 = 0x86;
const REGISTERED_ID: u8 = 0x88;

/// One entry of a name constraints extension.
struct Constraint<'a> {
    /// [`PERMITTED`] or [`EXCLUDED`].
    list: u8,
    /// The encoded name, which starts with its type.
    encoded: &'a [u8],
    name: &'a [u8],
}

impl Constraint<'_> {
    fn has_type(&self, tag: u8) -> bool {
        self.encoded.first() == Some(&tag)
    }
}

/// Verifies that `leaf` chains to one of `anchors` and satisfies all name constraints on the way.
pub fn verify_chain(
    leaf: &EndEntityCert<'_>,
    intermediates: &[CertificateDer<'_>],
    anchors: &[TrustAnchor<'_>],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    usage: KeyUsage,
    now: UnixTime,
) -> Result<(), Error> {
    let verified =
        leaf.verify_for_usage(algorithms, anchors, intermediates, now, usage, None, None);
    let Err(error) = verified else { return Ok(()) };
    let masked_anchors: Vec<_> = anchors.iter().map(mask_anchor).collect();
    let masked: Vec<_> = intermediates.iter().map(mask_certificate).collect();
    let rewrites: Vec<(&[u8], &[u8])> = masked
        .iter()
        .zip(intermediates)
        .filter_map(|(masked, sent)| leaf::signed_part(masked).zip(leaf::signed_part(sent)))
        .filter(|(masked, sent)| masked != sent)
        .collect();
    if rewrites.is_empty() && masked_anchors.as_slice() == anchors {
        return Err(error);
    }
    let all: Vec<_> =
        algorithms.iter().map(|&algorithm| Original { algorithm, rewrites: &rewrites }).collect();
    let all: Vec<_> = all.iter().map(|it| it as &dyn SignatureVerificationAlgorithm).collect();
    leaf.verify_for_usage(&all, &masked_anchors, &masked, now, usage, None, Some(&check_path))?;
    Ok(())
}

/// Returns whether the name constraints of a CA certificate allow `uri`.
pub fn permits_uri(certificate: &[u8], uri: &str) -> bool {
    let constraints = extension_content(certificate).and_then(parse_constraints);
    constraints.is_some_and(|constraints| allows(&constraints, URI, uri))
}

/// Checks the URIs of each certificate against the masked constraints of all CAs above it.
fn check_path(path: &VerifiedPath<'_>) -> Result<(), Error> {
    let check = |extension: &[u8], uris: &[&str]| -> Result<(), Error> {
        let constraints = parse_constraints(extension).ok_or(Error::BadDer)?;
        let is_allowed = uris.iter().all(|uri| allows(&constraints, REGISTERED_ID, uri));
        if is_allowed { Ok(()) } else { Err(Error::NameConstraintViolation) }
    };
    let mut uris: Vec<&str> = path.end_entity().valid_uri_names().collect();
    for issuer in path.intermediate_certificates() {
        check(extension_content(&issuer.der()).ok_or(Error::BadDer)?, &uris)?;
        uris.extend(issuer.valid_uri_names());
    }
    check(path.anchor().name_constraints.as_deref().unwrap_or_default(), &uris)
}

/// Checks `uri` against the constraints of type `tag`.
///
/// Without a leading period, a constraint names one host in RFC 5280 and OpenSSL, but also its
/// subdomains in Go. Each list gets the stricter meaning.
fn allows(constraints: &[Constraint<'_>], tag: u8, uri: &str) -> bool {
    let names = |list: u8| -> Vec<Vec<u8>> {
        let listed = constraints.iter().filter(|it| it.list == list && it.has_type(tag));
        listed.map(|it| it.name.to_ascii_lowercase()).collect()
    };
    let (permitted, excluded) = (names(PERMITTED), names(EXCLUDED));
    if permitted.is_empty() && excluded.is_empty() {
        return true;
    }
    let Some(host) = host_name(uri) else { return false };
    let host = host.as_bytes();
    let matches = |name: &[u8]| host == name || (name.starts_with(b".") && host.ends_with(name));
    let is_below = |name: &[u8]| host.strip_suffix(name).is_some_and(|rest| rest.ends_with(b"."));
    (permitted.is_empty() || permitted.iter().any(|name| matches(name)))
        && !excluded.iter().any(|name| name.is_empty() || matches(name) || is_below(name))
}

/// Returns the host in lowercase, if the URI's authority is only a domain name. Other forms could
/// disguise an excluded host.
fn host_name(uri: &str) -> Option<String> {
    let (_scheme, rest) = uri.split_once(':')?;
    let host = rest.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let is_label = |label: &str| {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        !label.is_empty() && label.bytes().all(is_legal)
    };
    let is_domain = host.split('.').all(is_label) && host.parse::<Ipv4Addr>().is_err();
    is_domain.then(|| host.to_ascii_lowercase())
}

fn mask_anchor<'a>(anchor: &TrustAnchor<'a>) -> TrustAnchor<'a> {
    let mut anchor = anchor.clone();
    if let Some(masked) = anchor.name_constraints.as_deref().and_then(|der| mask(der, der)) {
        anchor.name_constraints = Some(masked.into());
    }
    anchor
}

fn mask_certificate<'a>(certificate: &CertificateDer<'a>) -> CertificateDer<'a> {
    let masked = extension_content(certificate).and_then(|content| mask(certificate, content));
    masked.map_or_else(|| certificate.clone(), CertificateDer::from)
}

/// Copies `der` and masks the URI constraints in `extension`, which is a slice of `der`.
///
/// Returns `None` if a real registered ID would be mistaken for a URI constraint. webpki then keeps
/// rejecting all URIs.
fn mask(der: &[u8], extension: &[u8]) -> Option<Vec<u8>> {
    let constraints = parse_constraints(extension)?;
    if constraints.iter().any(|it| it.has_type(REGISTERED_ID)) {
        return None;
    }
    let mut masked = der.to_vec();
    for constraint in constraints.iter().filter(|it| it.has_type(URI)) {
        let offset = constraint.encoded.as_ptr().addr().checked_sub(der.as_ptr().addr())?;
        *masked.get_mut(offset)? = REGISTERED_ID;
    }
    Some(masked)
}

/// Returns the lists of a certificate's name constraints extension, or an empty slice if it has
/// none. Returns `None` if the certificate is malformed.
fn extension_content(certificate: &[u8]) -> Option<&[u8]> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    match parsed.get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS).ok()? {
        Some(extension) => Some(Any::from_der(extension.value).ok()?.1.data),
        None => Some(&[]),
    }
}

fn parse_constraints(mut extension: &[u8]) -> Option<Vec<Constraint<'_>>> {
    let mut constraints = Vec::new();
    while let Some(&list) = extension.first() {
        let (next_list, subtrees) = Any::from_der(extension).ok()?;
        let mut subtrees = matches!(list, PERMITTED | EXCLUDED).then_some(subtrees.data)?;
        while !subtrees.is_empty() {
            let (next_subtree, subtree) = Any::from_der(subtrees).ok()?;
            let (_, name) = Any::from_der(subtree.data).ok()?;
            constraints.push(Constraint { list, encoded: subtree.data, name: name.data });
            subtrees = next_subtree;
        }
        extension = next_list;
    }
    Some(constraints)
}

#[cfg(test)]
mod tests;
