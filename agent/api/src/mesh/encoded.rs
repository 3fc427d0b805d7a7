//! The mesh service for a server whose `Watch` responses are already encoded. Clients cannot tell
//! it from [`super::v1::mesh_server`].

use bytes::{Buf, BufMut};
use prost::{
    DecodeError, Message,
    encoding::{DecodeContext, WireType, skip_field},
};

pub use self::generated::mesh_server;
use super::v1::WatchResponse;

#[allow(
    missing_docs,
    unreachable_pub,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code"
)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/encoded/lictor.mesh.v1.rs"));
}

/// The bytes of a [`WatchResponse`]. It has no `Debug`, because it may contain private keys.
#[derive(Default)]
pub struct EncodedWatchResponse(Vec<u8>);

impl EncodedWatchResponse {
    pub fn to_message(&self) -> Result<WatchResponse, DecodeError> {
        WatchResponse::decode(&*self.0)
    }
}

impl From<Vec<u8>> for EncodedWatchResponse {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }
}

impl From<WatchResponse> for EncodedWatchResponse {
    fn from(response: WatchResponse) -> Self {
        Self(response.encode_to_vec())
    }
}

/// Only servers use this type, and they never decode it.
impl Message for EncodedWatchResponse {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        skip_field(wire_type, tag, buffer, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
