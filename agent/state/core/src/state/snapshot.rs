//! Encodes a whole [`State`] as a versioned, checksummed snapshot.
//!
//! A snapshot consists of the magic bytes `LICTSNAP`, the version (u32), the CRC-32 of the body
//! (u32), the body length (u64) and the body. Integers are big-endian. The body is MessagePack with
//! field names.
//!
//! A field that is added to a stored type gets its default value when an older snapshot is read.
//! Any other format change needs a new version number, and a golden test file in the old format.
//!
//! INVARIANT: the streaming functions never hold the whole encoded snapshot in memory. Readers and
//! writers are trait objects, so the serialization code of each type is compiled only once.

mod import;
mod records;
mod secrets;

use std::{
    collections::BTreeMap,
    io::{self, BufWriter, Read, Write},
    sync::Arc,
};

use bytes::Bytes;
use crc32fast::Hasher;
use imbl::OrdMap;
use lictor_api::{
    NodeName, ServiceName,
    types::{
        acl::{AuthMethod, BindingRule, Policy, Role},
        catalog::{Node, NodeService},
        claim::Claim,
        config_entry::ConfigEntry,
        coordinate::Entry,
        health::HealthCheck,
        kv::KvPair,
        operator::AutopilotConfiguration,
        prepared_query::PreparedQuery,
        session::Session,
    },
};
use serde::{Deserialize, Serialize};

pub use self::{
    import::{ImportedTables, ImportedVirtualAddress},
    records::NamedRecord,
    secrets::{Cipher, SealedSecrets},
};
use crate::feature_level::LINKED_SERVICES_LEVEL;

use super::{
    Acl, Catalog, CertificateAuthority, Claims, Cluster, ConfigEntries, Coordinates, Folded,
    GatewayRecords, Kv, ObservedCalls, OpenRoutes, PreparedQueries, Replication, RestoreBuffer,
    ServiceRoutes, Sessions, State,
    acl::{SecretHash, StoredToken, join_token::StoredJoinToken},
    catalog::{ModificationIndexes, revoked::RevokedPods, virtual_address::VirtualAddress},
    gateway_record::SnapshotRow,
    holders::{HolderRow, Holders},
    kv::LockDelay,
    observed_calls::ObservedCallsRecord,
    peering::{Acceptor, PeeringIndexes, Peerings, StoredPeering, imports::ImportsRecord},
    service_route::RouteRecord,
};
use crate::{
    checksum_io::Checksummed,
    msgpack::{self, DecodeError},
};

const SNAPSHOT_MAGIC: &[u8; 8] = b"LICTSNAP";
const SNAPSHOT_FORMAT_VERSION: u32 = 1;
const HEADER_BYTES: usize = 24;
const BUFFER_BYTES: usize = 64 << 10;

