//! The gRPC statuses that the proxy makes itself.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// The characters that gRPC requires to be escaped in `grpc-message`.
const MESSAGE_ESCAPES: &AsciiSet = &CONTROLS.add(b'%');
const MAX_MESSAGE_BYTES: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Canceled = 1,
    Unknown = 2,
    DeadlineExceeded = 4,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

/// Returns whether a request or a response has gRPC's content type.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let rest = content_type.and_then(|text| text.strip_prefix(b"application/grpc"));
    rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
}

/// Moves the status and the text of a response into gRPC's headers. gRPC clients expect status 200.
pub fn convert_response(response: &mut Response<Bytes>) {
    let status = match response.status().as_u16() {
        400 => Status::Internal,
        401 => Status::Unauthenticated,
        403 => Status::PermissionDenied,
        404 => Status::Unimplemented,
        413 | 414 | 431 => Status::ResourceExhausted,
        429 | 502..=504 => Status::Unavailable,
        _ => Status::Unknown,
    };
    let message = std::mem::take(response.body_mut());
    *response.status_mut() = StatusCode::OK;
    response.headers_mut().remove(header::CONTENT_LENGTH);
    set_content_type(response.headers_mut());
    set_status(response.headers_mut(), status, &message);
}

pub(crate) fn set_content_type(headers: &mut HeaderMap) {
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
}

pub(crate) fn set_status(fields: &mut HeaderMap, status: Status, message: &[u8]) {
    let message = String::from_utf8_lossy(&message[..message.len().min(MAX_MESSAGE_BYTES)]);
    let message = utf8_percent_encode(message.trim(), MESSAGE_ESCAPES).to_string();
    fields.insert("grpc-status", (status as u16).into());
    if let Ok(message) = HeaderValue::try_from(message) {
        fields.insert("grpc-message", message);
    }
}

/// Returns the value of a request's `grpc-timeout` header.
pub(crate) fn request_timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(count.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_timeouts() {
        let parse = |text| {
            let name = header::HeaderName::from_static("grpc-timeout");
            request_timeout(&HeaderMap::from_iter([(name, HeaderValue::from_static(text))]))
        };
        assert_eq!(parse("2M"), Some(Duration::from_secs(120)));
        assert_eq!(parse("1500u"), Some(Duration::from_micros(1500)));
        assert_eq!(["", "S", "5", "-1S", "99999999999H"].map(parse), [None; 5]);
    }
}
