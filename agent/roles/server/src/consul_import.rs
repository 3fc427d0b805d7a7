//! Converts the state in a snapshot of Consul 1.7 to 1.21 into a lictor state.
//!
//! One server converts the snapshot and replicates the result in lictor's own format, so the state
//! machine never sees Consul's format. Records keep their IDs and indexes.
//!
//! INVARIANT: a record that cannot be converted is skipped or restricted, and reported. If the
//! converted state may grant access that the snapshot denies, the report has a warning that is
//! marked as weakening security. A restore then needs the caller's consent.
//!
//! Records are not saved in dependency order, so references are checked after the last record.

mod acl;
mod ca;
mod catalog;
mod config_entries;
mod decoder;
mod encoding;
mod intentions;
mod locks;
mod records;
mod report;
mod review;

use std::{
    io::{self, Read},
    sync::Arc,
};

use lictor_core::state::{State, snapshot::ImportedTables};

use self::{
    decoder::MemoryBudget,
    encoding::Encoded,
    records::{MAX_RECORD_BYTES, record_type_name},
};
pub use self::{
    encoding::ValueError,
    report::{ImportReport, ImportWarning, RecordTotals, RestoreResponse},
    review::review_exported_entries,
};

/// The first bytes of Consul's `state.bin`: a map with the single key `LastIndex`.
pub const CONSUL_STATE_PREFIX: &[u8] = b"\x81\xa9LastIndex";
/// The output of an imported, passing `serfHealth` check until the node's agent joins. The leader
/// gives such a node more time to join than other missing nodes.
pub const AWAITING_AGENT_OUTPUT: &str = "Restored from a Consul snapshot, waiting for the agent";
/// The query parameter and the CLI flag that allow a restore to weaken security.
pub const ACCEPT_WEAKER_SECURITY: &str = "accept-weaker-security";
/// Estimated memory that the tables need to index one record.
const RECORD_OVERHEAD_BYTES: usize = 128;

const NO_PEERING: &str = "skipped; establish the peering again";
const LEGACY_ACL_SYSTEM: &str = "skipped, because ACLs from before Consul 1.4 are not supported";

/// A failure to convert a snapshot that Consul saved.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("reading Consul's state")]
    Read(#[from] io::Error),
    #[error("Consul's state is damaged at byte {offset}")]
    Damaged { offset: u64, source: ValueError },
    #[error("the record at byte {offset} of Consul's state exceeds {MAX_RECORD_BYTES} bytes")]
    RecordTooLarge { offset: u64 },
    #[error("cannot read a record of type {record_type} in Consul's state")]
    Record { record_type: String, source: ValueError },
    #[error(
        "the snapshot was saved by Consul Enterprise (record type {0}); lictor has no namespaces \
         or partitions and would merge them"
    )]
    Enterprise(u8),
}

/// A failure to convert one record.
enum RecordError {
    Value(ValueError),
    Import(ImportError),
}

impl From<ValueError> for RecordError {
    fn from(error: ValueError) -> Self {
        Self::Value(error)
    }
}

/// The records converted so far.
struct Conversion {
    tables: ImportedTables,
    legacy_intentions: Vec<intentions::LegacyIntention>,
    proxies: Vec<review::SavedProxy>,
    ca: ca::SavedCa,
    report: ImportReport,
    budget: MemoryBudget,
}

/// Reads Consul's `state.bin` to its end and converts it. Fails as soon as the decoded records
/// need more than about `max_memory_bytes`.
pub fn convert_consul_state(
    state: &mut dyn Read,
    max_memory_bytes: u64,
) -> Result<(State, ImportReport), ImportError> {
    let mut conversion = Conversion {
        tables: ImportedTables::default(),
        legacy_intentions: Vec::new(),
        proxies: Vec::new(),
        ca: ca::SavedCa::default(),
        report: ImportReport::default(),
        budget: MemoryBudget { bytes_left: max_memory_bytes },
    };
    let last_index = records::for_each_record(state, |record_type, record| {
        conversion.add_record(record_type, record).map_err(|error| match error {
            RecordError::Import(error) => error,
            RecordError::Value(source) => {
                ImportError::Record { record_type: record_type_name(record_type), source }
            }
        })
    })?;
    conversion.raise_index(last_index);
    conversion.resolve_catalog_references();
    conversion.resolve_session_references();
    conversion.convert_legacy_intentions();
    conversion.convert_ca();
    let Conversion { tables, proxies, mut report, .. } = conversion;
    let state = tables.into_state();
    report.review_state(&state, &proxies);
    Ok((state, report))
}

