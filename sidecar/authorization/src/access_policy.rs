//! Applies the access policies of a gateway to its clients.
//!
//! A request passes the networks of all of its policies first. Then come the body limits, the rate
//! limits and the authorization services. A denied address therefore uses up no rate limit.
//!
//! INVARIANT: a policy that is unknown or cannot be applied denies everything.

use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Instant};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header, request::Parts};
use lictor_api::mesh::v1;
use lictor_l7::request_body::ClientBody;
use lictor_rules::gateway::NetworkFilter;
use lictor_sidecar_base::outcome::{Class, Outcome};

use crate::{
    Connector, DialBackend, Origin, Refusal, client_rates::ClientRates, external::ExternalServices,
};

/// The number of clients that all rate limits of a gateway track, at about 64 bytes each. The limits
/// get equal parts, so that the clients of one route cannot displace those of another.
const MAX_CLIENTS: usize = 1 << 18;
const MAX_CLIENTS_PER_LIMIT: usize = 1 << 16;

#[derive(Default)]
pub struct AccessPolicies {
    /// An error is the problem of the policy.
    by_id: HashMap<String, Result<Policy, String>>,
    clients_per_limit: usize,
}

struct Policy {
    id: String,
    networks: NetworkFilter,
    rates: Option<Arc<ClientRates>>,
    max_body_bytes: Option<u64>,
    /// With the ID of its backend.
    authorizer: Option<(String, Arc<ExternalServices>)>,
}

/// The policies of one request or connection.
pub struct SelectedPolicies<'a> {
    policies: Vec<&'a Policy>,
    clients_per_limit: usize,
}

impl AccessPolicies {
    /// Keeps the counts of unchanged rate limits, and the connections of unchanged services.
    #[must_use]
    pub fn updated(
        &self,
        messages: &[v1::AccessPolicy],
        connector: &Connector,
        dial: &DialBackend,
    ) -> Self {
        let compile = |message: &v1::AccessPolicy| {
            let previous = self.by_id.get(&message.id).and_then(|it| it.as_ref().ok());
            (message.id.clone(), Policy::compile(message, previous, connector, dial))
        };
        let limits = messages.iter().filter(|it| it.rate_limit.is_some()).count();
        let clients_per_limit = (MAX_CLIENTS / limits.max(1)).min(MAX_CLIENTS_PER_LIMIT);
        Self { by_id: messages.iter().map(compile).collect(), clients_per_limit }
    }

    /// Describes the first of the policies that deny everything.
    pub fn first_problem(&self) -> Option<String> {
        let problems = self.by_id.iter().filter_map(|(id, it)| Some((id, it.as_ref().err()?)));
        problems.min().map(|(id, problem)| describe_problem(id, problem))
    }

    /// # Errors
    /// A policy is unknown or cannot be applied.
    pub fn select<'a>(
        &self,
        ids: impl IntoIterator<Item = &'a String>,
    ) -> Result<SelectedPolicies<'_>, Outcome> {
        let mut policies = Vec::<&Policy>::new();
        for id in ids {
            let found = self
                .by_id
                .get(id)
                .ok_or("it is unknown")
                .and_then(|it| it.as_ref().map_err(String::as_str));
            let policy = found
                .map_err(|it| Outcome::because(Class::InvalidRoute, describe_problem(id, it)))?;
            if !policies.iter().any(|it| std::ptr::eq(*it, policy)) {
                policies.push(policy);
            }
        }
        Ok(SelectedPolicies { policies, clients_per_limit: self.clients_per_limit })
    }
}

