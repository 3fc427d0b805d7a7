//! In-memory servers for tests. They store writes, log them in order, and support fault injection.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use lictor_api::{
    NodeName, ServiceId,
    contract::META_SYNTHETIC_NODE,
    types::{
        catalog::NodeService,
        claim::{EndedPod, MACHINES},
        config_entry::{
            JWT_PROVIDER, SERVICE_DEFAULTS, SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER,
        },
        gateway_api::{Record, RecordKey, RecordUpdate},
        health::HealthCheck,
        kubernetes::RouteName,
        peering::PeeringState,
        txn::{CheckTxnOp, NodeTxnOp, ServiceTxnOp},
    },
};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::sleep;

use super::*;

/// The servers' default request body limit.
const MAX_BODY_BYTES: usize = 512 << 10;
/// Time that servers stall a request while waiting for older servers to be upgraded.
const HOLD_TIMEOUT: Duration = Duration::from_secs(7);

#[derive(Default)]
pub(crate) struct MemoryServers(Mutex<State>);

/// The state of the servers, and the writes that were requested.
#[derive(Default)]
pub(crate) struct State {
    /// The catalog nodes, by name.
    pub(crate) nodes: BTreeMap<NodeName, Node>,
    pub(crate) instances: BTreeMap<(NodeName, ServiceId), Instance>,
    /// Index of the last transaction.
    pub(crate) index: u64,
    /// The ownership record of each service name.
    pub(crate) claims: BTreeMap<String, Claim>,
    /// Services registered by machines outside Kubernetes.
    pub(crate) machines: BTreeSet<String>,
    /// Pods whose certificates the operator asked to revoke.
    pub(crate) ended: Vec<EndedPod>,
    /// The cluster IPs assigned to each service.
    pub(crate) addresses: BTreeMap<String, Vec<IpAddr>>,
    /// The Service routes of each cluster.
    pub(crate) routes: BTreeMap<String, BTreeMap<RouteName, ServiceRoute>>,
    /// The route changes that were applied, in order.
    pub(crate) route_changes: Vec<RouteChanges>,
    /// The Gateway API records of each cluster.
    pub(crate) gateway_records: BTreeMap<String, BTreeMap<RecordKey, RecordUpdate>>,
    /// Names of the Services and Gateway API records whose updates are rejected as invalid.
    pub(crate) invalid_routes: BTreeSet<String>,
    lacks_routes: bool,
    /// Config entries by kind and name.
    pub(crate) entries: BTreeMap<(String, String), Entry>,
    pub(crate) peerings: BTreeMap<String, Peering>,
    /// The unused tokens of other clusters.
    pub(crate) peer_tokens: BTreeSet<String>,
    /// Maps an entry (`KIND/NAME`) to another entry that must exist before it can be written.
    pub(crate) needs: BTreeMap<String, (String, String)>,
    /// The status and body with which all config entry writes fail, as in a secondary datacenter
    /// that cannot forward them.
    pub(crate) forwarding_error: Option<(u16, &'static str)>,
    /// Injected faults. `catalog`, `claim`, `txn`, an instance ID or an entry kind makes those
    /// requests fail. `panic` makes catalog reads panic. `ipv6` and `transparent` reject IPv6
    /// addresses and transparent proxies, as older servers do. `route response` applies route
    /// changes but loses the response. `tcp` rejects intentions with L7 rules. `in use` rejects the
    /// deletion of resolvers. `gateway records` makes those requests fail, and `route response`
    /// also applies to their changes. `peerings` and `token` make the reads of peerings and token
    /// generation fail. `establish response` establishes a peering but loses the response.
    pub(crate) broken: BTreeSet<String>,
    /// Log of writes: `VERB NODE`, `VERB ID` or `VERB CHECK` for each applied operation, `refused`
    /// for a rolled-back transaction, `entry KIND/NAME`, `addresses SERVICE`, `token PEER`,
    /// `establish PEER` and `delete PEER`.
    pub(crate) writes: Vec<String>,
}

impl MemoryServers {
    /// Locks the state. A test that panicked while it held the lock has failed anyway.
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Sets whether the servers store Service routes and Gateway API records. By default, they do.
    pub(crate) fn set_supports_routes(&self, is_supported: bool) {
        self.state().lacks_routes = !is_supported;
    }

