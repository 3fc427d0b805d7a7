//! The route table.
//!
//! To add an endpoint, write `async fn name(cx: Context, request: Request) -> Result<Response,
//! HttpError>` in the module of its family. Then add a row here, keeping the table sorted by path.
//! Flags in brackets, such as `[agent_local, is_cached]`, set the [`Route`] fields of the same
//! name.

use std::sync::OnceLock;

use http::Method;
use lictor_runtime::metrics::Sample;

use super::{
    acl, agent, attached_routes, catalog, claim, config_entry, connect, coordinate,
    discovery_chain, empty_targets, event, gateway_record, gateways, health, keyring, kv, operator,
    peering, pprof, prepared_query, rebuild, security, service_route, session, snapshot, status,
    traffic, txn, ui,
};
use crate::routes::{Action, Route};

macro_rules! routes {
    ($($path:literal $([$($property:ident),+])? { $($method:ident $handler:path),+ $(,)? })*) => {
        &[$(Route {
            path: $path,
            methods: &[$(Action {
                method: Method::$method,
                handler: |cx, request| Box::pin($handler(cx, request)),
                times: {
                    static TIMES: OnceLock<&Sample> = OnceLock::new();
                    &TIMES
                },
            }),+],
            $($($property: true,)+)?
            ..Route::PLAIN
        }),*]
    };
}

