//! Shortcuts for HTTP/2's header compression (RFC 7541).

use http::HeaderMap;

/// Every Huffman code of more than 8 bits starts with this many ones, and has at least 10 bits.
const LONG_CODE_ONES: u32 = 7;

/// Returns false if a Huffman-coded string has no code of more than 8 bits. Such a string has only
/// letters, digits, spaces and `%&*,-./:;=_`.
pub(super) fn may_have_long_code(coded: &[u8]) -> bool {
    let mut run = 0;
    for (at, byte) in coded.iter().enumerate() {
        // The last three bits cannot be among a long code's first seven. They are mostly padding.
        let byte = if at + 1 == coded.len() { byte & !0b111 } else { *byte };
        if run + byte.leading_ones() >= LONG_CODE_ONES {
            return true;
        }
        run = byte.trailing_ones();
    }
    false
}

/// Keeps the values that differ in every request out of the HPACK table. They would evict the
/// entries that repeat, such as the client's certificate. h2 also compares a value with every entry
/// of the same name.
pub(crate) fn exclude_unique_values(headers: &mut HeaderMap) {
    for (name, value) in headers.iter_mut() {
        if matches!(
            name.as_str(),
            "x-request-id"
                | "traceparent"
                | "grpc-timeout"
                | "b3"
                | "x-b3-traceid"
                | "x-b3-spanid"
                | "x-b3-parentspanid"
        ) {
            value.set_sensitive(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    const SHORT_CODES: &[u8] =
        b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789 %&*,-./:;=_";

    fn encode(text: &[u8]) -> Vec<u8> {
        let mut coded = Vec::new();
        httlib_huffman::encode(text, &mut coded).unwrap();
        coded
    }

    proptest! {
        #[test]
        fn finds_every_long_code_at_every_position(
            before in vec(select(SHORT_CODES), 0..9),
            after in vec(select(SHORT_CODES), 0..2),
        ) {
            for byte in (0..=u8::MAX).filter(|byte| !SHORT_CODES.contains(byte)) {
                let text = [&before[..], &[byte], &after].concat();
                prop_assert!(may_have_long_code(&encode(&text)), "{}", text.escape_ascii());
            }
        }
    }

    #[test]
    fn ordinary_paths_have_no_long_code() {
        for path in ["/", "/api/v1/orders/4711", "/shop.Cart/AddItem", "/static/main.css"] {
            assert!(!may_have_long_code(&encode(path.as_bytes())), "{path}");
        }
    }
}
