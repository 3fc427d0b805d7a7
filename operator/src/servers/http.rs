//! Client for the servers' HTTPS API, authenticated with the operator's projected token.
//!
//! The client trusts only the root CA certificates in the ConfigMap `lictor-roots`, and is rebuilt
//! when they change. A request goes first to the server that responded last, and fails over to the
//! others.

mod entries;
mod peerings;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{Method, StatusCode};
use lictor_api::{
    Secret,
    client::{Answer, Client, ClientError, Config as ClientConfig, ConfigError, Token, escape},
    contract::META_SYNTHETIC_NODE,
    names::fold,
    namespace::QUALIFIED_NAMESPACES_PATH,
    types::{
        attached_route::{ATTACHED_ROUTES_PATH, AttachedRoutesReport},
        catalog::{Node, NodeServiceList},
        claim::{Claim, ClaimChanges},
        config_entry::ConfigEntry,
        gateway::{GATEWAYS_PATH, GatewayReport},
        gateway_api::{GATEWAY_RECORDS_PATH, RecordChanges, RecordDigest},
        health::HealthCheck,
        kubernetes::{RouteChanges, ServiceRoute},
        peering::{
            ESTABLISH_PATH, EstablishRequest, PEERINGS_PATH, Peering, TOKEN_PATH, TokenRequest,
        },
        rebuild::{NameOwners, POSITION_PARAMETER, REBUILD_PATH, RebuildStatus},
        security_records::{SECURITY_RECORDS_PATH, SecurityRecords},
        txn::{TxnError, TxnOp},
    },
};
use lictor_operator_base::config::Config;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::{sync::watch, time::timeout};

use super::{Entry, Outcome, Servers, ServersError, fence::Fence};
use crate::catalog::plan::{self, Instance};

const TXN_PATH: &str = "/v1/txn";
const CONFIG_PATH: &str = "/v1/config";
const CLAIMS_PATH: &str = "/v1/internal/claims";
const VIRTUAL_IP_PATH: &str = "/v1/internal/service-virtual-ip";
const ROUTES_PATH: &str = "/v1/internal/service-routes";
/// A cluster name without routes. Reading its routes is a cheap test of whether the endpoint works.
const PROBE_CLUSTER: &str = "lictor-support-probe";
/// Wait time of the blocking query for the owners of service names. Must be shorter than
/// [`REQUEST_TIMEOUT`].
const CLAIMS_WAIT: &str = "4s";
/// Timeout of one request to one server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of catalog transactions, route and record changes, and cluster IP assignments.
///
/// The timeout is longer than the time that a server waits for a leader. Otherwise a pending
/// transaction would be resent to another server and conflict with its own writes. A server waits
/// equally long before it rejects an IP assignment because other servers are too old.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of config entry writes. A secondary waits up to 7 seconds for the primary datacenter,
/// and then up to 5 seconds for replication. A shorter timeout would hide its error message.
const CONFIG_WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for generating or using a peering token. It covers the server's attempts at the peer,
/// because a second server would find the token used.
const PEERING_TOKEN_TIMEOUT: Duration = Duration::from_secs(30);

/// A client for the HTTPS API of the lictor servers.
pub struct HttpServers {
    config: Arc<Config>,
    roots: watch::Receiver<Option<String>>,
    clients: Mutex<Option<Clients>>,
    /// Index of the server that responded last, which gets the next request first.
    preferred: AtomicUsize,
    pub fence: Fence,
}

/// The response to a transaction.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TxnResponse {
    results: Vec<TxnResultItem>,
    errors: Vec<TxnError>,
}

/// One result of a transaction. Exactly one field is set.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TxnResultItem {
    node: Option<ModifiedRecord>,
    service: Option<ModifiedRecord>,
    check: Option<ModifiedRecord>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ModifiedRecord {
    modify_index: u64,
}

/// One HTTP client per server, and the root CA certificates that all of these clients trust.
#[derive(Clone)]
struct Clients {
    roots: String,
    clients: Arc<[Client]>,
}

impl HttpServers {
    /// Creates a client for the servers in `config`. It verifies the servers with the latest root
    /// CA certificates in `roots`.
    pub fn new(config: Arc<Config>, roots: watch::Receiver<Option<String>>) -> Self {
        Self {
            config,
            roots,
            clients: Mutex::new(None),
            preferred: AtomicUsize::new(0),
            fence: Fence::default(),
        }
    }

