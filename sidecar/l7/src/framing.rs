//! Scans the bytes of HTTP/1 requests before hyper parses them.
//!
//! - A request with both `Content-Length` and `Transfer-Encoding` must be rejected, because two
//!   servers can disagree about where it ends. hyper removes `Content-Length` from it, so the parsed
//!   request does not show the problem.
//! - hyper rejects some characters in the request target that real clients send unescaped. The
//!   scanner masks them, and [`crate::target::unmask_target`] restores them.
//!
//! INVARIANT: the scanner finds the same message boundaries as hyper in every input that hyper
//! accepts. It does not validate requests, because hyper closes the connection after an error.

use std::collections::VecDeque;

use memchr::{memchr, memchr2};

/// Stands for a masked byte. It is valid in a path and in a query, but not in an authority.
pub(crate) const MASK: u8 = b'|';
const CONTENT_LENGTH: &[u8] = b"content-length:";
const TRANSFER_ENCODING: &[u8] = b"transfer-encoding:";

/// Follows the requests that a client sends on one HTTP/1 connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FramingScanner {
    state: State,
    /// The number of complete request heads.
    requests: u64,
    /// The framing that the current request head has declared so far.
    framing: Option<Framing>,
    first_ambiguous_request: Option<u64>,
    /// The positions of requests, each with the original byte of every [`MASK`] in its target.
    masked: VecDeque<(u64, Vec<u8>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Framing {
    Length(u64),
    /// hyper rejects a request whose last transfer coding is not `chunked`.
    Chunked,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// Before a request line, where blank lines are allowed.
    #[default]
    BeforeRequest,
    Method,
    Target,
    /// In the irrelevant rest of the request line or of a header line.
    HeadLine,
    /// At the start of a header line, or of the blank line that ends the head.
    HeaderStart,
    /// In a header name that is `content-length` if these bytes follow.
    LengthName(&'static [u8]),
    /// In a header name that is `transfer-encoding` if these bytes follow.
    EncodingName(&'static [u8]),
    /// In the value of `content-length`, with the number so far.
    LengthValue(Option<u64>),
    /// In a body, with the number of remaining bytes.
    Body(u64),
    /// In the size of a chunk, with the number so far.
    ChunkSize(Option<u64>),
    /// In the rest of the line that declares a chunk of this size.
    ChunkLine(u64),
    /// In a chunk, with the number of remaining bytes including the final CRLF.
    ChunkData(u64),
    /// At the start of a trailer line, or of the blank line that ends the request.
    TrailerStart,
    TrailerLine,
    /// The scanner has found an ambiguous request or input that it does not understand.
    Stopped,
}

impl FramingScanner {
    /// Scans and masks the next bytes of the connection. The input may be split anywhere.
    pub fn feed(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() {
            let (state, consumed) = self.advance(bytes);
            if self.state == State::Target {
                self.mask(&mut bytes[..consumed]);
            }
            self.state = state;
            bytes = &mut bytes[consumed..];
        }
    }

    fn mask(&mut self, target: &mut [u8]) {
        for byte in target {
            if matches!(*byte, b'"' | b'<' | b'>' | b'`' | MASK | 0x80..) {
                let original = std::mem::replace(byte, MASK);
                match self.masked.back_mut() {
                    Some((request, originals)) if *request == self.requests => {
                        originals.push(original)
                    }
                    _ => self.masked.push_back((self.requests, vec![original])),
                }
            }
        }
    }

    /// Returns the masked bytes of the request at `position`. Call this for each request in order.
    pub fn take_masked_bytes(&mut self, position: u64) -> Vec<u8> {
        let masked = self.masked.pop_front_if(|(request, _)| *request == position);
        masked.map(|(_, originals)| originals).unwrap_or_default()
    }

    /// Returns whether the input is exactly `count` complete requests.
    pub(crate) fn has_received_exactly(&self, count: u64) -> bool {
        self.state == State::BeforeRequest && self.requests == count
    }

    /// Returns the position of the first request with both headers, counted from 0.
    ///
    /// The scanner may be ahead of the server, which must still answer the earlier requests.
    pub fn first_ambiguous_request(&self) -> Option<u64> {
        self.first_ambiguous_request
    }

    /// Returns the next state and the number of bytes consumed. `bytes` is not empty.
    fn advance(&mut self, bytes: &[u8]) -> (State, usize) {
        let (state, byte) = (self.state, bytes[0]);
        let skip_line =
            |next: State| memchr(b'\n', bytes).map_or((state, bytes.len()), |end| (next, end + 1));
        let skip_word = |next: State| match memchr2(b' ', b'\n', bytes) {
            None => (state, bytes.len()),
            Some(end) if bytes[end] == b' ' => (next, end + 1),
            Some(end) => (State::HeaderStart, end + 1),
        };
        match state {
            State::BeforeRequest => match byte {
                b'\r' | b'\n' => (state, 1),
                _ if byte.is_ascii_graphic() => (State::Method, 1),
                _ => (State::Stopped, 1),
            },
            State::Method => skip_word(State::Target),
            State::Target => skip_word(State::HeadLine),
            State::HeadLine => skip_line(State::HeaderStart),
            State::HeaderStart => (self.start_header(byte), 1),
            State::LengthName([expected, rest @ ..]) if byte.eq_ignore_ascii_case(expected) => {
                (if rest.is_empty() { self.start_length() } else { State::LengthName(rest) }, 1)
            }
            State::EncodingName([expected, rest @ ..]) if byte.eq_ignore_ascii_case(expected) => {
                (if rest.is_empty() { self.start_encoding() } else { State::EncodingName(rest) }, 1)
            }
            State::LengthName(_) | State::EncodingName(_) => (State::HeadLine, 0),
            State::LengthValue(None) if matches!(byte, b' ' | b'\t') => (state, 1),
            State::LengthValue(Some(length)) if !byte.is_ascii_digit() => {
                self.framing = Some(Framing::Length(length));
                (State::HeadLine, 0)
            }
            State::LengthValue(length) => match append_digit(length, byte, 10) {
                None => (State::Stopped, 1),
                longer => (State::LengthValue(longer), 1),
            },
            State::Body(length) => skip_bytes(bytes, length, State::Body, State::BeforeRequest),
            State::ChunkSize(Some(size)) if !byte.is_ascii_hexdigit() => {
                (State::ChunkLine(size), 0)
            }
            State::ChunkSize(size) => match append_digit(size, byte, 16) {
                None => (State::Stopped, 1),
                longer => (State::ChunkSize(longer), 1),
            },
            State::ChunkLine(0) => skip_line(State::TrailerStart),
            State::ChunkLine(size) => skip_line(State::ChunkData(size.saturating_add(2))),
            State::ChunkData(length) => {
                skip_bytes(bytes, length, State::ChunkData, State::ChunkSize(None))
            }
            State::TrailerStart => match byte {
                b'\r' => (state, 1),
                b'\n' => (State::BeforeRequest, 1),
                _ => (State::TrailerLine, 1),
            },
            State::TrailerLine => skip_line(State::TrailerStart),
            State::Stopped => (state, bytes.len()),
        }
    }

    fn start_header(&mut self, byte: u8) -> State {
        match byte {
            b'\r' => State::HeaderStart,
            b'\n' => self.end_head(),
            b'c' | b'C' => State::LengthName(&CONTENT_LENGTH[1..]),
            b't' | b'T' => State::EncodingName(&TRANSFER_ENCODING[1..]),
            _ if byte.is_ascii_graphic() => State::HeadLine,
            _ => State::Stopped,
        }
    }

    fn start_length(&mut self) -> State {
        match self.framing {
            Some(Framing::Chunked) => self.record_ambiguous_request(),
            _ => State::LengthValue(None),
        }
    }

    fn start_encoding(&mut self) -> State {
        match self.framing.replace(Framing::Chunked) {
            Some(Framing::Length(_)) => self.record_ambiguous_request(),
            _ => State::HeadLine,
        }
    }

    fn record_ambiguous_request(&mut self) -> State {
        self.first_ambiguous_request = Some(self.requests);
        State::Stopped
    }

    fn end_head(&mut self) -> State {
        self.requests += 1;
        match self.framing.take() {
            None | Some(Framing::Length(0)) => State::BeforeRequest,
            Some(Framing::Length(length)) => State::Body(length),
            Some(Framing::Chunked) => State::ChunkSize(None),
        }
    }
}

/// Returns `None` if `byte` is not a digit or the number overflows.
fn append_digit(number: Option<u64>, byte: u8, radix: u32) -> Option<u64> {
    let digit = char::from(byte).to_digit(radix)?;
    number.unwrap_or(0).checked_mul(u64::from(radix))?.checked_add(u64::from(digit))
}

/// Skips up to `length` bytes, and returns the next state and the number of bytes consumed.
fn skip_bytes(
    bytes: &[u8],
    length: u64,
    incomplete: fn(u64) -> State,
    complete: State,
) -> (State, usize) {
    match usize::try_from(length) {
        Ok(length) if length <= bytes.len() => (complete, length),
        _ => (incomplete(length - bytes.len() as u64), bytes.len()),
    }
}

#[cfg(test)]
mod tests;
