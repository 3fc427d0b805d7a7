//! The cluster ID, feature level, epochs, known datacenters and security settings.

use std::{collections::BTreeSet, sync::Arc};

use lictor_api::{
    default_policy::AclMode,
    types::security::{Profile, SecuritySettings},
};
use serde::{Deserialize, Serialize};

const MAX_EPOCHS: usize = 1024;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// UUID of the cluster. Empty until every server has reported support for cluster IDs.
    pub id: Arc<str>,
    /// Raft index at which the cluster ID was set.
    #[serde(default)]
    pub identified_at: u64,
    /// The highest [feature level](crate::feature_level) that all servers have supported at the
    /// same time.
    pub feature_level: u32,
    /// The recent epochs, oldest first. Only a primary datacenter with secondaries records them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) epochs: Arc<Vec<Epoch>>,
    /// The other datacenters that have joined, and that no operator has removed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub known_datacenters: Arc<BTreeSet<String>>,
    /// The secondaries that follow this primary and have a Kubernetes operator.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub kubernetes_secondaries: Arc<BTreeSet<String>>,
    /// The secondaries with custom resources that this primary may have lost. All proxies wait.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub awaited_secondaries: Arc<BTreeSet<String>>,
    /// Whether the data was imported from Consul. A client agent's default deny then always applies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_from_consul: bool,
    #[serde(default, skip_serializing_if = "SecuritySettings::is_default")]
    pub security: Arc<SecuritySettings>,
    #[serde(default, skip_serializing_if = "AccessDefaults::is_unknown")]
    pub access_defaults: AccessDefaults,
}

/// The default policies that bind every agent of a datacenter. `None` is not recorded yet. In a
/// command, it keeps the stored value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AccessDefaults {
    /// The strictest settings among this datacenter's servers.
    pub servers: Option<ServerDefaults>,
    /// In a secondary, the ACL mode of the primary.
    pub primary: Option<AclMode>,
}

/// The default policies in the configuration of a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerDefaults {
    pub acls: AclMode,
    /// Whether calls that match no intention are denied.
    pub denies_calls: bool,
}

impl AccessDefaults {
    fn is_unknown(&self) -> bool {
        *self == Self::default()
    }

    /// Returns these values after the command `change`.
    #[must_use]
    pub fn updated(self, change: Self) -> Self {
        Self { servers: change.servers.or(self.servers), primary: change.primary.or(self.primary) }
    }
}

impl ServerDefaults {
    /// Returns the stricter value of each setting.
    #[must_use]
    pub fn stricter(self, other: Self) -> Self {
        Self {
            acls: self.acls.max(other.acls),
            denies_calls: self.denies_calls || other.denies_calls,
        }
    }
}

/// The changes to config entries and ACL data under one leader.
///
/// A cluster that is put back to an older data directory reuses indexes, but never an epoch's ID.
/// A secondary datacenter can therefore tell whether its copy is part of the primary's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epoch {
    /// The lowest index that belongs to the epoch.
    start: u64,
    /// A random number other than 0.
    id: u64,
}

impl Cluster {
    /// Returns the weakest ACL mode that an agent of this datacenter may apply.
    pub fn acl_mode(&self) -> AclMode {
        let AccessDefaults { servers, primary } = self.access_defaults;
        // 0.5.0 recorded no mode, but its strict profile needed a default deny.
        let implied = match self.security.profile {
            Profile::Strict => AclMode::Deny,
            Profile::Consul => AclMode::Disabled,
        };
        servers.map_or(implied, |servers| servers.acls).max(primary.unwrap_or_default())
    }

    /// Returns whether ACLs deny by default. Otherwise every caller is an administrator, and some
    /// security rules would protect nothing.
    pub fn denies_by_default(&self) -> bool {
        self.acl_mode() == AclMode::Deny
    }

    pub fn has_epochs(&self) -> bool {
        !self.epochs.is_empty()
    }

    /// Returns the epoch of the change at `index`, or 0 if there are no epochs. Returns `None` if
    /// that epoch is too old to be known.
    pub fn epoch_of(&self, index: u64) -> Option<u64> {
        match self.epochs.iter().rfind(|epoch| epoch.start <= index) {
            Some(epoch) => Some(epoch.id),
            None => self.epochs.is_empty().then_some(0),
        }
    }

    /// The removal of a known datacenter is the way to end the wait for a lost one.
    pub(crate) fn await_secondary(&mut self, name: &str) -> bool {
        Arc::make_mut(&mut self.known_datacenters).insert(name.to_owned());
        Arc::make_mut(&mut self.awaited_secondaries).insert(name.to_owned())
    }

    /// Starts an epoch for all changes after `last_change`. The first epoch also covers the past.
    pub(crate) fn begin_epoch(&mut self, id: u64, last_change: u64) {
        let epochs = Arc::make_mut(&mut self.epochs);
        let start = if epochs.is_empty() { 0 } else { last_change.saturating_add(1) };
        // An epoch without changes is part of no copy.
        epochs.retain(|epoch| epoch.start < start);
        if epochs.len() >= MAX_EPOCHS {
            epochs.remove(0);
        }
        epochs.push(Epoch { start, id });
    }
}
