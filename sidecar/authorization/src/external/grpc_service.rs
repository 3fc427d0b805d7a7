//! Asks a service that implements Envoy's gRPC authorization API.

use std::{
    collections::BTreeMap,
    iter,
    net::SocketAddr,
    time::{SystemTime, UNIX_EPOCH},
};

use bytes::{BufMut as _, Bytes};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, Version,
    header, request::Parts,
};
use lictor_api::{SpiffeId, mesh::v1};
use lictor_rules::authorization_headers::is_protected;
use lictor_sidecar_net::{fetch::Failure, http_client::ReceivedBody};
use prost::Message;

use super::{
    BodyPrefix, CheckError, Decision, Origin,
    client::ServiceClient,
    final_status,
    headers::{PARTIAL_BODY, identity_header, parse_added_headers},
    http_service::HeaderNames,
    messages::{
        ADD_IF_ABSENT, Address, AttributeContext, CheckRequest, CheckResponse, DeniedHttpResponse,
        HeaderValueOption, HttpRequest, OVERWRITE_IF_EXISTS, OkHttpResponse, Peer,
        RequestAttributes, SocketAddress, Timestamp,
    },
};
use crate::{connector::Connector, query::replace_query_parameter};

const CHECK_PATH: &str = "/envoy.service.auth.v3.Authorization/Check";
/// The compression flag and the length that precede a gRPC message.
const FRAME_HEADER_BYTES: usize = 5;

pub(super) struct GrpcService {
    client: ServiceClient,
    uri: Uri,
    metadata: HeaderMap,
    allowed_headers: HeaderNames,
    sends_raw_body: bool,
}

impl GrpcService {
    pub(super) fn new(
        settings: &v1::ExternalAuthorization,
        connector: &Connector,
    ) -> Result<Self, Failure> {
        let client = ServiceClient::new(settings, connector)?;
        let authority = match settings.authority.as_str() {
            "" => settings.address.as_str(),
            authority => authority,
        };
        let uri = Uri::builder().scheme("http").authority(authority).path_and_query(CHECK_PATH);
        let uri = uri.build().map_err(|_| format!("the authority {authority:?} is invalid"))?;
        let mut metadata = parse_added_headers(&settings.added_headers)?;
        metadata.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        metadata.insert(header::TE, HeaderValue::from_static("trailers"));
        let sends_raw_body = settings.request_body.is_some_and(|body| body.pack_as_bytes);
        let allowed_headers = HeaderNames::compile(&settings.allowed_headers)?;
        Ok(Self { client, uri, metadata, allowed_headers, sends_raw_body })
    }

    /// Checks a request, or a TCP connection if `request` is `None`.
    pub(super) async fn check(
        &self,
        origin: Origin<'_>,
        request: Option<&mut Parts>,
        body: Option<&BodyPrefix>,
    ) -> Result<Decision, CheckError> {
        let head = request.as_deref();
        let response = self.client.send(|| self.build_call(origin, head, body)).await?;
        let answer = self.decode_response(response)?;
        let is_allowed = match answer.status {
            Some(status) => status.code == 0,
            None => answer.denied_response.is_none(),
        };
        if !is_allowed {
            return Ok(Decision::Deny(denial(answer.denied_response.unwrap_or_default())));
        }
        let changes = answer.ok_response.unwrap_or_default();
        if let Some(request) = request {
            change_request(&changes, request).map_err(CheckError::Local)?;
        }
        Ok(Decision::Allow(response_headers(&changes.response_headers_to_add)))
    }

    fn build_call(
        &self,
        origin: Origin<'_>,
        request: Option<&Parts>,
        body: Option<&BodyPrefix>,
    ) -> Result<Request<Bytes>, Failure> {
        let mut http = request
            .map(|request| http_attributes(origin, request, &self.allowed_headers))
            .transpose()?;
        if let (Some(http), Some(body)) = (&mut http, body) {
            http.headers.insert(PARTIAL_BODY.to_owned(), body.is_partial.to_string());
            if self.sends_raw_body {
                http.raw_body = body.data.clone();
            } else {
                http.body = sanitize_utf8(&body.data);
            }
        }
        let mut call = Request::new(encode_frame(&check_request(origin, http))?);
        *call.method_mut() = Method::POST;
        *call.uri_mut() = self.uri.clone();
        *call.headers_mut() = self.metadata.clone();
        Ok(call)
    }

