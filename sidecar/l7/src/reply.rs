//! The responses that the sidecar makes itself. The statuses are those of Envoy.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};

use crate::{grpc, headers::REASON, session::Role};
use lictor_sidecar_base::outcome::{Class, FailureCause, Outcome};

fn status_for(class: Class) -> StatusCode {
    match class {
        Class::BadRequest | Class::Reset => StatusCode::BAD_REQUEST,
        Class::Denied
        | Class::JwtRefused
        | Class::AddressDenied
        | Class::ExternalDenied
        | Class::ExternalFailed
        | Class::Unsupported => StatusCode::FORBIDDEN,
        Class::NoRoute => StatusCode::NOT_FOUND,
        Class::Misdirected => StatusCode::MISDIRECTED_REQUEST,
        Class::InvalidRoute => StatusCode::INTERNAL_SERVER_ERROR,
        Class::RateLimited => StatusCode::TOO_MANY_REQUESTS,
        Class::RequestTimeout => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Describes a failure to the client. Another service, or the client of a gateway, learns the details
/// only if they are about its own request, and not about rules or addresses.
pub(crate) fn describe_failure(outcome: &Outcome, role: Role) -> String {
    let is_about_request = matches!(outcome.class, Class::BadRequest | Class::Unsupported);
    let (text, shows_reason) = match role {
        Role::Caller => ("the caller's sidecar", true),
        // A sidecar or a terminating gateway.
        Role::Destination => {
            ("the destination's proxy", is_about_request || outcome.class == Class::RequestTimeout)
        }
        Role::Gateway => ("the gateway", is_about_request),
    };
    let reason = outcome.reason.as_deref().filter(|_| shows_reason);
    format!("lictor: {text}: {}\n", reason.unwrap_or(outcome.class.as_str()))
}

pub(crate) fn standard_response(outcome: &Outcome, role: Role) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(describe_failure(outcome, role)));
    *response.status_mut() = match outcome.cause {
        FailureCause::BodyTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        _ => status_for(outcome.class),
    };
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Adds the reason header, and the framing or the gRPC status.
pub(crate) fn finish_response(response: &mut Response<Bytes>, class: Class, is_grpc: bool) {
    response.headers_mut().insert(REASON, HeaderValue::from_static(class.as_str()));
    if is_grpc {
        grpc::convert_response(response);
    } else {
        let length = response.body().len();
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denied_caller_does_not_learn_the_rule() {
        let outcome = Outcome::because(Class::Denied, "permission 2 denies it");
        let response = standard_response(&outcome, Role::Destination);
        assert_eq!(response.status(), 403);
        assert_eq!(response.body(), "lictor: the destination's proxy: denied\n");
    }

    #[test]
    fn gateway_client_does_not_learn_addresses() {
        let outcome = Outcome::because(Class::ConnectFailed, "10.0.0.7:21000: refused");
        let response = standard_response(&outcome, Role::Gateway);
        assert_eq!(response.body(), "lictor: the gateway: connect_failed\n");
    }

    #[test]
    fn grpc_errors_are_headers() {
        let outcome = Outcome::because(Class::NoEndpoints, "100% gone");
        let mut response = standard_response(&outcome, Role::Caller);
        finish_response(&mut response, outcome.class, true);
        assert_eq!((response.status().as_u16(), response.body().len()), (200, 0));
        let headers = response.headers();
        assert_eq!(headers["grpc-status"], "14");
        assert_eq!(headers["grpc-message"], "lictor: the caller's sidecar: 100%25 gone");
        assert_eq!(headers[REASON], "no_endpoints");
    }
}