    /// Returns an empty status for older servers.
    pub async fn rebuild_status(&self) -> Result<RebuildStatus, ServersError> {
        match self.get(REBUILD_PATH, &[]).await {
            Err(error) if error.is_unsupported() => Ok(RebuildStatus::default()),
            other => other,
        }
    }

    /// Returns `None` for older servers.
    pub async fn security_records(
        &self,
        query: &[(&str, &str)],
    ) -> Result<Option<SecurityRecords>, ServersError> {
        match self.get(SECURITY_RECORDS_PATH, query).await {
            Err(error) if error.is_unsupported() => Ok(None),
            other => other,
        }
    }

    /// Returns whether an operator that keeps a checkpoint has written the cluster's heartbeat.
    pub async fn expects_checkpoint(&self, cluster: &str) -> Result<bool, ServersError> {
        use lictor_api::types::rebuild::{HEARTBEAT_CHECK, heartbeat_node};
        let path = format!("/v1/health/node/{}", escape(&heartbeat_node(cluster)));
        let checks: Vec<HealthCheck> = self.get(&path, &[]).await?;
        Ok(checks.iter().any(|it| it.check_id == HEARTBEAT_CHECK && !it.notes.is_empty()))
    }

    pub async fn restore_claims(&self, owners: &NameOwners) -> Result<(), ServersError> {
        self.put(REBUILD_PATH, owners).await
    }

    /// Writes an entry of any owner.
    pub async fn overwrite_entry(&self, entry: &ConfigEntry) -> Result<(), ServersError> {
        self.put(CONFIG_PATH, &entry.to_written_form()).await
    }

    /// Deletes an entry of any owner.
    pub async fn remove_entry(&self, entry: &ConfigEntry) -> Result<(), ServersError> {
        let path = format!("{CONFIG_PATH}/{}/{}", entry.kind(), escape(entry.name()));
        let response = self.send(Method::DELETE, &path, &[], Bytes::new()).await?;
        require_success(response, format!("DELETE {path}")).map(drop)
    }

    /// Returns the per-server clients, rebuilding them if the root CA certificates have changed.
    fn clients(&self, what: &str) -> Result<Arc<[Client]>, ServersError> {
        let Some(roots) = self.roots.borrow().clone() else {
            let source = "the servers have not written the mesh roots yet".into();
            return Err(ServersError::Unreachable { what: what.to_owned(), source });
        };
        let mut known = self.clients.lock();
        if let Some(known) = known.as_ref().filter(|known| known.roots == roots) {
            return Ok(Arc::clone(&known.clients));
        }
        let built = self.build(&roots).map_err(|error| ServersError::Unreachable {
            what: what.to_owned(),
            source: Box::new(error),
        })?;
        Ok(Arc::clone(&known.insert(Clients { roots, clients: built }).clients))
    }

    /// Creates one HTTP client per server. Each trusts the root CA certificates in `roots`.
    fn build(&self, roots: &str) -> Result<Arc<[Client]>, ConfigError> {
        let client = |address: &String| {
            Client::new(ClientConfig {
                address: address.clone(),
                tls: true,
                token: Token::BearerFile(self.config.token_file.clone()),
                ca_pem: Some(roots.to_owned()),
                tls_server_name: Some(self.config.servers.name.clone()),
                ..ClientConfig::default()
            })
        };
        self.config.servers.https.iter().map(client).collect()
    }

    /// Tries each server in turn until one responds.
    async fn send(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Answer, ServersError> {
        let limit = request_timeout(&method, path);
        let what = format!("{method} {path}");
        let position = match self.fence.position().await {
            Ok(position) => position.map(|it| json!(it).to_string()),
            Err(reason) => return Err(ServersError::Unreachable { what, source: reason.into() }),
        };
        let position = position.as_deref().map(|json| (POSITION_PARAMETER, json));
        let query = &[query, position.as_slice()].concat();
        let clients = self.clients(&what)?;
        let first = self.preferred.load(Ordering::Relaxed);
        let mut failure: Box<dyn std::error::Error + Send + Sync> =
            "no server address is configured".into();
        for turn in 0..clients.len() {
            let index = (first + turn) % clients.len();
            let request = clients[index].send(method.clone(), path, query, body.clone());
            match timeout(limit, request).await {
                Ok(Ok(response)) if response.status == StatusCode::PRECONDITION_FAILED => {
                    failure = "the servers' state was lost or restored".into();
                }
                Ok(Ok(response)) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(response);
                }
                Ok(Err(error)) => failure = Box::new(error),
                Err(elapsed) => failure = Box::new(elapsed),
            }
        }
        Err(ServersError::Unreachable { what, source: failure })
    }

