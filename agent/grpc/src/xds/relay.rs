//! Forwards an xDS stream from a client agent to a server, without decoding its resources.

use futures_util::{StreamExt as _, future::ready, stream};
use http::{
    HeaderValue, Method, Uri,
    header::{CONTENT_TYPE, TE},
};
use http_body_util::{BodyStream, StreamBody};
use lictor_api::mesh::v1::watch_request::Subject;
use tonic::{
    Request, Status,
    body::Body,
    codegen::Service as _,
    metadata::{GRPC_CONTENT_TYPE, MetadataValue},
};

use super::{DELTA_PATH, NODE_KEY, Opening};
use crate::{framing::message_frame, relay::Relay, subject};

pub(super) async fn forward(
    relay: &Relay,
    head: Request<()>,
    body: Body,
) -> Result<http::Response<Body>, Status> {
    let Opening { node, first, rest } = Opening::read(body).await?;
    subject::local_proxy(&relay.agent, Some(&Subject::ProxyId(node.id)))?;
    let (mut metadata, ..) = relay.prepare_forwarded_request(head).into_parts();
    let node_name = MetadataValue::from_bytes(relay.agent.config.load().node_name.as_bytes());
    metadata.insert_bin(NODE_KEY, node_name);
    let messages = stream::once(ready(Ok(first))).chain(rest);
    let frames = messages.map(|message| message_frame(&message?));
    let mut request = http::Request::new(Body::new(StreamBody::new(frames)));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = Uri::from_static(DELTA_PATH);
    *request.headers_mut() = metadata.into_headers();
    request.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    let response = relay.connect().await?.call(request).await;
    let response = response.map_err(|error| Status::unavailable(error.to_string()))?;
    // An error is a response without a body.
    if let Some(status) = Status::from_header_map(response.headers()) {
        return Err(status);
    }
    let shutdown = relay.shutdown.clone().cancelled_owned();
    let until_shutdown = |body| BodyStream::new(body).take_until(shutdown);
    Ok(response.map(|body| Body::new(StreamBody::new(until_shutdown(body)))))
}
