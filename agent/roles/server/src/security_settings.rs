//! Stores the security settings, so that all servers of a datacenter decide alike.

use lictor_api::{default_policy::AclMode, types::security::SecuritySettings};
use lictor_core::{
    feature_level::{ACCESS_DEFAULTS_LEVEL, SECURITY_PROFILE_LEVEL},
    fsm::Command,
    state::{AccessDefaults, State},
};

use crate::{Server, ServerError};

impl Server {
    /// Returns false if `state` has these settings, or if some server is too old for them.
    pub fn needs_security_settings(state: &State, settings: &SecuritySettings) -> bool {
        state.cluster.feature_level >= SECURITY_PROFILE_LEVEL
            && *state.cluster.security != *settings
    }

    pub async fn store_security_settings(
        &self,
        settings: SecuritySettings,
    ) -> Result<(), ServerError> {
        if Self::needs_security_settings(&self.store().snapshot(), &settings) {
            self.propose(Command::SetSecurityProfile(settings.clone())).await?;
            tracing::info!(mesh_gateways = ?settings.mesh_gateways, "security settings changed");
        }
        Ok(())
    }

    /// Does nothing if `change` is stored already, or if some server is too old for it.
    pub async fn store_access_defaults(&self, change: AccessDefaults) -> Result<(), ServerError> {
        let is_needed = self.store().read(|State { cluster, .. }| {
            cluster.feature_level >= ACCESS_DEFAULTS_LEVEL
                && cluster.access_defaults.updated(change) != cluster.access_defaults
        });
        if is_needed {
            self.propose(Command::SetAccessDefaults(change)).await?;
        }
        Ok(())
    }

    /// Stores the ACL mode that a message of the primary datacenter names.
    pub(crate) async fn store_primary_acl_mode(&self, name: &str) -> Result<(), ServerError> {
        let primary = AclMode::from_name(name);
        self.store_access_defaults(AccessDefaults { servers: None, primary }).await
    }
}