    /// Reads a catalog endpoint, treating `null` as empty. A 404 is an error, not an empty result:
    /// it can only come from a proxy in front of the servers.
    async fn get<T: DeserializeOwned + Default>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, ServersError> {
        let response = self.send(Method::GET, path, query, Bytes::new()).await?;
        let what = || format!("GET {path}");
        let response = require_success(response, what())?;
        let unreadable =
            |error| ServersError::Unreachable { what: what(), source: Box::new(error) };
        let found: Option<T> = response.json().map_err(unreadable)?;
        Ok(found.unwrap_or_default())
    }

    async fn put(&self, path: &str, body: &impl Serialize) -> Result<(), ServersError> {
        let response = self.send_json(Method::PUT, path, body).await?;
        require_success(response, format!("PUT {path}")).map(|_| ())
    }

    async fn send_json(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Answer, ServersError> {
        let body = serde_json::to_vec(body).map_err(|error| ServersError::Unreachable {
            what: format!("{method} {path}"),
            source: Box::new(error),
        })?;
        self.send(method, path, &[], body.into()).await
    }
}

impl Servers for HttpServers {
    async fn nodes(&self) -> Result<Vec<Node>, ServersError> {
        let synthetic = format!("{META_SYNTHETIC_NODE}:true");
        let query = [("node-meta", synthetic.as_str())];
        self.get("/v1/catalog/nodes", &query).await
    }

    async fn instances(&self, node: &str) -> Result<Vec<Instance>, ServersError> {
        let path = format!("/v1/health/node/{}", escape(node));
        let checks: Vec<HealthCheck> = self.get(&path, &[]).await?;
        let mut checks: BTreeMap<_, HealthCheck> =
            checks.into_iter().map(|check| (check.service_id.clone(), check)).collect();
        let path = format!("/v1/catalog/node-services/{}", escape(node));
        let NodeServiceList { services, .. } = self.get(&path, &[]).await?;
        let without = HealthCheck { node: node.into(), ..HealthCheck::default() };
        let instances = services.into_iter().map(|service| {
            let check = checks.remove(&service.id).unwrap_or_else(|| without.clone());
            Instance { service, check }
        });
        Ok(instances.collect())
    }

    async fn services_of_machines(&self) -> Result<BTreeSet<String>, ServersError> {
        let filter = format!("\"{META_SYNTHETIC_NODE}\" not in NodeMeta");
        let query = [("filter", filter.as_str())];
        let found: BTreeMap<String, Value> = self.get("/v1/catalog/services", &query).await?;
        Ok(found.keys().map(|name| fold(name).into_owned()).collect())
    }

    async fn transact(&self, operations: &[TxnOp]) -> Result<Outcome, ServersError> {
        let what = || format!("PUT {TXN_PATH}");
        let response = self.send_json(Method::PUT, TXN_PATH, &operations).await?;
        let is_refused = response.status == StatusCode::CONFLICT;
        let response = if is_refused { response } else { require_success(response, what())? };
        let unreadable =
            |error| ServersError::Unreachable { what: what(), source: Box::new(error) };
        let TxnResponse { results, errors } = response.json().map_err(unreadable)?;
        if is_refused {
            return Ok(Err(errors));
        }
        let rows = results.into_iter().map(|row| row.service.or(row.check).or(row.node));
        let mut indexes = rows.map(|row| row.unwrap_or_default().modify_index);
        // Deletes have no entry in the results.
        let index = |operation| match plan::is_removal(operation) {
            true => 0,
            false => indexes.next().unwrap_or_default(),
        };
        Ok(Ok(operations.iter().map(index).collect()))
    }

    async fn claims(&self, index: u64) -> Result<(u64, Vec<Claim>), ServersError> {
        let index = index.to_string();
        let query = [("index", index.as_str()), ("wait", CLAIMS_WAIT)];
        let what = || format!("GET {CLAIMS_PATH}");
        let response = self.send(Method::GET, CLAIMS_PATH, &query, Bytes::new()).await?;
        let response = require_success(response, what())?;
        let unreadable =
            |error| ServersError::Unreachable { what: what(), source: Box::new(error) };
        Ok((response.index(), response.json().map_err(unreadable)?))
    }

