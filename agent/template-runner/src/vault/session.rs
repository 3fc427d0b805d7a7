//! The Vault client and its token: reading, unwrapping, logging in and renewing.

use std::{future::pending, path::Path, sync::Arc, time::Duration};

use lictor_api::{Secret, text_file};
use lictor_vault::{Client, WrapInfo};
use serde::Serialize;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use crate::{
    config::{VaultCredential, VaultSettings},
    format_error,
    retry::FetchFailure,
};

/// How often the token is checked for a change. A wrapped token in a file must be unwrapped before
/// it expires, even if no template reads a secret in that time.
const TOKEN_POLL_INTERVAL: Duration = Duration::from_secs(15);
const MIN_RENEWAL_DELAY: Duration = Duration::from_millis(250);
/// Longer lifetimes from Vault are cut to ten years, so that deadlines cannot overflow.
const MAX_LIFETIME_SECONDS: u64 = 10 * 365 * 24 * 3600;

/// Converts a lifetime that Vault reported.
pub(super) fn lifetime_from_seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds.min(MAX_LIFETIME_SECONDS))
}

/// Returns the delay before a lease or token is renewed. About half of its lifetime remains for
/// retries.
pub(super) fn renewal_delay(lifetime: Duration) -> Duration {
    lifetime.mul_f64(rand::random_range(0.4..=0.5)).max(MIN_RENEWAL_DELAY)
}

/// The connection to Vault that all queries share.
pub(crate) struct VaultSession {
    pub(crate) settings: VaultSettings,
    /// The lock is held during a login, because a wrapping token can be used only once.
    state: Mutex<SessionState>,
}

struct SessionState {
    client: Option<Client>,
    login: Option<Login>,
}

#[derive(Clone)]
struct Login {
    /// The text that `token` was derived from. Empty for a Kubernetes login.
    credential: Secret,
    token: Secret,
}

#[derive(Serialize)]
struct KubernetesLogin<'a> {
    role: &'a str,
    jwt: &'a str,
}

/// When a token is renewed next. `None` if it needs no renewal or cannot be renewed.
type RenewalSchedule = (Secret, Option<Instant>);

impl VaultSession {
    /// Sends no request. Without a configured address, the client is created on first use.
    pub(crate) fn new(settings: VaultSettings) -> anyhow::Result<Self> {
        let client = settings.has_address.then(|| Client::new(&settings.client)).transpose()?;
        Ok(Self { settings, state: Mutex::new(SessionState { client, login: None }) })
    }

    /// Takes over the token of the session before a reload, because a wrapping token cannot be
    /// unwrapped twice.
    pub(crate) async fn inherit_login(&self, previous: &Self) {
        let (new, old) = (&self.settings, &previous.settings);
        if new.client.address == old.client.address
            && new.client.namespace == old.client.namespace
            && new.credential == old.credential
            && new.unwraps_token == old.unwraps_token
        {
            let login = previous.state.lock().await.login.clone();
            self.state.lock().await.login = login;
        }
    }

    /// Returns a client that has the current token.
    pub(super) async fn client(&self) -> Result<Client, FetchFailure> {
        let mut state = self.state.lock().await;
        let client = match state.client.clone() {
            Some(client) => client,
            None => state.client.insert(Client::new(&self.settings.client)?).clone(),
        };
        let credential = match &self.settings.credential {
            VaultCredential::Anonymous => return Ok(client),
            VaultCredential::Token(token) => token.clone(),
            VaultCredential::Kubernetes { .. } => Secret::default(),
            VaultCredential::TokenFile(path) => match (read_token_file(path).await, &state.login) {
                (Ok(token), _) => token,
                // The file is often deleted after its first use.
                (Err(_), Some(login)) => login.credential.clone(),
                (Err(failure), None) => return Err(failure),
            },
        };
        if let Some(login) = state.login.as_ref().filter(|login| login.credential == credential) {
            return Ok(client.with_token(login.token.clone()));
        }
        let token = self.obtain_token(&client, &credential).await?;
        state.login = Some(Login { credential, token: token.clone() });
        Ok(client.with_token(token))
    }

