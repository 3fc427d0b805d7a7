//! Prepared queries (Consul "Prepared Query HTTP API").
//!
//! Names in a [`ServiceQuery`] are plain strings, because a template may use expressions in any of
//! them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{is_default, null_if_empty};
use crate::Secret;

/// A stored query for healthy service instances, executed by name or ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PreparedQuery {
    /// UUID of the query.
    #[serde(rename = "ID")]
    pub id: String,
    /// The query's name, or the name prefix that a template matches. Unique, ignoring case.
    pub name: String,
    /// If set, the query is deleted when this session ends.
    pub session: String,
    /// The token used to execute the query. Defaults to the caller's token.
    pub token: Secret,
    pub template: QueryTemplate,
    pub service: ServiceQuery,
    #[serde(rename = "DNS")]
    pub dns: QueryDns,
    pub create_index: u64,
    pub modify_index: u64,
}

/// Settings that turn a query into a template.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryTemplate {
    /// `name_prefix_match`, or empty if the query is not a template.
    #[serde(rename = "Type")]
    pub kind: String,
    /// A regular expression applied to the requested name. Its groups are available as
    /// `${match(N)}`.
    pub regexp: String,
    /// Ignore tags that expand to an empty string.
    pub remove_empty_tags: bool,
}

/// Selects instances of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceQuery {
    pub service: String,
    /// Always empty. Sameness groups are a Consul Enterprise feature.
    #[serde(skip_serializing_if = "is_default")]
    pub sameness_group: String,
    /// Datacenters to try if no local instance matches.
    pub failover: QueryFailover,
    /// Also exclude instances in the warning state.
    pub only_passing: bool,
    /// Checks to ignore when evaluating health.
    #[serde(rename = "IgnoreCheckIDs", serialize_with = "null_if_empty")]
    pub ignore_check_ids: Vec<String>,
    /// Sort results by distance from this node. `_agent` selects the agent that received the
    /// request, and `_ip` selects the node with the client's address.
    pub near: String,
    /// Required tags. A tag prefixed with `!` must be absent.
    #[serde(serialize_with = "null_if_empty")]
    pub tags: Vec<String>,
    /// Required node meta pairs.
    #[serde(serialize_with = "null_if_empty")]
    pub node_meta: BTreeMap<String, String>,
    /// Required service meta pairs.
    #[serde(serialize_with = "null_if_empty")]
    pub service_meta: BTreeMap<String, String>,
    /// Return the service's mesh endpoints.
    pub connect: bool,
    /// Selects the instances that this peer exports, instead of the local ones.
    #[serde(skip_serializing_if = "is_default")]
    pub peer: String,
}

/// Datacenters to try in order until one has a matching instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryFailover {
    /// Number of nearest datacenters to try first.
    pub nearest_n: i64,
    /// Datacenters to try after the nearest ones.
    #[serde(serialize_with = "null_if_empty")]
    pub datacenters: Vec<String>,
    /// An alternative to `nearest_n` and `datacenters`.
    #[serde(serialize_with = "null_if_empty")]
    pub targets: Vec<QueryTarget>,
}

/// A failover target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryTarget {
    /// An alternative to `datacenter`.
    pub peer: String,
    pub datacenter: String,
}

/// DNS settings of a query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryDns {
    /// TTL of DNS answers, as a Go duration. Defaults to the service's TTL.
    #[serde(rename = "TTL")]
    pub ttl: String,
}

impl ServiceQuery {
    /// Returns the peers that the query selects or fails over to.
    pub fn peers(&self) -> impl Iterator<Item = &String> {
        let targets = self.failover.targets.iter().map(|target| &target.peer);
        targets.chain([&self.peer]).filter(|peer| !peer.is_empty())
    }
}

impl PreparedQuery {
    pub fn is_template(&self) -> bool {
        !self.template.kind.is_empty()
    }

    /// Returns whether the query has a name or is a template, in which case ACL rules for query
    /// names apply to it. A query without a name belongs to a session instead.
    pub fn is_named(&self) -> bool {
        !self.name.is_empty() || self.is_template()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    #[test]
    fn json_matches_consul() {
        let body = br#"{"Name":"n","Service":{"Service":"web","Tags":null},"DNS":{"TTL":"10s"}}"#;
        let query: PreparedQuery = wire::from_slice(body).unwrap();
        assert_eq!(
            serde_json::to_string(&query).unwrap(),
            r#"{"ID":"","Name":"n","Session":"","Token":"","Template":{"Type":"","Regexp":"","RemoveEmptyTags":false},"Service":{"Service":"web","Failover":{"NearestN":0,"Datacenters":null,"Targets":null},"OnlyPassing":false,"IgnoreCheckIDs":null,"Near":"","Tags":null,"NodeMeta":null,"ServiceMeta":null,"Connect":false},"DNS":{"TTL":"10s"},"CreateIndex":0,"ModifyIndex":0}"#
        );
    }

    #[test]
    fn debug_output_redacts_token() {
        let query = PreparedQuery { token: "canary".into(), ..PreparedQuery::default() };
        assert!(!format!("{query:?}").contains("canary"));
    }
}