    /// A call counts as a failure of the service only if it has no message. Any part of a message
    /// could belong to a denial.
    fn decode_response(
        &self,
        response: Response<ReceivedBody>,
    ) -> Result<CheckResponse, CheckError> {
        let (head, ReceivedBody { data, trailers, error }) = response.into_parts();
        if head.status != StatusCode::OK {
            let problem = format!("the response has HTTP status {}", head.status);
            // A client controls the size of the call, so it must not gain from exceeding a limit.
            let is_too_large = matches!(head.status.as_u16(), 413 | 431);
            let classify = if is_too_large { CheckError::Local } else { CheckError::Service };
            return Err(classify(problem.into()));
        }
        // A response without a message has its status in the headers.
        let trailers = trailers.as_ref().unwrap_or(&head.headers);
        let status = check_call_status(trailers);
        if data.is_empty() {
            // `RESOURCE_EXHAUSTED` is how gRPC libraries reject an oversized message.
            let is_exhausted = trailers.get("grpc-status").is_some_and(|status| status == "8");
            return Err(match (error, status) {
                (Some(error), _) => self.client.classify(error),
                (None, Err(error)) if is_exhausted => CheckError::Local(error),
                (None, Err(error)) => CheckError::Service(error),
                (None, Ok(())) => CheckError::service("the response has no message"),
            });
        }
        let answer = match error {
            Some(error) => Err(Failure::from(error)),
            None => status.and_then(|()| decode_frame(&data)),
        };
        answer.or_else(|error| {
            let denied_response = Some(recover_denial(&data).ok_or(CheckError::Local(error))?);
            Ok(CheckResponse { denied_response, ..CheckResponse::default() })
        })
    }
}

/// Encodes an uncompressed gRPC message.
pub(super) fn encode_frame(message: &impl Message) -> Result<Bytes, Failure> {
    let length = message.encoded_len();
    let mut frame = Vec::<u8>::with_capacity(FRAME_HEADER_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length)?);
    message.encode(&mut frame)?;
    Ok(frame.into())
}

fn decode_frame(frame: &[u8]) -> Result<CheckResponse, Failure> {
    match frame.split_first_chunk::<FRAME_HEADER_BYTES>() {
        Some((&[0, length @ ..], message))
            if u32::from_be_bytes(length) as usize == message.len() =>
        {
            Ok(CheckResponse::decode(message)?)
        }
        _ => Err("the response is not one uncompressed gRPC message".into()),
    }
}

fn check_call_status(trailers: &HeaderMap) -> Result<(), Failure> {
    match trailers.get("grpc-status") {
        Some(status) if status == "0" => Ok(()),
        Some(status) => Err(format!("the call ended with gRPC status {status:?}").into()),
        None => Err("the response has no gRPC status".into()),
    }
}

/// Returns the readable fields of the denial in a truncated or invalid frame. The status and the
/// headers precede the body, so a redirect still works if its page is too long.
fn recover_denial(frame: &[u8]) -> Option<DeniedHttpResponse> {
    /// Field 2 of `CheckResponse`, with the wire type for length-delimited values.
    const DENIED_RESPONSE_KEY: usize = (2 << 3) | 2;
    let mut rest = frame.strip_prefix(&[0])?.get(FRAME_HEADER_BYTES - 1..)?;
    // Every field of `CheckResponse` is a key, a length and a value. Keys and lengths are varints.
    loop {
        let key = prost::decode_length_delimiter(&mut rest).ok()?;
        let length = prost::decode_length_delimiter(&mut rest).ok()?;
        let (value, following) = rest.split_at(length.min(rest.len()));
        if key == DENIED_RESPONSE_KEY {
            let mut denied = DeniedHttpResponse::default();
            // The fields before an error stay merged.
            drop(denied.merge(value));
            return Some(denied);
        }
        rest = following;
    }
}

/// A protobuf string must be UTF-8. COMPAT: Envoy replaces each invalid byte with `!`.
fn sanitize_utf8(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(iter::repeat_n('!', chunk.invalid().len()));
    }
    text
}

fn check_request(origin: Origin<'_>, http: Option<HttpRequest>) -> CheckRequest {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let time = Some(Timestamp { seconds: now.as_secs(), nanos: now.subsec_nanos() });
    let attributes = AttributeContext {
        source: Some(peer_attributes(origin.ids.map(|[caller, _]| caller), origin.address)),
        destination: Some(peer_attributes(origin.ids.map(|[_, own]| own), origin.local_address)),
        request: http.map(|http| RequestAttributes { time, http: Some(http) }),
    };
    CheckRequest { attributes: Some(attributes) }
}

