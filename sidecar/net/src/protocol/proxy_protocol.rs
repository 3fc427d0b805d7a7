//! Reads the header of the PROXY protocol, with which a load balancer names its client.

use std::{io, net::SocketAddr};

use ppp::{v1, v2};
use tokio::{io::AsyncReadExt as _, net::TcpStream};

/// The length of `PROXY UNKNOWN\r\n`. No header is shorter.
const MIN_HEADER_BYTES: usize = 15;
const TEXT_PREFIX: &[u8] = b"PROXY ";
const MAX_TEXT_HEADER_BYTES: usize = 107;
/// The part of a binary header that ends with the length of the rest.
const BINARY_START_BYTES: usize = 16;
/// Load balancers add at most a few hundred bytes of extensions.
const MAX_BINARY_HEADER_BYTES: usize = 8 << 10;
const VERSION_2_LOCAL: u8 = 0x20;

/// The source and the destination of the client's connection to the load balancer.
pub type Addresses = (SocketAddr, SocketAddr);

/// Parses a whole header of version 1 or 2. Returns `None` if it names no IP addresses, as in a load
/// balancer's own health check.
///
/// # Errors
/// The bytes are not a valid header.
pub fn parse(header: &[u8]) -> io::Result<Option<Addresses>> {
    macro_rules! addresses {
        ($ip:expr) => {
            Some((
                SocketAddr::new($ip.source_address.into(), $ip.source_port),
                SocketAddr::new($ip.destination_address.into(), $ip.destination_port),
            ))
        };
    }
    // Receivers must ignore the rest of these headers, but the library checks it.
    if header
        .strip_prefix(v2::PROTOCOL_PREFIX)
        .is_some_and(|it| matches!(it, [VERSION_2_LOCAL, _, _, _, ..]))
        || header.starts_with(b"PROXY UNKNOWN ") && header.ends_with(b"\r\n")
    {
        return Ok(None);
    }
    if header.starts_with(v2::PROTOCOL_PREFIX) {
        let header = v2::Header::try_from(header).map_err(|_| invalid())?;
        return Ok(match header.addresses {
            v2::Addresses::IPv4(ip) => addresses!(ip),
            v2::Addresses::IPv6(ip) => addresses!(ip),
            v2::Addresses::Unspecified | v2::Addresses::Unix(_) => None,
        });
    }
    // The parser slices the text at byte offsets.
    if !header.is_ascii() {
        return Err(invalid());
    }
    Ok(match v1::Header::try_from(header).map_err(|_| invalid())?.addresses {
        v1::Addresses::Tcp4(ip) => addresses!(ip),
        v1::Addresses::Tcp6(ip) => addresses!(ip),
        v1::Addresses::Unknown => None,
    })
}

/// Reads and parses the header, and leaves all later bytes in the socket.
pub async fn read(stream: &mut TcpStream) -> io::Result<Option<Addresses>> {
    let mut header = Vec::new();
    read_until_length(stream, &mut header, MIN_HEADER_BYTES).await?;
    if header.starts_with(v2::PROTOCOL_PREFIX) {
        read_until_length(stream, &mut header, BINARY_START_BYTES).await?;
        let length = BINARY_START_BYTES + usize::from(u16::from_be_bytes([header[14], header[15]]));
        if length > MAX_BINARY_HEADER_BYTES {
            return Err(invalid());
        }
        read_until_length(stream, &mut header, length).await?;
        return parse(&header);
    }
    while !header.ends_with(b"\n") {
        if !header.starts_with(TEXT_PREFIX) || header.len() >= MAX_TEXT_HEADER_BYTES {
            return Err(invalid());
        }
        let mut ahead = [0; MAX_TEXT_HEADER_BYTES];
        let available = stream.peek(&mut ahead[header.len()..]).await?;
        let mut ahead = ahead[header.len()..][..available].iter();
        let count = ahead.position(|byte| *byte == b'\n').map_or(available, |at| at + 1);
        // At the end of the stream, reading one byte reports the error.
        let length = header.len() + count.max(1);
        read_until_length(stream, &mut header, length).await?;
    }
    parse(&header)
}

/// Discards the header if the connection has one. Some load balancers also send it in their health
/// checks, on whichever port.
pub async fn skip_if_present(stream: &mut TcpStream) -> io::Result<()> {
    let mut start = [0; TEXT_PREFIX.len()];
    let length = stream.peek(&mut start).await?;
    if length > 0
        && [TEXT_PREFIX, v2::PROTOCOL_PREFIX]
            .iter()
            .any(|prefix| prefix.starts_with(&start[..length]))
    {
        Box::pin(read(stream)).await?;
    }
    Ok(())
}

async fn read_until_length(
    stream: &mut TcpStream,
    header: &mut Vec<u8>,
    length: usize,
) -> io::Result<()> {
    let start = header.len();
    header.resize(length, 0);
    stream.read_exact(&mut header[start..]).await.map(drop)
}

fn invalid() -> io::Error {
    let reason = "the connection does not start with a valid header of the PROXY protocol";
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt as _, net::TcpListener};

    use super::*;

    /// Sends `bytes` one at a time, and returns the header and the bytes that follow it.
    async fn receive(bytes: &[u8]) -> io::Result<(Option<String>, Vec<u8>)> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut client = TcpStream::connect(listener.local_addr()?).await?;
        let (mut server, _) = listener.accept().await?;
        let sending = async move {
            for byte in bytes {
                client.write_all(&[*byte]).await.unwrap();
                tokio::task::yield_now().await;
            }
        };
        let ((), addresses) = tokio::join!(sending, read(&mut server));
        let addresses = addresses?.map(|(source, destination)| format!("{source} {destination}"));
        let mut rest = Vec::new();
        server.read_to_end(&mut rest).await?;
        Ok((addresses, rest))
    }

    #[tokio::test]
    async fn reads_exactly_the_header() {
        let addresses = Some("192.0.2.1:513 192.0.2.2:443".to_owned());
        let binary = |command: u8| {
            let fields = [command, 0x11, 0, 12, 192, 0, 2, 1, 192, 0, 2, 2, 2, 1, 1, 187];
            [&b"\r\n\r\n\0\r\nQUIT\n"[..], &fields].concat()
        };
        for (header, expected) in [
            (b"PROXY TCP4 192.0.2.1 192.0.2.2 513 443\r\n".to_vec(), addresses.clone()),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (binary(0x21), addresses),
            (binary(0x20), None),
            ([v2::PROTOCOL_PREFIX, &[0x20, 0x11, 0, 0]].concat(), None),
            (b"PROXY UNKNOWN a b c d e f g h\r\n".to_vec(), None),
        ] {
            let received = receive(&[&header[..], b"GET\n"].concat()).await.unwrap();
            assert_eq!(received, (expected, b"GET\n".to_vec()));
        }
    }

    #[tokio::test]
    async fn rejects_other_starts() {
        let endless = format!("PROXY TCP4 {}", "1".repeat(200));
        for start in [
            "GET / HTTP/1.1\r\n\r\n",
            "PROXY TCP4 192.0.2.1 19",
            "PROXY TCP4 a b 1 2\r\n",
            &endless,
        ] {
            assert!(receive(start.as_bytes()).await.is_err(), "{start}");
        }
    }
}
