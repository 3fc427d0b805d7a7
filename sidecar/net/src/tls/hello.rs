//! Reads the server name from a TLS ClientHello, and leaves the bytes in the socket.

use std::{io, net::IpAddr, time::Duration};

use lictor_copy::ServerNameReader;
use rustix::net::{RecvFlags, recv};
use tokio::{io::Interest, net::TcpStream, time::sleep};

/// Maximum size of a ClientHello, including the headers of its records.
pub const MAX_HELLO_BYTES: usize = 16 << 10;
/// Number of peeks without a pause. The largest ClientHello needs 12 segments on Ethernet.
const IMMEDIATE_PEEKS: usize = 16;
/// Pause before each further peek. A peek copies all bytes again, so a client that sends single
/// bytes must not cause one peek for each.
const PEEK_PAUSE: Duration = Duration::from_millis(20);

/// Returns the server name in lower case, or `None` if the ClientHello has none. Consumes no byte.
/// The name may have a port. The caller must apply a timeout.
///
/// # Errors
/// `InvalidData` if the bytes are not a ClientHello of at most [`MAX_HELLO_BYTES`], and
/// `UnexpectedEof` if the client closes the connection first.
pub async fn peek_server_name(stream: &TcpStream) -> io::Result<Option<String>> {
    let mut parser = HelloParser::default();
    let mut peeks = 0;
    loop {
        let is_closed = stream.ready(Interest::READABLE).await?.is_read_closed();
        // `WouldBlock` clears the readiness, so the next iteration waits for new bytes.
        match stream.try_io(Interest::READABLE, || parser.peek(stream)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            result => return result,
        }
        if is_closed {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        peeks += 1;
        if peeks >= IMMEDIATE_PEEKS {
            sleep(PEEK_PAUSE).await;
        }
    }
}

#[derive(Default)]
struct HelloParser {
    reader: ServerNameReader,
    /// Number of the socket's bytes that `reader` has received.
    parsed_bytes: usize,
}

impl HelloParser {
    /// Parses the socket's new bytes. Fails with `WouldBlock` if the ClientHello is incomplete.
    fn peek(&mut self, stream: &TcpStream) -> io::Result<Option<String>> {
        let mut buffer = [0_u8; MAX_HELLO_BYTES];
        let (length, _) = recv(stream, &mut buffer[..], RecvFlags::PEEK)?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let new_bytes = buffer[..length].get(self.parsed_bytes..).unwrap_or_default();
        self.parsed_bytes = length;
        match self
            .reader
            .read(new_bytes, MAX_HELLO_BYTES)
            .map_err(|error| invalid(error.to_owned()))?
        {
            true => {
                let name = self.reader.name().escape_ascii().to_string().to_ascii_lowercase();
                // RFC 6066 forbids IP addresses, and servers ignore them.
                Ok(Some(name).filter(|name| !name.is_empty() && name.parse::<IpAddr>().is_err()))
            }
            false if length == MAX_HELLO_BYTES => {
                Err(invalid(format!("the ClientHello exceeds {MAX_HELLO_BYTES} bytes")))
            }
            false => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