fn peer_attributes(id: Option<&SpiffeId>, address: SocketAddr) -> Peer {
    let socket_address = Some(SocketAddress {
        address: address.ip().to_canonical().to_string(),
        port_value: address.port().into(),
    });
    Peer {
        address: Some(Address { socket_address }),
        principal: id.map(SpiffeId::to_string).unwrap_or_default(),
    }
}

fn http_attributes(
    origin: Origin<'_>,
    request: &Parts,
    allowed: &HeaderNames,
) -> Result<HttpRequest, Failure> {
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let mut headers = BTreeMap::new();
    for name in
        request.headers.keys().filter(|it| *it == header::HOST || allowed.is_empty_or_contains(it))
    {
        let separator = if name == header::COOKIE { "; " } else { "," };
        let values: Vec<String> = request.headers.get_all(name).iter().map(text).collect();
        headers.insert(name.to_string(), values.join(separator));
    }
    headers.extend(identity_header(origin)?.map(|(name, id)| (name.to_string(), text(&id))));
    headers.remove(PARTIAL_BODY);
    let host = headers.remove("host").unwrap_or_default();
    let method = request.method.to_string();
    let path = request.uri.path_and_query().map_or("/", |target| target.as_str()).to_owned();
    // Only a gateway replaces this header.
    let scheme = request.headers.get("x-forwarded-proto").filter(|_| origin.ids.is_none());
    let scheme = scheme.map_or_else(|| "http".to_owned(), text);
    for (name, value) in
        [(":authority", &host), (":method", &method), (":path", &path), (":scheme", &scheme)]
    {
        headers.insert(name.to_owned(), value.clone());
    }
    let protocol = match request.version {
        Version::HTTP_10 => "HTTP/1.0",
        Version::HTTP_2 => "HTTP/2",
        _ => "HTTP/1.1",
    };
    Ok(HttpRequest {
        id: headers.get("x-request-id").cloned().unwrap_or_default(),
        size: headers.get("content-length").and_then(|size| size.parse().ok()).unwrap_or(-1),
        protocol: protocol.to_owned(),
        method,
        headers,
        path,
        host,
        scheme,
        ..HttpRequest::default()
    })
}

fn change_request(changes: &OkHttpResponse, request: &mut Parts) -> Result<(), Failure> {
    let headers = &mut request.headers;
    for option in &changes.headers {
        let Some((name, value)) = parse_header(option) else { continue };
        match (value, option.append_action) {
            // The client's own value must not pass for the one that the service meant to set.
            (None, _) => drop(headers.remove(name)),
            (Some(value), _) if option.append == Some(true) => {
                headers.append(name, value);
            }
            (_, ADD_IF_ABSENT) if headers.contains_key(&name) => {}
            (_, OVERWRITE_IF_EXISTS) if !headers.contains_key(&name) => {}
            (Some(value), _) => drop(headers.insert(name, value)),
        }
    }
    for name in changes.headers_to_remove.iter().filter_map(|name| changeable_name(name)) {
        headers.remove(name);
    }
    for parameter in &changes.query_parameters_to_set {
        replace_query_parameter(request, &parameter.key, Some(&parameter.value))?;
    }
    for name in &changes.query_parameters_to_remove {
        replace_query_parameter(request, name, None)?;
    }
    Ok(())
}

fn denial(denied: DeniedHttpResponse) -> Response<Bytes> {
    let status = denied.status.and_then(|status| final_status(status.code));
    let mut response = Response::new(Bytes::from(denied.body));
    *response.status_mut() = status.unwrap_or(StatusCode::FORBIDDEN);
    *response.headers_mut() = response_headers(&denied.headers);
    response
}

fn response_headers(options: &[HeaderValueOption]) -> HeaderMap {
    let headers = options.iter().filter_map(parse_header);
    headers.filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Returns `None` if the service may not change the header. The value is `None` if it is invalid.
fn parse_header(option: &HeaderValueOption) -> Option<(HeaderName, Option<HeaderValue>)> {
    let field = option.header.as_ref()?;
    let value = if field.value.is_empty() { &field.raw_value[..] } else { field.value.as_bytes() };
    Some((changeable_name(&field.key)?, HeaderValue::from_bytes(value).ok()))
}

fn changeable_name(name: &str) -> Option<HeaderName> {
    HeaderName::from_bytes(name.as_bytes()).ok().filter(|name| !is_protected(name))
}
