//! Commands that change join tokens, and that admit agents with them.
//!
//! INVARIANT: of two agents that join under one name, at most one is admitted. The accessor ID of a
//! node's token is derived from that name, and accessor IDs are unique.

use lictor_api::NodeName;
use serde::{Deserialize, Serialize};

use super::{Response, acl::set_token};
use crate::state::{
    State,
    acl::{StoredToken, join_token::StoredJoinToken},
    watch::Change,
};

/// Maximum number of join tokens in a datacenter that have not expired.
pub const MAX_JOIN_TOKENS: usize = 1000;

/// Each command responds with `Applied(false)` if its condition fails, and then changes nothing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum JoinCommand {
    /// Insert a join token, and remove those that have expired at `now`, in Unix seconds.
    CreateToken { token: StoredJoinToken, now: u64 },
    /// Remove a join token, by ID.
    DeleteToken(String),
    /// Insert ACL tokens, if the join token exists and all their IDs and secrets are unused.
    Admit {
        join_token: String,
        /// A node that must not be in the catalog.
        node: Option<NodeName>,
        tokens: Vec<StoredToken>,
    },
    /// Postpone the expiry of an ACL token that has one.
    ExtendNodeToken {
        accessor: String,
        /// Unix seconds.
        expires: u64,
        /// The same time in RFC 3339.
        expiration_time: String,
    },
}

pub(super) fn apply(state: &mut State, change: &mut Change<'_>, command: JoinCommand) -> Response {
    Response::Applied(match command {
        JoinCommand::CreateToken { token, now } => {
            let valid = state.acl.join_tokens().filter(|it| it.expires > now).count();
            let fits = valid < MAX_JOIN_TOKENS && state.acl.join_token(&token.token.id).is_none();
            if fits {
                state.acl.insert_join_token(change, token, now);
            }
            fits
        }
        JoinCommand::DeleteToken(id) => state.acl.delete_join_token(change, &id),
        JoinCommand::Admit { join_token, node, tokens } => {
            let is_unused = |it: &StoredToken| {
                state.acl.token(&it.token.accessor_id).is_none()
                    && state.acl.token_by_secret(&it.secret_hash).is_none()
            };
            let admits = state.acl.join_token(&join_token).is_some()
                && node.is_none_or(|node| state.catalog.node(&node).is_none())
                && tokens.iter().all(is_unused);
            for token in tokens.into_iter().filter(|_| admits) {
                set_token(state, change, token, false);
            }
            admits
        }
        JoinCommand::ExtendNodeToken { accessor, expires, expiration_time } => {
            let stored = state.acl.token(&accessor);
            let Some(stored) = stored.filter(|it| it.expires.is_some_and(|end| end < expires))
            else {
                return Response::Applied(false);
            };
            let mut extended = StoredToken { expires: Some(expires), ..(*stored).clone() };
            extended.token.expiration_time = Some(expiration_time);
            return set_token(state, change, extended, true);
        }
    })
}

#[cfg(test)]
mod tests {
    use lictor_api::types::{acl::Token, catalog::RegisterRequest, join::JoinToken};

    use super::*;
    use crate::{
        fsm::{self, Command},
        state::watch::ChangedTopics,
    };

    fn run(state: &mut State, command: Command) -> bool {
        let index = state.acl.index() + 100;
        fsm::apply(state, index, command, &mut ChangedTopics::default()) == Response::Applied(true)
    }

    fn join(state: &mut State, command: JoinCommand) -> bool {
        run(state, Command::Join(Box::new(command)))
    }

    fn create(state: &mut State, id: &str, expires: u64, now: u64) -> bool {
        let token = JoinToken { id: id.to_owned(), ..JoinToken::default() };
        let token = StoredJoinToken { token, secret_hash: [7; 32], expires };
        join(state, JoinCommand::CreateToken { token, now })
    }

    fn admit(state: &mut State, node: &str, tokens: &[(&str, u8, Option<u64>)]) -> bool {
        let tokens = tokens.iter().map(|&(accessor, secret, expires)| StoredToken {
            token: Token { accessor_id: accessor.to_owned(), ..Token::default() },
            secret_hash: [secret; 32],
            expires,
        });
        let (join_token, node) = ("j".to_owned(), Some(node.into()));
        join(state, JoinCommand::Admit { join_token, node, tokens: tokens.collect() })
    }

    #[test]
    fn admission_needs_the_join_token_and_an_unused_name() {
        let state = &mut State::default();
        assert!(!admit(state, "a", &[("a", 1, None)]));
        assert!(create(state, "j", 9, 0) && admit(state, "a", &[("a", 1, None)]));
        assert!(!admit(state, "a", &[("b", 2, None), ("a", 3, None)]));
        assert!(!admit(state, "b", &[("b", 1, None)]));
        assert!(state.acl.token("b").is_none());

        let (node, address) = ("Old".into(), "192.0.2.1".into());
        let node = RegisterRequest { node, address, ..RegisterRequest::default() };
        run(state, Command::Register(Box::new(node)));
        assert!(!admit(state, "old", &[("old", 4, None)]));
        assert!(join(state, JoinCommand::DeleteToken("j".to_owned())));
        assert!(!admit(state, "c", &[("c", 5, None)]));
    }

    #[test]
    fn only_an_expiring_token_is_extended() {
        let state = &mut State::default();
        assert!(
            create(state, "j", 9, 0) && admit(state, "a", &[("a", 1, Some(5)), ("s", 2, None)])
        );
        let mut extend = |accessor: &str, expires| {
            let (accessor, expiration_time) = (accessor.to_owned(), String::new());
            join(state, JoinCommand::ExtendNodeToken { accessor, expires, expiration_time })
        };
        assert!(extend("a", 8) && !extend("a", 7) && !extend("s", 8) && !extend("gone", 8));
        assert!(state.acl.expired(7).is_empty());
        assert_eq!(state.acl.expired(8), ["a"]);
    }

    #[test]
    fn expired_join_tokens_make_room_and_the_others_survive_a_snapshot() {
        let state = &mut State::default();
        assert!((1..=MAX_JOIN_TOKENS as u64).all(|it| create(state, &it.to_string(), it, 0)));
        assert!(!create(state, "new", 5000, 0));
        assert!(create(state, "new", 5000, 999));
        let restored = State::from_snapshot(&state.to_snapshot().unwrap()).unwrap();
        let ids = Vec::from_iter(restored.acl.join_tokens().map(|it| &it.token.id));
        assert_eq!(ids, ["1000", "new"]);
    }
}