/// A failure to read or write a snapshot. No state is loaded after an error.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The input does not start with the magic bytes.
    #[error("not a lictor snapshot")]
    Magic,
    /// The snapshot has a newer format than this version supports.
    #[error(
        "snapshot format {found} is newer than {SNAPSHOT_FORMAT_VERSION}, the newest this \
         version reads"
    )]
    Version { found: u32 },
    /// The snapshot is truncated or corrupt.
    #[error("snapshot is damaged: its checksum does not match")]
    Checksum,
    #[error("failed to decode snapshot")]
    Decode(#[from] DecodeError),
    #[error("its secrets are sealed, and {0}")]
    Sealed(io::Error),
    /// Reading failed, or the state could not be encoded.
    #[error(transparent)]
    Io(#[from] io::Error),
}

#[derive(Serialize, Deserialize)]
struct SnapshotBody {
    index: u64,
    nodes: Vec<Arc<Node>>,
    services: Vec<(Folded<NodeName>, Arc<NodeService>)>,
    checks: Vec<Arc<HealthCheck>>,
    catalog_indexes: ModificationIndexes,
    kv: Vec<Arc<KvPair>>,
    kv_index: u64,
    graveyard: Vec<(Arc<str>, u64)>,
    graveyard_floor: u64,
    config_entries: Vec<Arc<ConfigEntry>>,
    config_indexes: Vec<(Arc<str>, u64)>,
    ca: Option<Arc<CertificateAuthority>>,
    #[serde(default)]
    sessions: Vec<Arc<Session>>,
    #[serde(default)]
    sessions_index: u64,
    #[serde(default)]
    lock_delays: Vec<(Arc<str>, LockDelay)>,
    #[serde(default)]
    autopilot: Option<Arc<AutopilotConfiguration>>,
    #[serde(default)]
    index_offset: u64,
    #[serde(default)]
    index_floor: u64,
    #[serde(default)]
    staging: Option<RestoreBuffer>,
    #[serde(default)]
    coordinates: Vec<(Folded<NodeName>, Arc<Entry>)>,
    #[serde(default)]
    coordinate_index: u64,
    #[serde(default)]
    acl_tokens: Vec<Arc<StoredToken>>,
    #[serde(default)]
    acl_policies: Vec<Arc<Policy>>,
    #[serde(default)]
    acl_roles: Vec<Arc<Role>>,
    #[serde(default)]
    acl_index: u64,
    #[serde(default)]
    acl_bootstrap_index: u64,
    #[serde(default)]
    acl_auth_methods: Vec<Arc<AuthMethod>>,
    #[serde(default)]
    acl_binding_rules: Vec<Arc<BindingRule>>,
    #[serde(default)]
    claims: Vec<Arc<Claim>>,
    #[serde(default)]
    claims_index: u64,
    #[serde(default, deserialize_with = "msgpack::deserialize_nested_ord_map")]
    revoked_pods: OrdMap<Folded<ServiceName>, RevokedPods>,
    #[serde(default)]
    cluster: Cluster,
    #[serde(default)]
    prepared_queries: Vec<Arc<PreparedQuery>>,
    #[serde(default)]
    prepared_query_index: u64,
    #[serde(default, deserialize_with = "msgpack::deserialize_ord_map")]
    virtual_addresses: OrdMap<Folded<ServiceName>, VirtualAddress>,
    /// Omitted if empty, so that servers with and without this table write identical snapshots
    /// during an upgrade.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    service_routes: Vec<RouteRecord>,
    /// Omitted before the first record, like `service_routes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    observed_calls: Option<ObservedCallsRecord>,
    /// Omitted while it has its default value, like `service_routes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replication: Option<Arc<Replication>>,
    /// Omitted if empty, like `service_routes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    gateway_records: Vec<SnapshotRow>,
    /// Omitted if empty, like `service_routes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    holders: Vec<Arc<HolderRow>>,
    /// Omitted if empty, like `service_routes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    join_tokens: Vec<Arc<StoredJoinToken>>,
    /// Omitted if empty, like `service_routes`. So are the next three fields.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    peerings: Vec<Arc<StoredPeering>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    imports: Vec<ImportsRecord>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    announced_acceptors: BTreeMap<String, Acceptor>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    peering_indexes: Option<PeeringIndexes>,
    /// Omitted if empty, like `service_routes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    acl_initial_secrets: Vec<SecretHash>,
    /// Only archives have this field. See [`secrets`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sealed: Option<Bytes>,
}

impl State {
    fn to_snapshot_body(&self) -> SnapshotBody {
        SnapshotBody {
            index: self.index,
            nodes: self.catalog.nodes.values().cloned().collect(),
            services: self.catalog.service_records(),
            checks: self.catalog.checks.values().cloned().collect(),
            catalog_indexes: self.catalog.indexes.clone(),
            kv: self.kv.pairs.values().cloned().collect(),
            kv_index: self.kv.index,
            graveyard: self.kv.graveyard.iter().map(|(key, index)| (key.clone(), *index)).collect(),
            graveyard_floor: self.kv.graveyard_floor,
            config_entries: self.config_entries.entries.values().cloned().collect(),
            config_indexes: self
                .config_entries
                .indexes
                .iter()
                .map(|(kind, index)| (kind.clone(), *index))
                .collect(),
            ca: self.ca.clone(),
            sessions: self.sessions.rows.values().cloned().collect(),
            sessions_index: self.sessions.index,
            lock_delays: self.kv.delays.iter().map(|(key, delay)| (key.clone(), *delay)).collect(),
            autopilot: self.autopilot.clone(),
            index_offset: self.index_offset,
            index_floor: self.index_floor,
            staging: self.staging.clone(),
            coordinates: self
                .coordinates
                .entries
                .iter()
                .map(|(node, entry)| (node.clone(), entry.clone()))
                .collect(),
            coordinate_index: self.coordinates.index,
            acl_tokens: self.acl.tokens.values().cloned().collect(),
            acl_policies: self.acl.policies.values().cloned().collect(),
            acl_roles: self.acl.roles.values().cloned().collect(),
            acl_index: self.acl.index,
            acl_bootstrap_index: self.acl.bootstrap_index,
            acl_auth_methods: self.acl.auth_methods.values().cloned().collect(),
            acl_binding_rules: self.acl.binding_rules.values().cloned().collect(),
            claims: self.claims.rows.values().cloned().collect(),
            claims_index: self.claims.index,
            revoked_pods: self.catalog.revoked.clone(),
            cluster: self.cluster.clone(),
            prepared_queries: self.prepared_queries.rows.values().cloned().collect(),
            prepared_query_index: self.prepared_queries.index,
            virtual_addresses: self.catalog.virtual_addresses.clone(),
            service_routes: self.service_routes.to_records(),
            observed_calls: self.observed_calls.to_record(),
            replication: Some(self.replication.clone()).filter(|it| **it != Replication::default()),
            gateway_records: self.gateway_records.to_rows(),
            holders: self.holders.rows().values().cloned().collect(),
            join_tokens: self.acl.join_tokens().cloned().collect(),
            peerings: self.peerings.list().cloned().collect(),
            imports: self.peerings.import_records(),
            announced_acceptors: self.peerings.announced().clone(),
            peering_indexes: self.peerings.stored_indexes(),
            acl_initial_secrets: self.acl.initial_secrets.to_vec(),
            sealed: None,
        }
    }

    /// Encodes the state in memory. Intended for small states that fit into one message.
    pub fn to_snapshot(&self) -> Result<Vec<u8>, SnapshotError> {
        Ok(self.to_snapshot_body().to_bytes()?)
    }

    /// Returns a streaming snapshot encoder. The snapshot header needs the length and checksum of
    /// the body, so this function first encodes the state once and discards the output.
    pub fn encoder(&self) -> io::Result<Encoder> {
        self.to_snapshot_body().into_encoder()
    }

    /// Like [`Self::encoder`], but the secrets appear only in the output of `seal`.
    pub fn sealed_encoder(&self, seal: Cipher<'_>) -> io::Result<Encoder> {
        let mut body = self.to_snapshot_body();
        body.seal_secrets(seal)?;
        body.into_encoder()
    }

    /// Returns the CRC-32 of the encoded state. It is equal on servers of the same version that
    /// have applied the same log.
    pub fn checksum(&self) -> io::Result<u32> {
        Ok(self.encoder()?.header.checksum)
    }

    /// Verifies and decodes a snapshot held in memory.
    pub fn from_snapshot(mut bytes: &[u8]) -> Result<Self, SnapshotError> {
        Self::read_snapshot(&mut bytes)
    }

    /// Verifies and decodes a snapshot, reading `reader` to its end. Corruption is reported as
    /// [`SnapshotError::Checksum`], even if it also makes decoding fail.
    pub fn read_snapshot(reader: &mut dyn Read) -> Result<Self, SnapshotError> {
        let refuse = |_: &[u8]| Err(io::Error::other("only an archive may have sealed secrets"));
        Self::read_sealed_snapshot(reader, SealedSecrets::Open(&refuse))
    }

    /// Like [`Self::read_snapshot`], but also reads the output of [`Self::sealed_encoder`].
    pub fn read_sealed_snapshot(
        reader: &mut dyn Read,
        secrets: SealedSecrets<'_>,
    ) -> Result<Self, SnapshotError> {
        let header = SnapshotHeader::read(reader)?;
        let mut body = Checksummed::new(reader, Hasher::new());
        let decoded = msgpack::from_reader::<SnapshotBody>(&mut body);
        header.verify(body)?;
        let mut body = decoded?;
        if let SealedSecrets::Open(open) = secrets {
            body.open_secrets(open).map_err(SnapshotError::Sealed)?;
        }
        let mut state = body.into_state();
        if state.cluster.feature_level >= LINKED_SERVICES_LEVEL {
            state.load_links();
        }
        Ok(state)
    }
}

/// Verifies the header, length and checksum of a snapshot without decoding it.
pub fn verify(reader: &mut dyn Read) -> Result<(), SnapshotError> {
    SnapshotHeader::read(reader)?.verify(Checksummed::new(reader, Hasher::new()))
}

/// A streaming snapshot encoder. It references the state's records instead of copying them.
pub struct Encoder {
    header: SnapshotHeader,
    body: SnapshotBody,
}

impl Encoder {
    /// Returns the size of the snapshot in bytes, including the header.
    pub fn length(&self) -> u64 {
        HEADER_BYTES as u64 + self.header.length
    }

    /// Writes the snapshot through a 64 KiB buffer. A stored value that is larger than the buffer
    /// is written directly.
    pub fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.header.to_bytes())?;
        self.body.write(to)
    }
}

