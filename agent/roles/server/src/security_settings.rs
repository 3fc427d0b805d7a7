//! Stores the security profile, so that all servers of a datacenter decide alike.

use lictor_api::types::security::SecuritySettings;
use lictor_core::{feature_level::SECURITY_PROFILE_LEVEL, fsm::Command, state::State};

use crate::{Server, ServerError};

impl Server {
    /// Returns false if `state` has these settings, or if some server is too old for them.
    pub fn needs_security_profile(state: &State, settings: &SecuritySettings) -> bool {
        state.cluster.feature_level >= SECURITY_PROFILE_LEVEL
            && *state.cluster.security != *settings
    }

    pub async fn store_security_profile(
        &self,
        settings: SecuritySettings,
    ) -> Result<(), ServerError> {
        if Self::needs_security_profile(&self.store().snapshot(), &settings) {
            self.propose(Command::SetSecurityProfile(settings.clone())).await?;
            tracing::info!(profile = %settings.profile, except = ?settings.except, "security profile changed");
        }
        Ok(())
    }
}
