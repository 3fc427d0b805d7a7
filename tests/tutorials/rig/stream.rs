//! A request whose response has begun, and has no end.

use super::{
    application::{Application, INTERCEPT},
    client::Client,
    http1::{Connection, Message},
};

pub(crate) struct Stream {
    client: Connection,
    server: Connection,
    response: Message,
}

impl Stream {
    #[track_caller]
    pub(crate) fn start(client: Client, path: &str, application: &Application) -> Self {
        let mut client = client.start_request(&format!("GET {path}"), &[INTERCEPT]);
        let (_, mut server) = application.intercepted_request();
        server.send_response_head(200, &["transfer-encoding: chunked"]);
        let response = client.read_head().unwrap();
        let mut stream = Self { client, server, response };
        stream.assert_continues();
        stream
    }

    #[track_caller]
    pub(crate) fn assert_continues(&mut self) {
        self.server.send_chunk("event");
        assert_eq!(self.client.read_chunk().unwrap(), b"event");
    }

    #[track_caller]
    pub(crate) fn assert_is_cut_off(mut self) {
        self.client.assert_body_is_truncated(&mut self.response);
    }
}