impl Conversion {
    fn add_record(&mut self, record_type: u8, record: Encoded<'_>) -> Result<(), RecordError> {
        self.report.count_record(record_type, 1 + record.raw().len());
        self.budget.charge(RECORD_OVERHEAD_BYTES + record.raw().len())?;
        // A record can be newer than the header's index.
        self.raise_index(record.field("ModifyIndex").number());
        match record_type {
            records::REGISTER => self.add_registration(record)?,
            records::COORDINATES => self.add_coordinates(record),
            records::VIRTUAL_IP => self.add_virtual_address(record)?,
            records::KV => self.add_key(record)?,
            records::TOMBSTONE => self.add_tombstone(record),
            records::SESSION => self.add_session(record)?,
            records::PREPARED_QUERY => {
                self.tables.prepared_queries.push(Arc::new(self.budget.decode(record)?));
            }
            records::AUTOPILOT => {
                self.tables.autopilot = Some(Arc::new(self.budget.decode(record)?));
            }
            records::TABLE_INDEX => self.add_table_index(record),
            records::ACL_TOKEN => self.add_token(record)?,
            records::ACL_POLICY => self.add_policy(record)?,
            records::ACL_ROLE => self.add_role(record)?,
            records::ACL_AUTH_METHOD => self.add_auth_method(record)?,
            records::ACL_BINDING_RULE => {
                self.tables.binding_rules.push(Arc::new(self.budget.decode(record)?));
            }
            records::CONFIG_ENTRY => self.add_config_entry(record)?,
            records::LEGACY_INTENTION => self.legacy_intentions.push(self.budget.decode(record)?),
            records::CA_ROOT => self.add_ca_root(record)?,
            records::CA_PROVIDER_STATE => self.add_ca_key(record),
            records::CA_CONFIG => self.add_ca_config(record)?,
            // lictor derives these two tables from other records.
            records::FREE_VIRTUAL_IP | records::KIND_SERVICE_NAME => {}
            records::FIRST_ENTERPRISE_TYPE.. => {
                return Err(RecordError::Import(ImportError::Enterprise(record_type)));
            }
            _ => self.skip_record(record_type, record),
        }
        Ok(())
    }

    fn skip_record(&mut self, record_type: u8, record: Encoded<'_>) {
        let outcome = match record_type {
            records::LEGACY_ACL => {
                // The `ID` of a legacy token is its secret.
                let name = record.field("Name").text();
                return self.report.warn(record_type, LEGACY_ACL_SYSTEM, &name);
            }
            records::LEGACY_ACL_BOOTSTRAP => LEGACY_ACL_SYSTEM,
            records::CHUNKING_STATE | records::FEDERATION_STATE | records::SYSTEM_METADATA => {
                "skipped, because only Consul's own servers need it"
            }
            records::PEERING | records::PEERING_TRUST_BUNDLE | records::PEERING_SECRET => {
                NO_PEERING
            }
            _ => "skipped, because lictor has no such table",
        };
        self.report.warn(record_type, outcome, "");
    }

    fn add_table_index(&mut self, record: Encoded<'_>) {
        let index = record.field("Value").number();
        self.raise_index(index);
        if record.field("Key").bytes() == b"acl-token-bootstrap" {
            self.tables.acl_bootstrap_index = index;
        }
    }

    fn raise_index(&mut self, index: u64) {
        self.tables.index = self.tables.index.max(index);
    }
}

#[cfg(test)]
pub(crate) mod tests;
