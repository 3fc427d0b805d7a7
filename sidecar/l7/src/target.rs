//! Handles the request targets that real clients send, but that the `http` crate rejects.
//!
//! Such a target gets percent escapes, so rules see a valid URI. Toward an HTTP/1 destination, the
//! query is sent as the client wrote it.

use bytes::Bytes;
use http::{
    Request,
    request::Parts,
    uri::{Authority, PathAndQuery},
};
use percent_encoding::percent_encode_byte;

use crate::{framing::MASK, splice::Splice};

/// The extension of a request whose query has got escapes.
#[derive(Debug, Clone)]
pub(crate) struct OriginalQuery {
    escaped: String,
    original: Bytes,
}

/// Escapes the characters that the `http` crate rejects. Returns `None` if there are none.
pub(crate) fn escape_target(target: &[u8]) -> Option<Vec<u8>> {
    let query_start = memchr::memchr(b'?', target).unwrap_or(target.len());
    let is_utf8 = str::from_utf8(target).is_ok();
    let is_rejected = |(at, byte): (usize, &u8)| match byte {
        b'<' | b'>' => true,
        b'`' => at < query_start,
        b'"' => at > query_start,
        _ => !is_utf8 && !byte.is_ascii(),
    };
    if !target.iter().enumerate().any(is_rejected) {
        return None;
    }
    let mut escaped = Vec::with_capacity(target.len() + 16);
    for (at, byte) in target.iter().enumerate() {
        if is_rejected((at, byte)) {
            escaped.extend_from_slice(percent_encode_byte(*byte).as_bytes());
        } else {
            escaped.push(*byte);
        }
    }
    Some(escaped)
}

/// Replaces each `%` in a host name with `-`, which keeps the length. Returns `None` if the
/// authority needs no repair.
pub(crate) fn repair_authority(authority: &[u8]) -> Option<Vec<u8>> {
    let is_rejected = authority.contains(&b'%') && Authority::try_from(authority).is_err();
    is_rejected.then(|| authority.iter().map(|it| if *it == b'%' { b'-' } else { *it }).collect())
}

/// Restores the bytes that [`crate::framing::FramingScanner`] has masked in a request's target.
/// Returns `None` if the result is not a valid target.
pub fn unmask_target(head: &mut Parts, masked: &[u8]) -> Option<()> {
    let mut masked = masked.iter().copied();
    let restore = |byte| if byte == MASK { masked.next() } else { Some(byte) };
    let original: Vec<u8> =
        head.uri.path_and_query()?.as_str().bytes().map(restore).collect::<Option<_>>()?;
    let escaped = escape_target(&original);
    head.uri = PathAndQuery::try_from(escaped.as_deref().unwrap_or(&original)).ok()?.into();
    let query = original.splitn(2, |byte| *byte == b'?').nth(1);
    if let Some((original, escaped)) = query.zip(head.uri.query())
        && original != escaped.as_bytes()
    {
        let (escaped, original) = (escaped.to_owned(), Bytes::copy_from_slice(original));
        head.extensions.insert(OriginalQuery { escaped, original });
    }
    Some(())
}

/// Returns the change that restores the original query in an HTTP/1 request line. A query that has
/// been edited keeps its escapes.
pub(crate) fn restore_query<B>(request: &Request<B>) -> Option<Splice> {
    let OriginalQuery { escaped, original } = request.extensions().get()?;
    request.uri().query().filter(|query| query == escaped)?;
    let start = format!("{} {}?", request.method(), request.uri().path());
    let line = |query: &[u8]| Bytes::from([start.as_bytes(), query, b" "].concat());
    Some(Splice::new(line(escaped.as_bytes()), line(original)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::framing::FramingScanner;

    fn parse(target: &[u8]) -> Request<()> {
        let mut line = [b"GET ", target, b" HTTP/1.1\r\n"].concat();
        let mut scanner = FramingScanner::default();
        scanner.feed(&mut line);
        let request = Request::get(&line[4..4 + target.len()]).body(()).expect("a valid target");
        let mut head = request.into_parts().0;
        unmask_target(&mut head, &scanner.take_masked_bytes(0)).expect("a valid target");
        Request::from_parts(head, ())
    }

    #[test]
    fn escapes_only_rejected_characters() {
        for (target, expected, is_query_changed) in [
            (&br#"/a"|?b={"c":"<|`>"}"#[..], r#"/a"|?b={%22c%22:%22%3C|`%3E%22}"#, true),
            (b"/<`?a#<", "/%3C%60?a", false),
            ("/é?é".as_bytes(), "/é?é", false),
            (b"/?\xe9", "/?%E9", true),
        ] {
            let request = parse(target);
            assert_eq!(request.uri().to_string(), expected);
            assert_eq!(restore_query(&request).is_some(), is_query_changed, "{expected}");
        }
    }

    #[test]
    fn edited_query_is_not_restored() {
        let mut request = parse(b"/?token=1&a=<");
        *request.uri_mut() = http::Uri::from_static("/?a=%3C");
        assert!(restore_query(&request).is_none());
    }
}