    async fn obtain_token(
        &self,
        client: &Client,
        credential: &Secret,
    ) -> Result<Secret, FetchFailure> {
        if let VaultCredential::Kubernetes { role, mount, jwt, jwt_path } =
            &self.settings.credential
        {
            let jwt = match jwt {
                Some(jwt) => jwt.clone(),
                None => read_token_file(jwt_path).await?,
            };
            let body = KubernetesLogin { role, jwt: jwt.expose() };
            let (anonymous, path) = (client.with_token("".into()), format!("auth/{mount}/login"));
            return Ok(anonymous.login(&path, &body).await?.client_token);
        }
        // Vault Agent writes a wrapped token as JSON.
        let token = match serde_json::from_str::<WrapInfo>(credential.expose()) {
            Ok(wrapped) => wrapped.token,
            Err(_) => credential.expose().trim().into(),
        };
        if !self.settings.unwraps_token {
            return Ok(token);
        }
        let auth = client.unwrap_response(token).await?.auth;
        let auth = auth.ok_or_else(|| client.missing_field("sys/wrapping/unwrap", "auth"))?;
        Ok(auth.client_token)
    }

    /// Converts the error of a request that `client` sent. If Vault denied the request, the next
    /// one gets a new token where that is possible.
    pub(super) async fn handle_error(
        &self,
        client: &Client,
        error: lictor_vault::Error,
    ) -> FetchFailure {
        if !error.is_permission_denied() {
            return error.into();
        }
        match self.settings.credential {
            VaultCredential::TokenFile(_) => return FetchFailure::temporary(error.to_string()),
            // A valid token that lacks a permission is kept, because leases depend on it.
            VaultCredential::Kubernetes { .. } if client.lookup_token().await.is_err() => {
                let token = client.token();
                self.state.lock().await.login.take_if(|login| login.token == token);
            }
            _ => {}
        }
        error.into()
    }

    /// Keeps the token current and renewed. Never returns. Failures are only logged, because they
    /// matter only when a query fails too.
    pub(crate) async fn maintain_token(self: Arc<Self>) {
        let is_needed = match self.settings.credential {
            VaultCredential::Anonymous => false,
            _ => self.settings.renews_token || self.settings.unwraps_token,
        };
        if !is_needed {
            return pending().await;
        }
        let (mut schedule, mut retries) = (None, 0_u32);
        loop {
            let delay = match self.renew_token_if_due(&mut schedule).await {
                Ok(due) => {
                    retries = 0;
                    let delay = due.map(|due| due.saturating_duration_since(Instant::now()));
                    delay.unwrap_or(TOKEN_POLL_INTERVAL).min(TOKEN_POLL_INTERVAL)
                }
                Err(FetchFailure { problem, .. }) => {
                    tracing::warn!(target: "template", "maintaining the Vault token: {problem}");
                    retries = retries.saturating_add(1);
                    self.settings.retry.backoff_delay(retries - 1)
                }
            };
            sleep(delay).await;
        }
    }

    /// Returns the time of the next renewal.
    async fn renew_token_if_due(
        &self,
        schedule: &mut Option<RenewalSchedule>,
    ) -> Result<Option<Instant>, FetchFailure> {
        let client = self.client().await?;
        if !self.settings.renews_token {
            return Ok(None);
        }
        if let Some((token, due)) = schedule.as_ref()
            && *token == client.token()
            && due.is_none_or(|due| Instant::now() < due)
        {
            return Ok(*due);
        }
        let due = match client.renew_token(None).await {
            Ok(auth) if auth.lease_duration > 0 => {
                tracing::debug!(target: "template", "renewed the Vault token");
                Some(Instant::now() + renewal_delay(lifetime_from_seconds(auth.lease_duration)))
            }
            Ok(_) => None,
            // Vault responds with 400 for root tokens and other tokens that are not renewable.
            Err(error) if error.status() == Some(400) => {
                tracing::info!(target: "template", %error, "the Vault token is not renewable");
                None
            }
            Err(error) => return Err(self.handle_error(&client, error).await),
        };
        *schedule = Some((client.token(), due));
        Ok(due)
    }
}

async fn read_token_file(path: &Path) -> Result<Secret, FetchFailure> {
    let problem = match tokio::fs::read(path).await.and_then(text_file::decode) {
        Ok(text) if text.trim().is_empty() => "the file is empty".to_owned(),
        Ok(text) => return Ok(text.trim().into()),
        Err(error) => format_error(&error),
    };
    let problem = format!("reading the token for Vault from {}: {problem}", path.display());
    Err(FetchFailure::temporary(problem))
}
