//! `/v1/catalog/`: the cluster's nodes, services and instances (Consul "Catalog HTTP API").

mod access;
pub(super) mod names;
mod rename;
mod virtual_address;
mod write;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lictor_api::{
    NodeName, ServiceName,
    types::{
        catalog::{CatalogService, Node, NodeService},
        config_entry::{
            EXPORTED_SERVICES, INGRESS_GATEWAY, PROXY_DEFAULTS, SERVICE_DEFAULTS,
            TERMINATING_GATEWAY,
        },
        peering::ServiceExport,
    },
};
use lictor_core::{
    acl::{Access, Caller, ListedAs},
    state::{Instance, State, Topic, WatchSet, catalog::fold},
};
use lictor_mesh::{central, gateway};
use lictor_telemetry::metrics;
use serde::Serialize;

use crate::{RequestExt, ResponseExt, request::retain_visible};

pub(super) use access::{
    destination, node_removal_permissions, node_write_permission, service_write_permission,
    stored_entry_permission,
};
pub(super) use rename::{Renames, may_rename};
pub(super) use virtual_address::assign_addresses;
pub(super) use write::{check_type, complete_service, deregister, register};

use super::{Context, HttpError, Request, Response, near::ProximitySort};

/// Query parameter that merges config entry defaults into proxy registrations.
const MERGE_CONFIG_PARAMETER: &str = "merge-central-config";

/// `GET /v1/catalog/datacenters`.
pub(super) async fn list_datacenters(cx: Context, _: Request) -> Result<Response, HttpError> {
    let own = cx.agent.config.load().datacenter.clone();
    let mut names = cx.agent.forwarder.servers().datacenters();
    names.retain(|name| *name != own);
    names.insert(0, own);
    Response::json(&names)
}

/// `GET /v1/catalog/nodes`.
pub(super) async fn list_nodes(cx: Context, request: Request) -> Result<Response, HttpError> {
    let filter = request.filter::<Node>().await?;
    let meta_filter = node_meta(&request);
    let near = ProximitySort::new(&cx, &request);
    cx.respond_from_catalog(&request, Topic::Nodes.into(), &|state, viewer| {
        let nodes = state.catalog.nodes();
        let mut nodes: Vec<Arc<Node>> =
            nodes.filter(|node| has_meta(node, &meta_filter)).cloned().collect();
        near.sort(state, &mut nodes, |node| &node.name);
        let filtered = retain_visible(viewer, &mut nodes, |caller, node| {
            caller.may(&Access::read_node(&node.name))
        });
        Ok(Response::json(&filter.apply(nodes)?)?.filtered(filtered))
    })
    .await
}

/// `GET /v1/catalog/services`: maps each service name to the tags of all its instances.
pub(super) async fn list_services(cx: Context, request: Request) -> Result<Response, HttpError> {
    let filter = request.filter::<CatalogService>().await?;
    let meta_filter = node_meta(&request);
    let mut topics = WatchSet::from(Topic::Services);
    if !meta_filter.is_empty() || !filter.is_empty() {
        topics.add(Topic::Nodes);
    }
    cx.respond_from_catalog(&request, topics, &|state, viewer| {
        let mut instances: Vec<Instance<'_>> = state.catalog.instances().collect();
        let filtered = retain_visible(viewer, &mut instances, |caller, instance| {
            caller.may_see_instance(&instance.node.name, instance.service, ListedAs::Instance)
        });
        let mut services: BTreeMap<&ServiceName, BTreeSet<&str>> = BTreeMap::new();
        for Instance { node, service, .. } in instances {
            if has_meta(node, &meta_filter)
                && (filter.is_empty() || filter.passes(&CatalogService::new(node, service))?)
            {
                let tags = services.entry(&service.service).or_default();
                tags.extend(service.tags.iter().map(String::as_str));
            }
        }
        Ok(Response::json(&services)?.filtered(filtered))
    })
    .await
}

/// `GET /v1/catalog/service/:name`.
pub(super) async fn list_service_instances(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    respond_with_instances(cx, request, InstanceListKind::Instances).await
}

/// `GET /v1/catalog/connect/:name`: the service's mesh endpoints.
pub(super) async fn list_mesh_endpoints(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    respond_with_instances(cx, request, InstanceListKind::Connect).await
}

async fn respond_with_instances(
    cx: Context,
    request: Request,
    listed: InstanceListKind,
) -> Result<Response, HttpError> {
    let queries = match listed {
        InstanceListKind::Connect => &metrics::CATALOG_CONNECT_QUERY,
        InstanceListKind::Instances | InstanceListKind::Ingress => &metrics::CATALOG_SERVICE_QUERY,
    };
    queries.increment();
    let filter = request.filter::<CatalogService>().await?;
    let query = InstanceQuery::new(&request, listed)?;
    let near = ProximitySort::new(&cx, &request);
    cx.respond_from_catalog(&request, query.topics(), &|state, viewer| {
        let row = |i: Instance<'_>| CatalogService::new(i.node, i.service);
        let (mut rows, filtered) = query.select(state, viewer, row);
        near.sort(state, &mut rows, |row| &row.node);
        Ok(Response::json(&filter.apply(rows)?)?.filtered(filtered))
    })
    .await
}

