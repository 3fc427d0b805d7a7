//! The TLS 1.3 record layer, used after the handshake. It reads and writes many records per system
//! call.
//!
//! The streams of rustls read a few KiB at a time, copy each byte twice more, and hold 4 KiB per
//! idle connection. This stream reads all available data at once, and encrypts and decrypts in
//! place. rustls still derives the keys ([`rustls::kernel`]), decrypts records and computes nonces.
//! Encryption calls the cipher directly, because rustls cannot encrypt in place.
//!
//! See RFC 8446, sections 4.6 (post-handshake messages), 5 (records) and 6 (alerts).

mod messages;
mod seal;

use std::{
    cell::RefCell,
    io::{self, IoSlice},
    mem::{self, MaybeUninit},
    pin::Pin,
    task::{Context, Poll, ready},
};

use rustls::{
    AlertDescription, ConnectionTrafficSecrets, ContentType, Error, ExtractedSecrets,
    PeerMisbehaved, ProtocolVersion, Side, SupportedCipherSuite, Tls13CipherSuite,
    crypto::cipher::{InboundOpaqueMessage, MessageDecrypter},
    kernel::KernelConnection,
};
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use self::{
    messages::{PostHandshakeParser, alert_for_error, is_close_notify},
    seal::{MAX_PLAINTEXT_BYTES, RecordEncrypter, TRAILER_BYTES, unknown_cipher_error},
};

pub use self::seal::HEADER_BYTES;

/// Maximum size of a TLS record, including its header. Every read buffer has at least this much
/// free space.
pub(crate) const MAX_RECORD_BYTES: usize = HEADER_BYTES + MAX_PLAINTEXT_BYTES + 256;
/// Maximum number of records per write.
const MAX_RECORDS_PER_WRITE: usize = 16;
/// Maximum number of consecutive records without application data, such as empty records, key
/// updates and tickets. This limits the useless work a peer can cause. rustls has the same limit.
const MAX_RECORDS_WITHOUT_DATA: usize = 32;

/// One end of a TLS connection.
///
/// Only close_notify is a clean end. A TCP close without it is an `UnexpectedEof` error. TLS
/// failures are `InvalidData` errors that wrap a [`rustls::Error`]. One connection can carry
/// several streams in sequence (see [`TlsStream::begin`]).
pub struct TlsStream {
    socket: TcpStream,
    keys: Box<dyn KeyUpdater>,
    suite: &'static Tls13CipherSuite,
    decrypter: Box<dyn MessageDecrypter>,
    /// Number of records decrypted with the current key.
    opened: u64,
    /// Received bytes that are not decrypted yet. They are either an incomplete TLS record, or the
    /// start of the next stream on a reused connection.
    partial: Vec<u8>,
    /// Plaintext that did not fit in the caller's buffer.
    plaintext: Vec<u8>,
    messages: PostHandshakeParser,
    /// Number of consecutive records without application data.
    records_without_data: usize,
    has_peer_ended: bool,
    /// The error that stopped decryption. It is reported after all earlier plaintext has been read.
    failure: Option<Error>,
    sealer: RecordEncrypter,
    /// Whether the peer has requested a key update that is not sent yet.
    is_update_requested: bool,
    /// Encrypted records waiting to be written. The first `sent` bytes have been written.
    unsent: Vec<u8>,
    sent: usize,
    has_ended: bool,
    /// Whether the connection stays open after the current stream.
    is_reusable: bool,
    /// Whether the peer, rather than this side, starts the next stream on a reused connection.
    peer_opens: bool,
    /// Whether the copy loop has changed the socket options.
    is_tuned: bool,
    /// Whether `SO_RCVBUF` was set.
    pub(crate) is_fixed: bool,
}

