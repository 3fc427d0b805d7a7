//! Converts tokens, policies, roles and auth methods.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use lictor_api::{
    GoDuration,
    types::acl::{
        ANONYMOUS_ACCESSOR, AuthMethod, GLOBAL_MANAGEMENT_ID, GLOBAL_READ_ONLY_ID, Link, Policy,
        Role, Token,
    },
};
use lictor_auth::login;
use lictor_core::{acl::Rules, state::acl::StoredToken};

use super::{
    Conversion, ImportError, LEGACY_ACL_SYSTEM, RecordError,
    encoding::{Encoded, ValueError},
    records::{ACL_AUTH_METHOD, ACL_POLICY, ACL_TOKEN},
};

impl Conversion {
    pub(super) fn add_token(&mut self, record: Encoded<'_>) -> Result<(), RecordError> {
        let mut token: Token = self.budget.decode(record)?;
        let has_legacy_rules = !record.field("Rules").bytes().is_empty();
        // Requests with a skipped token are rejected. Requests without a token would get the
        // default policy instead, even where the rules deny access.
        if has_legacy_rules && token.accessor_id == ANONYMOUS_ACCESSOR {
            return Err(RecordError::Import(ImportError::Unenforceable {
                record: "the anonymous token".to_owned(),
                problem: "it has legacy rules instead of policies".to_owned(),
            }));
        }
        if has_legacy_rules || token.accessor_id.is_empty() || token.secret_id.is_empty() {
            let name = format!("{} {:?}", token.accessor_id, token.description);
            self.report.warn(ACL_TOKEN, LEGACY_ACL_SYSTEM, &name);
            return Ok(());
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
        // An invalid policy is kept, because it may have `deny` rules.
        if let Err(error) = Rules::parse(&policy.rules) {
            let outcome = "restored, but its tokens are denied until the invalid rules are fixed";
            self.report.warn(ACL_POLICY, outcome, &format!("{} ({error})", policy.name));
        }
        policy.hash = encoded_hash(record);
        self.tables.policies.push(Arc::new(policy));
        Ok(())
    }

    pub(super) fn add_role(&mut self, record: Encoded<'_>) -> Result<(), ValueError> {
        let mut role: Role = self.budget.decode(record)?;
        role.hash = encoded_hash(record);
        clear_link_names(&mut role.policies);
        self.tables.roles.push(Arc::new(role));
        Ok(())
    }

    pub(super) fn add_auth_method(&mut self, record: Encoded<'_>) -> Result<(), ValueError> {
        let method: AuthMethod = self.budget.decode(record)?;
        // An unsupported method is kept, because deleting it is the way to revoke its tokens. The
        // error is not reported, because it may quote the method's credentials.
        if login::check(&method).is_err() {
            let outcome = "restored with its tokens, but logins fail: the type or a setting is \
                           not supported";
            let name = format!("{} ({})", method.name, method.method_type);
            self.report.warn(ACL_AUTH_METHOD, outcome, &name);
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