/// `GET /v1/catalog/node/:node`: a node with its instances keyed by ID, or `null` if it is unknown.
pub(super) async fn get_node(cx: Context, request: Request) -> Result<Response, HttpError> {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct NodeServicesResponse<'a> {
        node: &'a Node,
        services: BTreeMap<&'a str, &'a NodeService>,
    }
    let (meta, node, services, filtered) = read_node_with_services(&cx, &request).await?;
    let row = node.as_ref().map(|node| NodeServicesResponse {
        node,
        services: BTreeMap::from_iter(
            services.iter().map(|service| (service.id.as_str(), &**service)),
        ),
    });
    Ok(Response::json(&row)?.with_meta(&meta).filtered(filtered))
}

/// `GET /v1/catalog/node-services/:node`: a node with a list of its instances.
pub(super) async fn node_services(cx: Context, request: Request) -> Result<Response, HttpError> {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct NodeServicesResponse {
        node: Option<Arc<Node>>,
        services: Vec<Arc<NodeService>>,
    }
    let (meta, node, services, filtered) = read_node_with_services(&cx, &request).await?;
    Ok(Response::json(&NodeServicesResponse { node, services })?
        .with_meta(&meta)
        .filtered(filtered))
}

/// Query metadata, the node, its instances, and whether ACLs filtered the result.
type NodeWithServices =
    (lictor_api::query::QueryMeta, Option<Arc<Node>>, Vec<Arc<NodeService>>, bool);

async fn read_node_with_services(
    cx: &Context,
    request: &Request,
) -> Result<NodeWithServices, HttpError> {
    let filter = request.filter::<NodeService>().await?;
    let name = NodeName::from(request.tail());
    if name.is_empty() {
        return Err(HttpError::MissingNodeName);
    }
    let (mut topics, merges) =
        (WatchSet::from(Topic::Node(fold(&name))), request.has(MERGE_CONFIG_PARAMETER));
    if merges {
        add_config_defaults_topics(&mut topics);
    }
    let (meta, (node, mut services)) = cx
        .read_catalog(request, topics, |state| {
            let service = |service: &Arc<NodeService>| match merges {
                true => central::merged(&state.config_entries, service),
                false => service.clone(),
            };
            let services: Vec<_> = state.catalog.node_services(&name).map(service).collect();
            (state.catalog.node(&name).cloned(), services)
        })
        .await?;
    let mut nodes: Vec<_> = node.into_iter().collect();
    let viewer = cx.catalog_viewer(request)?;
    let hidden = retain_visible(viewer.as_ref(), &mut nodes, |caller, node| {
        caller.may(&Access::read_node(&node.name))
    });
    let filtered = retain_visible(viewer.as_ref(), &mut services, |caller, service| {
        let node = nodes.first();
        node.is_some_and(|node| caller.may_see_instance(&node.name, service, ListedAs::Instance))
    });
    let services = request.filtering(|| filter.apply(services)).await?;
    Ok((meta, nodes.pop(), services, hidden || filtered))
}

/// `GET /v1/catalog/gateway-services/:gateway`: the services behind a gateway.
pub(super) async fn gateway_services(cx: Context, request: Request) -> Result<Response, HttpError> {
    let gateway = ServiceName::from(request.tail());
    if gateway.is_empty() {
        return Err(HttpError::MissingGatewayName);
    }
    cx.authorize(&Access::read_service(&gateway))?;
    let (meta, mut rows) = cx
        .read_catalog(&request, gateway_topics(), |state| gateway::services(state, &gateway))
        .await?;
    cx.authorize(&Access::read_service(&gateway))?;
    let filtered = cx.retain_visible(&mut rows, |caller, row| {
        caller.may(&Access::read_service(&row.service.name.as_str().into()))
    })?;
    Ok(Response::json(&rows)?.with_meta(&meta).filtered(filtered))
}

/// `GET /v1/exported-services`: the services exported to other clusters.
pub(super) async fn exported_services(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    cx.authorize(&Access::Mesh { write: false })?;
    let mut topics = WatchSet::from(Topic::Services);
    topics.add(Topic::ConfigKind(EXPORTED_SERVICES.into()));
    let filter = request.filter::<ServiceExport>().await?;
    let (meta, rows) = cx.read(&request, topics, lictor_mesh::peering::exported).await?;
    cx.authorize(&Access::Mesh { write: false })?;
    let rows = request.filtering(|| filter.apply(rows)).await?;
    Ok(Response::json(&rows)?.with_meta(&meta))
}

/// Returns the parts of the state (watch topics) that a blocking query for gateway services or
/// gateway instances must watch.
fn gateway_topics() -> WatchSet {
    let mut topics = WatchSet::from(Topic::Services);
    topics.add(Topic::ConfigKind(INGRESS_GATEWAY.into()));
    topics.add(Topic::ConfigKind(TERMINATING_GATEWAY.into()));
    add_config_defaults_topics(&mut topics);
    topics
}