/// Derives the next traffic keys. Hides the type parameter of [`KernelConnection`].
trait KeyUpdater: Send + Sync {
    fn next_tx_secret(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error>;
    fn next_rx_secret(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error>;
}

impl<D: Send + Sync> KeyUpdater for KernelConnection<D> {
    fn next_tx_secret(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error> {
        self.update_tx_secret()
    }

    fn next_rx_secret(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error> {
        self.update_rx_secret()
    }
}

impl TlsStream {
    /// Takes over a connection after its handshake. `received` holds the bytes read after the
    /// handshake. `unsent` is the last handshake flight, which is sent with the first write or
    /// flush.
    ///
    /// # Errors
    /// The connection does not use TLS 1.3.
    pub fn new<D: Send + Sync + 'static>(
        socket: TcpStream,
        side: Side,
        (secrets, keys): (ExtractedSecrets, KernelConnection<D>),
        received: &mut [u8],
        unsent: Vec<u8>,
    ) -> io::Result<Self> {
        let SupportedCipherSuite::Tls13(suite) = keys.negotiated_cipher_suite() else {
            return Err(invalid_data_error(Error::General("only TLS 1.3 is supported".to_owned())));
        };
        let (opened, decrypter) = new_decrypter(suite, secrets.rx).map_err(invalid_data_error)?;
        let sealer = RecordEncrypter::new(secrets.tx).map_err(invalid_data_error)?;
        let mut stream = Self {
            socket,
            keys: Box::new(keys),
            suite,
            decrypter,
            opened,
            partial: Vec::new(),
            plaintext: Vec::new(),
            messages: PostHandshakeParser::new(side),
            records_without_data: 0,
            has_peer_ended: false,
            failure: None,
            sealer,
            is_update_requested: false,
            unsent,
            sent: 0,
            has_ended: false,
            is_reusable: false,
            peer_opens: false,
            is_tuned: false,
            is_fixed: false,
        };
        let length = stream.decrypt_records(received);
        stream.plaintext = received[..length].to_vec();
        Ok(stream)
    }

    /// Returns the underlying socket.
    pub fn tcp(&self) -> &TcpStream {
        &self.socket
    }

    /// Returns the socket, and records that its options are about to change.
    pub(crate) fn mark_options_changed(&mut self) -> &TcpStream {
        self.is_tuned = true;
        &self.socket
    }

    /// Returns whether the copy loop has changed the socket options since the last call to this
    /// method.
    pub fn was_tuned(&mut self) -> bool {
        mem::take(&mut self.is_tuned)
    }

    /// Returns the socket without sending close_notify, so that the caller can reset it.
    pub fn into_tcp(self) -> TcpStream {
        self.socket
    }

    /// Prepares the TLS connection to carry one proxied connection (a stream) and to stay open
    /// afterwards.
    ///
    /// Each side ends the stream by sending an empty TLS record. The next stream may start once
    /// both sides have done so. `peer_opens` is true if the peer, and not this side, starts each
    /// stream.
    pub fn begin(&mut self, peer_opens: bool) {
        (self.is_reusable, self.peer_opens) = (true, peer_opens);
        (self.has_ended, self.has_peer_ended) = (false, false);
        let mut received = mem::take(&mut self.partial);
        let length = self.decrypt_records(&mut received);
        self.plaintext.extend_from_slice(&received[..length]);
    }

    /// Turns off connection reuse, so that the next shutdown closes the TLS connection instead of
    /// only ending the current stream.
    pub fn finish(&mut self) {
        (self.is_reusable, self.peer_opens, self.has_ended) = (false, false, false);
    }

    /// Returns whether the connection is still idle and open: no data, error or close has arrived
    /// since [`TlsStream::begin`].
    pub fn is_quiet(&self) -> bool {
        let has_failed = self.has_peer_ended || self.failure.is_some();
        let has_received = !self.partial.is_empty() || !self.plaintext.is_empty();
        let peeked = SockRef::from(&self.socket).peek(&mut [MaybeUninit::uninit()]);
        !has_failed
            && !has_received
            && peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Waits for the peer's next bytes, and returns them without consuming them. They are empty at
    /// the end of the stream.
    ///
    /// # Cancel safety
    /// Cancel safe: the bytes stay in the stream.
    pub async fn peek(&mut self) -> io::Result<&[u8]> {
        if self.plaintext.is_empty() {
            // A read without room keeps the whole record.
            std::future::poll_fn(|cx| {
                Pin::new(&mut *self).poll_read(cx, &mut ReadBuf::new(&mut []))
            })
            .await?;
        }
        Ok(&self.plaintext)
    }

    /// Polls for a connection failure while the stream is half-closed, that is, the peer has
    /// finished sending but this side has not. Any data or close from the peer then counts as a
    /// failure.
    ///
    /// This applies only to a connection that stays open for another stream. Any other connection
    /// never returns `Ready`, because its peer may close it after sending.
    pub(crate) fn poll_failure_after_half_close(&self, cx: &mut Context<'_>) -> Poll<io::Error> {
        if !self.is_reusable || !self.has_peer_ended || self.has_ended {
            return Poll::Pending;
        }
        let peeked = ready!(self.socket.poll_peek(cx, &mut ReadBuf::new(&mut [0])));
        Poll::Ready(peeked.err().unwrap_or_else(|| io::ErrorKind::UnexpectedEof.into()))
    }

    /// Reads into `buffer` and decrypts in place. `buffer` must have room for a whole record.
    /// Returns the plaintext length, or 0 at the end of the stream.
    fn poll_receive(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        // On a reused connection, the peer may start its next stream as soon as this side has ended
        // the current stream. Bytes of the next stream must be saved in a separate buffer. Read at
        // most one record at a time to keep that buffer small.
        let is_next_due = self.peer_opens && self.has_ended;
        let limit = if is_next_due { MAX_RECORD_BYTES } else { buffer.len() };
        let buffer = &mut buffer[..limit];
        while !self.has_peer_ended {
            if let Some(error) = self.failure.clone() {
                self.send_alert(cx, &error);
                return Poll::Ready(Err(invalid_data_error(error)));
            }
            let held = self.partial.len();
            buffer[..held].copy_from_slice(&self.partial);
            let mut free = ReadBuf::new(&mut buffer[held..]);
            ready!(Pin::new(&mut self.socket).poll_read(cx, &mut free))?;
            let received = free.filled().len();
            if received == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            let length = self.decrypt_records(&mut buffer[..held + received]);
            if length > 0 {
                return Poll::Ready(Ok(length));
            }
        }
        Poll::Ready(Ok(0))
    }

    /// Decrypts the complete TLS records in `wire`, moves their plaintext to the start of `wire`,
    /// and returns the plaintext's length. Saves the remaining bytes for later. They are an
    /// incomplete record, or the start of the next stream on a reused connection.
    fn decrypt_records(&mut self, wire: &mut [u8]) -> usize {
        let (mut length, mut at) = (0, 0);
        while !self.has_peer_ended && self.failure.is_none() {
            match self.decrypt_record(&mut wire[at..]) {
                Ok(None) => break,
                Ok(Some((end, count))) => {
                    // Decryption is in place, so the plaintext starts where the ciphertext did.
                    let start = at + HEADER_BYTES;
                    wire.copy_within(start..start + count, length);
                    length += count;
                    at += end;
                }
                Err(error) => self.failure = Some(error),
            }
        }
        if self.is_reusable && self.has_peer_ended && !self.has_ended && at < wire.len() {
            let reason = "a new stream started before both sides ended the previous one";
            self.failure = Some(Error::General(reason.to_owned()));
        }
        let continues = (!self.has_peer_ended || self.is_reusable) && self.failure.is_none();
        // Allocate a new vector, so that an idle connection holds no spare capacity.
        self.partial = if continues { wire[at..].to_vec() } else { Vec::new() };
        length
    }

    /// Decrypts the first record in `wire`. Returns the length of the record and of its application
    /// data, or `None` if the record is incomplete.
    fn decrypt_record(&mut self, wire: &mut [u8]) -> Result<Option<(usize, usize)>, Error> {
        let Some(&[kind, _, _, high, low]) = wire.get(..HEADER_BYTES) else { return Ok(None) };
        let end = HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]));
        if end > MAX_RECORD_BYTES {
            return Err(Error::PeerSentOversizedRecord);
        }
        let got_type = ContentType::from(kind);
        if got_type != ContentType::ApplicationData {
            let expect_types = vec![ContentType::ApplicationData];
            return Err(Error::InappropriateMessage { expect_types, got_type });
        }
        let Some(body) = wire.get_mut(HEADER_BYTES..end) else { return Ok(None) };
        let record = InboundOpaqueMessage::new(got_type, ProtocolVersion::TLSv1_2, body);
        let opened = self.decrypter.decrypt(record, self.opened)?;
        self.opened += 1;
        if self.messages.is_partial() && opened.typ != ContentType::Handshake {
            return Err(PeerMisbehaved::MessageInterleavedWithHandshakeMessage.into());
        }
        let mut count = 0;
        match opened.typ {
            ContentType::ApplicationData => {
                count = opened.payload.len();
                self.has_peer_ended = self.is_reusable && count == 0;
            }
            ContentType::Alert => {
                let is_end = is_close_notify(opened.payload)?;
                if is_end && self.is_reusable {
                    // On a reusable connection only an empty record ends a stream cleanly, so
                    // close_notify means that the current stream was truncated.
                    return Err(Error::AlertReceived(AlertDescription::CloseNotify));
                }
                self.has_peer_ended = is_end;
            }
            ContentType::Handshake => {
                if let Some(is_requested) = self.messages.read(opened.payload)? {
                    let next = self.keys.next_rx_secret()?;
                    (self.opened, self.decrypter) = new_decrypter(self.suite, next)?;
                    self.is_update_requested |= is_requested;
                }
            }
            got_type => {
                let expect_types = vec![ContentType::ApplicationData];
                return Err(Error::InappropriateMessage { expect_types, got_type });
            }
        }
        self.records_without_data = if count > 0 { 0 } else { self.records_without_data + 1 };
        if self.records_without_data > MAX_RECORDS_WITHOUT_DATA {
            return Err(PeerMisbehaved::TooManyEmptyFragments.into());
        }
        Ok(Some((end, count)))
    }

    /// Encrypts `plaintext` in place and writes it. Bytes that the kernel does not accept are
    /// buffered until the next write or flush.
    pub(crate) fn write_in_place(
        &mut self,
        cx: &mut Context<'_>,
        plaintext: &mut [u8],
    ) -> io::Result<()> {
        for batch in plaintext.chunks_mut(MAX_RECORDS_PER_WRITE * MAX_PLAINTEXT_BYTES) {
            if self.is_key_update_due() || !self.unsent.is_empty() {
                self.append(ContentType::ApplicationData, batch).map_err(invalid_data_error)?;
                continue;
            }
            // Each element of `joints` holds the bytes between two record bodies: the trailer of
            // one record and the header of the next.
            let mut joints = [[0; TRAILER_BYTES + HEADER_BYTES]; MAX_RECORDS_PER_WRITE + 1];
            let mut records = 0;
            for body in batch.chunks_mut(MAX_PLAINTEXT_BYTES) {
                let (header, trailer) = self
                    .sealer
                    .seal(ContentType::ApplicationData, body)
                    .map_err(invalid_data_error)?;
                joints[records][TRAILER_BYTES..].copy_from_slice(&header);
                joints[records + 1][..TRAILER_BYTES].copy_from_slice(&trailer);
                records += 1;
            }
            let mut slices = [IoSlice::new(&[]); 2 * MAX_RECORDS_PER_WRITE + 1];
            slices[0] = IoSlice::new(&joints[0][TRAILER_BYTES..]);
            for (at, body) in batch.chunks(MAX_PLAINTEXT_BYTES).enumerate() {
                slices[2 * at + 1] = IoSlice::new(body);
                slices[2 * at + 2] = IoSlice::new(&joints[at + 1]);
            }
            slices[2 * records] = IoSlice::new(&joints[records][..TRAILER_BYTES]);
            let slices = &slices[..=2 * records];
            let taken = match Pin::new(&mut self.socket).poll_write_vectored(cx, slices)? {
                Poll::Ready(taken) => taken,
                Poll::Pending => 0,
            };
            buffer_unwritten(taken, slices, &mut self.unsent);
        }
        // Try to send the buffered bytes. If some remain, `poll_send` registers the waker.
        if let Poll::Ready(Err(error)) = self.poll_send(cx) { Err(error) } else { Ok(()) }
    }

    /// Writes `plaintext` and the end of the stream together, so that the peer wakes only once.
    /// Bytes that the kernel does not accept are buffered.
    pub(crate) fn write_and_end_stream(
        &mut self,
        cx: &mut Context<'_>,
        plaintext: &[u8],
    ) -> io::Result<()> {
        self.append(ContentType::ApplicationData, plaintext).map_err(invalid_data_error)?;
        self.append_end_of_stream().map_err(invalid_data_error)?;
        if let Poll::Ready(Err(error)) = self.poll_send(cx) { Err(error) } else { Ok(()) }
    }

    /// Returns whether the peer has requested a key update, or the key is near its usage limit.
    fn is_key_update_due(&self) -> bool {
        // Update the key ahead of its usage limit. The margin covers one full write and the
        // KeyUpdate record itself.
        let limit = self.suite.common.confidentiality_limit;
        self.is_update_requested
            || self.sealer.count.saturating_add(2 * MAX_RECORDS_PER_WRITE as u64) >= limit
    }

    /// Encrypts `bytes` into the send buffer, after a key update if one is due.
    fn append(&mut self, kind: ContentType, bytes: &[u8]) -> Result<(), Error> {
        self.update_key_if_due()?;
        // The extra record is for the end of the stream.
        let records = bytes.len().div_ceil(MAX_PLAINTEXT_BYTES) + 1;
        self.unsent.reserve(bytes.len() + records * (HEADER_BYTES + TRAILER_BYTES));
        for part in bytes.chunks(MAX_PLAINTEXT_BYTES) {
            self.sealer.append(kind, part, &mut self.unsent)?;
        }
        Ok(())
    }

    /// Appends the end of the stream to the send buffer, at most once.
    fn append_end_of_stream(&mut self) -> Result<(), Error> {
        const CLOSE_NOTIFY: [u8; 2] = [1, 0];
        if self.has_ended {
            return Ok(());
        }
        if self.is_reusable {
            self.update_key_if_due()?;
            self.sealer.append(ContentType::ApplicationData, &[], &mut self.unsent)?;
        } else {
            self.append(ContentType::Alert, &CLOSE_NOTIFY)?;
        }
        self.has_ended = true;
        Ok(())
    }

    /// Tries once, without blocking, to send the TLS alert for `error`.
    ///
    /// The alert is sent only when the error is reported to the reader, and not when the bad record
    /// arrives. Data from before the bad record may still need a response. If the remote sidecar
    /// received the alert instead of that response, it would retry on another instance.
    fn send_alert(&mut self, cx: &mut Context<'_>, error: &Error) {
        const ALERT_LEVEL_FATAL: u8 = 2;
        let Some(description) = alert_for_error(error) else { return };
        if mem::replace(&mut self.has_ended, true) {
            return;
        }
        if self.append(ContentType::Alert, &[ALERT_LEVEL_FATAL, description.into()]).is_ok() {
            // The connection has already failed, so a write error changes nothing.
            drop(self.poll_send(cx));
        }
    }

    fn update_key_if_due(&mut self) -> Result<(), Error> {
        const KEY_UPDATE_MESSAGE: [u8; 5] = [0x18, 0, 0, 1, 0];
        if self.is_key_update_due() {
            self.sealer.append(ContentType::Handshake, &KEY_UPDATE_MESSAGE, &mut self.unsent)?;
            self.sealer = RecordEncrypter::new(self.keys.next_tx_secret()?)?;
            self.is_update_requested = false;
        }
        Ok(())
    }

    /// Writes the whole send buffer.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.unsent.len() {
            let socket = Pin::new(&mut self.socket);
            let taken = ready!(socket.poll_write(cx, &self.unsent[self.sent..]))?;
            if taken == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.sent += taken;
        }
        if !self.unsent.is_empty() {
            (self.unsent, self.sent) = (Vec::new(), 0);
        }
        Poll::Ready(Ok(()))
    }
}

