//! Join tokens: creates them, and exchanges them for a new agent's credentials.
//!
//! A joined client's ACL token expires unless the client renews its certificate. The tokens and
//! names of terminated machines therefore do not accumulate.

mod admission;
mod enrollment;
mod error;
mod node_token;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use lictor_api::{
    GoDuration,
    join_credential::{JoinCredential, secret_hash},
    types::join::{
        CreatedJoinToken, DEFAULT_JOIN_TOKEN_TTL, JoinRole, JoinToken, JoinTokenRequest,
    },
};
use lictor_core::{
    fsm::JoinCommand,
    state::{State, acl::join_token::StoredJoinToken},
};
use lictor_transport::tls::server_ca::JoinAuthority;

pub use self::{admission::Applicant, error::JoinError};
use self::{
    error::check_name,
    node_token::{Expiry, replication_accessor},
};
use crate::Agent;

const MIN_TTL: Duration = Duration::from_secs(1);
const MAX_TTL: Duration = Duration::from_secs(10 * 8760 * 3600);
const MAX_DESCRIPTION_BYTES: usize = 1024;
const DEFAULT_SERVER_PORT: u16 = 8300;

impl Agent {
    /// Generates a join token. It is valid once the returned command is committed.
    pub fn new_join_token(
        &self,
        state: &State,
        request: JoinTokenRequest,
    ) -> Result<(CreatedJoinToken, JoinCommand), JoinError> {
        let JoinTokenRequest { role, new_datacenter, description, ttl } = request;
        let (authority, ttl) = (self.join_authority()?, ttl.unwrap_or(DEFAULT_JOIN_TOKEN_TTL));
        if !(MIN_TTL..=MAX_TTL).contains(&ttl.0) {
            let [min, max] = [MIN_TTL, MAX_TTL].map(GoDuration);
            return Err(JoinError::Invalid(format!(
                "the TTL {ttl} is not between {min} and {max}"
            )));
        }
        if description.len() > MAX_DESCRIPTION_BYTES {
            let problem = format!("the description is longer than {MAX_DESCRIPTION_BYTES} bytes");
            return Err(JoinError::Invalid(problem));
        }
        if (role == JoinRole::Datacenter) == new_datacenter.is_empty() {
            let problem = "NewDatacenter is required for the role datacenter, and only for it";
            return Err(JoinError::Invalid(problem.to_owned()));
        }
        if role == JoinRole::Datacenter {
            self.check_new_datacenter(state, &new_datacenter)?;
            authority.ca.check_may_sign_intermediate()?;
        }
        let credential = JoinCredential::new(role, rand::random(), rand::random(), authority.pin);
        let (Expiry { expires, expiration_time }, id) =
            (Expiry::after(ttl.0), credential.id.clone());
        let join_token = JoinToken { id, role, new_datacenter, description, expiration_time };
        let secret_hash = secret_hash(&credential.secret);
        let token = StoredJoinToken { token: join_token.clone(), secret_hash, expires };
        let command = JoinCommand::CreateToken { token, now: lictor_runtime::clock::unix_now() };
        let (token, servers) = (credential.to_text(), self.join_addresses(role));
        Ok((CreatedJoinToken { join_token, token, servers }, command))
    }

    fn join_authority(&self) -> Result<Arc<JoinAuthority>, JoinError> {
        self.tls.rpc.join_authority().ok_or(JoinError::Disabled)
    }

    fn check_new_datacenter(&self, state: &State, name: &str) -> Result<(), JoinError> {
        check_name("datacenter", name)?;
        let config = self.config.load();
        if config.is_secondary_server() {
            let primary = &config.primary_datacenter;
            let problem =
                format!("only the primary can add a datacenter; use -datacenter {primary}");
            return Err(JoinError::Invalid(problem));
        }
        if self.pools.wan.is_none() {
            let problem = "a second datacenter needs WAN gossip; set ports.serf_wan on the servers";
            return Err(JoinError::Invalid(problem.to_owned()));
        }
        if self.has_datacenter(name) {
            return Err(JoinError::DatacenterExists(name.to_owned()));
        }
        let accessor = replication_accessor(name);
        match state.acl.token(&accessor) {
            Some(_) => Err(JoinError::DatacenterAdmitted { name: name.to_owned(), accessor }),
            None => Ok(()),
        }
    }

    /// Returns the RPC addresses of this datacenter's servers, as `lictor cluster join` takes them.
    fn join_addresses(&self, role: JoinRole) -> Vec<String> {
        let config = self.config.load();
        let mut addresses = match role {
            JoinRole::Datacenter => {
                Vec::from_iter(self.live_servers(self.pools.wan.as_ref()).filter_map(|member| {
                    Some(SocketAddr::new(
                        member.address.ip(),
                        member.tags.get("port")?.parse().ok()?,
                    ))
                }))
            }
            JoinRole::Client | JoinRole::Server => {
                let servers = self.forwarder.servers().to_try(&config.datacenter);
                Vec::from_iter(servers.iter().map(|server| server.address))
            }
        };
        if addresses.is_empty() {
            addresses.push(SocketAddr::new(config.advertise_addr, config.server_port));
        }
        addresses.sort();
        let text = |address: &SocketAddr| match address.port() {
            DEFAULT_SERVER_PORT => address.ip().to_string(),
            _ => address.to_string(),
        };
        addresses.iter().map(text).collect()
    }
}