#[derive(PartialEq, Eq)]
struct SnapshotHeader {
    checksum: u32,
    length: u64,
}

impl SnapshotHeader {
    fn from_checksummed_body<T>(body: Checksummed<T, Hasher>) -> Self {
        let (length, checksum) = body.finish();
        Self { checksum: checksum.finalize(), length }
    }

    fn read(reader: &mut dyn Read) -> Result<Self, SnapshotError> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        reader.take(HEADER_BYTES as u64).read_to_end(&mut bytes)?;
        if !bytes.starts_with(SNAPSHOT_MAGIC) {
            return Err(SnapshotError::Magic);
        }
        if bytes.len() < HEADER_BYTES {
            return Err(SnapshotError::Checksum);
        }
        let word = |at: usize| u32::from_be_bytes([0, 1, 2, 3].map(|byte| bytes[at + byte]));
        let found = word(8);
        if found > SNAPSHOT_FORMAT_VERSION {
            return Err(SnapshotError::Version { found });
        }
        let length = u64::from(word(16)) << 32 | u64::from(word(20));
        Ok(Self { checksum: word(12), length })
    }

    /// Reads the rest of the body, and compares its length and checksum with this header.
    fn verify(&self, mut body: Checksummed<&mut dyn Read, Hasher>) -> Result<(), SnapshotError> {
        io::copy(&mut body, &mut io::sink())?;
        if Self::from_checksummed_body(body) == *self {
            Ok(())
        } else {
            Err(SnapshotError::Checksum)
        }
    }

    fn to_bytes(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(SNAPSHOT_MAGIC);
        bytes[8..12].copy_from_slice(&SNAPSHOT_FORMAT_VERSION.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.checksum.to_be_bytes());
        bytes[16..].copy_from_slice(&self.length.to_be_bytes());
        bytes
    }
}

