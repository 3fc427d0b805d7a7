//! Decides whether an agent may join, and stores its ACL tokens.
//!
//! INVARIANT: the role and the datacenter come from the stored join token, never from the request.
//! An existing node's name is given only to the holder of that node's token.

use std::sync::Arc;

use lictor_api::{
    NodeName, Secret,
    join_credential::secret_hash,
    query::Consistency,
    types::{
        acl::Token,
        join::{Enrollment, JoinRole, JoinToken},
    },
};
use lictor_cluster::acl;
use lictor_core::{
    fsm::{Command, JoinCommand},
    state::{State, acl::StoredToken},
};
use lictor_membership::{MemberStatus, Pool};
use lictor_runtime::clock::unix_now;
use lictor_telemetry::audit::{self, Action, Event};
use uuid::Uuid;

use super::{
    enrollment::Grant,
    error::{JoinError, MAX_ACL_TOKENS, check_name},
    node_token::{self, node_accessor, node_token_ttl, replication_accessor},
};
use crate::Agent;

/// The request of an agent that wants to join.
pub struct Applicant {
    pub token_id: String,
    pub token_secret: Vec<u8>,
    pub node: String,
    /// The secret for the node's new ACL token.
    pub node_token: Secret,
    pub previous_node_token: Secret,
    /// For a new datacenter, a CSR with the key of its server CA.
    pub csr: Vec<u8>,
}

impl Applicant {
    fn authenticate(&self, state: &State) -> Result<JoinToken, JoinError> {
        let stored = state.acl.join_token(&self.token_id);
        let stored = stored.filter(|it| it.secret_hash == secret_hash(&self.token_secret));
        match stored.ok_or(JoinError::UnknownToken)? {
            it if it.expires <= unix_now() => {
                Err(JoinError::Expired(it.token.expiration_time.clone()))
            }
            it => Ok(it.token.clone()),
        }
    }

    fn validate(&self) -> Result<(), JoinError> {
        check_name("node", &self.node)?;
        match Uuid::parse_str(self.node_token.expose()) {
            Ok(secret) if secret.get_version_num() == 4 => Ok(()),
            _ => Err(JoinError::Invalid("node_token is not a random UUID".to_owned())),
        }
    }

    /// Returns the valid token of this node that the applicant has from an earlier request.
    fn own_token(&self, state: &State, datacenter: &str) -> Option<Arc<StoredToken>> {
        let secrets = [&self.previous_node_token, &self.node_token].into_iter();
        let mut tokens =
            secrets.filter_map(|it| state.acl.token_by_secret(&acl::hash(it.expose())));
        let is_valid = |it: &StoredToken| it.expires.is_none_or(|end| end > unix_now());
        tokens.find(|it| is_valid(it) && it.has_node_identity(&self.node, datacenter)).cloned()
    }
}

impl Agent {
    /// Admits an agent, and returns its settings and credentials. A request can be repeated.
    pub async fn admit(&self, applicant: &Applicant) -> Result<Enrollment, JoinError> {
        let (authority, server) =
            (self.join_authority()?, self.server().ok_or(JoinError::Disabled)?);
        server.barrier(Consistency::Default).await?;
        let state = self.store.snapshot();
        let token = applicant.authenticate(&state)?;
        audit::note(|record| {
            record.event = Event::Login;
            record.actor.description = format!("Join token {}", token.id).as_str().into();
            record.objects.push(Action::Set.on(token.role.name(), &applicant.node));
        });
        applicant.validate()?;
        let (grant, tokens) = match token.role {
            JoinRole::Datacenter => {
                self.plan_datacenter(&state, &token.new_datacenter, applicant)?
            }
            role => self.plan_node(&state, role, applicant)?,
        };
        // Everything else that can fail comes before the write.
        let enrollment = self.enrollment(&authority, grant, &applicant.csr).await?;
        if !tokens.is_empty() {
            let node = NodeName::from(&*applicant.node);
            let node = (token.role != JoinRole::Datacenter).then_some(node);
            let command = JoinCommand::Admit { join_token: token.id.clone(), node, tokens };
            if !server.propose(Command::Join(Box::new(command))).await? {
                return Err(JoinError::Interrupted);
            }
        }
        tracing::info!(node = applicant.node, role = %token.role, join_token = token.id, "admitted an agent");
        Ok(enrollment)
    }

