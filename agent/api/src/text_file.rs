//! Reads text that users save in files or pipe to stdin, such as tokens, PEM files and JSON.
//!
//! Windows editors add a byte order mark (BOM), and Windows PowerShell redirects output as UTF-16.
//! Line endings are kept, because the parsers of all these formats accept CRLF.
//!
//! INVARIANT: errors never quote the content, which may be a secret. Callers add the file's name.

use std::{fs, io, path::Path};

/// Reads a file and converts it with [`to_utf8`].
pub fn read_bytes(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    fs::read(path).and_then(to_utf8)
}

/// Reads a file and converts it with [`decode`].
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    fs::read(path).and_then(decode)
}

/// Removes a BOM and converts UTF-16 to UTF-8. Other content is not validated, because a PEM file
/// may have comments in any encoding.
pub fn to_utf8(bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    match bytes.as_slice() {
        [0xef, 0xbb, 0xbf, text @ ..] => Ok(text.to_vec()),
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            Err(invalid_text("the text is UTF-32; save it as UTF-8"))
        }
        [0xff, 0xfe, text @ ..] => convert_utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => convert_utf16(text, u16::from_be_bytes),
        // Text has no null bytes, so two padded ASCII characters identify UTF-16 without a BOM.
        [1..=0x7f, 0, 1..=0x7f, 0, ..] => convert_utf16(&bytes, u16::from_le_bytes),
        [0, 1..=0x7f, 0, 1..=0x7f, ..] => convert_utf16(&bytes, u16::from_be_bytes),
        _ => Ok(bytes),
    }
}

/// Converts the content with [`to_utf8`] and validates the result.
///
/// # Errors
/// Names the first line that is not valid UTF-8.
pub fn decode(bytes: Vec<u8>) -> io::Result<String> {
    String::from_utf8(to_utf8(bytes)?).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|byte| *byte == b'\n').count();
        invalid_text(&format!("line {line} is not UTF-8; save the text as UTF-8"))
    })
}

/// Decodes the content of a token file and removes surrounding whitespace. The result may be empty.
///
/// # Errors
/// Fails if the token cannot be sent in an HTTP header.
pub fn decode_token(bytes: Vec<u8>) -> io::Result<String> {
    let text = decode(bytes)?;
    let token = text.trim();
    if token.contains(['\r', '\n']) {
        return Err(invalid_text("it has several lines; keep only the token"));
    }
    if token.contains(char::is_control) || token.contains('\u{feff}') {
        return Err(invalid_text(
            "the token contains a control character or a byte order mark; save it again as UTF-8",
        ));
    }
    Ok(token.to_owned())
}

fn convert_utf16(bytes: &[u8], to_unit: fn([u8; 2]) -> u16) -> io::Result<Vec<u8>> {
    let (pairs, remainder) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(to_unit)).collect();
    match text {
        Ok(text) if remainder.is_empty() => Ok(text.into_bytes()),
        _ => Err(invalid_text("the text is damaged UTF-16; save it as UTF-8")),
    }
}

fn invalid_text(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn decodes_utf8_and_utf16_with_and_without_bom() {
        let expected = "city = Zürich 🏔\r\n";
        for text in [expected.to_owned(), format!("\u{feff}{expected}")] {
            for bytes in [
                utf16(&text, u16::to_le_bytes),
                utf16(&text, u16::to_be_bytes),
                text.clone().into_bytes(),
            ] {
                assert_eq!(decode(bytes).unwrap(), expected);
            }
        }
    }

    #[test]
    fn errors_name_the_encoding() {
        for (bytes, cause) in [
            (b"a\nZ\xfcrich".to_vec(), "line 2 is not UTF-8"),
            (b"\xff\xfea\0b".to_vec(), "damaged UTF-16"),
            (b"\xff\xfe\0\xd8a\0".to_vec(), "damaged UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0".to_vec(), "UTF-32"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn to_utf8_keeps_latin1_comments() {
        assert_eq!(to_utf8(b"# Z\xfcrich".to_vec()).unwrap(), b"# Z\xfcrich");
    }

    #[test]
    fn token_is_trimmed_and_has_one_line() {
        let saved = utf16("\u{feff} secret\r\n", u16::to_le_bytes);
        assert_eq!(decode_token(saved).unwrap(), "secret");
        assert_eq!(decode_token("\u{feff}\r\n".into()).unwrap(), "");
        for text in ["secret\nsecret", "secret\0", "\u{feff}\u{feff}secret"] {
            let error = decode_token(text.into()).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
