//! Routes the calls of `lictor.mesh.v1.Mesh` on a server, and frames the responses of `Watch`.
//!
//! The generated server cannot send responses that are already encoded. It would also keep a buffer
//! as large as the first snapshot until a stream ends.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{BufMut as _, Bytes};
use futures_util::{StreamExt as _, future::BoxFuture, stream};
use http::{HeaderMap, header::CONTENT_TYPE};
use http_body_util::StreamBody;
use hyper::body::Frame;
use lictor_api::{
    mesh::v1::{WatchRequest, WatchResponse, mesh_server::SERVICE_NAME},
    traffic::SmallBufferCodec,
};
use lictor_mesh::stream::EncodedWatchResponse;
use prost::Message;
use tonic::{
    Request, Status, Streaming,
    body::Body,
    codec::Codec as _,
    codegen::Service,
    metadata::GRPC_CONTENT_TYPE,
    server::{Grpc, NamedService, UnaryService},
};

use super::{MAX_CONFIGURATION_BYTES, ResponseFuture, ResponseStream, mesh::Mesh};

/// Size of the compression flag and the length that precede a gRPC message.
const PREFIX_BYTES: usize = 5;

type Updates = ResponseStream<EncodedWatchResponse>;
type HttpFuture = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;
type FrameResult = Result<Frame<Bytes>, Status>;

#[derive(Clone)]
pub(super) struct MeshService(Arc<Mesh>);

impl MeshService {
    pub(super) fn new(mesh: Mesh) -> Self {
        Self(Arc::new(mesh))
    }
}

impl NamedService for MeshService {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<http::Request<Body>> for MeshService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = HttpFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let mesh = self.0.clone();
        match request.uri().path() {
            "/lictor.mesh.v1.Mesh/Watch" => Box::pin(serve_watch(mesh, request)),
            "/lictor.mesh.v1.Mesh/Sign" => Unary { mesh, handle: Mesh::handle_sign }.serve(request),
            "/lictor.mesh.v1.Mesh/Report" => {
                Unary { mesh, handle: Mesh::handle_report }.serve(request)
            }
            _ => Box::pin(std::future::ready(Ok(Status::unimplemented("").into_http()))),
        }
    }
}

/// A method with one request and one response.
struct Unary<In, Out> {
    mesh: Arc<Mesh>,
    handle: fn(&Mesh, Request<In>) -> ResponseFuture<'_, Out>,
}

impl<In: Message + Default + 'static, Out: Message + 'static> Unary<In, Out> {
    fn serve(self, request: http::Request<Body>) -> HttpFuture {
        let grpc = Grpc::new(SmallBufferCodec::<Out, In>::default());
        let mut grpc = grpc.max_decoding_message_size(MAX_CONFIGURATION_BYTES);
        Box::pin(async move { Ok(grpc.unary(self, request).await) })
    }
}

impl<In: Send + 'static, Out: 'static> UnaryService<In> for Unary<In, Out> {
    type Response = Out;
    type Future = ResponseFuture<'static, Out>;

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let (mesh, handle) = (self.mesh.clone(), self.handle);
        Box::pin(async move { handle(&mesh, request).await })
    }
}

async fn serve_watch(
    mesh: Arc<Mesh>,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Infallible> {
    let request = match read_request(request).await {
        Ok(request) => request,
        Err(status) => return Ok(status.into_http()),
    };
    Ok(match mesh.handle_watch(request).await {
        Ok(updates) => stream_response(updates.into_inner()),
        Err(status) => status.into_http(),
    })
}

async fn read_request(request: http::Request<Body>) -> Result<Request<WatchRequest>, Status> {
    let (head, body) = request.into_parts();
    let decoder = SmallBufferCodec::<WatchResponse, WatchRequest>::default().decoder();
    let mut messages = Streaming::new_request(decoder, body, None, Some(MAX_CONFIGURATION_BYTES));
    let message = messages.message().await?;
    let message = message.ok_or_else(|| Status::internal("the request has no message"))?;
    if messages.message().await?.is_some() {
        return Err(Status::internal("the request has more than one message"));
    }
    Ok(Request::from_http(http::Request::from_parts(head, message)))
}

fn stream_response(updates: Updates) -> http::Response<Body> {
    let frames = stream::unfold(Some(updates), next_frame);
    let mut response = http::Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// Returns the next message, or the trailers that end the stream.
async fn next_frame(updates: Option<Updates>) -> Option<(FrameResult, Option<Updates>)> {
    let mut updates = updates?;
    let update = updates.next().await.unwrap_or_else(|| Err(Status::ok("")));
    Some(match update.and_then(|update| message_frame(&update)) {
        Ok(frame) => (Ok(frame), Some(updates)),
        Err(status) => {
            let mut trailers = HeaderMap::new();
            (status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)), None)
        }
    })
}

fn message_frame(update: &EncodedWatchResponse) -> FrameResult {
    let size = update.0.len();
    let length = u32::try_from(size).map_err(|_| {
        Status::resource_exhausted(format!("an update of {size} bytes exceeds 4 GiB"))
    })?;
    let mut bytes: Vec<u8> = Vec::with_capacity(PREFIX_BYTES + size);
    bytes.put_u8(0);
    bytes.put_u32(length);
    bytes.put_slice(&update.0);
    Ok(Frame::data(Bytes::from(bytes)))
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt as _, Full};
    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn stream_keeps_no_sent_message_and_ends_with_its_status() {
        for (error, code) in [(None, Code::Ok), (Some(Status::unavailable("")), Code::Unavailable)]
        {
            let first = Ok(EncodedWatchResponse(vec![7, 8]));
            let updates = stream::iter([first].into_iter().chain(error.map(Err)));
            let mut body = stream_response(updates.boxed()).into_body();
            let message = body.frame().await.unwrap().unwrap().into_data().unwrap();
            assert_eq!(message.to_vec(), [0, 0, 0, 0, 2, 7, 8]);
            assert!(message.is_unique(), "the stream shares the message's buffer");
            let trailers = body.frame().await.unwrap().unwrap().into_trailers().unwrap();
            assert_eq!(Status::from_header_map(&trailers).unwrap().code(), code);
        }
    }

    #[tokio::test]
    async fn request_needs_one_message_within_the_size_limit() {
        let cases = [
            (vec![0_u8; PREFIX_BYTES], None),
            (Vec::new(), Some(Code::Internal)),
            (vec![0; 2 * PREFIX_BYTES], Some(Code::Internal)),
            (vec![0, 1, 0, 0, 0], Some(Code::OutOfRange)),
        ];
        for (bytes, expected) in cases {
            let request = http::Request::new(Body::new(Full::new(Bytes::from(bytes))));
            assert_eq!(read_request(request).await.err().map(|status| status.code()), expected);
        }
    }
}
