//! Tells an ordinary HTTP request from other traffic on a port that declares HTTP.

/// The longest registered method is `UPDATEREDIRECTREF`.
const MAX_METHOD_BYTES: usize = 20;
const VERSIONS: [&[u8]; 3] = [b" HTTP/1.1", b" HTTP/1.0", b" HTTP/2.0"];

/// Returns whether the first bytes of a client start a request that the HTTP engine forwards
/// unchanged, or an HTTP/2 connection. Requests to a forward proxy and `CONNECT` do not count.
pub fn starts_request(bytes: &[u8]) -> bool {
    let method_bytes = bytes.iter().take_while(|byte| matches!(byte, b'A'..=b'Z' | b'-')).count();
    let has_version = |end: usize| {
        let line = bytes[..end].trim_ascii_end();
        VERSIONS.iter().any(|version| line.ends_with(version))
    };
    (1..=MAX_METHOD_BYTES).contains(&method_bytes)
        && matches!(bytes[method_bytes..], [b' ', b'/' | b'*', ..])
        && memchr::memchr(b'\n', bytes).is_none_or(has_version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_requests_that_stay_unchanged() {
        for (bytes, expected) in [
            ("GET / HTTP/1.1\r\nHost: a\r\n", true),
            ("M-SEARCH * HTTP/1.0\n", true),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", true),
            ("POST /a-long-target-that-continu", true),
            ("CONNECT db:443 HTTP/1.1\r\n", false),
            ("GET http://web/ HTTP/1.1\r\n", false),
            ("OPTIONS * RTSP/1.0\r\n", false),
            ("GET /key\r\n", false),
            ("\x16\x03\x01", false),
            ("GET", false),
            ("", false),
        ] {
            assert_eq!(starts_request(bytes.as_bytes()), expected, "{bytes:?}");
        }
    }
}