fn add_config_defaults_topics(topics: &mut WatchSet) {
    topics.add(Topic::ConfigKind(SERVICE_DEFAULTS.into()));
    topics.add(Topic::ConfigKind(PROXY_DEFAULTS.into()));
}

/// The kind of instances to list for a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InstanceListKind {
    Instances,
    /// The service's mesh endpoints.
    Connect,
    /// The ingress gateway instances that route to the service.
    Ingress,
}

/// Query parameters shared by the endpoints that list a service's instances.
pub(super) struct InstanceQuery {
    pub(super) name: ServiceName,
    listed: InstanceListKind,
    /// Whether to merge config entry defaults into proxy registrations.
    merges: bool,
    /// Required tags, in lower case.
    tags: BTreeSet<String>,
    node_meta: Vec<(String, String)>,
}

impl InstanceQuery {
    /// Parses the service name and the `tag` and `node-meta` parameters.
    pub(super) fn new(request: &Request, listed: InstanceListKind) -> Result<Self, HttpError> {
        if request.tail().is_empty() {
            return Err(HttpError::MissingServiceName);
        }
        let tags = request.params("tag").filter(|tag| !tag.is_empty());
        Ok(Self {
            name: request.tail().into(),
            listed,
            merges: request.has(MERGE_CONFIG_PARAMETER),
            tags: BTreeSet::from_iter(tags.map(str::to_ascii_lowercase)),
            node_meta: node_meta(request),
        })
    }

    /// Returns the parts of the state (watch topics) that a blocking query for these instances must
    /// watch.
    pub(super) fn topics(&self) -> WatchSet {
        let mut topics = WatchSet::default();
        match self.listed {
            InstanceListKind::Instances => topics.add(Topic::Service(fold(&self.name))),
            InstanceListKind::Connect => topics.add(Topic::Connect(fold(&self.name))),
            InstanceListKind::Ingress => {
                topics = gateway_topics();
                topics.add(Topic::Nodes);
                topics.add(Topic::Checks);
            }
        }
        if self.merges {
            add_config_defaults_topics(&mut topics);
        }
        topics
    }

    /// Returns the matching instances that `viewer` may see, and whether ACLs filtered any.
    pub(super) fn select<T>(
        &self,
        state: &State,
        viewer: Option<&Caller>,
        mut row: impl FnMut(Instance<'_>) -> T,
    ) -> (Vec<T>, bool) {
        let (mut rows, mut filtered) = (Vec::new(), false);
        let mut push = |instance: Instance<'_>| {
            if !self.matches_tags_and_meta(&instance) {
                return;
            }
            if viewer.is_some_and(|caller| !self.is_visible(caller, &instance)) {
                filtered = true;
                return;
            }
            let merged;
            let mut shown = instance;
            if self.merges {
                merged = central::merged(&state.config_entries, instance.service);
                shown.service = &merged;
            }
            rows.push(row(shown));
        };
        match self.listed {
            InstanceListKind::Instances => {
                state.catalog.service_instances(&self.name).for_each(&mut push);
            }
            InstanceListKind::Connect => {
                state.catalog.connect_instances_and_gateways(&self.name).for_each(&mut push);
            }
            InstanceListKind::Ingress => gateway::ingress(state, &self.name).for_each(&mut push),
        }
        (rows, filtered)
    }

    fn is_visible(&self, caller: &Caller, instance: &Instance<'_>) -> bool {
        let role = match self.listed {
            InstanceListKind::Connect => ListedAs::MeshEndpoint,
            InstanceListKind::Instances | InstanceListKind::Ingress => ListedAs::Instance,
        };
        // A terminating gateway does not name the service that it is listed for.
        let is_linked =
            role == ListedAs::MeshEndpoint && instance.service.mesh_destination().is_none();
        caller.may_see_instance(&instance.node.name, instance.service, role)
            && (!is_linked || caller.may(&Access::read_service(&self.name)))
    }

    /// Returns whether an instance has all requested tags (ignoring case) and node metadata.
    fn matches_tags_and_meta(&self, instance: &Instance<'_>) -> bool {
        let has_tag =
            |tag: &String| instance.service.tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
        self.tags.iter().all(has_tag) && has_meta(instance.node, &self.node_meta)
    }
}

/// Returns whether the node has all of the metadata pairs.
pub(super) fn has_meta(node: &Node, pairs: &[(String, String)]) -> bool {
    pairs.iter().all(|(key, value)| node.meta.get(key) == Some(value))
}

/// Parses the `node-meta=key:value` parameters. Duplicates are removed to save work, because each
/// pair is later compared with the metadata of every node.
pub(super) fn node_meta(request: &Request) -> Vec<(String, String)> {
    let pair = |text: &str| {
        let (key, value) = text.split_once(':').unwrap_or((text, ""));
        (key.to_owned(), value.to_owned())
    };
    BTreeSet::from_iter(request.params("node-meta")).into_iter().map(pair).collect()
}
