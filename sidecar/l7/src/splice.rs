//! Replaces a part of hyper's HTTP/1 output with text that hyper cannot write.

use std::{
    io,
    task::{Poll, ready},
};

use bytes::{Buf as _, Bytes};

/// A change to the start of the next write.
#[derive(Debug)]
pub(crate) struct Splice {
    replaced: Bytes,
    unsent: Bytes,
    /// Once the write has begun, the number of hyper's bytes that `unsent` stands for.
    consumed: Option<usize>,
}

impl Splice {
    /// The change is dropped if the next write does not start with `replaced`.
    pub(crate) fn new(replaced: Bytes, replacement: Bytes) -> Self {
        Self { replaced, unsent: replacement, consumed: None }
    }

    /// Writes `bytes` with `write`. First applies the change in `slot`, if there is one.
    pub(crate) fn poll_write(
        slot: &mut Option<Self>,
        bytes: &[u8],
        mut write: impl FnMut(&[u8]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        slot.take_if(|splice| !bytes.starts_with(&splice.replaced));
        let Some(splice) = slot else { return write(bytes) };
        // One write for both parts keeps a request's head in one segment.
        let consumed = *splice.consumed.get_or_insert_with(|| {
            splice.unsent = [&splice.unsent, &bytes[splice.replaced.len()..]].concat().into();
            bytes.len()
        });
        while !splice.unsent.is_empty() {
            match ready!(write(&splice.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => splice.unsent.advance(count),
            }
        }
        *slot = None;
        Poll::Ready(Ok(consumed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survives_partial_and_blocked_writes() {
        let mut slot = Some(Splice::new("ab".into(), "xyz".into()));
        let (mut written, mut is_blocked) = (Vec::new(), true);
        let mut write = |bytes: &[u8]| {
            is_blocked = !is_blocked;
            if is_blocked {
                return Poll::Pending;
            }
            written.push(bytes[0]);
            Poll::Ready(Ok(1))
        };
        let mut rest = &b"abcd"[..];
        while !rest.is_empty() {
            if let Poll::Ready(count) = Splice::poll_write(&mut slot, rest, &mut write) {
                rest = &rest[count.unwrap()..];
            }
        }
        assert_eq!(written, b"xyzcd");
    }
}
