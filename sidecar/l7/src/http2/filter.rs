//! Adapts a peer's HTTP/2 frames to the checks that h2 cannot turn off.
//!
//! - h2 closes a connection after 100 empty DATA frames. They mean nothing, so they are dropped.
//! - h2 resets a request with `%` in its authority, which gRPC clients send on Unix sockets, or with
//!   certain unescaped characters in its path. These values are rewritten.
//!
//! INVARIANT: the filter leaves the size of every entry of the HPACK table unchanged. It forwards
//! all input that it does not understand, so that h2 reports the error.

use std::{
    io, mem,
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use httlib_huffman::{DecoderSpeed, decode};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{hpack::may_have_long_code, path_aliases::PathAliases};
use crate::target::{escape_target, repair_authority};

const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
/// The protocol's default, which this proxy does not raise.
const MAX_FRAME_BYTES: usize = 16 << 10;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// A header block starts with up to two table size updates and five pseudo-headers.
const MAX_LEADING_FIELDS: usize = 7;
/// After this many bytes, the connection's task lets the tasks of its streams run. That bounds the
/// frames that wait in h2.
const MAX_BYTES_PER_TURN: usize = 128 << 10;

/// Follows the frames that a peer sends on one connection.
#[derive(Debug)]
pub struct FrameFilter {
    /// The number of following bytes that need no inspection.
    passing: usize,
    /// The start of a frame whose inspection needs more bytes.
    held: Vec<u8>,
    repairs_requests: bool,
    repairs_paths: bool,
    aliases: Option<Arc<PathAliases>>,
}

impl FrameFilter {
    pub fn for_server_frames() -> Self {
        Self {
            passing: 0,
            held: Vec::new(),
            repairs_requests: false,
            repairs_paths: false,
            aliases: None,
        }
    }

    pub fn for_client_frames(repairs_paths: bool) -> Self {
        Self {
            passing: PREFACE_BYTES,
            held: Vec::new(),
            repairs_requests: true,
            repairs_paths,
            aliases: None,
        }
    }

    /// The caller must resolve the path of each request.
    pub(crate) fn with_aliases(self, aliases: Option<Arc<PathAliases>>) -> Self {
        Self { aliases, ..self }
    }

    /// Returns the bytes that replace `input`, or `None` if it passes unchanged. The input may be
    /// split anywhere.
    pub fn filter(&mut self, input: &[u8]) -> Option<Vec<u8>> {
        if self.held.is_empty() {
            let (output, consumed) = self.filter_frames(input);
            if consumed == input.len() {
                return output;
            }
            self.held = input[consumed..].to_vec();
            return Some(output.unwrap_or_else(|| input[..consumed].to_vec()));
        }
        let mut joined = mem::take(&mut self.held);
        joined.extend_from_slice(input);
        let (output, consumed) = self.filter_frames(&joined);
        if consumed == 0 {
            self.held = joined;
            return Some(Vec::new());
        }
        self.held = joined.split_off(consumed);
        Some(output.unwrap_or(joined))
    }

    /// Returns the number of consumed bytes, and their replacement if they have changed.
    fn filter_frames(&mut self, input: &[u8]) -> (Option<Vec<u8>>, usize) {
        let (mut output, mut copied, mut at) = (None::<Vec<u8>>, 0, 0);
        loop {
            let passed = self.passing.min(input.len() - at);
            (self.passing, at) = (self.passing - passed, at + passed);
            let Some(&[high, middle, low, kind, flags, .., _]) =
                input.get(at..at + FRAME_HEADER_BYTES)
            else {
                break;
            };
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            let end = at + FRAME_HEADER_BYTES + length;
            let is_on_stream = input[at + 5..at + FRAME_HEADER_BYTES] != [0; 4];
            let replacement = match kind {
                DATA if length == 0 && flags == 0 && is_on_stream => Some(Vec::new()),
                HEADERS if self.repairs_requests && length <= MAX_FRAME_BYTES => {
                    let Some(frame) = input.get(at..end) else { break };
                    repair_request(frame, flags, self)
                }
                _ => None,
            };
            let Some(replacement) = replacement else {
                self.passing = end - at;
                continue;
            };
            let output = output.get_or_insert_default();
            output.extend_from_slice(&input[copied..at]);
            output.extend(replacement);
            (copied, at) = (end, end);
        }
        if let Some(output) = &mut output {
            output.extend_from_slice(&input[copied..at]);
        }
        (output, at)
    }
}

/// Returns a HEADERS frame with a repaired authority and path, or `None` if it needs no repair.
fn repair_request(frame: &[u8], flags: u8, filter: &FrameFilter) -> Option<Vec<u8>> {
    let (mut at, mut end) = (FRAME_HEADER_BYTES, frame.len());
    if flags & PADDED != 0 {
        end = end.checked_sub(usize::from(*frame.get(at)?))?;
        at += 1;
    }
    if flags & PRIORITY != 0 {
        at += 5;
    }
    let mut block = HeaderBlock { bytes: &frame[..end], at };
    let (mut output, mut copied) = (Vec::new(), 0);
    for _ in 0..MAX_LEADING_FIELDS {
        let Some(field) = block.repair_field(filter) else { break };
        if let Some((range, value)) = field {
            output.extend_from_slice(&frame[copied..range.start]);
            append_string(&mut output, &value);
            copied = range.end;
        }
    }
    if output.is_empty() {
        return None;
    }
    output.extend_from_slice(&frame[copied..]);
    let length = Some(output.len() - FRAME_HEADER_BYTES).filter(|it| *it <= MAX_FRAME_BYTES)?;
    output[..3].copy_from_slice(&(length as u32).to_be_bytes()[1..]);
    Some(output)
}

/// Reads the fields of an HPACK header block (RFC 7541), without its dynamic table.
struct HeaderBlock<'a> {
    bytes: &'a [u8],
    at: usize,
}

