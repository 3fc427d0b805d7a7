//! The parts of HTTP/2 that client and server connections share, and the limits of h2.
//!
//! h2 closes the whole connection when one of its limits is reached. Each limit is therefore set so
//! that ordinary traffic never reaches it.

mod coalesce;
pub(crate) mod discard;
pub mod filter;
pub(crate) mod hpack;
pub mod path_aliases;
pub(crate) mod receive;
pub(crate) mod send;
pub(crate) mod wakeup;
pub(crate) mod window;

use tokio::io::{AsyncRead, AsyncWrite};

use self::{
    coalesce::Coalescing,
    filter::{FilteredSocket, FrameFilter},
};
use crate::buffers::{send_buffer_bytes, stalled_body_bytes, stream_window_bytes};

/// Maximum number of concurrent streams on a connection.
pub(crate) const MAX_STREAMS: u32 = 1024;
/// h2's budget for small DATA frames is never refunded for a canceled stream, so it is disabled.
/// [`receive::ReceivedBody`] bounds the memory of small frames instead.
const DATA_FRAME_BUDGET: usize = usize::MAX;
/// Number of canceled streams whose late frames are ignored. Frames of older ones get a reset.
const MAX_REMEMBERED_RESETS: usize = 4 * MAX_STREAMS as usize;
/// Maximum number of streams that a client has canceled before this proxy has accepted them. One
/// turn of a [`FilteredSocket`] cannot deliver that many.
const MAX_PENDING_RESETS: usize = 8192;
/// Maximum number of streams that are reset for protocol errors in the life of a connection. This
/// bounds the queued resets of a peer that does not read.
const MAX_PROTOCOL_ERRORS: usize = 16_384;
/// The number of concurrent streams that a server is assumed to allow until its settings arrive.
const INITIAL_SERVER_STREAMS: usize = 100;

pub(crate) type Http2Socket<T> = Coalescing<FilteredSocket<T>>;

pub(crate) fn wrap_socket<T: AsyncRead + AsyncWrite + Unpin>(
    socket: T,
    filter: FrameFilter,
) -> Http2Socket<T> {
    Coalescing::new(FilteredSocket::new(socket, filter))
}

pub(crate) fn server_builder(max_header_bytes: usize) -> h2::server::Builder {
    let mut builder = h2::server::Builder::new();
    builder
        .max_concurrent_streams(MAX_STREAMS)
        .initial_window_size(saturate(stream_window_bytes()))
        .initial_connection_window_size(connection_window_bytes())
        .max_send_buffer_size(send_buffer_bytes())
        .max_header_list_size(saturate(max_header_bytes))
        .data_frame_budget(DATA_FRAME_BUDGET)
        .max_concurrent_reset_streams(MAX_REMEMBERED_RESETS)
        .max_pending_accept_reset_streams(MAX_PENDING_RESETS)
        .max_local_error_reset_streams(Some(MAX_PROTOCOL_ERRORS));
    builder
}

pub(crate) fn client_builder(max_header_bytes: usize) -> h2::client::Builder {
    let mut builder = h2::client::Builder::new();
    builder
        .enable_push(false)
        .initial_max_send_streams(INITIAL_SERVER_STREAMS)
        .initial_window_size(saturate(stream_window_bytes()))
        .initial_connection_window_size(connection_window_bytes())
        .max_send_buffer_size(send_buffer_bytes())
        .max_header_list_size(saturate(max_header_bytes))
        .data_frame_budget(DATA_FRAME_BUDGET)
        .max_concurrent_reset_streams(MAX_REMEMBERED_RESETS)
        .max_local_error_reset_streams(Some(MAX_PROTOCOL_ERRORS));
    builder
}

/// Returns the bytes that a peer may send on all streams of a connection ahead of their readers.
/// This is enough for every stream, unless memory is so scarce that stalled streams are evicted
/// before they can fill the window.
fn connection_window_bytes() -> u32 {
    // Stalled bodies may use five eighths of the memory, so this is more streams than can stall.
    let streams = lictor_copy::memory_limit() / stalled_body_bytes() / 4 * 3;
    saturate(streams.clamp(1, MAX_STREAMS as usize) * stream_window_bytes())
}

fn saturate(bytes: usize) -> u32 {
    bytes.try_into().unwrap_or(u32::MAX)
}