/// All endpoints, sorted by path for binary search. A path that ends in `/` matches as a prefix.
#[rustfmt::skip]
pub static ROUTES: &[Route] = routes! {
    "/debug/pprof/" [agent_local] { GET pprof::serve }
    "/ui/" [agent_local, is_public] { GET ui::serve }
    "/v1/acl/auth-method" { PUT acl::auth_method::put }
    "/v1/acl/auth-method/" { GET acl::auth_method::get, PUT acl::auth_method::put, DELETE acl::auth_method::delete }
    "/v1/acl/auth-methods" { GET acl::auth_method::list }
    "/v1/acl/binding-rule" { PUT acl::binding_rule::create }
    "/v1/acl/binding-rule/" { GET acl::binding_rule::get, PUT acl::binding_rule::update, DELETE acl::binding_rule::delete }
    "/v1/acl/binding-rules" { GET acl::binding_rule::list }
    "/v1/acl/bootstrap" [issues_token] { PUT acl::bootstrap }
    "/v1/acl/login" [issues_token] { POST acl::login::login }
    "/v1/acl/logout" { POST acl::login::logout }
    "/v1/acl/policies" { GET acl::policy::list }
    "/v1/acl/policy" [writes_to_primary] { PUT acl::policy::create }
    "/v1/acl/policy/" [writes_to_primary] { GET acl::policy::get, PUT acl::policy::update, DELETE acl::policy::delete }
    "/v1/acl/policy/name/" { GET acl::policy::get_by_name }
    "/v1/acl/replication" [is_public] { GET acl::replication }
    "/v1/acl/role" [writes_to_primary] { PUT acl::role::create }
    "/v1/acl/role/" [writes_to_primary] { GET acl::role::get, PUT acl::role::update, DELETE acl::role::delete }
    "/v1/acl/role/name/" { GET acl::role::get_by_name }
    "/v1/acl/roles" { GET acl::role::list }
    "/v1/acl/templated-policies" { GET acl::template::list }
    "/v1/acl/templated-policy/name/" { GET acl::template::get }
    "/v1/acl/templated-policy/preview/" { POST acl::template::preview }
    "/v1/acl/token" [writes_to_primary] { PUT acl::token::create }
    "/v1/acl/token/" [writes_to_primary] { GET acl::token::get, PUT acl::token::update, DELETE acl::token::delete }
    "/v1/acl/token/self" [returns_token] { GET acl::token::get_own_token }
    "/v1/acl/tokens" { GET acl::token::list }
    "/v1/agent/check/deregister/" [agent_local] { PUT agent::checks::deregister }
    "/v1/agent/check/fail/" [agent_local] { PUT agent::checks::mark_check_critical }
    "/v1/agent/check/pass/" [agent_local] { PUT agent::checks::mark_check_passing }
    "/v1/agent/check/register" [agent_local] { PUT agent::checks::register }
    "/v1/agent/check/update/" [agent_local] { PUT agent::checks::update }
    "/v1/agent/check/warn/" [agent_local] { PUT agent::checks::mark_check_warning }
    "/v1/agent/checks" [agent_local] { GET agent::checks::list }
    "/v1/agent/connect/authorize" [adds_policy] { POST connect::agent::authorize }
    "/v1/agent/connect/ca/leaf/" [has_secrets] { GET connect::agent::get_leaf_certificate }
    "/v1/agent/connect/ca/roots" [is_public] { GET connect::ca::get_ca_roots }
    "/v1/agent/force-leave/" [agent_local] { PUT agent::members::force_leave }
    "/v1/agent/health/service/id/" [agent_local] { GET agent::by_id }
    "/v1/agent/health/service/name/" [agent_local] { GET agent::by_name }
    "/v1/agent/host" [agent_local] { GET agent::host::get_host_info }
    "/v1/agent/join/" [agent_local] { PUT agent::members::join }
    "/v1/agent/leave" [agent_local] { PUT agent::leave }
    "/v1/agent/maintenance" [agent_local] { PUT agent::maintenance }
    "/v1/agent/members" [agent_local] { GET agent::members::list }
    "/v1/agent/metrics" [agent_local] { GET agent::metrics::get_metrics }
    "/v1/agent/metrics/stream" [agent_local] { GET agent::metrics::stream_metrics }
    "/v1/agent/monitor" [agent_local] { GET agent::monitor::stream_logs }
    "/v1/agent/ready" [agent_local, is_public] { GET agent::ready::get_readiness }
    "/v1/agent/reload" [agent_local] { PUT agent::reload }
    "/v1/agent/self" [agent_local] { GET agent::own::get_agent_self }
    "/v1/agent/service/" [agent_local] { GET agent::services::get }
    "/v1/agent/service/deregister/" [agent_local] { PUT agent::services::deregister }
    "/v1/agent/service/maintenance/" [agent_local] { PUT agent::services::set_service_maintenance }
    "/v1/agent/service/register" [agent_local] { PUT agent::services::register }
    "/v1/agent/services" [agent_local] { GET agent::services::list }
    "/v1/agent/token/" [agent_local] { PUT agent::token::put }
    "/v1/agent/version" [agent_local] { GET agent::own::get_version }
    "/v1/catalog/connect/" [is_cached, uses_connect_view, has_addresses] { GET catalog::list_mesh_endpoints }
    "/v1/catalog/datacenters" [is_cached, has_addresses, is_public] { GET catalog::list_datacenters }
    "/v1/catalog/deregister" [has_addresses, names_catalog_rows] { PUT catalog::deregister }
    "/v1/catalog/gateway-services/" { GET catalog::gateway_services }
    "/v1/catalog/node-services/" [is_cached, has_addresses] { GET catalog::node_services }
    "/v1/catalog/node/" [has_addresses] { GET catalog::get_node }
    "/v1/catalog/nodes" [has_addresses] { GET catalog::list_nodes }
    "/v1/catalog/register" [has_addresses, names_catalog_rows] { PUT catalog::register }
    "/v1/catalog/service/" [is_cached, uses_service_view, has_addresses] { GET catalog::list_service_instances }
    "/v1/catalog/services" [is_cached, has_addresses] { GET catalog::list_services }
    "/v1/config" [writes_to_primary] { PUT config_entry::put }
    "/v1/config/" [has_secrets, writes_to_primary] { GET config_entry::get, DELETE config_entry::delete }
    "/v1/connect/ca/configuration" { GET connect::ca::get_ca_configuration, PUT connect::ca::configure }
    "/v1/connect/ca/revocations" { GET connect::revocations::list, PUT connect::revocations::revoke }
    "/v1/connect/ca/roots" [is_public] { GET connect::ca::get_ca_roots }
    "/v1/connect/ca/roots/" { DELETE connect::ca::remove_root }
    "/v1/connect/intentions" [writes_to_primary] { GET connect::intentions::list, POST connect::intentions::create }
    "/v1/connect/intentions/" [writes_to_primary] { GET connect::intentions::get_by_id, PUT connect::intentions::put_by_id, DELETE connect::intentions::delete_by_id }
    "/v1/connect/intentions/check" { GET connect::intentions::check_connection_allowed }
    "/v1/connect/intentions/exact" [writes_to_primary] { GET connect::intentions::get_exact, PUT connect::intentions::put_exact, DELETE connect::intentions::delete_exact }
    "/v1/connect/intentions/match" [is_cached] { GET connect::intentions::list_matching_intentions }
    "/v1/coordinate/datacenters" [is_public] { GET coordinate::list_wan_coordinates }
    "/v1/coordinate/node/" { GET coordinate::get_node_coordinate }
    "/v1/coordinate/nodes" { GET coordinate::list_node_coordinates }
    "/v1/coordinate/update" { PUT coordinate::update }
    "/v1/discovery-chain/" { GET discovery_chain::read, POST discovery_chain::read }
    "/v1/event/fire/" [takes_bytes] { PUT event::fire_event }
    "/v1/event/list" [agent_local] { GET event::list }
    "/v1/exported-services" { GET catalog::exported_services }
    "/v1/health/checks/" [has_addresses] { GET health::list_service_checks }
    "/v1/health/connect/" [is_cached, uses_connect_view, has_addresses] { GET health::list_mesh_endpoint_health }
    "/v1/health/ingress/" [has_addresses] { GET health::list_ingress_health }
    "/v1/health/node/" [has_addresses] { GET health::list_node_checks }
    "/v1/health/service/" [is_cached, uses_service_view, has_addresses] { GET health::list_service_health }
    "/v1/health/state/" [has_addresses] { GET health::list_checks_in_state }
    "/v1/internal/acl/authorize" { POST acl::permissions::check_permissions }
    "/v1/internal/attached-routes" { GET attached_routes::report }
    "/v1/internal/claims" { GET claim::list, PUT claim::update }
    "/v1/internal/claims/" { PUT claim::set, DELETE claim::release }
    "/v1/internal/consul-origin" { PUT snapshot::record_consul_origin }
    "/v1/internal/empty-targets" { GET empty_targets::list }
    "/v1/internal/explain" { GET connect::explain::explain_traffic }
    "/v1/internal/gateway-records" {
        GET gateway_record::list_digests, PUT gateway_record::update_records
    }
    "/v1/internal/gateways" { GET gateways::report }
    "/v1/internal/intentions/plan" { POST connect::observed::plan }
    "/v1/internal/intentions/suggest" { GET connect::observed::suggest }
    "/v1/internal/peer-call-problems" { GET peering::list_call_problems }
    "/v1/internal/qualified-namespaces/" { PUT claim::qualify, DELETE claim::unqualify }
    "/v1/internal/rebuild" { GET rebuild::status, PUT rebuild::restore_claims }
    "/v1/internal/saved-proxy-defaults" [agent_local] { GET config_entry::saved_proxy_defaults }
    "/v1/internal/security" { GET security::report }
    "/v1/internal/security-records" { GET rebuild::security_records }
    "/v1/internal/service-routes" {
        GET service_route::list_routes, PUT service_route::update_routes
    }
    "/v1/internal/service-virtual-ip" { PUT catalog::assign_addresses }
    "/v1/internal/token-proxies/" { GET connect::revocations::token_proxies }
    "/v1/internal/traffic" { GET traffic::live_traffic }
    "/v1/internal/ui/metrics-proxy/" [agent_local] { GET ui::metrics }
    "/v1/internal/ui/parse-config-entry" [agent_local, takes_bytes] { POST config_entry::parse }
    "/v1/internal/ui/services" { GET ui::services }
    "/v1/internal/ui/sidecar-problems" { GET ui::sidecar_problems }
    "/v1/internal/ui/sidecar/" { GET ui::sidecar_status }
    "/v1/internal/unapplied-config" { GET config_entry::list_unapplied }
    "/v1/kv/" [takes_bytes] { GET kv::get, PUT kv::put, DELETE kv::delete }
    "/v1/operator/autopilot/configuration" { GET operator::autopilot::get_autopilot_configuration, PUT operator::autopilot::configure }
    "/v1/operator/autopilot/health" { GET operator::autopilot::get_autopilot_health }
    "/v1/operator/autopilot/state" { GET operator::autopilot::get_autopilot_state }
    "/v1/operator/join-token/" { DELETE acl::join_token::delete }
    "/v1/operator/join-tokens" { GET acl::join_token::list, PUT acl::join_token::create }
    "/v1/operator/keyring" { GET keyring::list, POST keyring::install_key, PUT keyring::set_primary_key, DELETE keyring::remove }
    "/v1/operator/raft/configuration" { GET operator::raft::get_raft_configuration }
    "/v1/operator/raft/peer" { DELETE operator::raft::remove_peer }
    "/v1/operator/raft/transfer-leader" { POST operator::raft::transfer_leadership }
    "/v1/operator/replication" { GET operator::replication::get_report }
    "/v1/operator/replication/detach" { PUT operator::replication::detach }
    "/v1/operator/replication/follow" [has_secrets] { GET operator::replication::get_plan, PUT operator::replication::follow }
    "/v1/operator/replication/follow-ca" { GET operator::replication::get_ca_plan, PUT operator::replication::follow_ca }
    "/v1/operator/usage" { GET operator::usage::get_usage }
    "/v1/peering/" { GET peering::get, DELETE peering::delete }
    "/v1/peering/establish" { POST peering::establish }
    "/v1/peering/token" [has_secrets] { POST peering::generate_token }
    "/v1/peerings" { GET peering::list }
    "/v1/query" { GET prepared_query::list, POST prepared_query::create }
    "/v1/query/" [has_addresses] { GET prepared_query::get, PUT prepared_query::update, DELETE prepared_query::delete }
    "/v1/session/create" [fills_in_node] { PUT session::create }
    "/v1/session/destroy/" { PUT session::destroy }
    "/v1/session/info/" { GET session::get_session }
    "/v1/session/list" { GET session::list }
    "/v1/session/node/" { GET session::list_node_sessions }
    "/v1/session/renew/" { PUT session::renew }
    "/v1/snapshot" [has_secrets, takes_archive] { GET snapshot::save, PUT snapshot::restore }
    "/v1/status/leader" [is_public] { GET status::get_leader_address }
    "/v1/status/peers" [is_public] { GET status::list_peer_addresses }
    "/v1/txn" [names_catalog_rows] { PUT txn::run }
};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::{RouteMatch, find};

    #[test]
    fn routes_are_sorted_and_unique() {
        assert!(ROUTES.windows(2).all(|pair| pair[0].path < pair[1].path));
    }

    #[test]
    fn longest_matching_route_wins() {
        let found = |path| match find(ROUTES, path) {
            RouteMatch::Route(route) => route.path,
            RouteMatch::Moved(_) => "moved",
            RouteMatch::Root => "root",
            RouteMatch::Nothing => "nothing",
        };
        assert_eq!(found("/v1/kv/a/b"), "/v1/kv/");
        assert_eq!(found("/v1/kv/"), "/v1/kv/");
        assert_eq!(found("/v1/kv"), "moved");
        assert_eq!(found("/v1/agent/checks"), "/v1/agent/checks");
        assert_eq!(found("/v1/agent/checks/a"), "nothing");
        assert_eq!(found("/v1/health/service/web"), "/v1/health/service/");
        assert_eq!(found("/v1/internal/ui/sidecar-problems"), "/v1/internal/ui/sidecar-problems");
        assert_eq!(found("/v1/internal/ui/sidecar/problems"), "/v1/internal/ui/sidecar/");
        assert_eq!((found("/"), found("/v1/")), ("root", "nothing"));
    }
}