impl Policy {
    fn compile(
        message: &v1::AccessPolicy,
        previous: Option<&Self>,
        connector: &Connector,
        dial: &DialBackend,
    ) -> Result<Self, String> {
        if !message.problem.is_empty() {
            return Err(message.problem.clone());
        }
        let rates = message.rate_limit.map(|limit| {
            let kept = previous.and_then(|it| it.rates.clone()).filter(|it| it.limit == limit);
            kept.unwrap_or_else(|| Arc::new(ClientRates::new(limit, Instant::now())))
        });
        let backend = &message.authorization_backend;
        let authorizer = message.authorization.as_ref().map(|settings| {
            let kept = previous.and_then(|it| it.authorizer.clone());
            kept.filter(|(id, services)| id == backend && services.has_settings(settings))
                .unwrap_or_else(|| {
                    let (settings, connector) =
                        (std::slice::from_ref(settings), connector.to_backend(backend, dial));
                    (backend.clone(), Arc::new(ExternalServices::new(settings, None, &connector)))
                })
        });
        Ok(Self {
            id: message.id.clone(),
            networks: NetworkFilter::compile(message).map_err(|error| error.0)?,
            rates,
            max_body_bytes: Some(message.max_body_bytes).filter(|bytes| *bytes > 0),
            authorizer,
        })
    }
}

impl SelectedPolicies<'_> {
    /// Checks a TCP connection. It counts as one request.
    pub fn admit_connection(&self, client: IpAddr) -> Result<(), Outcome> {
        self.check_connection(client)?;
        self.charge(client).map_err(|refusal| refusal.outcome)
    }

    /// Checks a TCP connection without counting it.
    pub fn check_connection(&self, client: IpAddr) -> Result<(), Outcome> {
        if let Some(policy) = self.policies.iter().find(|it| it.authorizer.is_some()) {
            let reason = describe_problem(&policy.id, "external authorization needs HTTP");
            return Err(Outcome::because(Class::InvalidRoute, reason));
        }
        self.check_networks(client)
    }

    /// Applies the rules that need no other service.
    pub fn admit_request(
        &self,
        client: IpAddr,
        headers: &HeaderMap,
        body: &ClientBody,
    ) -> Result<(), Box<Refusal>> {
        self.check_networks(client).map_err(Refusal::standard)?;
        for max_bytes in self.policies.iter().filter_map(|it| it.max_body_bytes) {
            body.limit(max_bytes, headers).map_err(Refusal::standard)?;
        }
        self.charge(client)
    }

    pub fn has_authorizers(&self) -> bool {
        self.policies.iter().any(|it| it.authorizer.is_some())
    }

    /// Asks the authorization services, which may change the request. Returns the headers that they
    /// add to its response.
    pub async fn authorize(
        &self,
        origin: Origin<'_>,
        request: &mut Parts,
        body: &ClientBody,
    ) -> Result<HeaderMap, Box<Refusal>> {
        let mut all = HeaderMap::new();
        for (_, services) in self.policies.iter().filter_map(|it| it.authorizer.as_ref()) {
            let added = services.check_request(origin, request, body).await?.unwrap_or_default();
            for (name, value) in &*added {
                all.append(name, value.clone());
            }
        }
        Ok(all)
    }

    /// Checks the address of a client without counting it.
    pub fn check_networks(&self, client: IpAddr) -> Result<(), Outcome> {
        let Some(policy) = self.policies.iter().find(|it| !it.networks.admits(client)) else {
            return Ok(());
        };
        let reason = format_args!("the access policy {} excludes {client}", policy.id);
        Err(Outcome::because(Class::AddressDenied, reason))
    }

    fn charge(&self, client: IpAddr) -> Result<(), Box<Refusal>> {
        for (id, rates) in self.policies.iter().filter_map(|it| Some((&it.id, it.rates.as_ref()?)))
        {
            let Err(wait) = rates.charge(client, self.clients_per_limit, Instant::now()) else {
                continue;
            };
            let mut response =
                Response::new(Bytes::from_static(b"lictor: the gateway: rate_limited\n"));
            *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
            let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
            response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
            response
                .headers_mut()
                .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
            let reason = format_args!("{client} exceeds the rate of the access policy {id}");
            let outcome = Outcome::because(Class::RateLimited, reason);
            return Err(Box::new(Refusal { outcome, response: Some(response) }));
        }
        Ok(())
    }
}

fn describe_problem(id: &str, problem: &str) -> String {
    format!("the access policy {id} cannot be applied: {problem}")
}
