//! Computes a token's permissions from its policies, roles, identities and templated policies.

use std::{collections::BTreeSet, sync::Arc};

use lictor_api::types::acl::{NodeIdentity, ServiceIdentity, TemplatedPolicy, Token};

use super::{DecodedRules, DefaultPolicy, Permissions, RuleTable, Rules, RulesError, identity};
use crate::state::acl::Acl;

/// A policy of the token failed to parse, so the token's permissions are unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("policy {name:?} has invalid rules: {error}")]
pub struct UnresolvableToken {
    /// The name of the policy.
    pub name: String,
    pub error: RulesError,
}

/// The identities and templated policies of a token or role.
struct IdentityGrants<'a> {
    services: &'a [ServiceIdentity],
    nodes: &'a [NodeIdentity],
    templates: &'a [TemplatedPolicy],
}

/// Parses and compiles the rules of a policy.
pub fn compile(text: &str) -> Result<Arc<RuleTable>, RulesError> {
    Ok(Arc::new(RuleTable::new([&Rules::parse(text)?])))
}

/// Returns the name of each stored policy with a restriction that does not apply, and the problem.
pub fn dropped_restrictions(acl: &Acl) -> impl Iterator<Item = (String, RulesError)> {
    acl.policies().into_iter().filter_map(|policy| {
        let decoded = DecodedRules::decode(&policy.rules).ok()?;
        decoded.dropped_restriction().map(|error| (policy.name.clone(), error.clone()))
    })
}

/// Returns the permissions of `token` in `datacenter`. Deleted policies and roles grant nothing.
///
/// - `fallback` is the default policy, which applies when no rule matches.
/// - `built_in` holds extra rules, which are treated as one more policy of the token.
/// - `compile` parses the rules of a policy. Pass [`compile`] or a caching wrapper around it.
///
/// # Errors
/// Fails if a policy cannot be parsed. The caller must then deny the request, because that policy
/// may contain `deny` rules.
pub fn permissions(
    acl: &Acl,
    token: &Token,
    datacenter: &str,
    fallback: DefaultPolicy,
    built_in: Option<&Rules>,
    compile: &dyn Fn(&str) -> Result<Arc<RuleTable>, RulesError>,
) -> Result<Permissions, UnresolvableToken> {
    let roles: Vec<_> = token.roles.iter().filter_map(|link| acl.role(&link.id)).collect();
    let links = token.policies.iter().chain(roles.iter().flat_map(|role| &role.policies));
    let mut rules: Vec<Rules> = built_in.cloned().into_iter().collect();
    let mut tables = Vec::new();
    // Sort the policy IDs, so that tokens with the same policies have equal permissions.
    let ids = BTreeSet::from_iter(links.map(|link| &link.id));
    for policy in ids.into_iter().filter_map(|id| acl.policy(id)) {
        if applies_in_datacenter(&policy.datacenters, datacenter) {
            let table = compile(&policy.rules);
            tables.push(
                table.map_err(|error| UnresolvableToken { name: policy.name.clone(), error })?,
            );
        }
    }
    let own = IdentityGrants {
        services: &token.service_identities,
        nodes: &token.node_identities,
        templates: &token.templated_policies,
    };
    let of_roles = roles.iter().map(|role| IdentityGrants {
        services: &role.service_identities,
        nodes: &role.node_identities,
        templates: &role.templated_policies,
    });
    for grants in of_roles.chain([own]) {
        let services =
            grants.services.iter().filter(|i| applies_in_datacenter(&i.datacenters, datacenter));
        rules.extend(services.map(|service| identity::service(&service.service_name)));
        let nodes = grants.nodes.iter().filter(|node| node.datacenter == datacenter);
        rules.extend(nodes.map(|node| identity::node(&node.node_name)));
        let templates =
            grants.templates.iter().filter(|t| applies_in_datacenter(&t.datacenters, datacenter));
        rules.extend(templates.filter_map(identity::template));
    }
    if !rules.is_empty() {
        tables.push(Arc::new(RuleTable::new(&rules)));
    }
    Ok(Permissions::of_tables(tables, fallback))
}

fn applies_in_datacenter(datacenters: &[String], datacenter: &str) -> bool {
    datacenters.is_empty() || datacenters.iter().any(|named| named == datacenter)
}