/// The position of an encoded value, and the text that replaces it.
type Repair = (Range<usize>, Vec<u8>);

impl<'a> HeaderBlock<'a> {
    /// Reads one field. Returns `None` if it is incomplete or invalid.
    fn repair_field(&mut self, filter: &FrameFilter) -> Option<Option<Repair>> {
        let (is_added_to_table, index) = match self.bytes.get(self.at)? {
            0x80.. => return self.read_integer(7).map(|_| None),
            0x40.. => (true, self.read_integer(6)?),
            0x20.. => return self.read_integer(5).map(|_| None),
            _ => (false, self.read_integer(4)?),
        };
        let literal_name =
            if index == 0 { decode_string(self.read_string()?)? } else { Vec::new() };
        let start = self.at;
        let value = self.read_string()?;
        let repaired = match (index, literal_name.as_slice()) {
            (1, _) | (_, b":authority") => repair_authority(&decode_string(value)?),
            (4 | 5, _) | (_, b":path") if filter.repairs_paths && may_need_escapes(value) => {
                let path = decode_string(value)?;
                if is_added_to_table {
                    filter.aliases.as_ref().and_then(|it| it.add(&path))
                } else {
                    escape_target(&path)
                }
            }
            _ => None,
        };
        Some(repaired.map(|value| (start..self.at, value)))
    }

    fn read_integer(&mut self, prefix_bits: u32) -> Option<usize> {
        let full = (1 << prefix_bits) - 1;
        let mut value = usize::from(self.read_bytes(1)?[0]) & full;
        if value < full {
            return Some(value);
        }
        for shift in [0, 7, 14] {
            let byte = self.read_bytes(1)?[0];
            value += usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Returns whether the string is Huffman-coded, and its bytes.
    fn read_string(&mut self) -> Option<(bool, &'a [u8])> {
        let is_coded = *self.bytes.get(self.at)? >= 0x80;
        let length = self.read_integer(7)?;
        Some((is_coded, self.read_bytes(length)?))
    }

    fn read_bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        let bytes = self.bytes.get(self.at..self.at + count)?;
        self.at += count;
        Some(bytes)
    }
}

/// Avoids decoding most paths. Every character that needs an escape has a long Huffman code.
fn may_need_escapes((is_coded, path): (bool, &[u8])) -> bool {
    !is_coded || may_have_long_code(path)
}

fn decode_string((is_coded, bytes): (bool, &[u8])) -> Option<Vec<u8>> {
    if !is_coded {
        return Some(bytes.to_vec());
    }
    let mut text = Vec::with_capacity(2 * bytes.len());
    decode(bytes, &mut text, DecoderSpeed::FiveBits).ok()?;
    Some(text)
}

/// Appends a string without Huffman coding.
fn append_string(output: &mut Vec<u8>, text: &[u8]) {
    output.push(text.len().min(0x7f) as u8);
    if let Some(mut rest) = text.len().checked_sub(0x7f) {
        while rest >= 0x80 {
            output.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        output.push(rest as u8);
    }
    output.extend_from_slice(text);
}

/// A socket whose input passes a [`FrameFilter`].
pub(crate) struct FilteredSocket<T> {
    socket: T,
    filter: FrameFilter,
    /// The output of the filter that has not been read yet.
    unread: Bytes,
    bytes_in_turn: usize,
}

impl<T> FilteredSocket<T> {
    pub(super) fn new(socket: T, filter: FrameFilter) -> Self {
        Self { socket, filter, unread: Bytes::new(), bytes_in_turn: 0 }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for FilteredSocket<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        while self.unread.is_empty() {
            let bytes_in_turn = mem::take(&mut self.bytes_in_turn);
            if bytes_in_turn >= MAX_BYTES_PER_TURN {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
            let input = &buffer.filled()[before..];
            self.bytes_in_turn = bytes_in_turn + input.len();
            let replacement = if input.is_empty() { None } else { self.filter.filter(input) };
            let Some(replacement) = replacement else { return Poll::Ready(Ok(())) };
            buffer.set_filled(before);
            self.unread = replacement.into();
        }
        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..count]);
        self.unread.advance(count);
        if self.unread.is_empty() {
            self.unread = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for FilteredSocket<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