    async fn claim(&self, changes: &ClaimChanges) -> Result<(), ServersError> {
        self.put(CLAIMS_PATH, changes).await
    }

    async fn set_qualified(&self, namespace: &str, is_qualified: bool) -> Result<(), ServersError> {
        let method = if is_qualified { Method::PUT } else { Method::DELETE };
        let path = format!("{QUALIFIED_NAMESPACES_PATH}{}", escape(namespace));
        let what = format!("{method} {path}");
        require_success(self.send(method, &path, &[], Bytes::new()).await?, what).map(drop)
    }

    async fn assign_addresses(
        &self,
        service: &str,
        addresses: &[IpAddr],
    ) -> Result<(), ServersError> {
        let what = || format!("PUT {VIRTUAL_IP_PATH}");
        let body = json!({"Service": service, "ManualVIPs": addresses});
        let response =
            require_success(self.send_json(Method::PUT, VIRTUAL_IP_PATH, &body).await?, what())?;
        let unreadable =
            |error| ServersError::Unreachable { what: what(), source: Box::new(error) };
        match response.document().map_err(unreadable)?["Found"] == true {
            true => Ok(()),
            false => Err(ServersError::Changed(format!("service {service:?}"))),
        }
    }

    async fn supports_routes(&self) -> Result<bool, ServersError> {
        match self.routes(PROBE_CLUSTER).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_unsupported() => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn routes(&self, cluster: &str) -> Result<Vec<ServiceRoute>, ServersError> {
        self.get(ROUTES_PATH, &[("cluster", cluster)]).await
    }

    async fn change_routes(&self, changes: &RouteChanges) -> Result<(), ServersError> {
        self.put(ROUTES_PATH, changes).await
    }

    async fn gateway_records(&self, cluster: &str) -> Result<Vec<RecordDigest>, ServersError> {
        self.get(GATEWAY_RECORDS_PATH, &[("cluster", cluster)]).await
    }

    async fn gateway_report(&self) -> Result<GatewayReport, ServersError> {
        self.get(GATEWAYS_PATH, &[]).await
    }

    async fn attached_routes(&self) -> Result<AttachedRoutesReport, ServersError> {
        self.get(ATTACHED_ROUTES_PATH, &[]).await
    }

    async fn change_gateway_records(&self, changes: &RecordChanges) -> Result<(), ServersError> {
        self.put(GATEWAY_RECORDS_PATH, changes).await
    }

    async fn entries(&self, kind: &'static str) -> Result<Vec<Entry>, ServersError> {
        entries::list(self, kind).await
    }

    async fn put_entry(&self, entry: &Entry) -> Result<(), ServersError> {
        entries::put(self, entry).await
    }

    async fn delete_entry(&self, entry: &Entry) -> Result<(), ServersError> {
        entries::delete(self, entry).await
    }

    async fn peerings(&self) -> Result<Vec<Peering>, ServersError> {
        self.get(PEERINGS_PATH, &[]).await
    }

    async fn generate_peering_token(&self, request: &TokenRequest) -> Result<Secret, ServersError> {
        peerings::generate_token(self, request).await
    }

    async fn establish_peering(&self, request: &EstablishRequest) -> Result<(), ServersError> {
        peerings::establish(self, request).await
    }

    async fn delete_peering(&self, name: &str) -> Result<(), ServersError> {
        peerings::delete(self, name).await
    }
}

fn request_timeout(method: &Method, path: &str) -> Duration {
    if *method != Method::GET && path.starts_with(CONFIG_PATH) {
        CONFIG_WRITE_TIMEOUT
    } else if *method == Method::PUT
        && matches!(path, TXN_PATH | VIRTUAL_IP_PATH | ROUTES_PATH | GATEWAY_RECORDS_PATH)
    {
        TRANSACTION_TIMEOUT
    } else if matches!(path, TOKEN_PATH | ESTABLISH_PATH) {
        PEERING_TOKEN_TIMEOUT
    } else {
        REQUEST_TIMEOUT
    }
}

/// Converts a non-success status into an error.
fn require_success(response: Answer, what: String) -> Result<Answer, ServersError> {
    response.success().map_err(|error| match error {
        ClientError::Status { status, body } => {
            ServersError::Refused { what, status: status.as_u16(), body }
        }
        other => ServersError::Unreachable { what, source: Box::new(other) },
    })
}

#[cfg(test)]
mod tests;
