//! `lictor.traffic.v1`: the gRPC service that receives the traffic counters of sidecars.
//!
//! Generated from `proto/lictor/traffic/v1/traffic.proto`.

use std::{marker::PhantomData, time::Duration};

use prost::Message;
use tonic::{
    Status,
    codec::{BufferSettings, Codec},
    metadata::{MetadataMap, MetadataValue},
};
use tonic_prost::ProstCodec;

/// Generated messages, client and server.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code"
)]
pub mod v1 {
    tonic::include_proto!("lictor.traffic.v1");
}

/// The HTTP/2 path of `Traffic.Report`.
pub const REPORT_PATH: &str = "/lictor.traffic.v1.Traffic/Report";

/// Interval at which a sidecar reports new calls without being asked.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of series in a report, including the overflow series.
pub const MAX_SERIES_PER_REPORT: usize = 1000;

/// Maximum number of address lookups in one message.
pub const MAX_LOOKUPS: usize = 256;

/// Maximum size of an encoded report.
pub const MAX_REPORT_BYTES: usize = 2 << 20;

/// Maximum number of failure reasons per series. Further reasons count as [`OTHER_REASON`].
pub const MAX_REASONS: usize = 8;

/// The failure reason that stands for all reasons beyond [`MAX_REASONS`].
pub const OTHER_REASON: &str = "other";

/// The reason for a request whose caller gave up before any response.
pub const ABANDONED_REASON: &str = "abandoned";

/// Like [`ABANDONED_REASON`], after an unusually long wait.
pub const NO_RESPONSE_REASON: &str = "no_response";

/// Maximum time for which reads share one round of reports.
pub const MAX_ROUND_REUSE: Duration = Duration::from_secs(2);

/// The failure reasons of calls that the destination did not authorize.
pub const DENIAL_REASONS: [&str; 3] = ["denied", "jwt_refused", "external_denied"];

/// The destination's failure reason for a call that is denied because ext-authz gave no decision.
/// The caller sees only a denial.
pub const EXTERNAL_FAILED_REASON: &str = "external_failed";

/// The upper bounds of the latency buckets, in microseconds. One more bucket has no upper bound.
pub const LATENCY_BOUNDS_MICROS: [u64; 16] = [
    250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000, 60_000_000,
];

/// The number of latency buckets.
pub const LATENCY_BUCKETS: usize = LATENCY_BOUNDS_MICROS.len() + 1;

const REPORTER_KEY: &str = "x-lictor-reporter-bin";

impl v1::Reporter {
    /// Adds the reporter to the metadata of a `Report` call.
    pub fn write_to(&self, metadata: &mut MetadataMap) {
        metadata.insert_bin(REPORTER_KEY, MetadataValue::from_bytes(&self.encode_to_vec()));
    }

    /// Reads the reporter from the metadata of a `Report` call.
    ///
    /// # Errors
    /// INVALID_ARGUMENT if it is missing or malformed.
    pub fn read_from(metadata: &MetadataMap) -> Result<Self, Status> {
        let bytes = metadata.get_bin(REPORTER_KEY).and_then(|value| value.to_bytes().ok());
        bytes.and_then(|bytes| Self::decode(bytes).ok()).ok_or_else(|| {
            Status::invalid_argument(format!("the metadata needs a Reporter in {REPORTER_KEY}"))
        })
    }
}

/// A Protobuf codec for thousands of streams with small messages. The default codec allocates
/// 16 KiB per stream.
#[derive(Debug)]
pub struct SmallBufferCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> SmallBufferCodec<T, U> {
    fn settings() -> BufferSettings {
        BufferSettings::new(128, 32 * 1024)
    }
}

impl<T, U> Default for SmallBufferCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for SmallBufferCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = <ProstCodec<T, U> as Codec>::Encoder;
    type Decoder = <ProstCodec<T, U> as Codec>::Decoder;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(Self::settings())
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<T, U>::raw_decoder(Self::settings())
    }
}
