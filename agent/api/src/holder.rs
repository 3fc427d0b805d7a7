//! The IDs by which certificates are revoked.
//!
//! A leaf's serial number contains the ID of its holder, which is a pod or an ACL token. The end of
//! any serial number identifies that one certificate.

use std::time::Duration;

use crate::names::{ANY, fold};
/// COMPAT: released sidecars take a token's ID for that of a pod, and refuse such a caller too.
pub use crate::pod::PodId as HolderId;

/// Metadata of a gRPC error. It says that the proxy's access was withdrawn on purpose.
pub const WITHDRAWN_KEY: &str = "x-lictor-access-withdrawn";
/// Its value if the proxy's certificates are revoked too.
pub const WITHDRAWN_AND_REVOKED: &str = "revoked";
/// How long such a proxy keeps admitting traffic.
pub const GRACE_PERIOD: Duration = Duration::from_secs(30);
/// Callers refuse a revoked proxy, so its health check must fail soon.
const REVOKED_GRACE_PERIOD: Duration = Duration::from_secs(2);
pub const MAILBOX_DOMAIN: &str = "@revocation.invalid";
/// Above this number of revoked peers, Envoy refuses all leaves with a [`directory_name`].
pub const MAX_DIRECTORY_NAMES: usize = 32_768;

/// A pod's UID has its version in these bits, and no UUID has the version 15.
const TOKEN_BITS: u64 = 0xf000;
const MAX_SERIAL_BYTES: usize = 20;

impl HolderId {
    /// A token that is created again with the same accessor ID is another holder.
    pub fn of_token(accessor: &str, create_time: &str) -> Self {
        Self(fnv(accessor.bytes().chain(create_time.bytes())) | TOKEN_BITS)
    }

    pub fn of_certificate(serial: &[u8]) -> Self {
        Self(serial.iter().fold(0, |id, byte| id << 8 | u64::from(*byte)))
    }

    /// Tells a token from a pod.
    pub fn is_token(self) -> bool {
        self.0 & TOKEN_BITS == TOKEN_BITS
    }

    /// Returns the local part of the email address that repeats this ID in a leaf. Envoy can refuse
    /// names, but no part of a serial number. `service` is `*` for the ID of one certificate.
    pub fn mailbox(self, service: &str) -> String {
        match self.is_token() || service == ANY {
            true => format!("{:x}", self.0),
            // A renamed pod loses only its former name.
            false => format!("{:x}-{:x}", self.0, fnv(fold(service).bytes())),
        }
    }
}

/// Returns the grace period for a value of [`WITHDRAWN_KEY`].
pub fn grace_period(value: &[u8]) -> Duration {
    if value == WITHDRAWN_AND_REVOKED.as_bytes() { REVOKED_GRACE_PERIOD } else { GRACE_PERIOD }
}

/// Encodes the name that replaces an email address if the CA restricts those. The name without a
/// [mailbox](HolderId::mailbox) is the prefix of all others.
pub fn directory_name(mailbox: Option<&str>) -> Vec<u8> {
    let unit = yasna::models::ObjectIdentifier::from_slice(&[2, 5, 4, 11]);
    yasna::construct_der(|der| {
        der.write_sequence(|name| {
            for part in [MAILBOX_DOMAIN].into_iter().chain(mailbox) {
                name.next().write_set(|set| {
                    set.next().write_sequence(|attribute| {
                        attribute.next().write_oid(&unit);
                        attribute.next().write_utf8_string(part);
                    });
                });
            }
        });
    })
}

fn fnv(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, it| {
        (hash ^ u64::from(it)).wrapping_mul(0x100_0000_01b3)
    })
}

/// Reads a serial number in hexadecimal, with optional colons.
pub fn parse_serial(text: &str) -> Option<Vec<u8>> {
    let digits = text.trim().chars().filter(|it| *it != ':').take(2 * MAX_SERIAL_BYTES + 1);
    let digits =
        digits.map(|it| it.to_digit(16).map(|it| it as u8)).collect::<Option<Vec<u8>>>()?;
    let bytes = digits.rchunks(2).rev().map(|pair| pair.iter().fold(0, |byte, it| byte << 4 | it));
    Some(Vec::from_iter(bytes)).filter(|it| (1..=MAX_SERIAL_BYTES).contains(&it.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Issued certificates contain these values.
    #[test]
    fn ids_and_mailboxes_are_stable() {
        assert_eq!(HolderId::of_token("foo", "bar").mailbox("web"), "85944171f739f7e8");
        assert_eq!(HolderId(7).mailbox("A"), "7-af63dc4c8601ec8c");
        assert_eq!(HolderId::of_certificate(&[9, 0, 0, 0, 0, 0, 0, 1, 2]).mailbox("*"), "102");
    }

    #[test]
    fn serial_numbers_have_several_spellings() {
        for text in ["01:ab", "01AB\r\n", "1ab"] {
            assert_eq!(parse_serial(text), Some(vec![1, 0xab]), "{text}");
        }
        for text in ["", ":", "0x1", "é", &"1".repeat(41)] {
            assert_eq!(parse_serial(text), None, "{text}");
        }
    }
}