    /// Also returns the tokens to store.
    fn plan_node(
        &self,
        state: &State,
        role: JoinRole,
        applicant: &Applicant,
    ) -> Result<(Grant, Vec<StoredToken>), JoinError> {
        let (config, is_client) = (self.config.load(), role == JoinRole::Client);
        let grant = if is_client { Grant::Client } else { Grant::Server };
        // A server never extends its token, so it cannot keep one that expires.
        let own = applicant.own_token(state, &config.datacenter);
        if let Some(own) = own.filter(|it| is_client || it.expires.is_none()) {
            return Ok((grant(own.token.secret_id.clone()), Vec::new()));
        }
        if is_client && state.acl.token_count() >= MAX_ACL_TOKENS {
            return Err(JoinError::TooManyNodes);
        }
        self.check_name_is_free(state, &applicant.node, &config.datacenter)?;
        let secret = applicant.node_token.clone();
        let token = node_token::for_node(&applicant.node, &config.datacenter, secret.clone());
        let ttl = is_client.then(|| node_token_ttl(&config));
        Ok((grant(secret), vec![node_token::stored(Token { local: true, ..token }, ttl)]))
    }

    fn plan_datacenter(
        &self,
        state: &State,
        name: &str,
        applicant: &Applicant,
    ) -> Result<(Grant, Vec<StoredToken>), JoinError> {
        let grant = |node: &StoredToken, replication: &StoredToken| Grant::Datacenter {
            name: name.to_owned(),
            node_token: node.token.secret_id.clone(),
            replication_token: replication.token.secret_id.clone(),
        };
        let replication = state.acl.token(&replication_accessor(name));
        if let Some((own, replication)) = applicant.own_token(state, name).zip(replication)
            && own.token.create_index == replication.token.create_index
        {
            return Ok((grant(&own, &replication), Vec::new()));
        }
        self.check_new_datacenter(state, name)?;
        check_no_token(state, &applicant.node, name)?;
        let node = node_token::for_node(&applicant.node, name, applicant.node_token.clone());
        let tokens =
            [node, node_token::for_replication(name)].map(|it| node_token::stored(it, None));
        Ok((grant(&tokens[0], &tokens[1]), tokens.into()))
    }

    fn check_name_is_free(
        &self,
        state: &State,
        node: &str,
        datacenter: &str,
    ) -> Result<(), JoinError> {
        let members = self.pools.lan.as_ref().map(Pool::members).unwrap_or_default();
        let mut present = members.iter().filter(|it| it.status != MemberStatus::Left);
        if state.catalog.node(node).is_some()
            || present.any(|it| it.name.eq_ignore_ascii_case(node))
        {
            let accessor = token_of(state, node, datacenter).map(|it| it.token.accessor_id.clone());
            return Err(JoinError::NodeExists { name: node.to_owned(), accessor });
        }
        // A stopped client has left the catalog, but it may return.
        check_no_token(state, node, datacenter)
    }
}

fn token_of(state: &State, node: &str, datacenter: &str) -> Option<Arc<StoredToken>> {
    let token = state.acl.token(&node_accessor(node, datacenter));
    token.or_else(|| state.acl.token(state.acl.token_of_node(node, datacenter)?))
}

fn check_no_token(state: &State, node: &str, datacenter: &str) -> Result<(), JoinError> {
    match token_of(state, node, datacenter) {
        None => Ok(()),
        // The leader deletes it within seconds.
        Some(it) if it.expires.is_some_and(|end| end <= unix_now()) => Err(JoinError::Interrupted),
        Some(it) => {
            let (name, accessor) = (node.to_owned(), it.token.accessor_id.clone());
            Err(JoinError::NodeHasToken { name, accessor })
        }
    }
}
