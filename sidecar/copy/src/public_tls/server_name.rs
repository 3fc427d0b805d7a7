//! Finds the server name in a TLS ClientHello, and masks the characters that a DNS name cannot have.
//!
//! Proxies that copy `Host` into the server name send a port. Other servers use their default
//! certificate for such a name, but rustls rejects the ClientHello.

use crate::tls::HEADER_BYTES;

const HANDSHAKE_RECORD: u8 = 22;
const CLIENT_HELLO: usize = 1;
const SERVER_NAME_EXTENSION: usize = 0;
const VERSION_AND_RANDOM_BYTES: usize = 34;
/// The length of the list of names, and the type of its first name.
const NAME_LIST_PREFIX_BYTES: usize = 3;
/// rustls rejects longer names.
const MAX_NAME_BYTES: usize = 255;

/// Edits the bytes from a TLS client, which may arrive in pieces of any size.
#[derive(Default)]
pub struct ServerNameMask {
    records: RecordScanner,
    scanner: HelloScanner,
    name: Vec<u8>,
    is_masked: bool,
    /// A HelloRetryRequest causes a second ClientHello.
    is_second_hello: bool,
}

impl ServerNameMask {
    /// Replaces the invalid characters with `_`, and changes nothing else.
    pub fn apply(&mut self, bytes: &mut [u8]) {
        for byte in bytes {
            if self.scanner.field == Field::End {
                if !self.is_masked || self.is_second_hello {
                    return;
                } else if self.scanner.message_bytes_left == Some(0) {
                    (self.scanner, self.is_second_hello) = (HelloScanner::default(), true);
                }
            }
            if !(self.records.advance(*byte) && self.scanner.advance(*byte)) {
                continue;
            }
            if !self.is_second_hello && self.name.len() < MAX_NAME_BYTES {
                self.name.push(*byte);
            }
            if !byte.is_ascii_alphanumeric() && !b"-._".contains(byte) {
                (*byte, self.is_masked) = (b'_', true);
            }
        }
    }

    /// Returns the name that the client has sent, if it was changed.
    pub fn original_name(&self) -> Option<&[u8]> {
        self.is_masked.then_some(&self.name)
    }
}

/// Finds the server name in the first bytes of a TLS client. It checks no version and no other
/// extension, because the server that ends the handshake decides about those.
#[derive(Default)]
pub struct ServerNameReader {
    records: RecordScanner,
    scanner: HelloScanner,
    name: Vec<u8>,
}

impl ServerNameReader {
    /// Takes the client's next bytes, and returns whether its ClientHello is complete.
    ///
    /// # Errors
    /// The bytes are no ClientHello, or it announces more than `max_bytes`.
    pub fn read(&mut self, bytes: &[u8], max_bytes: usize) -> Result<bool, &'static str> {
        for &byte in bytes {
            let is_in_message = self.records.advance(byte);
            let is_other_message =
                self.scanner.field == Field::MessageType && usize::from(byte) != CLIENT_HELLO;
            if self.records.header[0] != HANDSHAKE_RECORD || is_in_message && is_other_message {
                return Err("not a TLS ClientHello");
            }
            if is_in_message && self.scanner.advance(byte) {
                self.name.push(byte);
            }
            match self.scanner.message_bytes_left {
                Some(left) if left > max_bytes => return Err("the ClientHello is too large"),
                Some(0) if matches!(self.scanner.field, Field::Name { .. }) => {
                    return Err("the server name of the ClientHello is incomplete");
                }
                _ if self.name.len() > MAX_NAME_BYTES => return Err("the server name is too long"),
                Some(0) => return Ok(true),
                _ => {}
            }
        }
        Ok(false)
    }

    /// Returns the name as the client has sent it. It is empty if there is none.
    pub fn name(&self) -> &[u8] {
        &self.name
    }
}

