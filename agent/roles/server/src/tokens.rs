//! Tasks that create a new cluster's initial ACL tokens and delete expired tokens.
//!
//! The initial tokens are the anonymous token and the tokens from the configuration. The management
//! token is created last and marks the cluster as bootstrapped. A leader change midway therefore
//! resumes the work, and the other initial tokens are not recreated if they are deleted later.
//!
//! Each configured management secret becomes a token once. The state remembers the secret, so the
//! token stays deleted while a new secret in the configuration still restores access.
//!
//! An expired token is rejected from the moment it expires, whether or not it has been deleted.
//! Deletion keeps the table small, and revokes the token's certificates.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use lictor_api::{
    query::Consistency,
    types::{
        acl::{ANONYMOUS_ACCESSOR, GLOBAL_MANAGEMENT_ID, Link, Token},
        revocation::Cause,
    },
};
use lictor_config::runtime::Acl;
use lictor_core::{
    acl::identity::{self, InvalidIdentity},
    feature_level::INITIAL_TOKEN_LEVEL,
    fsm::{AclCommand, Command},
    state::{
        State, Topic, WatchSet,
        acl::{SecretHash, StoredToken},
    },
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Server, ServerError};

/// Interval between checks for expired tokens.
const TOKEN_EXPIRY_SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before the leader retries a failed proposal to create or delete ACL tokens.
const PROPOSAL_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time that a follower gives the leader to create the leader's own initial tokens.
const LEADER_HEAD_START: Duration = Duration::from_secs(1);
/// Maximum number of tokens deleted per proposal.
const MAX_DELETIONS_PER_COMMAND: usize = 512;

/// The initial ACL tokens from the configuration.
#[derive(Debug, Clone, Default)]
pub struct InitialTokens {
    /// The initial management token.
    pub management: Option<StoredToken>,
    /// The tokens from the configuration other than the management token.
    pub others: Vec<StoredToken>,
}

/// Creates initial tokens and deletes expired tokens until `until` is cancelled on loss of
/// leadership.
pub async fn maintain_acl_tokens(
    server: Arc<Server>,
    initial: InitialTokens,
    until: CancellationToken,
) {
    tokio::select! {
        () = until.cancelled() => {}
        () = create_and_expire_tokens(&server, &initial) => {}
    }
}

/// Creates this server's initial tokens in a new cluster whose leader has no management token to
/// create. Returns once the cluster is bootstrapped.
///
/// `cluster create` configures the token on the first server only. After all servers have lost
/// their data, the token must work whichever server wins the election.
pub async fn bootstrap_acls_as_follower(server: &Server, initial: &InitialTokens) {
    let current = || server.store().snapshot();
    let is_new = |state: &State| state.acl.bootstrap_index() == 0;
    while is_new(&current()) {
        let has_begun = has_leader_enabled_acls(&current());
        sleep(LEADER_HEAD_START).await;
        if !has_begun {
            continue;
        }
        // Without the barrier, a server that replays an old log would recreate deleted tokens.
        while !server.is_leader() && server.barrier(Consistency::Consistent).await.is_ok() {
            let state = current();
            let Some(command) = initial.next_command(&state).filter(|_| is_new(&state)) else {
                return;
            };
            log_failure_and_back_off(server.propose(Command::Acl(command)).await).await;
        }
    }
}

/// Returns whether a leader has stored the anonymous token, which is the first step of its task.
fn has_leader_enabled_acls(state: &State) -> bool {
    state.acl.token(ANONYMOUS_ACCESSOR).is_some_and(|stored| stored.token.create_index > 0)
}

