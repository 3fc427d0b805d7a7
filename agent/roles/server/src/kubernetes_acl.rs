//! Leader tasks that set up ACLs in Kubernetes: the first management token, which is kept in a
//! Secret, and an auth method for the cluster's ServiceAccounts.
//!
//! INVARIANT: ACLs are bootstrapped only with a token that was read from the Secret. An
//! interruption therefore never leaves a management token that nobody knows.

use std::{sync::Arc, time::Duration};

use lictor_api::{
    GoDuration, Secret,
    error::chain,
    types::acl::{ANONYMOUS_ACCESSOR, AuthMethod, GLOBAL_MANAGEMENT_ID, Link, Token},
};
use lictor_auth::kubernetes::{Kubernetes, KubernetesError};
use lictor_core::{
    fsm::{AclCommand, Command},
    state::{
        State, Topic, WatchSet,
        acl::{SecretHash, StoredToken},
    },
};
use tokio::time::sleep;
use uuid::Uuid;

use crate::{
    Server, ServerError,
    tokens::{InitialTokens, management_command},
};

const ACL_SETUP_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between reads of the Kubernetes Secret with the management token. An administrator may
/// create or replace that Secret at any time.
const SECRET_REREAD_INTERVAL: Duration = Duration::from_secs(30);
/// Lifetime of the ACL tokens that the Kubernetes auth method issues. Pods rarely log out, so their
/// tokens must expire.
const LOGIN_TOKEN_TTL: Duration = Duration::from_secs(24 * 3600);

/// Reads and writes an ACL token in a Kubernetes Secret. Tests use an in-memory implementation.
pub trait TokenSecretStore: Send + Sync {
    /// Returns the ACL token under `key` in the Secret named `secret`, if there is one.
    fn read_token(
        &self,
        secret: &str,
        key: &str,
    ) -> impl Future<Output = Result<Option<Secret>, KubernetesError>> + Send;

    /// Writes `token` under `key` in the Secret named `secret`, unless that key holds a token.
    fn write_token_if_absent(
        &self,
        secret: &str,
        key: &str,
        token: &Secret,
    ) -> impl Future<Output = Result<(), KubernetesError>> + Send;
}

impl TokenSecretStore for Kubernetes {
    async fn read_token(&self, secret: &str, key: &str) -> Result<Option<Secret>, KubernetesError> {
        Box::pin(self.read_token_from_secret(secret, key)).await
    }

    async fn write_token_if_absent(
        &self,
        secret: &str,
        key: &str,
        token: &Secret,
    ) -> Result<(), KubernetesError> {
        Box::pin(self.store_token_if_absent(secret, key, token)).await
    }
}

/// The leader task that bootstraps ACLs with the token in a Kubernetes Secret.
#[derive(Clone)]
pub struct BootstrapTokenTask {
    pub server: Arc<Server>,
    /// Name of the Kubernetes Secret that holds the management token.
    pub secret: String,
    /// Key of the management token in the Kubernetes Secret.
    pub key: String,
    /// Whether the Secret's token becomes a management token even if ACLs are already bootstrapped.
    pub is_enforced: bool,
    /// The tokens from the configuration, which must be created before ACLs are bootstrapped.
    pub initial: InitialTokens,
    pub hash: fn(&str) -> SecretHash,
}

/// A reason why the Kubernetes Secret holds no valid management token.
#[derive(Debug, thiserror::Error)]
enum BootstrapTokenError {
    #[error(transparent)]
    Kubernetes(#[from] KubernetesError),
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error("the Secret lost its token right after the token was stored")]
    NotStored,
    #[error(
        "ACLs are already bootstrapped, so no token is created; store an existing management \
         token in the Secret"
    )]
    AlreadyBootstrapped,
    #[error(
        "ACLs are already bootstrapped, and the token in the Secret was deleted or belongs to \
         another cluster; store an existing management token in the Secret"
    )]
    UnknownToken,
    #[error("the token in the Secret was deleted; store a new secret to get another one")]
    DeletedToken,
}

impl BootstrapTokenTask {
    /// Ensures that the Kubernetes Secret holds a valid management token. Runs until the future is
    /// dropped on loss of leadership.
    pub async fn maintain_management_token(self, store: Arc<Kubernetes>) {
        self.wait_for_initial_tokens().await;
        let mut last_error = String::new();
        loop {
            let result = self.ensure_management_token(&*store).await;
            let pause = match &result {
                Ok(())
                | Err(
                    BootstrapTokenError::AlreadyBootstrapped
                    | BootstrapTokenError::UnknownToken
                    | BootstrapTokenError::DeletedToken,
                ) => SECRET_REREAD_INTERVAL,
                Err(_) => ACL_SETUP_RETRY_INTERVAL,
            };
            let error = result.err().map(|error| chain(&error)).unwrap_or_default();
            if !error.is_empty() && error != last_error {
                tracing::warn!(target: "agent.server", secret = self.secret, error, "failed to keep the management token in its Secret");
            }
            last_error = error;
            sleep(pause).await;
        }
    }

