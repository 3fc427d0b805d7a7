//! The ACL filter header in responses to callers without a token.
//!
//! `X-Consul-Results-Filtered-By-ACLs` reveals that hidden entries exist. With prefix queries, a
//! caller could use it to guess every key name, so anonymous callers never get it, as in Consul.
//! The CLI and the web UI still have to distinguish an empty list from a filtered list. They use
//! [`MAY_BE_FILTERED_HEADER`], which depends only on the caller's permissions and never on the
//! data.

use http::{HeaderName, HeaderValue, Method};
use lictor_api::contract::{FILTERED_HEADER, MAY_BE_FILTERED_HEADER};
use lictor_core::acl::{Caller, Resource};

use super::{Request, Response, routes::Route};

/// Returns whether the request lists a resource that `caller` cannot read in full.
pub(super) fn may_be_filtered(caller: &Caller, route: &Route, request: &Request) -> bool {
    use Resource::{Event, Intention, Key, Node, Query, Service, Session};
    let listed: &[Resource] = match route.path {
        _ if request.method() != Method::GET => &[],
        "/v1/agent/members" | "/v1/catalog/nodes" | "/v1/coordinate/nodes" => &[Node],
        "/v1/internal/rebuild" => &[Node],
        "/v1/agent/services" | "/v1/catalog/gateway-services/" | "/v1/internal/claims" => {
            &[Service]
        }
        "/v1/internal/empty-targets" | "/v1/internal/gateways" => &[Node, Service],
        "/v1/internal/attached-routes" | "/v1/internal/ui/sidecar-problems" => &[Node, Service],
        "/v1/internal/traffic" | "/v1/internal/ui/sidecar/" => &[Service],
        "/v1/catalog/datacenters" => &[],
        "/v1/agent/checks" | "/v1/internal/ui/services" => &[Node, Service],
        path if path.starts_with("/v1/catalog/") || path.starts_with("/v1/health/") => {
            &[Node, Service]
        }
        "/v1/config/" if !request.tail().contains('/') => &[Service, Intention],
        "/v1/connect/intentions" => &[Intention],
        "/v1/internal/intentions/suggest" => &[Service, Intention],
        "/v1/event/list" => &[Event],
        "/v1/kv/" if request.has("keys") || request.has("recurse") => &[Key],
        "/v1/query" => &[Query],
        "/v1/query/" if request.tail().ends_with("/execute") => &[Node, Service],
        path if path.starts_with("/v1/session/") => &[Session],
        _ => &[],
    };
    !listed.iter().all(|resource| caller.may_read_all(*resource))
}

/// Removes `X-Consul-Results-Filtered-By-ACLs`, which would reveal that hidden entries exist. If
/// `may_be_filtered` is true, adds a header that depends only on the caller's permissions.
pub(super) fn mask_filter_header(mut response: Response, may_be_filtered: bool) -> Response {
    response.headers.remove(&HeaderName::from_static(FILTERED_HEADER));
    if may_be_filtered {
        let name = HeaderName::from_static(MAY_BE_FILTERED_HEADER);
        response.headers.insert(name, HeaderValue::from_static("true"));
    }
    response
}
