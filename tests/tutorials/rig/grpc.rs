//! Both ends of gRPC calls, frame by frame.

use bytes::Bytes;
use h2::{
    RecvStream, SendStream,
    client::{ResponseFuture, SendRequest},
    server::SendResponse,
};
use http::{HeaderMap, Request, Response};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::mpsc::{UnboundedReceiver, UnboundedSender},
    task::JoinSet,
};

pub(crate) const MESSAGE: Bytes = Bytes::from_static(b"\0\0\0\0\x03abc");

pub(crate) type Accepted = (Request<RecvStream>, SendResponse<Bytes>);

/// The client's or the application's end of a call.
pub(crate) struct CallEnd {
    pub(crate) sender: SendStream<Bytes>,
    pub(crate) receiver: RecvStream,
}

impl CallEnd {
    /// Reads `count` bytes.
    pub(crate) async fn read(&mut self, mut count: usize) {
        while count > 0 {
            let data = self.receiver.data().await.unwrap().unwrap();
            self.receiver.flow_control().release_capacity(data.len()).unwrap();
            count -= data.len();
        }
    }
}

/// A client and an application, with proxies between them.
pub(crate) struct Calls {
    pub(crate) url: &'static str,
    pub(crate) client: SendRequest<Bytes>,
    pub(crate) accepted: UnboundedReceiver<Accepted>,
}

impl Calls {
    pub(crate) fn start_request(
        &self,
        headers: &[(&str, &str)],
    ) -> (ResponseFuture, SendStream<Bytes>) {
        let request = Request::post(self.url).header("content-type", "application/grpc");
        let request =
            headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.client.clone().send_request(request.body(()).unwrap(), false).unwrap()
    }

    /// Returns the client's and the application's end of a call whose response has begun.
    pub(crate) async fn open(&mut self) -> (CallEnd, CallEnd) {
        let (response, sender) = self.start_request(&[]);
        let (request, mut responder) = self.accepted.recv().await.unwrap();
        let head = Response::builder().header("content-type", "application/grpc").body(()).unwrap();
        let server = CallEnd {
            sender: responder.send_response(head, false).unwrap(),
            receiver: request.into_body(),
        };
        (CallEnd { sender, receiver: response.await.unwrap().into_body() }, server)
    }
}

/// Serves until it is aborted, which closes its connections.
pub(crate) async fn serve(listener: TcpListener, accepted: UnboundedSender<Accepted>) {
    let mut connections = JoinSet::new();
    while let Ok((socket, _)) = listener.accept().await {
        let accepted = accepted.clone();
        socket.set_nodelay(true).unwrap();
        connections.spawn(async move {
            let mut builder = h2::server::Builder::new();
            builder.initial_connection_window_size(1 << 30).data_frame_budget(usize::MAX);
            let mut connection = builder.handshake(socket).await.unwrap();
            while let Some(Ok(call)) = connection.accept().await {
                accepted.send(call).unwrap();
            }
        });
    }
}

pub(crate) async fn handshake(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> SendRequest<Bytes> {
    let mut builder = h2::client::Builder::new();
    builder.initial_connection_window_size(1 << 30).data_frame_budget(usize::MAX);
    let (client, connection) = builder.handshake(socket).await.unwrap();
    tokio::spawn(connection);
    client
}

pub(crate) async fn connect(port: u16) -> TcpStream {
    let socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    socket.set_nodelay(true).unwrap();
    socket
}

pub(crate) fn status(fields: &HeaderMap) -> &str {
    fields["grpc-status"].to_str().unwrap()
}
