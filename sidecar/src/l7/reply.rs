//! The responses that the sidecar makes itself. The statuses are those of Envoy.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::headers::REASON;
use crate::outcome::{Class, Outcome, Side};

/// The characters that gRPC requires to be escaped in `grpc-message`.
const GRPC_MESSAGE_ESCAPES: &AsciiSet = &CONTROLS.add(b'%');

pub(super) fn is_grpc(request_headers: &HeaderMap) -> bool {
    let content_type = request_headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let rest = content_type.and_then(|text| text.strip_prefix(b"application/grpc"));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"+"))
}

fn status_for(class: Class) -> StatusCode {
    match class {
        Class::BadRequest => StatusCode::BAD_REQUEST,
        Class::Denied | Class::JwtRefused | Class::ExternalDenied | Class::Unsupported => {
            StatusCode::FORBIDDEN
        }
        Class::RateLimited => StatusCode::TOO_MANY_REQUESTS,
        Class::RequestTimeout => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Returns the standard response for a failed request. Another service learns the details only if
/// they are about its own request, and not about this service's rules or addresses.
pub(super) fn standard_response(outcome: &Outcome, side: Side) -> Response<Bytes> {
    let shows_reason = side == Side::Outbound
        || matches!(outcome.class, Class::BadRequest | Class::Unsupported | Class::RequestTimeout);
    let reason = outcome.reason.as_deref().filter(|_| shows_reason);
    let text = match side {
        Side::Inbound => "the destination's sidecar",
        Side::Outbound => "the caller's sidecar",
    };
    let text = format!("lictor: {text}: {}\n", reason.unwrap_or(outcome.class.as_str()));
    let mut response = Response::new(Bytes::from(text));
    *response.status_mut() = status_for(outcome.class);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Adds the reason header and the framing. For a gRPC request, moves the status and the body into
/// headers, because gRPC clients expect status 200.
pub(super) fn finish_response(response: &mut Response<Bytes>, class: Class, is_grpc: bool) {
    response.headers_mut().insert(REASON, HeaderValue::from_static(class.as_str()));
    if !is_grpc {
        let length = response.body().len();
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
        return;
    }
    let code: u16 = match response.status().as_u16() {
        400 => 13,
        401 => 16,
        403 => 7,
        404 => 12,
        429 | 502..=504 => 14,
        _ => 2,
    };
    let body = std::mem::take(response.body_mut());
    let message = String::from_utf8_lossy(&body[..body.len().min(1024)]);
    let message = utf8_percent_encode(message.trim(), GRPC_MESSAGE_ESCAPES).to_string();
    *response.status_mut() = StatusCode::OK;
    let headers = response.headers_mut();
    headers.remove(header::CONTENT_LENGTH);
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", code.into());
    if let Ok(message) = HeaderValue::try_from(message) {
        headers.insert("grpc-message", message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denied_caller_does_not_learn_the_rule() {
        let outcome = Outcome::because(Class::Denied, "permission 2 denies it");
        let response = standard_response(&outcome, Side::Inbound);
        assert_eq!(response.status(), 403);
        assert_eq!(response.body(), "lictor: the destination's sidecar: denied\n");
    }

    #[test]
    fn grpc_errors_are_headers() {
        let outcome = Outcome::because(Class::NoEndpoints, "100% gone");
        let mut response = standard_response(&outcome, Side::Outbound);
        finish_response(&mut response, outcome.class, true);
        assert_eq!((response.status().as_u16(), response.body().len()), (200, 0));
        let headers = response.headers();
        assert_eq!(headers["grpc-status"], "14");
        assert_eq!(headers["grpc-message"], "lictor: the caller's sidecar: 100%25 gone");
        assert_eq!(headers[REASON], "no_endpoints");
    }
}