/// Appends to `rest` the bytes of `slices` after the first `taken`.
fn buffer_unwritten(mut taken: usize, slices: &[IoSlice<'_>], rest: &mut Vec<u8>) {
    rest.reserve_exact(slices.iter().map(|slice| slice.len()).sum::<usize>() - taken);
    for slice in slices {
        let skipped = taken.min(slice.len());
        taken -= skipped;
        rest.extend_from_slice(&slice[skipped..]);
    }
}

thread_local! {
    /// The copy loop's buffer is in use while it reads a TLS stream that runs inside this one.
    static THREAD_RECORD_BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

impl AsyncRead for TlsStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        if stream.plaintext.is_empty() {
            if buffer.remaining() >= MAX_RECORD_BYTES {
                let length = ready!(stream.poll_receive(cx, buffer.initialize_unfilled()))?;
                buffer.advance(length);
                return Poll::Ready(Ok(()));
            }
            return THREAD_RECORD_BUFFER.with_borrow_mut(|record| {
                record.resize(MAX_RECORD_BYTES, 0);
                let length = ready!(stream.poll_receive(cx, record))?;
                let (fitting, rest) = record[..length].split_at(length.min(buffer.remaining()));
                buffer.put_slice(fitting);
                stream.plaintext = rest.to_vec();
                Poll::Ready(Ok(()))
            });
        }
        let count = buffer.remaining().min(stream.plaintext.len());
        buffer.put_slice(&stream.plaintext[..count]);
        stream.plaintext.drain(..count);
        if stream.plaintext.is_empty() {
            stream.plaintext = Vec::new();
        }
        Poll::Ready(Ok(()))
    }
}

