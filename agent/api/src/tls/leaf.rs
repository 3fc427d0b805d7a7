//! Leaf certificates that Go and OpenSSL accept and webpki does not parse or rejects: X.509
//! version 1 (`openssl x509 -req`), and leaves with `CA:TRUE` (`openssl req -x509`).
//!
//! Such a leaf is rewritten in memory to version 3 and `CA:FALSE`, so that webpki still performs
//! every other check: dates, key usage, names, path building and the constraints of the CAs.
//!
//! INVARIANT: the issuer's signature is verified over the bytes that the peer sent ([`Original`]).
//! Only leaves are upgraded, so a version 1 certificate never acts as an intermediate CA.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_parser::{
    asn1_rs::{Any, FromDer as _},
    oid_registry::OID_X509_EXT_BASIC_CONSTRAINTS,
    parse_x509_certificate,
};

/// The DER tag of an ASN.1 SEQUENCE.
const SEQUENCE: u8 = 0x30;
/// The DER tag of an ASN.1 INTEGER.
const INTEGER: u8 = 0x02;
/// The DER encoding of the version field in an X.509 version 3 certificate. Version 1 certificates
/// have no such field (RFC 5280 section 4.1).
const VERSION_3: [u8; 5] = [0xa0, 3, INTEGER, 1, 2];
/// Byte offset of the `cA` boolean within the basic constraints extension (RFC 5280 section
/// 4.2.1.9).
const CA_FLAG_OFFSET: usize = 4;

/// Returns a version 1 certificate as version 3, and any other certificate unchanged.
pub(super) fn as_version_3<'a>(certificate: &'a CertificateDer<'_>) -> CertificateDer<'a> {
    upgraded(certificate).map_or_else(|| certificate.as_ref().into(), Into::into)
}

/// Returns the form of a leaf that webpki verifies; `None` if the leaf needs no rewriting.
pub(super) fn rewritten(certificate: &[u8]) -> Option<CertificateDer<'static>> {
    upgraded(certificate).or_else(|| without_ca_flag(certificate)).map(Into::into)
}

/// Returns the part of a certificate that its issuer signs (`tbsCertificate`).
pub(super) fn signed_part(certificate: &[u8]) -> Option<&[u8]> {
    let (_, outer) = Any::from_der(certificate).ok()?;
    let (signature, _) = Any::from_der(outer.data).ok()?;
    outer.data.strip_suffix(signature)
}

/// Re-encodes an X.509 version 1 certificate as version 3. Returns `None` for any other input.
fn upgraded(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, outer) = Any::from_der(certificate).ok()?;
    let (signature, signed) = Any::from_der(outer.data).ok()?;
    // The code below writes new SEQUENCE tags, which would hide invalid tags in the original
    // certificate. Check the original tags first.
    let are_sequences = certificate.starts_with(&[SEQUENCE]) && outer.data.starts_with(&[SEQUENCE]);
    if !are_sequences || signed.data.first() != Some(&INTEGER) {
        return None;
    }
    // A version 1 certificate must not have extensions. Converting such a certificate to version 3
    // would make webpki honor them, so do not convert it.
    let (trailing, parsed) = parse_x509_certificate(certificate).ok()?;
    if !trailing.is_empty() || !parsed.extensions().is_empty() {
        return None;
    }
    let signed = sequence(&[&VERSION_3[..], signed.data].concat())?;
    sequence(&[&signed[..], signature].concat())
}

fn without_ca_flag(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let constraints = parsed.get_extension_unique(&OID_X509_EXT_BASIC_CONSTRAINTS).ok()??.value;
    let [SEQUENCE, _, 0x01, 1, 0xff, ..] = constraints else { return None };
    // `constraints` is a slice of `certificate`, so the difference between their pointers is the
    // offset of the extension.
    let start = constraints.as_ptr().addr().checked_sub(certificate.as_ptr().addr())?;
    let mut rewritten = certificate.to_vec();
    *rewritten.get_mut(start + CA_FLAG_OFFSET)? = 0;
    Some(rewritten)
}

/// Encodes a DER sequence; `None` above 64 KiB, which is webpki's limit too.
fn sequence(content: &[u8]) -> Option<Vec<u8>> {
    let header: &[u8] = match u16::try_from(content.len()).ok()?.to_be_bytes() {
        [0, low @ 0..0x80] => &[SEQUENCE, low],
        [0, low] => &[SEQUENCE, 0x81, low],
        [high, low] => &[SEQUENCE, 0x82, high, low],
    };
    Some([header, content].concat())
}

/// Wraps a signature algorithm for certificates that were rewritten in memory for webpki. When
/// webpki asks to verify the rewritten bytes, this wrapper verifies the bytes that the peer sent
/// instead.
#[derive(Debug)]
pub(super) struct Original<'a> {
    pub(super) algorithm: &'a dyn SignatureVerificationAlgorithm,
    /// The [`signed_part`] of each certificate, as rewritten and as sent by the peer.
    pub(super) rewrites: &'a [(&'a [u8], &'a [u8])],
}

impl SignatureVerificationAlgorithm for Original<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let rewrite = self.rewrites.iter().find(|(rewritten, _)| *rewritten == message);
        let message = rewrite.map_or(message, |(_, original)| *original);
        self.algorithm.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