    pub(crate) fn stored_gateway_records(&self, cluster: &str) -> BTreeMap<RecordKey, Arc<Record>> {
        let state = self.state();
        let rows = state.gateway_records.get(cluster).into_iter().flatten();
        rows.map(|(key, row)| (key.clone(), row.record.clone())).collect()
    }
}

impl State {
    fn fail_if_broken(&self, what: &str) -> Result<(), ServersError> {
        if !self.broken.contains(what) {
            return Ok(());
        }
        let source = "injected failure".into();
        Err(ServersError::Unreachable { what: what.to_owned(), source })
    }

    fn require_route_support(&self) -> Result<(), ServersError> {
        if !self.lacks_routes {
            return Ok(());
        }
        let (what, body) = ("routes".to_owned(), "the feature level is too low".to_owned());
        Err(ServersError::Refused { what, status: 501, body })
    }

    /// Checks a request that changes Service routes or Gateway API records. `names` are those of
    /// the updated objects.
    fn check_route_changes<'a>(
        &self,
        body: &impl serde::Serialize,
        mut names: impl Iterator<Item = &'a String>,
    ) -> Result<(), ServersError> {
        self.require_route_support()?;
        let rejection = |status, body: &str| ServersError::Refused {
            what: "routes".to_owned(),
            status,
            body: body.to_owned(),
        };
        if serde_json::to_vec(body).map_or(0, |text| text.len()) > MAX_BODY_BYTES {
            return Err(rejection(413, "the body is too large"));
        }
        if names.any(|name| self.invalid_routes.contains(name)) {
            return Err(rejection(400, "the route is invalid"));
        }
        Ok(())
    }

    /// Applies one transaction operation and returns its log line. Supports only the verbs that the
    /// operator uses.
    fn apply(&mut self, operation: &TxnOp) -> Result<String, String> {
        let index = self.index;
        if let Some(NodeTxnOp { verb, node }) = &operation.node {
            let known = self.nodes.get(&node.name).map(|node| node.modify_index);
            if verb != "set" {
                check_index(node.modify_index, known)?;
            }
            if verb == "delete-cas" {
                self.nodes.remove(&node.name);
                self.instances.retain(|(on, _), _| *on != node.name);
            } else {
                let node = Node { modify_index: index, ..node.clone() };
                self.nodes.insert(node.name.clone(), node);
            }
            return Ok(format!("{verb} {}", node.name));
        }
        if let Some(ServiceTxnOp { verb, node, service }) = &operation.service {
            self.fail_if_broken(&service.id).map_err(|error| error.to_string())?;
            let key = (node.clone(), service.id.clone());
            let known = self.instances.get(&key).map(|known| known.service.modify_index);
            check_index(service.modify_index, known)?;
            if verb == "delete-cas" {
                self.instances.remove(&key);
            } else if self.nodes.contains_key(node) {
                let instance = self.instances.entry(key).or_default();
                instance.service = NodeService { modify_index: index, ..service.clone() };
            } else {
                return Err("Missing node registration".to_owned());
            }
            return Ok(format!("{verb} {}", service.id));
        }
        let CheckTxnOp { verb, check } = operation.check.as_ref().ok_or("unknown operation")?;
        let instance = self.instances.get_mut(&(check.node.clone(), check.service_id.clone()));
        let Some(instance) = instance else { return Ok(format!("{verb} {}", check.check_id)) };
        if verb == "cas" {
            check_index(check.modify_index, Some(instance.check.modify_index))?;
        }
        instance.check = HealthCheck { modify_index: index, ..check.clone() };
        Ok(format!("{verb} {}", check.check_id))
    }

    /// Returns the peering `name` with new metadata. Creates it if necessary.
    fn upsert_peering(&mut self, name: &str, meta: &BTreeMap<String, String>) -> &mut Peering {
        let peering = self.peerings.entry(name.to_owned()).or_default();
        (peering.name, peering.meta) = (name.to_owned(), meta.clone());
        peering
    }