impl SnapshotBody {
    fn into_encoder(self) -> io::Result<Encoder> {
        let mut summed = Checksummed::new(io::sink(), Hasher::new());
        self.write(&mut summed)?;
        Ok(Encoder { body: self, header: SnapshotHeader::from_checksummed_body(summed) })
    }

    fn to_bytes(&self) -> io::Result<Vec<u8>> {
        // Reserve space for the header and fill it in afterwards, to avoid copying the body.
        let mut bytes = vec![0; HEADER_BYTES];
        self.encode(&mut bytes)?;
        let (header, body) = bytes.split_at_mut(HEADER_BYTES);
        let (checksum, length) = (crc32fast::hash(body), body.len() as u64);
        header.copy_from_slice(&SnapshotHeader { checksum, length }.to_bytes());
        Ok(bytes)
    }

    fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut buffered = BufWriter::with_capacity(BUFFER_BYTES, to);
        self.encode(&mut buffered)?;
        // Do not call `flush`. It would also flush the inner writer, and a compressing writer would
        // then end its current block early.
        buffered.into_inner().map(drop).map_err(io::IntoInnerError::into_error)
    }

    fn encode(&self, to: &mut dyn Write) -> io::Result<()> {
        rmp_serde::encode::write_named(to, self).map_err(|error| match error {
            rmp_serde::encode::Error::InvalidValueWrite(error) => error.into(),
            other => io::Error::other(other),
        })
    }

    fn into_state(self) -> State {
        let catalog = Catalog {
            revoked: self.revoked_pods,
            virtual_addresses: self.virtual_addresses,
            ..Catalog::from_records(self.nodes, self.services, self.checks, self.catalog_indexes)
        };
        let mut kv = Kv {
            pairs: self.kv.into_iter().map(|pair| (Arc::from(pair.key.as_str()), pair)).collect(),
            graveyard: self.graveyard.into_iter().collect(),
            graveyard_floor: self.graveyard_floor,
            index: self.kv_index,
            delays: self.lock_delays.into_iter().collect(),
            ..Kv::default()
        };
        kv.reindex();
        let mut sessions = Sessions {
            rows: self
                .sessions
                .into_iter()
                .map(|session| (Arc::from(session.id.as_str()), session))
                .collect(),
            index: self.sessions_index,
            ..Sessions::default()
        };
        sessions.reindex();
        let mut acl = Acl::from_records(self.acl_tokens, self.acl_policies, self.acl_roles);
        (acl.index, acl.bootstrap_index) = (self.acl_index, self.acl_bootstrap_index);
        acl.load_auth_methods_and_rules(self.acl_auth_methods, self.acl_binding_rules);
        acl.load_join_tokens(self.join_tokens);
        acl.initial_secrets = self.acl_initial_secrets.into();
        let service_routes = ServiceRoutes::from_records(self.service_routes);
        let gateway_records = GatewayRecords::from_rows(self.gateway_records);
        State {
            index: self.index,
            catalog,
            kv,
            config_entries: ConfigEntries::from_records(
                self.config_entries,
                self.config_indexes.into_iter().collect(),
            ),
            ca: self.ca,
            sessions,
            autopilot: self.autopilot,
            index_offset: self.index_offset,
            index_floor: self.index_floor,
            staging: self.staging,
            coordinates: Coordinates {
                entries: self.coordinates.into_iter().collect(),
                index: self.coordinate_index,
            },
            acl,
            claims: Claims::from_records(self.claims, self.claims_index),
            open_routes: OpenRoutes::new(gateway_records.attached(), &service_routes),
            service_routes,
            gateway_records,
            holders: Holders::from_rows(self.holders),
            peerings: Peerings::from_records(
                self.peerings,
                self.imports,
                self.announced_acceptors,
                self.peering_indexes,
            ),
            observed_calls: self.observed_calls.map(ObservedCalls::from_record).unwrap_or_default(),
            replication: self.replication.unwrap_or_default(),
            cluster: self.cluster,
            prepared_queries: PreparedQueries::from_records(
                self.prepared_queries,
                self.prepared_query_index,
            ),
        }
    }
}

/// Returns a snapshot that contains these config entries without normalizing them, to imitate a
/// snapshot from an older version.
#[cfg(test)]
pub(crate) fn snapshot_with_config_entries(entries: Vec<ConfigEntry>) -> Vec<u8> {
    let empty = State::default().to_snapshot().unwrap();
    let mut body: SnapshotBody = msgpack::from_slice(&empty[HEADER_BYTES..]).unwrap();
    body.config_entries = entries.into_iter().map(Arc::new).collect();
    body.to_bytes().unwrap()
}

/// Decodes a snapshot and returns its tables as JSON, so that tests can compare them with golden
/// files.
#[cfg(test)]
pub(crate) fn decode_as_json(bytes: &[u8]) -> serde_json::Value {
    let body: SnapshotBody = msgpack::from_slice(&bytes[HEADER_BYTES..]).unwrap();
    serde_json::to_value(body).unwrap()
}
