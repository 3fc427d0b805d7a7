//! Routes the requests to a port of a Kubernetes Service by its HTTPRoutes or GRPCRoutes.
//!
//! The dialed address has selected the routes, so the `host` header plays no part.

use std::{collections::BTreeMap, sync::Arc};

use http::{Response, request::Parts};
use lictor_sidecar_base::outcome::{Class, Outcome, Side};
use lictor_sidecar_telemetry::access_log::failures::FailedPeer;

use super::{
    Outbound,
    request::{GatewayRoute, RequestContext},
    route_actions::{Reply, Selected},
};
use crate::{
    l7::{Exchange, ResponseBody},
    routes::{port_routes::PortRoutes, virtual_host::VirtualHost},
    upstream::ClusterHandle,
};

/// The backends of all attached routes, by upstream ID.
pub(super) type Backends = BTreeMap<String, Arc<Outbound>>;

/// INVARIANT: `backends` is from the same configuration as `routes`, so a request never meets a
/// split without its backend.
#[derive(Debug)]
pub(crate) struct AttachedRoutes {
    pub(super) dialed: Arc<ClusterHandle>,
    pub(super) routes: Arc<PortRoutes>,
    pub(super) backends: Arc<Backends>,
}

impl AttachedRoutes {
    pub(super) async fn respond(
        &self,
        head: &mut Parts,
        mut exchange: Box<Exchange>,
        context: RequestContext<'_>,
    ) -> Response<ResponseBody> {
        let routes = self.compiled();
        if let Some(reply) = Reply::to_preflight(head, |head| routes.find(head)) {
            return reply.send(exchange);
        }
        let Some(route) = routes.find(head) else {
            let reason = "no rule of the Service's routes matches the request";
            return exchange.reject(Outcome::because(Class::NoRoute, reason), None);
        };
        let (selected, variables) = (Selected::draw(route, head, &mut exchange), context.variables);
        let (split, mut response) = match selected.edit_request(head, &variables, false) {
            Ok(route @ GatewayRoute { split, .. }) => {
                let gateway = Some(GatewayRoute { keeps_http2: true, ..route });
                let context = RequestContext { gateway, ..context };
                let find_backend = |id: &str| self.backends.get(id);
                (Some(split), selected.forward(split, find_backend, head, exchange, &context).await)
            }
            Err(reply) => (None, reply.send(exchange)),
        };
        selected.edit_response(split, &mut response, head, &variables);
        response
    }

    fn compiled(&self) -> &VirtualHost {
        self.routes.compiled(
            || self.dialed.service(),
            |service, problem| {
                let outcome = Outcome::because(Class::InvalidRoute, problem);
                let failures = &self.dialed.state.failures;
                failures.record_failure(Side::Outbound, service, FailedPeer::default(), &outcome);
            },
        )
    }
}