    /// Logs an entry write and checks whether it is allowed.
    fn check_entry(&mut self, entry: &Entry) -> Result<(String, String), ServersError> {
        let key = match entry {
            Entry::Config(entry) => (entry.kind().to_owned(), entry.name().to_owned()),
            Entry::Registration(instance) => {
                (lictor_crds::REGISTRATION.to_owned(), instance.service_id.clone())
            }
        };
        let what = format!("{}/{}", key.0, key.1);
        self.writes.push(format!("entry {what}"));
        self.fail_if_broken(&key.0)?;
        if let (Entry::Config(_), Some((status, body))) = (entry, self.forwarding_error) {
            return Err(ServersError::Refused { what, status, body: body.to_owned() });
        }
        let index = |entry: &Entry| match entry {
            Entry::Config(entry) => entry.modify_index(),
            Entry::Registration(_) => 0,
        };
        if self.entries.get(&key).map_or(0, index) != index(entry) {
            return Err(ServersError::Changed(what));
        }
        if self.needs.get(&what).is_some_and(|other| !self.entries.contains_key(other)) {
            return Err(ServersError::Refused { what, status: 500, body: "too early".to_owned() });
        }
        Ok(key)
    }
}

fn entry_rejection(reason: &str) -> ServersError {
    ServersError::Refused { what: "config entry".to_owned(), status: 500, body: reason.to_owned() }
}

/// Fails if the stored modify index differs from the index that a check-and-set operation expects.
fn check_index(expected: u64, found: Option<u64>) -> Result<(), String> {
    let is_same = found.unwrap_or_default() == expected;
    is_same.then_some(()).ok_or_else(|| "index is stale".to_owned())
}

impl Servers for MemoryServers {
    async fn nodes(&self) -> Result<Vec<Node>, ServersError> {
        let state = self.state();
        let is_planted = state.broken.contains("panic");
        if is_planted {
            drop(state);
            panic!("planted");
        }
        state.fail_if_broken("catalog")?;
        let nodes = state.nodes.values();
        Ok(nodes.filter(|node| node.meta.contains_key(META_SYNTHETIC_NODE)).cloned().collect())
    }

    async fn instances(&self, node: &str) -> Result<Vec<Instance>, ServersError> {
        let state = self.state();
        let on_node = state.instances.iter().filter(|((on, _), _)| *on == *node);
        Ok(on_node.map(|(_, instance)| instance.clone()).collect())
    }

    async fn services_of_machines(&self) -> Result<BTreeSet<String>, ServersError> {
        Ok(self.state().machines.clone())
    }

    async fn transact(&self, operations: &[TxnOp]) -> Result<Outcome, ServersError> {
        let is_transparent = |operation: &TxnOp| {
            let service = operation.service.as_ref();
            service.is_some_and(|operation| operation.service.proxy.mode == "transparent")
        };
        if self.state().broken.contains("transparent") && operations.iter().any(is_transparent) {
            sleep(HOLD_TIMEOUT).await;
            let (what, body) = ("txn".to_owned(), "not all servers know this".to_owned());
            return Err(ServersError::Refused { what, status: 500, body });
        }
        let mut state = self.state();
        state.fail_if_broken("txn")?;
        let before = (state.nodes.clone(), state.instances.clone());
        state.index += 1;
        let (mut errors, mut done) = (Vec::new(), Vec::new());
        for (op_index, operation) in (0..).zip(operations) {
            match state.apply(operation) {
                Ok(what) => done.push(what),
                Err(what) => errors.push(TxnError { op_index, what }),
            }
        }
        if !errors.is_empty() {
            (state.nodes, state.instances) = before;
            state.writes.push("refused".to_owned());
            return Ok(Err(errors));
        }
        state.writes.extend(done);
        Ok(Ok(vec![state.index; operations.len()]))
    }

    async fn claims(&self, index: u64) -> Result<(u64, Vec<Claim>), ServersError> {
        if index > 0 {
            std::future::pending::<()>().await;
        }
        Ok((1, self.state().claims.values().cloned().collect()))
    }