/// Written bytes may stay buffered until the next write or flush.
impl AsyncWrite for TlsStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let stream = self.get_mut();
        // Flush first only if more than one record is waiting. A smaller amount of unsent data is
        // sent together with the new bytes, in one write.
        if stream.unsent.len() > MAX_RECORD_BYTES {
            ready!(stream.poll_send(cx))?;
        }
        let bytes = &bytes[..bytes.len().min(MAX_RECORDS_PER_WRITE * MAX_PLAINTEXT_BYTES)];
        stream.append(ContentType::ApplicationData, bytes).map_err(invalid_data_error)?;
        if let Poll::Ready(Err(error)) = stream.poll_send(cx) {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_send(cx)
    }

    /// Ends the stream. Also shuts down the socket's write half, unless the connection is reusable.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        stream.append_end_of_stream().map_err(invalid_data_error)?;
        ready!(stream.poll_send(cx))?;
        if stream.is_reusable {
            return Poll::Ready(Ok(()));
        }
        match Pin::new(&mut stream.socket).poll_shutdown(cx) {
            // A peer that has closed its socket responds to close_notify with a reset. The read
            // side reports whether the peer ended cleanly.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::NotConnected => {
                Poll::Ready(Ok(()))
            }
            ended => ended,
        }
    }
}

fn new_decrypter(
    suite: &Tls13CipherSuite,
    (opened, secrets): (u64, ConnectionTrafficSecrets),
) -> Result<(u64, Box<dyn MessageDecrypter>), Error> {
    use ConnectionTrafficSecrets::{Aes128Gcm, Aes256Gcm, Chacha20Poly1305};
    match secrets {
        Aes128Gcm { key, iv } | Aes256Gcm { key, iv } | Chacha20Poly1305 { key, iv } => {
            Ok((opened, suite.aead_alg.decrypter(key, iv)))
        }
        _ => Err(unknown_cipher_error()),
    }
}

fn invalid_data_error(error: Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
