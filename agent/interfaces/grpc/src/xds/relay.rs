//! Forwards an xDS stream from a client agent to a server, and records its resources.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{ready, select},
    stream,
};
use http::{
    HeaderValue, Method, Uri,
    header::{CONTENT_TYPE, TE},
};
use http_body_util::StreamBody;
use lictor_api::mesh::{
    saved::SERVER_WAIT,
    v1::{WatchRequest, watch_request::Subject},
};
use prost::Message as _;
use tokio::{sync::oneshot, time::timeout};
use tonic::{
    Request, Status,
    body::Body,
    codegen::Service as _,
    metadata::{GRPC_CONTENT_TYPE, MetadataMap, MetadataValue},
};

use super::{DELTA_PATH, NODE_KEY, Opening, Requests, invalid_request, replay};
use crate::{
    ResponseStream,
    framing::{message_frame, response_messages, stream_response},
    recordings::{Recorded, Recorder},
    relay::Relay,
};

pub(super) async fn forward(
    relay: &Relay,
    head: Request<()>,
    Opening { node, first, rest }: Opening,
) -> Result<http::Response<Body>, Status> {
    let (credentials, ..) = relay.prepare_forwarded_request(head).into_parts();
    let mut metadata = credentials.clone();
    let end = relay.add_policy(&mut metadata);
    let watch = WatchRequest { subject: Some(Subject::ProxyId(node.id)), ..<_>::default() };
    let owner = match relay.owner(&credentials, &watch) {
        Ok(owner) => owner,
        Err(unknown) => {
            relay.find_withdrawal(&credentials).await.ok_or(unknown)?;
            let responses =
                open(relay, metadata, stream::once(ready(Ok(first))).chain(rest).boxed()).await?;
            return Ok(stream_response(
                responses.map(|it| it.map(Vec::from)).take_until(end).boxed(),
            ));
        }
    };
    let recorder = relay.may_record(&credentials).then(|| {
        let envoy = relay
            .recordings
            .find(&owner, |it| Box::new(it.envoy.for_next_stream()))
            .unwrap_or_default();
        Arc::new(relay.recordings.start(owner.clone(), Recorded { envoy, ..Recorded::default() }))
    });
    // The other requests stay here until a server accepts the stream, because a replay needs them.
    let (accepted, later) = oneshot::channel();
    let later = later.map(stream::iter).flatten_stream().flatten();
    let (requests, weak) = (
        stream::once(ready(Ok(first.clone()))).chain(later),
        recorder.as_ref().map(Arc::downgrade),
    );
    let requests = requests
        .map(move |it| record_request(weak.as_ref().and_then(|it| it.upgrade()).as_deref(), it?));
    let forget = |status: &Status| relay.forget_if_rejected(&owner, status);
    let mut opening =
        Box::pin(open(relay, metadata, requests.boxed()).map(|it| it.inspect_err(forget)));
    let early = timeout(SERVER_WAIT, &mut opening).await;
    if !matches!(early, Ok(Ok(_)))
        && recorder.is_some()
        && let Some(session) = replay::start(relay, &owner, &first)
    {
        return Ok(stream_response(replay::serve(session, rest)));
    }
    let responses = match early {
        Ok(result) => result?,
        Err(_) => opening.await?,
    };
    drop(accepted.send(rest));
    let end =
        select(end, replay::refresh_proxy_defaults(relay.clone(), credentials.clone()).boxed())
            .map(drop)
            .boxed();
    tokio::join!(
        relay.accept_stream(&owner),
        Box::pin(replay::keep_proxy_defaults(relay, credentials))
    );
    let (relay, owner) = (relay.clone(), owner.clone());
    let responses = responses.map(move |response| {
        let response = response.inspect_err(|status| relay.forget_if_rejected(&owner, status))?;
        if let Some(recorder) = &recorder {
            recorder
                .recorded()
                .envoy
                .record_response(&response)
                .map_err(|it| Status::internal(it.to_string()))?;
            recorder.publish();
        }
        Ok(response.into())
    });
    Ok(stream_response(responses.take_until(end).boxed()))
}

fn record_request(recorder: Option<&Recorder>, bytes: Bytes) -> Result<Bytes, Status> {
    let Some(recorder) = recorder else { return Ok(bytes) };
    let request = lictor_xds::Request::decode(&*bytes).map_err(invalid_request)?;
    Ok([&*bytes, &recorder.recorded().envoy.record_request(request)].concat().into())
}

async fn open(
    relay: &Relay,
    mut metadata: MetadataMap,
    requests: Requests,
) -> Result<ResponseStream<Bytes>, Status> {
    let node_name = MetadataValue::from_bytes(relay.agent.config.load().node_name.as_bytes());
    metadata.insert_bin(NODE_KEY, node_name);
    let frames = requests.map(|message| message_frame(&message?));
    let mut request = http::Request::new(Body::new(StreamBody::new(frames)));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = Uri::from_static(DELTA_PATH);
    *request.headers_mut() = metadata.into_headers();
    request.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    let mut connection = relay.connect().await?;
    // End the stream without an error before its connection expires. Envoy keeps its resources, and
    // opens the next stream.
    let replaced = connection.replaced();
    let response = connection.call(request).await;
    let response = response.map_err(|error| Status::unavailable(error.to_string()))?;
    // An error is a response without a body.
    match Status::from_header_map(response.headers()) {
        Some(status) => Err(status),
        None => Ok(response_messages(response.map(Body::new)).take_until(replaced).boxed()),
    }
}
