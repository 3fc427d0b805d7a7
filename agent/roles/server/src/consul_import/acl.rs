//! Converts tokens, policies, roles and auth methods.

use std::{fmt::Display, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use lictor_api::{
    GoDuration,
    types::acl::{
        ANONYMOUS_ACCESSOR, AuthMethod, GLOBAL_MANAGEMENT_ID, GLOBAL_READ_ONLY_ID, Link, Policy,
        Role, Token,
    },
};
use lictor_core::{
    acl::{DecodedRules, identity},
    state::acl::StoredToken,
};

use super::{
    Conversion, LEGACY_ACL_SYSTEM,
    encoding::{Encoded, ValueError},
    records::{ACL_AUTH_METHOD, ACL_POLICY, ACL_ROLE, ACL_TOKEN},
};
use crate::acl_validation::{
    InvalidAclObject, check_auth_method, check_policy_name, check_role_name,
};

const NOT_WRITABLE: &str = "restored, but an update fails until you correct it";
const INVALID_IDENTITY: &str =
    "restored with an invalid identity or templated policy, which may grant nothing";

impl Conversion {
    pub(super) fn add_token(&mut self, record: Encoded<'_>) -> Result<(), ValueError> {
        let mut token: Token = self.budget.decode(record)?;
        let has_legacy_rules = !record.field("Rules").bytes().is_empty();
        // Requests with a skipped token are rejected. Requests without a token would get the
        // default policy instead, even where the rules deny access.
        if has_legacy_rules && token.accessor_id == ANONYMOUS_ACCESSOR {
            let outcome = "restored without its rules from before Consul 1.4";
            self.report.warn_weaker(ACL_TOKEN, outcome, "the anonymous token");
        } else if has_legacy_rules || token.accessor_id.is_empty() || token.secret_id.is_empty() {
            let name = format!("{} {:?}", token.accessor_id, token.description);
            self.report.warn(ACL_TOKEN, LEGACY_ACL_SYSTEM, &name);
            return Ok(());
        }
        let (services, nodes) = (&token.service_identities, &token.node_identities);
        if let Err(error) =
            identity::check("token", services, nodes, &mut token.templated_policies.clone())
        {
            let name = format!("{} ({error})", token.accessor_id);
            self.report.warn(ACL_TOKEN, INVALID_IDENTITY, &name);
        }
        let expiration = record.field("ExpirationTime").time()?;
        token.expiration_time = expiration.map(|time| time.to_string());
        token.expiration_ttl = GoDuration::default();
        token.create_time = record.field("CreateTime").time_text()?;
        token.hash = encoded_hash(record);
        clear_link_names(&mut token.policies);
        clear_link_names(&mut token.roles);
        let secret_hash = lictor_cluster::acl::hash(token.secret_id.expose());
        let expires = expiration.map(|time| u64::try_from(time.as_second()).unwrap_or(0));
        self.tables.tokens.push(Arc::new(StoredToken { token, secret_hash, expires }));
        Ok(())
    }

    pub(super) fn add_policy(&mut self, record: Encoded<'_>) -> Result<(), ValueError> {
        let mut policy: Policy = self.budget.decode(record)?;
        // The built-in policies are defined in code, under the same IDs.
        if [GLOBAL_MANAGEMENT_ID, GLOBAL_READ_ONLY_ID].contains(&policy.id.as_str()) {
            return Ok(());
        }
        self.review_policy(&policy);
        policy.hash = encoded_hash(record);
        self.tables.policies.push(Arc::new(policy));
        Ok(())
    }

    fn review_policy(&mut self, policy: &Policy) {
        let named = |problem: &dyn Display| format!("{} ({problem})", policy.name);
        if let Err(error) = check_policy_name(&policy.name) {
            self.report.warn(ACL_POLICY, NOT_WRITABLE, &named(&error));
        }
        let decoded = match DecodedRules::decode(&policy.rules) {
            Ok(decoded) => decoded,
            // An invalid policy is kept, because it may have `deny` rules.
            Err(error) => {
                let outcome =
                    "restored, but its tokens are denied until the invalid rules are fixed";
                return self.report.warn(ACL_POLICY, outcome, &named(&error));
            }
        };
        if let Some(error) = &decoded.unwritable {
            self.report.warn(ACL_POLICY, NOT_WRITABLE, &named(error));
        }
        if let Some(error) = decoded.dropped_restriction() {
            self.report.warn_weaker(ACL_POLICY, "a restriction has no effect", &named(error));
        } else if let Some(warning) = decoded.warning() {
            self.report.warn(
                ACL_POLICY,
                "restored with rules that may not work as intended",
                &named(&warning),
            );
        }
    }

    pub(super) fn add_role(&mut self, record: Encoded<'_>) -> Result<(), ValueError> {
        let mut role: Role = self.budget.decode(record)?;
        if let Err(error) = check_role_name(&role.name) {
            self.report.warn(ACL_ROLE, NOT_WRITABLE, &format!("{} ({error})", role.name));
        }
        let (services, nodes) = (&role.service_identities, &role.node_identities);
        if let Err(error) =
            identity::check("role", services, nodes, &mut role.templated_policies.clone())
        {
            self.report.warn(ACL_ROLE, INVALID_IDENTITY, &format!("{} ({error})", role.name));
        }
        role.hash = encoded_hash(record);
        clear_link_names(&mut role.policies);
        self.tables.roles.push(Arc::new(role));
        Ok(())
    }

    pub(super) fn add_auth_method(&mut self, record: Encoded<'_>) -> Result<(), ValueError> {
        let method: AuthMethod = self.budget.decode(record)?;
        match check_auth_method(&method) {
            Ok(()) => {}
            Err(InvalidAclObject::Field(error)) => {
                let outcome = "restored with its tokens, but logins and updates may fail";
                self.report.warn(ACL_AUTH_METHOD, outcome, &format!("{} ({error})", method.name));
            }
            // An unsupported method is kept, because deleting it is the way to revoke its tokens.
            // The error is not reported, because it may quote the method's credentials.
            Err(InvalidAclObject::Method(_)) => {
                let outcome = "restored with its tokens, but logins fail: the type or a setting is \
                               not supported";
                let name = format!("{} ({})", method.name, method.method_type);
                self.report.warn(ACL_AUTH_METHOD, outcome, &name);
            }
        }
        self.tables.auth_methods.push(Arc::new(method));
        Ok(())
    }
}

/// Returns the record's `Hash` as the HTTP API shows it.
fn encoded_hash(record: Encoded<'_>) -> String {
    BASE64_STANDARD.encode(record.field("Hash").bytes())
}

/// Only the ID of a link counts. The saved name may belong to another policy or role by now.
fn clear_link_names(links: &mut [Link]) {
    for link in links {
        link.name.clear();
    }
}