    /// Waits until the ACL tokens from the agent's configuration exist, or ACLs are bootstrapped.
    /// These tokens must be created first, because [`crate::tokens`] stops creating them once ACLs
    /// are bootstrapped.
    async fn wait_for_initial_tokens(&self) {
        let created = self.server.store().wait_for(|state: &State, topics: &mut WatchSet| {
            topics.add(Topic::Acl);
            let anonymous = state.acl.token(ANONYMOUS_ACCESSOR);
            let mut configured = self.initial.others.iter().chain(&self.initial.management);
            let are_created = anonymous.is_some_and(|stored| stored.token.create_index != 0)
                && configured.all(|it| state.acl.token_by_secret(&it.secret_hash).is_some());
            (are_created || state.acl.bootstrap_index() != 0).then_some(())
        });
        created.await;
    }

    async fn ensure_management_token(
        &self,
        store: &impl TokenSecretStore,
    ) -> Result<(), BootstrapTokenError> {
        let secret_id = self.read_or_create_token(store).await?;
        let secret_hash = (self.hash)(secret_id.expose());
        let state = self.server.store().snapshot();
        let is_missing = state.acl.token_by_secret(&secret_hash).is_none();
        if is_missing && state.acl.bootstrap_index() != 0 && !self.is_enforced {
            return Err(BootstrapTokenError::UnknownToken);
        }
        if is_missing && state.acl.knows_initial_secret(&secret_hash) {
            return Err(BootstrapTokenError::DeletedToken);
        }
        let token = Token {
            accessor_id: Uuid::new_v4().to_string(),
            secret_id,
            description: "Initial Management Token".to_owned(),
            policies: vec![Link { id: GLOBAL_MANAGEMENT_ID.to_owned(), name: String::new() }],
            create_time: jiff::Timestamp::now().to_string(),
            ..Token::default()
        };
        // The command also records the secret of an existing token, so that its deletion is final.
        let token = StoredToken { token, secret_hash, expires: None };
        let Some(command) = management_command(&state, &token) else { return Ok(()) };
        drop(state);
        self.server.propose(Command::Acl(command)).await?;
        if is_missing {
            tracing::info!(target: "agent.server", secret = self.secret, "the token in the Secret is now a management token");
        }
        Ok(())
    }

    async fn read_or_create_token(
        &self,
        store: &impl TokenSecretStore,
    ) -> Result<Secret, BootstrapTokenError> {
        if let Some(token) = store.read_token(&self.secret, &self.key).await? {
            return Ok(token);
        }
        if self.server.store().snapshot().acl.bootstrap_index() != 0 {
            return Err(BootstrapTokenError::AlreadyBootstrapped);
        }
        let token = Secret::new(Uuid::new_v4().to_string());
        store.write_token_if_absent(&self.secret, &self.key, &token).await?;
        // Read the token back, because another client may have stored its token first.
        store.read_token(&self.secret, &self.key).await?.ok_or(BootstrapTokenError::NotStored)
    }
}

/// Creates the auth method `name` for the servers' own cluster whenever it is missing. Runs until
/// the future is dropped on loss of leadership.
///
/// An existing auth method is left unchanged. No binding rule is created, so a login grants nothing
/// until an administrator adds one.
pub async fn maintain_auth_method(server: Arc<Server>, name: String) {
    loop {
        let missing = server.store().wait_for(|state: &State, topics: &mut WatchSet| {
            topics.add(Topic::Acl);
            state.acl.auth_method(&name).is_none().then_some(())
        });
        missing.await;
        let method = AuthMethod {
            name: name.clone(),
            method_type: "kubernetes".to_owned(),
            description: "ServiceAccounts of the servers' Kubernetes cluster".to_owned(),
            max_token_ttl: GoDuration(LOGIN_TOKEN_TTL),
            ..AuthMethod::default()
        };
        match server.propose(Command::Acl(AclCommand::SetAuthMethod(method))).await {
            Ok(_) => tracing::info!(target: "agent.server", method = name, "auth method created"),
            Err(error) => {
                tracing::warn!(target: "agent.server", method = name, %error, "failed to create the auth method, retrying");
            }
        }
        sleep(ACL_SETUP_RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests;
