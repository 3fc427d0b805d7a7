//! The revoked certificates of the services that may call.

use std::cmp::Reverse;

use envoy_types::pb::envoy::{
    config::{core::v3::TypedExtensionConfig, rbac::v3::principal::Identifier},
    extensions::{
        rbac::principals::mtls_authenticated::v3::Config,
        transport_sockets::tls::v3::{SubjectAltNameMatcher, subject_alt_name_matcher::SanType},
    },
};
use lictor_api::names::ANY;
use lictor_mesh::proxy::ProxyConfig;

use super::{condition::Condition, sources::Sources};
use crate::{matcher, message::pack, request::Features, resource::Withdrawals};

/// Maximum number of revocations that also apply to each request.
const MAX_PER_REQUEST: usize = 1024;

/// Each mailbox has the index of an administrator's revocation, or 0. The newest comes first.
pub(super) struct RevokedCallers(Vec<(u64, String)>);

impl RevokedCallers {
    pub(super) fn of(config: &ProxyConfig) -> Self {
        let (callers, mut all) = (Sources::with_open_streams(&config.policy), Vec::new());
        for (service, ids) in &config.revoked.by_service {
            if service.as_str() == ANY || callers.admits(service.as_str()) {
                all.extend(ids.iter().map(|(id, index)| (*index, id.mailbox(service.as_str()))));
            }
        }
        for (service, pods) in &config.policy.revocations {
            all.extend(pods.keys().map(|id| (0, id.mailbox(service.as_str()))));
        }
        all.sort_by_key(|it| Reverse(it.0));
        Self(all)
    }

    pub(super) fn mailboxes(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|it| it.1.clone())
    }

    pub(super) fn withdrawals(&self, config: &ProxyConfig) -> Withdrawals {
        Withdrawals {
            of_callers: self.0.first().map_or(0, |it| it.0),
            of_all: config.revoked.last_withdrawal,
        }
    }

    /// Matches the requests on connections that were open before their revocation.
    pub(super) fn requests(&self, features: Features) -> Condition {
        if self.0.is_empty() || !features.typed_principals {
            return Condition::Constant(false);
        }
        let choices = Vec::from_iter(self.mailboxes().take(MAX_PER_REQUEST)).join("|");
        let matcher = Some(matcher::regex(&format!("(?:{choices})@.*")));
        let san_matcher = Some(SubjectAltNameMatcher {
            san_type: SanType::Email.into(),
            matcher,
            oid: String::new(),
        });
        let typed_config = Some(pack(Config { san_matcher, ..Config::default() }));
        Identifier::Custom(TypedExtensionConfig { name: "revoked".to_owned(), typed_config }).into()
    }
}