/// Follows the records of a connection.
#[derive(Default)]
struct RecordScanner {
    header: [u8; HEADER_BYTES],
    header_bytes: usize,
    record_bytes_left: usize,
}

impl RecordScanner {
    /// Returns whether the byte belongs to a handshake message.
    fn advance(&mut self, byte: u8) -> bool {
        if self.record_bytes_left > 0 {
            self.record_bytes_left -= 1;
            return self.header[0] == HANDSHAKE_RECORD;
        }
        self.header[self.header_bytes] = byte;
        self.header_bytes = (self.header_bytes + 1) % HEADER_BYTES;
        if self.header_bytes == 0 {
            let [.., high, low] = self.header;
            self.record_bytes_left = u16::from_be_bytes([high, low]).into();
        }
        false
    }
}

/// Writes `name` back into a handshake message, if that is a ClientHello.
pub(super) fn restore(message: &mut [u8], name: &[u8]) {
    let mut scanner = HelloScanner::default();
    for (byte, original) in message.iter_mut().filter(|it| scanner.advance(**it)).zip(name) {
        *byte = *original;
    }
}

/// The numbers that lead to the server name (RFC 8446, section 4.1.2).
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Field {
    #[default]
    MessageType,
    MessageLength,
    SessionIdLength,
    CipherSuitesLength,
    CompressionLength,
    ExtensionsLength,
    ExtensionType,
    ExtensionLength {
        is_name: bool,
    },
    NameLength,
    Name {
        bytes: usize,
    },
    End,
}

impl Field {
    fn bytes(self) -> usize {
        match self {
            Self::MessageType | Self::SessionIdLength | Self::CompressionLength => 1,
            Self::MessageLength => 3,
            Self::Name { bytes } => bytes,
            _ => 2,
        }
    }

    /// Returns the distance to the next field, and that field.
    fn next(self, value: usize) -> (usize, Self) {
        match self {
            Self::MessageType if value == CLIENT_HELLO => (0, Self::MessageLength),
            Self::MessageLength => (VERSION_AND_RANDOM_BYTES, Self::SessionIdLength),
            Self::SessionIdLength => (value, Self::CipherSuitesLength),
            Self::CipherSuitesLength => (value, Self::CompressionLength),
            Self::CompressionLength => (value, Self::ExtensionsLength),
            Self::ExtensionsLength => (0, Self::ExtensionType),
            Self::ExtensionType => {
                (0, Self::ExtensionLength { is_name: value == SERVER_NAME_EXTENSION })
            }
            Self::ExtensionLength { is_name: false } => (value, Self::ExtensionType),
            Self::ExtensionLength { is_name: true } => (NAME_LIST_PREFIX_BYTES, Self::NameLength),
            Self::NameLength if value > 0 => (0, Self::Name { bytes: value }),
            _ => (0, Self::End),
        }
    }
}

/// Follows one handshake message, without validating it.
#[derive(Default)]
struct HelloScanner {
    bytes_to_skip: usize,
    field: Field,
    value: usize,
    value_bytes: usize,
    message_bytes_left: Option<usize>,
}

impl HelloScanner {
    /// Takes the message's next byte, and returns whether it belongs to the server name.
    fn advance(&mut self, byte: u8) -> bool {
        match &mut self.message_bytes_left {
            Some(0) => self.field = Field::End,
            Some(left) => *left -= 1,
            None => {}
        }
        if self.bytes_to_skip > 0 {
            self.bytes_to_skip -= 1;
            return false;
        }
        let field = self.field;
        self.value = self.value << 8 | usize::from(byte);
        self.value_bytes += 1;
        if self.value_bytes == field.bytes() {
            if field == Field::MessageLength {
                self.message_bytes_left = Some(self.value);
            }
            (self.bytes_to_skip, self.field) = field.next(self.value);
            (self.value, self.value_bytes) = (0, 0);
        }
        matches!(field, Field::Name { .. })
    }
}