impl InitialTokens {
    /// Converts the tokens in the configuration to their stored form. Every call generates new
    /// accessor IDs. To find out whether such a token is already stored, look it up by its secret.
    pub fn new(config: &Acl, hash: fn(&str) -> SecretHash) -> Result<Self, InvalidIdentity> {
        let stored = |mut token: Token| {
            let templates = &mut token.templated_policies;
            identity::check("token", &token.service_identities, &token.node_identities, templates)?;
            token.accessor_id = uuid::Uuid::new_v4().to_string();
            token.create_time = jiff::Timestamp::now().to_string();
            let secret_hash = hash(token.secret_id.expose());
            Ok(StoredToken { token, secret_hash, expires: None })
        };
        let management = config.initial_management.as_ref().map(|secret| Token {
            secret_id: secret.expose().into(),
            description: "Initial Management Token".to_owned(),
            policies: vec![Link { id: GLOBAL_MANAGEMENT_ID.to_owned(), name: String::new() }],
            ..Token::default()
        });
        Ok(Self {
            management: management.map(stored).transpose()?,
            others: config.initial_tokens.iter().cloned().map(stored).collect::<Result<_, _>>()?,
        })
    }

    /// Returns whether this server is about to create its management token in a new cluster.
    ///
    /// A follower does not create it under a leader without ACLs. Waiting for the token there would
    /// block the rolling update that enables ACLs.
    pub fn is_management_token_pending(&self, state: &State, is_leader: bool) -> bool {
        let is_missing = |token: &StoredToken| {
            state.acl.token_by_secret(&token.secret_hash).is_none()
                && !state.acl.knows_initial_secret(&token.secret_hash)
        };
        state.acl.bootstrap_index() == 0
            && self.management.as_ref().is_some_and(is_missing)
            && (is_leader || has_leader_enabled_acls(state))
    }

    /// Returns the command that creates the next missing token.
    fn next_command(&self, state: &State) -> Option<AclCommand> {
        let is_missing =
            |token: &&StoredToken| state.acl.token_by_secret(&token.secret_hash).is_none();
        let mut others = self.others.iter().filter(|_| state.acl.bootstrap_index() == 0);
        match others.find(is_missing) {
            Some(token) => {
                Some(AclCommand::SetToken { token: Box::new(token.clone()), replaces: false })
            }
            None => management_command(state, self.management.as_ref()?),
        }
    }
}

