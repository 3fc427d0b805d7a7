//! The report of an import: the records that the snapshot has, and those that were not converted
//! unchanged.

use std::{collections::BTreeMap, fmt};

use lictor_api::names::prefix;
use serde::{Deserialize, Serialize};

use super::records::record_type_name;

/// Maximum number of records that one warning names. All of them are counted.
const MAX_NAMES: usize = 100;
const MAX_NAME_BYTES: usize = 300;

/// Records of one type that were skipped or changed for the same reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImportWarning {
    /// The record type, as `snapshot inspect` shows it.
    #[serde(rename = "Type")]
    pub record_type: String,
    /// What happened to the records, and why.
    pub outcome: String,
    pub count: usize,
    /// Names of the first records. Empty for types whose records have no public name.
    pub names: Vec<String>,
}

impl fmt::Display for ImportWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.record_type, self.count, self.outcome)?;
        if self.names.is_empty() {
            return Ok(());
        }
        write!(f, ": {}", self.names.join(", "))?;
        match self.count.saturating_sub(self.names.len()) {
            0 => Ok(()),
            unnamed => write!(f, " and {unnamed} more"),
        }
    }
}

/// The response to the restore of a snapshot that Consul saved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RestoreResponse {
    pub warnings: Vec<ImportWarning>,
}

/// The number and the encoded size of the records of one type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecordTotals {
    pub count: usize,
    pub bytes: usize,
}

#[derive(Debug, Default)]
pub struct ImportReport {
    totals: BTreeMap<u8, RecordTotals>,
    warnings: BTreeMap<(u8, &'static str), ImportWarning>,
}

impl ImportReport {
    /// Returns the totals of each record type in the snapshot, including skipped records.
    pub fn totals(&self) -> impl Iterator<Item = (String, RecordTotals)> {
        self.totals.iter().map(|(record_type, totals)| (record_type_name(*record_type), *totals))
    }

    pub fn warnings(&self) -> Vec<ImportWarning> {
        self.warnings.values().cloned().collect()
    }

    pub(super) fn count_record(&mut self, record_type: u8, bytes: usize) {
        let totals = self.totals.entry(record_type).or_default();
        totals.count += 1;
        totals.bytes += bytes;
    }

    /// Reports one record. `name` is shown to users and logged, so it must not be secret.
    pub(super) fn warn(&mut self, record_type: u8, outcome: &'static str, name: &str) {
        let warning =
            self.warnings.entry((record_type, outcome)).or_insert_with(|| ImportWarning {
                record_type: record_type_name(record_type),
                outcome: outcome.to_owned(),
                ..ImportWarning::default()
            });
        warning.count += 1;
        if !name.is_empty() && warning.names.len() < MAX_NAMES {
            warning.names.push(prefix(name, MAX_NAME_BYTES).trim().replace(char::is_control, " "));
        }
    }
}
