//! Detects that a token file has a newer token than a registration.
//!
//! The agent syncs an instance with the token that registered it. After a rotation, the servers
//! would refuse that sync, and the instance would leave the catalog with the agent's next restart.

use lictor_api::client::Token;

/// A command's credential, and its value at the last registration.
pub(crate) struct RegisteredToken {
    credential: Token,
    registered: Option<String>,
}

impl RegisteredToken {
    /// Takes the credential's current value as the registered one.
    pub(crate) fn new(credential: Token) -> Self {
        Self { registered: credential.read().ok().flatten(), credential }
    }

    /// Calls `register` if the token has changed. After a failure, the next call tries again.
    pub(crate) async fn renew<E>(
        &mut self,
        register: impl AsyncFnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        // The command's other requests report an unreadable file.
        let Ok(current) = self.credential.read() else { return Ok(()) };
        if current != self.registered {
            register().await?;
            self.registered = current;
        }
        Ok(())
    }
}