async fn create_and_expire_tokens(server: &Server, initial: &InitialTokens) {
    let mut topics = WatchSet::from(Topic::Acl);
    // A new feature level changes this topic.
    topics.add(Topic::Replication);
    if let Some(token) = &initial.management
        && server
            .store()
            .snapshot()
            .acl
            .deleted_initial_secrets()
            .any(|hash| *hash == token.secret_hash)
    {
        tracing::info!(
            target: "agent.server",
            "acl.tokens.initial_management has no effect, because its token was deleted; remove the \
             key, or set a new secret to create another management token"
        );
    }
    loop {
        // Register the watch before reading the state, so that no change is missed.
        let waiter = server.store().watch(&topics);
        let state = server.store().snapshot();
        let is_new = state.acl.bootstrap_index() == 0;
        // COMPAT: store the anonymous token with the current time, so that its creation time shows
        // when ACLs were enabled. The token's `create_index` is 0 until the token has been stored.
        let anonymous = state.acl.token(ANONYMOUS_ACCESSOR);
        if let Some(anonymous) = anonymous.filter(|it| is_new && it.token.create_index == 0) {
            let mut token = Box::new((*anonymous).clone());
            token.token.create_time = jiff::Timestamp::now().to_string();
            let insert = Command::Acl(AclCommand::SetToken { token, replaces: true });
            log_failure_and_back_off(server.propose(insert).await).await;
            continue;
        }
        if let Some(command) = initial.next_command(&state) {
            log_failure_and_back_off(server.propose(Command::Acl(command)).await).await;
            continue;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut expired = state.acl.expired(now);
        if !expired.is_empty() {
            expired.truncate(MAX_DELETIONS_PER_COMMAND);
            let deletion =
                AclCommand::DeleteTokens(expired).with_revocation(&state, Cause::Ended, now);
            log_failure_and_back_off(server.propose(deletion).await).await;
            continue;
        }
        let timer = async {
            match state.acl.has_expiring_tokens() {
                true => sleep(TOKEN_EXPIRY_SCAN_INTERVAL).await,
                false => std::future::pending().await,
            }
        };
        tokio::select! {
            () = waiter.changed() => {}
            () = timer => {}
        }
    }
}

/// Returns the command that the configured management token still needs. Creating the token also
/// bootstraps the ACL system, so later bootstrap requests are rejected.
pub(crate) fn management_command(state: &State, token: &StoredToken) -> Option<AclCommand> {
    let (acl, hash) = (&state.acl, &token.secret_hash);
    let token = || Box::new(token.clone());
    if state.cluster.feature_level >= INITIAL_TOKEN_LEVEL {
        let is_new = !acl.knows_initial_secret(hash);
        return is_new.then(|| AclCommand::CreateInitialToken { token: token() });
    }
    let is_missing = acl.token_by_secret(hash).is_none();
    is_missing.then(|| AclCommand::Bootstrap { token: token(), reset: acl.bootstrap_index() })
}

/// Logs a failed proposal and delays the next attempt.
async fn log_failure_and_back_off(proposed: Result<bool, ServerError>) {
    if let Err(error) = proposed {
        tracing::warn!(target: "agent.server", %error, "failed to update ACL tokens");
        sleep(PROPOSAL_RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use lictor_core::{
        fsm::{self, ClusterCommand},
        state::watch::ChangedTopics,
    };

    use super::*;

    fn apply(state: &mut State, command: Command) {
        let index = state.raft_index() + 1;
        fsm::apply(state, index, command, &mut ChangedTopics::default());
    }

    /// Applies the proposals of a leader with `secret` in its configuration. Returns whether the
    /// token then exists.
    fn lead(state: &mut State, secret: u8) -> bool {
        let token = Token { accessor_id: secret.to_string(), ..Token::default() };
        let token = StoredToken { token, secret_hash: [secret; 32], expires: None };
        if let Some(command) = management_command(state, &token) {
            apply(state, Command::Acl(command));
        }
        assert_eq!(management_command(state, &token), None, "the leader would propose forever");
        state.acl.token_by_secret(&token.secret_hash).is_some()
    }

    #[test]
    fn token_from_before_an_upgrade_stays_deleted_and_a_new_secret_works() {
        let mut state = State::default();
        assert!(lead(&mut state, 1));
        assert!(!state.acl.knows_initial_secret(&[1; 32]), "older servers store no secrets");
        let upgrade = ClusterCommand { id: "id".to_owned(), feature_level: INITIAL_TOKEN_LEVEL };
        apply(&mut state, Command::Cluster(upgrade));
        assert!(lead(&mut state, 1) && lead(&mut state, 2));
        apply(&mut state, Command::Acl(AclCommand::DeleteTokens(vec!["1".into(), "2".into()])));
        assert_eq!([1, 2, 3].map(|secret| lead(&mut state, secret)), [false, false, true]);
    }

    #[test]
    fn follower_awaits_its_token_only_under_a_leader_with_acls() {
        let token = StoredToken { token: Token::default(), secret_hash: [1; 32], expires: None };
        let initial = InitialTokens { management: Some(token), others: Vec::new() };
        let pending = |state: &State| {
            [true, false].map(|is_leader| initial.is_management_token_pending(state, is_leader))
        };
        let mut state = State::default();
        assert_eq!(pending(&state), [true, false]);
        let token = Box::new((*state.acl.token(ANONYMOUS_ACCESSOR).unwrap()).clone());
        apply(&mut state, Command::Acl(AclCommand::SetToken { token, replaces: true }));
        assert_eq!(pending(&state), [true, true]);
        assert!(lead(&mut state, 2), "the leader has another secret");
        assert_eq!(pending(&state), [false, false]);
    }
}
