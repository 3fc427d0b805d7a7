//! The text form of a join token: `lictor-ROLE-ID-DATA`.
//!
//! `DATA` is URL-safe base64 of the secret, the pin and a checksum. The checksum tells a typing
//! mistake from a server of another cluster, before any connection.

use std::{fmt, str::FromStr};

use aws_lc_rs::digest::{Context, SHA256};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};

use crate::{Secret, types::join::JoinRole};

const PREFIX: &str = "lictor-";
const ID_DIGITS: usize = 12;
const CHECKSUM_BYTES: usize = 4;

pub type Digest = [u8; 32];

#[derive(Clone, PartialEq, Eq)]
pub struct JoinCredential {
    pub role: JoinRole,
    /// Public. It names the token in lists and logs.
    pub id: String,
    pub secret: [u8; 16],
    /// See [`pin`].
    pub pin: Digest,
}

/// The messages never quote the text, because most of it may be right.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCredential {
    #[error(
        "this is not a join token, which starts with \"lictor-\"; run 'lictor join-token create' on a server"
    )]
    OtherText,
    #[error("the join token is mistyped or incomplete; copy it again")]
    Damaged,
}

impl JoinCredential {
    /// Takes 48 bits of `id`. Both `id` and `secret` must be random.
    pub fn new(role: JoinRole, id: u64, secret: [u8; 16], pin: Digest) -> Self {
        Self { role, id: format!("{:0ID_DIGITS$x}", id >> 16), secret, pin }
    }

    pub fn to_text(&self) -> Secret {
        let data = [&self.secret[..], &self.pin, &self.checksum()[..CHECKSUM_BYTES]].concat();
        let data = BASE64_URL_SAFE_NO_PAD.encode(data);
        Secret::new(format!("{PREFIX}{}-{}-{data}", self.role, self.id))
    }

    fn checksum(&self) -> Digest {
        sha256(&[self.role.name().as_bytes(), self.id.as_bytes(), &self.secret, &self.pin])
    }

    fn parse(text: &str) -> Option<Self> {
        let (role, rest) = text.split_once('-')?;
        let (id, data) = rest.split_once('-').filter(|(id, _)| is_id(id))?;
        let data = BASE64_URL_SAFE_NO_PAD.decode(data).ok()?;
        let (secret, rest) = data.split_first_chunk()?;
        let (pin, checksum) = rest.split_first_chunk()?;
        let role = JoinRole::from_name(role)?;
        let parsed = Self { role, id: id.to_owned(), secret: *secret, pin: *pin };
        (*checksum == parsed.checksum()[..CHECKSUM_BYTES]).then_some(parsed)
    }
}

impl FromStr for JoinCredential {
    type Err = InvalidCredential;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let rest = text.trim().strip_prefix(PREFIX).ok_or(InvalidCredential::OtherText)?;
        Self::parse(rest).ok_or(InvalidCredential::Damaged)
    }
}

impl fmt::Debug for JoinCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinCredential").field("id", &self.id).finish_non_exhaustive()
    }
}

pub fn is_id(text: &str) -> bool {
    text.len() == ID_DIGITS && text.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
}

/// Returns whether `text` starts like a token, even a damaged one. Such a text must not be printed.
pub fn looks_like_token(text: &str) -> bool {
    let parts = text.trim().strip_prefix(PREFIX).and_then(|rest| rest.split_once('-'));
    parts.is_some_and(|(role, rest)| {
        JoinRole::from_name(role).is_some() && rest.get(..ID_DIGITS).is_some_and(is_id)
    })
}

/// Identifies the servers of one datacenter by the CA that issues their certificates, and by their
/// name. The name excludes client agents and other datacenters under the same CA.
pub fn pin(ca_der: &[u8], server_name: &str) -> Digest {
    sha256(&[&sha256(&[ca_der]), server_name.as_bytes()])
}

/// Returns the hash under which the servers store a secret.
pub fn secret_hash(secret: &[u8]) -> Digest {
    sha256(&[secret])
}

fn sha256(parts: &[&[u8]]) -> Digest {
    let (mut context, mut digest) = (Context::new(&SHA256), Digest::default());
    for part in parts {
        context.update(part);
    }
    digest.copy_from_slice(context.finish().as_ref());
    digest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credential() -> JoinCredential {
        JoinCredential::new(JoinRole::Client, 0xab << 16, [0xfb; 16], pin(b"ca", "server.a.b"))
    }

    #[test]
    fn text_parses_to_the_same_credential() {
        let text = credential().to_text();
        assert!(text.expose().starts_with("lictor-client-0000000000ab-"));
        assert_eq!(format!(" {}\r\n", text.expose()).parse(), Ok(credential()));
        assert!(looks_like_token(&text.expose()[..40]));
        assert!(!looks_like_token("lictor-server-1.example.com"));
    }

    #[test]
    fn every_changed_or_missing_character_is_detected() {
        let text = credential().to_text().expose().to_owned();
        for at in PREFIX.len()..text.len() {
            let other = if &text[at..=at] == "a" { "b" } else { "a" };
            for replacement in [other, ""] {
                let changed = [&text[..at], replacement, &text[at + 1..]].concat();
                assert_eq!(changed.parse::<JoinCredential>(), Err(InvalidCredential::Damaged));
            }
        }
        let promoted = text.replace("client", "server");
        assert_eq!(promoted.parse::<JoinCredential>(), Err(InvalidCredential::Damaged));
        assert_eq!("".parse::<JoinCredential>(), Err(InvalidCredential::OtherText));
    }
}
