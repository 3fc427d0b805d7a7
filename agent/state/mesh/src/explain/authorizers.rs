//! Checks the authorization services that a gateway's routes depend on.

use lictor_api::types::{
    explain::ExplainedSplit,
    gateway::{GatewayRoute, UnusableAuthorizer},
};

use super::{RouteQuery, explain_chain, gateway_view::GatewayView};

/// Omits the services that are outside the mesh, or hidden from the viewer.
pub(super) fn find_unusable(
    query: RouteQuery<'_>,
    view: GatewayView<'_>,
    routes: &[GatewayRoute],
) -> Vec<UnusableAuthorizer> {
    let names = Vec::from_iter(routes.iter().flat_map(|route| &route.authorizers));
    if names.is_empty() {
        return Vec::new();
    }
    let check = |service: String| {
        let query = RouteQuery { destination: &service, request: None, has_host: false, ..query };
        let (protocol, refused) =
            (view.protocol_override(&service, true), view.refused_targets(&service));
        let chain = explain_chain(view.state, query, protocol, refused).ok()?;
        let splits = || chain.routes.iter().flat_map(|it| &it.splits).filter(|it| it.percent > 0.0);
        let is_empty =
            |split: &ExplainedSplit| split.active().is_none_or(|it| it.healthy == Some(0));
        let is_denied = splits().all(|split| split.decision.as_ref().is_some_and(|it| !it.allowed));
        (is_denied || splits().all(is_empty)).then_some(UnusableAuthorizer { service, is_denied })
    };
    view.backends().into_iter().filter(|it| names.contains(&it)).filter_map(check).collect()
}