    async fn claim(&self, changes: &ClaimChanges) -> Result<(), ServersError> {
        let mut state = self.state();
        state.fail_if_broken("claim")?;
        if serde_json::to_vec(changes).map_or(0, |text| text.len()) > MAX_BODY_BYTES {
            let (what, body) = ("claims".to_owned(), "the body is too large".to_owned());
            return Err(ServersError::Refused { what, status: 413, body });
        }
        state.ended.extend(changes.ended.iter().cloned());
        state.claims.retain(|_, claim| !changes.gone.contains(&claim.namespace));
        for claim in &changes.made {
            let mut claim = claim.clone();
            if state.machines.contains(&claim.service) {
                MACHINES.clone_into(&mut claim.namespace);
            }
            state.claims.entry(claim.service.clone()).or_insert(claim);
        }
        Ok(())
    }

    async fn set_qualified(&self, namespace: &str, is_qualified: bool) -> Result<(), ServersError> {
        let (mut state, record) = (self.state(), lictor_api::namespace::wildcard(namespace));
        let refused =
            |status, body| Err(ServersError::Refused { what: record.clone(), status, body });
        let foreign = state.claims.keys().find(|name| name.ends_with(&record[1..]));
        match foreign {
            _ if state.lacks_routes => return refused(404, String::new()),
            _ if !is_qualified => drop(state.claims.remove(&record)),
            Some(name) => return refused(409, format!("{name} is in use")),
            None => {
                let (service, namespace) = (record.clone(), namespace.to_owned());
                state.claims.insert(record, Claim { service, namespace, ..Claim::default() });
            }
        }
        Ok(())
    }

    async fn assign_addresses(
        &self,
        service: &str,
        addresses: &[IpAddr],
    ) -> Result<(), ServersError> {
        let mut state = self.state();
        state.writes.push(format!("addresses {service}"));
        if state.broken.contains("ipv6") && addresses.iter().any(IpAddr::is_ipv6) {
            let (what, body) = (service.to_owned(), "not a valid IPv4 address".to_owned());
            return Err(ServersError::Refused { what, status: 500, body });
        }
        let mut proxies = state.instances.values().map(|one| &one.service.proxy);
        let has_chain = [SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER]
            .into_iter()
            .any(|kind| state.entries.contains_key(&(kind.to_owned(), service.to_owned())));
        if !has_chain && !proxies.any(|proxy| proxy.destination_service_name == service) {
            return Err(ServersError::Changed(service.to_owned()));
        }
        state.addresses.insert(service.to_owned(), addresses.to_vec());
        Ok(())
    }

    async fn supports_routes(&self) -> Result<bool, ServersError> {
        Ok(!self.state().lacks_routes)
    }

    async fn routes(&self, cluster: &str) -> Result<Vec<ServiceRoute>, ServersError> {
        let state = self.state();
        state.require_route_support()?;
        Ok(state.routes.get(cluster).into_iter().flat_map(BTreeMap::values).cloned().collect())
    }

    async fn change_routes(&self, changes: &RouteChanges) -> Result<(), ServersError> {
        let mut state = self.state();
        state.check_route_changes(changes, changes.updated.iter().map(|it| &it.route.name))?;
        let routes = state.routes.entry(changes.cluster.clone()).or_default();
        for name in &changes.removed {
            routes.remove(name);
        }
        for update in &changes.updated {
            let name = update.route.route_name();
            let route = update.clone().apply_to(routes.get(&name));
            routes.insert(name, route);
        }
        state.route_changes.push(changes.clone());
        state.fail_if_broken("route response")
    }

    async fn gateway_records(&self, cluster: &str) -> Result<Vec<RecordDigest>, ServersError> {
        let state = self.state();
        state.fail_if_broken("gateway records")?;
        state.require_route_support()?;
        let rows = state.gateway_records.get(cluster).into_iter().flat_map(BTreeMap::values);
        Ok(rows.map(|it| RecordDigest { key: it.key.clone(), digest: it.digest.clone() }).collect())
    }

