//! Reads and writes HTTP/1 on a blocking socket. Unlike an HTTP library, it sends malformed
//! messages and shows exactly what arrives.

use std::{
    io::{self, BufRead, BufReader, ErrorKind, Read, Write},
    net::TcpStream,
    time::Duration,
};

/// Maximum wait for data that a test expects.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// A request or a response. Header names are in lower case.
#[derive(Debug, Default)]
pub(super) struct Message {
    pub(super) start_line: String,
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: Vec<u8>,
    pub(super) trailers: Vec<(String, String)>,
}

impl Message {
    /// Returns the value of each header line with this name.
    pub(super) fn header_values(&self, name: &str) -> Vec<&str> {
        let lines = self.headers.iter().filter(|(key, _)| key == name);
        lines.map(|(_, value)| value.as_str()).collect()
    }

    /// Returns the path and query of a request.
    pub(super) fn target(&self) -> &str {
        self.start_line.split(' ').nth(1).unwrap()
    }

    pub(super) fn status(&self) -> u16 {
        self.start_line.split(' ').nth(1).unwrap().parse().unwrap()
    }

    /// Summarizes a response. The result is the body if the status is 200. Otherwise it is the
    /// status, followed by the reason if a sidecar made the response, as in `403 denied`.
    pub(super) fn outcome(&self) -> String {
        match (self.status(), self.header_values("x-lictor-reason").join(",")) {
            (200, _) => String::from_utf8_lossy(&self.body).into_owned(),
            (status, reason) => format!("{status} {reason}").trim_end().to_owned(),
        }
    }
}

/// The client's or the application's end of a connection.
pub(super) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(super) fn new(stream: TcpStream) -> Self {
        stream.set_nodelay(true).unwrap();
        Self(BufReader::new(stream))
    }

    /// Makes reads and writes fail after [`TIMEOUT`].
    pub(super) fn with_timeout(self) -> Self {
        self.0.get_ref().set_read_timeout(Some(TIMEOUT)).unwrap();
        self.0.get_ref().set_write_timeout(Some(TIMEOUT)).unwrap();
        self
    }

    pub(super) fn try_send(&mut self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        self.0.get_mut().write_all(bytes.as_ref())
    }

    #[track_caller]
    pub(super) fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.try_send(bytes).unwrap();
    }

    /// Sends one chunk of a chunked body. An empty chunk ends the body.
    #[track_caller]
    pub(super) fn send_chunk(&mut self, data: &str) {
        self.send(format!("{:x}\r\n{data}\r\n", data.len()));
    }

    /// Sends a request head. `request` is a method and a target, as in `GET /`.
    #[track_caller]
    pub(super) fn send_request_head(&mut self, request: &str, headers: &[&str]) {
        self.send(request_head(request, headers));
    }

    /// Sends a response head with `connection: close`, so that the sidecar does not reuse a
    /// connection that the test is about to drop.
    #[track_caller]
    pub(super) fn send_response_head(&mut self, status: u16, headers: &[&str]) {
        let headers = header_lines(headers);
        self.send(format!("HTTP/1.1 {status} Status\r\nconnection: close\r\n{headers}\r\n"));
    }

    /// Sends a request and reads its response.
    pub(super) fn exchange(
        &mut self,
        request: &str,
        headers: &[&str],
        body: &[u8],
    ) -> io::Result<Message> {
        let length = format!("content-length: {}", body.len());
        let mut headers = headers.to_vec();
        headers.extend((!body.is_empty()).then_some(length.as_str()));
        self.try_send([request_head(request, &headers).as_bytes(), body].concat())?;
        self.read_message()
    }

    /// Reads a line and removes its line ending.
    pub(super) fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        Ok(line.strip_suffix("\r\n").ok_or(ErrorKind::UnexpectedEof)?.to_owned())
    }

    fn read_fields(&mut self) -> io::Result<Vec<(String, String)>> {
        let mut fields = Vec::new();
        loop {
            let line = self.read_line()?;
            if line.is_empty() {
                return Ok(fields);
            }
            let (name, value) = line.split_once(':').ok_or(ErrorKind::InvalidData)?;
            fields.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
    }

    pub(super) fn read_head(&mut self) -> io::Result<Message> {
        let start_line = self.read_line()?;
        Ok(Message { start_line, headers: self.read_fields()?, ..Message::default() })
    }

    /// Reads one chunk of a chunked body. The last chunk is empty, and the trailers follow it.
    pub(super) fn read_chunk(&mut self) -> io::Result<Vec<u8>> {
        let size = usize::from_str_radix(&self.read_line()?, 16).map_err(io::Error::other)?;
        let mut chunk = vec![0; size];
        if size > 0 {
            self.0.read_exact(&mut chunk)?;
            self.read_line()?;
        }
        Ok(chunk)
    }

    /// Reads the rest of the body of `message`. Fails unless the body looks complete.
    pub(super) fn read_body(&mut self, message: &mut Message) -> io::Result<()> {
        let length = message.header_values("content-length").concat().parse::<usize>();
        if message.header_values("transfer-encoding") == ["chunked"] {
            loop {
                let chunk = self.read_chunk()?;
                if chunk.is_empty() {
                    break;
                }
                message.body.extend(chunk);
            }
            message.trailers = self.read_fields()?;
        } else if let Ok(length) = length {
            message.body.resize(length, 0);
            self.0.read_exact(&mut message.body)?;
        } else if message.start_line.starts_with("HTTP/") {
            self.0.read_to_end(&mut message.body)?;
        }
        Ok(())
    }

    pub(super) fn read_message(&mut self) -> io::Result<Message> {
        let mut message = self.read_head()?;
        self.read_body(&mut message)?;
        Ok(message)
    }

    /// Discards the bytes that have arrived, and asserts that more follow.
    #[track_caller]
    pub(super) fn assert_keeps_receiving(&mut self) {
        self.0.get_ref().set_nonblocking(true).unwrap();
        let stopped = io::copy(&mut self.0, &mut io::sink()).map_err(|error| error.kind());
        assert_eq!(stopped, Err(ErrorKind::WouldBlock));
        self.0.get_ref().set_nonblocking(false).unwrap();
        self.0.read_exact(&mut [0]).unwrap();
    }

    /// Asserts that the peer closes or resets the connection before the body of `message` ends.
    #[track_caller]
    pub(super) fn assert_body_is_truncated(&mut self, message: &mut Message) {
        let error = self.read_body(message).err().map(|error| error.kind());
        assert!(
            matches!(error, Some(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)),
            "expected a truncated body, got {error:?} for {message:?}"
        );
    }
}

/// Returns the head of an HTTP/1.1 request. `request` is a method and a target, as in `GET /`.
pub(super) fn request_head(request: &str, headers: &[&str]) -> String {
    format!("{request} HTTP/1.1\r\nhost: shop.test\r\n{}\r\n", header_lines(headers))
}

fn header_lines(headers: &[&str]) -> String {
    headers.iter().flat_map(|header| [*header, "\r\n"]).collect()
}
