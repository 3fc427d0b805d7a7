//! The access policies of one gateway. Routes and TCP listeners refer to them by ID.
//!
//! INVARIANT: a policy that cannot be applied stays in the table with a problem, so that its routes
//! deny their requests.

use std::collections::BTreeMap;

use lictor_api::mesh::v1;
use prost::Message as _;

/// Maximum total encoded size. A list of 10,000 networks has about 170 KiB.
const MAX_POLICY_BYTES: usize = 4 << 20;
/// The name of a JWT provider that no gateway has. An old gateway logs it with each denial.
const UPGRADE_ADVICE: &str =
    "access policies need a newer version: upgrade this gateway and its agent";

#[derive(Debug, Clone, Default)]
pub(crate) struct AccessPolicies {
    by_id: BTreeMap<String, v1::AccessPolicy>,
    bytes: usize,
}

impl AccessPolicies {
    pub(crate) fn get(&self, id: &str) -> Option<&v1::AccessPolicy> {
        self.by_id.get(id)
    }

    /// Returns the policies with these IDs.
    pub(crate) fn select<'a>(
        &'a self,
        ids: &'a [String],
    ) -> impl Iterator<Item = &'a v1::AccessPolicy> {
        ids.iter().filter_map(|id| self.get(id))
    }

    pub(super) fn authorization_backends(&self) -> Vec<String> {
        self.by_id.values().map(|policy| policy.authorization_backend.clone()).collect()
    }

    pub(crate) fn into_messages(self) -> Vec<v1::AccessPolicy> {
        self.by_id.into_values().collect()
    }

    /// An error of `policy` is its problem. Earlier policies take precedence at the size limit.
    pub(super) fn insert(&mut self, id: &str, policy: Result<v1::AccessPolicy, String>) {
        let policy = policy.and_then(|policy| {
            let total = self.bytes + policy.encoded_len();
            if total > MAX_POLICY_BYTES {
                let limit = MAX_POLICY_BYTES >> 20;
                return Err(format!(
                    "the gateway's policies exceed {limit} MiB: use fewer networks"
                ));
            }
            self.bytes = total;
            Ok(policy)
        });
        let policy =
            policy.unwrap_or_else(|problem| v1::AccessPolicy { problem, ..<_>::default() });
        self.by_id.insert(id.to_owned(), v1::AccessPolicy { id: id.to_owned(), ..policy });
    }
}

/// Makes a gateway without support for policies deny their routes, and closes their TCP listeners.
/// A JWT requirement also covers the other spellings of a route's path.
pub(crate) fn deny_protected_routes(settings: &mut v1::Gateway, hosts: &mut [v1::VirtualHost]) {
    settings.access_policies.clear();
    settings.listeners.retain(|listener| listener.access_policies.is_empty());
    for route in hosts.iter_mut().flat_map(|host| &mut host.routes) {
        if !std::mem::take(&mut route.access_policies).is_empty() {
            let provider =
                v1::JwtProviderRequirement { name: UPGRADE_ADVICE.to_owned(), claims: Vec::new() };
            route.jwt.push(v1::JwtRequirement { providers: vec![provider] });
        }
    }
}
