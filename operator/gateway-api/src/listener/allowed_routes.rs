//! The kinds and namespaces of the routes that a listener admits.

use std::collections::BTreeMap;

use lictor_api::types::gateway_api::{ListenerProtocol, RecordKey, RecordKind};
use lictor_validation::quote;

use crate::{
    namespaces::Namespaces,
    objects::{AllowedRoutes, GROUP, RouteGroupKind},
    problem::Problem,
};

pub(crate) struct RouteFilter<'a> {
    kinds: Vec<RecordKind>,
    /// An invalid filter admits no namespace.
    namespaces: Namespaces<'a>,
}

impl<'a> RouteFilter<'a> {
    /// Also returns the first problem. `namespace` is that of the listener's object.
    pub(super) fn new(
        spec: &AllowedRoutes,
        protocol: Option<ListenerProtocol>,
        namespace: &'a str,
    ) -> (Self, Option<Problem>) {
        let mut kinds = match protocol {
            Some(ListenerProtocol::Tcp) => vec![RecordKind::TcpRoute],
            Some(ListenerProtocol::Tls | ListenerProtocol::Passthrough) => {
                vec![RecordKind::TlsRoute]
            }
            Some(_) => vec![RecordKind::HttpRoute, RecordKind::GrpcRoute],
            None => Vec::new(),
        };
        let invalid = spec.kinds.iter().find(|it| !kinds.iter().any(|kind| is_kind(it, *kind)));
        let problem = invalid.map(|invalid| {
            let message = format!(
                "allowedRoutes.kinds contains {}: use HTTPRoute or GRPCRoute for HTTP and HTTPS, \
                 TLSRoute for TLS, and TCPRoute for TCP, all in the group {GROUP}",
                quote(&invalid.kind)
            );
            Problem::new("InvalidRouteKinds", message)
        });
        if !spec.kinds.is_empty() {
            kinds.retain(|kind| spec.kinds.iter().any(|it| is_kind(it, *kind)));
        }
        match Namespaces::parse("allowedRoutes", &spec.namespaces, namespace, "Same") {
            Ok(namespaces) => (Self { kinds, namespaces }, problem),
            Err(other) => (Self { kinds, namespaces: Namespaces::None }, problem.or(Some(other))),
        }
    }

    /// `labels` are those of the route's namespace, if they are known.
    pub(crate) fn admits(
        &self,
        route: &RecordKey,
        labels: Option<&BTreeMap<String, String>>,
    ) -> bool {
        self.kinds.contains(&route.kind) && self.namespaces.contains(&route.name.namespace, labels)
    }

    pub(super) fn supported_kinds(&self) -> Vec<RouteGroupKind> {
        let with_group = |kind: &RecordKind| RouteGroupKind {
            group: Some(GROUP.to_owned()),
            kind: kind.as_str().to_owned(),
            ..RouteGroupKind::default()
        };
        self.kinds.iter().map(with_group).collect()
    }
}

fn is_kind(listed: &RouteGroupKind, kind: RecordKind) -> bool {
    listed.group.as_deref().unwrap_or(GROUP) == GROUP && listed.kind == kind.as_str()
}
