//! Reads and writes HTTP/1 on a blocking socket. Unlike an HTTP library, it sends malformed
//! messages and shows exactly what arrives.

use std::{
    io::{self, BufRead, BufReader, ErrorKind, Read, Write},
    net::TcpStream,
    time::Duration,
};

/// Maximum wait for data that a test expects.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const DEFAULT_HOST: &str = "shop.test";

/// A request or a response. Header names are in lower case.
#[derive(Debug, Default)]
pub(crate) struct Message {
    pub(crate) start_line: String,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
    pub(crate) trailers: Vec<(String, String)>,
}

impl Message {
    /// Returns the value of each header line with this name.
    pub(crate) fn header_values(&self, name: &str) -> Vec<&str> {
        let lines = self.headers.iter().filter(|(key, _)| key == name);
        lines.map(|(_, value)| value.as_str()).collect()
    }

    /// Returns the path and query of a request.
    pub(crate) fn target(&self) -> &str {
        self.start_line.split(' ').nth(1).unwrap()
    }

    pub(crate) fn status(&self) -> u16 {
        self.start_line.split(' ').nth(1).unwrap().parse().unwrap()
    }

    /// Summarizes a response. The result is the body if the status is 200. Otherwise it is the
    /// status, followed by the reason if a sidecar made the response, as in `403 denied`.
    pub(crate) fn outcome(&self) -> String {
        match (self.status(), self.header_values("x-lictor-reason").join(",")) {
            (200, _) => String::from_utf8_lossy(&self.body).into_owned(),
            (status, reason) => format!("{status} {reason}").trim_end().to_owned(),
        }
    }
}

/// A TCP socket, with or without TLS.
pub(crate) trait Transport: Read + Write + Send {
    fn socket(&self) -> &TcpStream;
}

impl Transport for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

/// The client's or the application's end of a connection.
pub(crate) struct Connection {
    stream: BufReader<Box<dyn Transport>>,
    host: String,
}

impl Connection {
    pub(crate) fn new(stream: impl Transport + 'static) -> Self {
        stream.socket().set_nodelay(true).unwrap();
        let stream: Box<dyn Transport> = Box::new(stream);
        Self { stream: BufReader::new(stream), host: DEFAULT_HOST.to_owned() }
    }

    fn socket(&self) -> &TcpStream {
        self.stream.get_ref().socket()
    }

    /// Sets the `host` header of later requests.
    pub(crate) fn with_host(self, host: &str) -> Self {
        Self { host: host.to_owned(), ..self }
    }

    /// Makes reads and writes fail after [`TIMEOUT`].
    pub(crate) fn with_timeout(self) -> Self {
        self.socket().set_read_timeout(Some(TIMEOUT)).unwrap();
        self.socket().set_write_timeout(Some(TIMEOUT)).unwrap();
        self
    }

    pub(crate) fn try_send(&mut self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes.as_ref())
    }

    #[track_caller]
    pub(crate) fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.try_send(bytes).unwrap();
    }

    /// Sends one chunk of a chunked body. An empty chunk ends the body.
    #[track_caller]
    pub(crate) fn send_chunk(&mut self, data: &str) {
        self.send(format!("{:x}\r\n{data}\r\n", data.len()));
    }

    /// Sends a request head. `request` is a method and a target, as in `GET /`.
    #[track_caller]
    pub(crate) fn send_request_head(&mut self, request: &str, headers: &[&str]) {
        self.send(request_head_for(&self.host, request, headers));
    }

    /// Sends a response head with `connection: close`, so that the sidecar does not reuse a
    /// connection that the test is about to drop.
    #[track_caller]
    pub(crate) fn send_response_head(&mut self, status: u16, headers: &[&str]) {
        let headers = header_lines(headers);
        self.send(format!("HTTP/1.1 {status} Status\r\nconnection: close\r\n{headers}\r\n"));
    }

    /// Sends a request and reads its response.
    pub(crate) fn exchange(
        &mut self,
        request: &str,
        headers: &[&str],
        body: &[u8],
    ) -> io::Result<Message> {
        let length = format!("content-length: {}", body.len());
        let mut headers = headers.to_vec();
        headers.extend((!body.is_empty()).then_some(length.as_str()));
        let head = request_head_for(&self.host, request, &headers);
        self.try_send([head.as_bytes(), body].concat())?;
        self.read_message()
    }

    /// Reads a line and removes its line ending.
    pub(crate) fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.stream.read_line(&mut line)?;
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

    pub(crate) fn read_head(&mut self) -> io::Result<Message> {
        let start_line = self.read_line()?;
        Ok(Message { start_line, headers: self.read_fields()?, ..Message::default() })
    }

    /// Reads one chunk of a chunked body. The last chunk is empty, and the trailers follow it.
    pub(crate) fn read_chunk(&mut self) -> io::Result<Vec<u8>> {
        let size = usize::from_str_radix(&self.read_line()?, 16).map_err(io::Error::other)?;
        let mut chunk = vec![0; size];
        if size > 0 {
            self.stream.read_exact(&mut chunk)?;
            self.read_line()?;
        }
        Ok(chunk)
    }

    /// Reads the rest of the body of `message`. Fails unless the body looks complete.
    pub(crate) fn read_body(&mut self, message: &mut Message) -> io::Result<()> {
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
            self.stream.read_exact(&mut message.body)?;
        } else if message.start_line.starts_with("HTTP/") {
            self.stream.read_to_end(&mut message.body)?;
        }
        Ok(())
    }

    pub(crate) fn read_message(&mut self) -> io::Result<Message> {
        let mut message = self.read_head()?;
        self.read_body(&mut message)?;
        Ok(message)
    }

    /// Discards the bytes that have arrived, and asserts that more follow.
    #[track_caller]
    pub(crate) fn assert_keeps_receiving(&mut self) {
        self.socket().set_nonblocking(true).unwrap();
        let stopped = io::copy(&mut self.stream, &mut io::sink()).map_err(|error| error.kind());
        assert_eq!(stopped, Err(ErrorKind::WouldBlock));
        self.socket().set_nonblocking(false).unwrap();
        self.stream.read_exact(&mut [0]).unwrap();
    }

    /// Asserts that the peer closes or resets the connection before the body of `message` ends.
    #[track_caller]
    pub(crate) fn assert_body_is_truncated(&mut self, message: &mut Message) {
        let error = self.read_body(message).err().map(|error| error.kind());
        assert!(
            matches!(error, Some(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)),
            "expected a truncated body, got {error:?} for {message:?}"
        );
    }
}

/// Returns the head of an HTTP/1.1 request. `request` is a method and a target, as in `GET /`.
pub(crate) fn request_head(request: &str, headers: &[&str]) -> String {
    request_head_for(DEFAULT_HOST, request, headers)
}

fn request_head_for(host: &str, request: &str, headers: &[&str]) -> String {
    format!("{request} HTTP/1.1\r\nhost: {host}\r\n{}\r\n", header_lines(headers))
}

fn header_lines(headers: &[&str]) -> String {
    headers.iter().flat_map(|header| [*header, "\r\n"]).collect()
}
