//! The requests of `lictor explain` for routes and instances.

use std::time::Duration;

use http::StatusCode;
use lictor_api::{
    client::{Client, escape},
    types::explain::{EXPLAIN_PATH, RouteExplanation},
};

use super::facts::CatalogEntries;
use crate::diagnosis::{Fetched, check_status, decode, fetch_with_timeout, send};

/// Fetches the explanation of the routes. Returns `None` if the agent does not have the endpoint.
pub(super) async fn fetch_routing(
    client: &Client,
    query: &[(&str, &str)],
) -> Fetched<Option<RouteExplanation>> {
    let response = send(client, EXPLAIN_PATH, query).await?;
    if response.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    decode(check_status(response, "")).map(Some)
}

/// Fetches the instances and mesh endpoints of a service.
pub(super) async fn catalog_entries(
    limit: Duration,
    client: &Client,
    name: &str,
) -> CatalogEntries {
    /// The ACL permissions that the token needs to read a service's health entries.
    const REQUIRED_PERMISSIONS: &str = "'service:read' and 'node:read'";
    let path = |kind: &str| format!("/v1/health/{kind}/{}", escape(name));
    let (service, connect) = (path("service"), path("connect"));
    // Ask the agent to merge in the config entries, because they can change proxy settings such as
    // the mode.
    let merged = [("merge-central-config", "")];
    let (instances, endpoints) = tokio::join!(
        fetch_with_timeout(limit, client, &service, &[], REQUIRED_PERMISSIONS),
        fetch_with_timeout(limit, client, &connect, &merged, REQUIRED_PERMISSIONS)
    );
    CatalogEntries::new(name, instances, endpoints)
}