    async fn gateway_report(&self) -> Result<GatewayReport, ServersError> {
        Ok(GatewayReport::default())
    }

    async fn attached_routes(&self) -> Result<AttachedRoutesReport, ServersError> {
        Ok(AttachedRoutesReport::default())
    }

    async fn change_gateway_records(&self, changes: &RecordChanges) -> Result<(), ServersError> {
        let mut state = self.state();
        state.fail_if_broken("gateway records")?;
        state.check_route_changes(changes, changes.updated.iter().map(|it| &it.key.name.name))?;
        let rows = state.gateway_records.entry(changes.cluster.clone()).or_default();
        for key in &changes.removed {
            rows.remove(key);
        }
        rows.extend(changes.updated.iter().map(|update| (update.key.clone(), update.clone())));
        state.fail_if_broken("route response")
    }

    async fn entries(&self, kind: &'static str) -> Result<Vec<Entry>, ServersError> {
        let state = self.state();
        state.fail_if_broken(kind)?;
        let entries = state.entries.iter().filter(|((known, _), _)| known == kind);
        Ok(entries.map(|(_, entry)| entry.clone()).collect())
    }

    async fn put_entry(&self, entry: &Entry) -> Result<(), ServersError> {
        let mut state = self.state();
        let key = state.check_entry(entry)?;
        if let Some(intentions) = entry.intentions() {
            let exists = |name: &str| {
                state.entries.contains_key(&(JWT_PROVIDER.to_owned(), name.to_owned()))
            };
            let is_l7 = intentions.jwt.is_some()
                || intentions.sources.iter().any(|source| !source.permissions.is_empty());
            if !intentions.jwt_provider_names().all(exists) {
                return Err(entry_rejection("the JWT provider does not exist"));
            }
            if is_l7 && state.broken.contains("tcp") {
                return Err(entry_rejection("the protocol is tcp"));
            }
        }
        let (mut entry, index) = (entry.clone(), state.writes.len() as u64);
        if let Entry::Config(entry) = &mut entry {
            entry.set_indexes(index, index);
        }
        state.entries.insert(key, entry);
        Ok(())
    }

    async fn delete_entry(&self, entry: &Entry) -> Result<(), ServersError> {
        let mut state = self.state();
        let key = state.check_entry(entry)?;
        let is_in_use = match key.0.as_str() {
            JWT_PROVIDER => {
                let mut intentions = state.entries.values().filter_map(Entry::intentions);
                intentions.any(|it| it.jwt_provider_names().any(|name| name == key.1))
            }
            SERVICE_RESOLVER | SERVICE_DEFAULTS => state.broken.contains("in use"),
            _ => false,
        };
        if is_in_use {
            return Err(entry_rejection("the entry is in use"));
        }
        state.entries.remove(&key);
        Ok(())
    }

    async fn peerings(&self) -> Result<Vec<Peering>, ServersError> {
        let state = self.state();
        state.fail_if_broken("peerings")?;
        Ok(state.peerings.values().cloned().collect())
    }

    async fn generate_peering_token(&self, request: &TokenRequest) -> Result<Secret, ServersError> {
        let mut state = self.state();
        state.fail_if_broken("token")?;
        state.writes.push(format!("token {}", request.peer_name));
        state.upsert_peering(&request.peer_name, &request.meta);
        Ok(Secret::new(format!("s3cret-{}", state.writes.len())))
    }

    async fn establish_peering(&self, request: &EstablishRequest) -> Result<(), ServersError> {
        let mut state = self.state();
        state.writes.push(format!("establish {}", request.peer_name));
        if !state.peer_tokens.remove(request.peering_token.expose()) {
            let (what, body) = ("establish".to_owned(), "the token is invalid".to_owned());
            return Err(ServersError::Refused { what, status: 400, body });
        }
        state.upsert_peering(&request.peer_name, &request.meta).state = PeeringState::Establishing;
        state.fail_if_broken("establish response")
    }

    async fn delete_peering(&self, name: &str) -> Result<(), ServersError> {
        let mut state = self.state();
        state.writes.push(format!("delete {name}"));
        state.peerings.remove(name);
        Ok(())
    }
}
