//! Tests ingress and API gateways with real agents, gateways and sidecars.
//!
//! Each test starts one mesh and runs several checks on it, in order. Each check adds its own
//! listeners.

mod access;
mod access_rules;
mod certificates;
mod changes;
mod deployment;
mod diagnosis;
mod differential;
mod external_auth;
mod fixture;
mod forwarding;
mod hot_restart;
mod http2_clients;
mod ingress;
mod limits;
mod manual;
mod protocols;
mod readiness;
mod routes;
mod slow_readers;
mod status;

use self::fixture::Edge;
use crate::rig::mesh::run_checks;

#[test]
fn ingress_gateway_exposes_services() {
    let mut edge = Edge::start("ingress");
    run_checks!(
        &mut edge,
        [
            ingress::explain_follows_the_listeners,
            ingress::most_specific_host_wins,
            ingress::headers_are_changed,
            ingress::wildcard_exposes_services_with_the_same_protocol,
            ingress::router_and_splitter_apply,
            ingress::mesh_certificate_follows_the_hosts,
            ingress::redirect_needs_no_services,
            ingress::intentions_apply_to_tcp,
            access_rules::ingress_listener_and_service_rules_combine,
            deployment::nomad_gateway_starts_from_a_bootstrap_file,
        ]
    );
}

#[test]
fn api_gateway_routes_requests() {
    let mut edge = Edge::start("api");
    run_checks!(
        &mut edge,
        [
            status::top_and_explain_include_the_gateway,
            routes::most_specific_rule_wins,
            routes::only_the_most_specific_host_is_searched,
            routes::exact_hostname_precedes_a_wider_one,
            routes::weights_are_relative,
            routes::path_and_host_are_rewritten,
            routes::redirects_keep_the_rest_of_the_url,
            routes::timeouts_end_requests,
            routes::matching_statuses_are_retried,
            routes::reset_of_a_backend_is_not_retried_as_its_status,
            routes::rewrite_cannot_name_a_group,
            protocols::tcp_service_is_reached_by_both_kinds_of_route,
            protocols::large_uploads_pass_over_tls,
            protocols::websockets_pass_through,
            protocols::grpc_trailers_arrive_over_tls,
            http2_clients::upload_completes_after_an_early_response,
            http2_clients::unescaped_query_is_served_from_the_hpack_table,
        ]
    );
}

#[test]
fn api_gateway_does_not_trust_its_clients() {
    let mut edge = Edge::start("api");
    run_checks!(
        &mut edge,
        [
            access::listener_and_route_requirements_combine,
            access::protected_path_cannot_be_bypassed,
            access::cors_allows_only_listed_origins,
            access::errors_reveal_no_internal_details,
            forwarding::identity_headers_are_dropped,
            forwarding::only_trusted_hops_name_the_client,
            forwarding::proxy_protocol_names_the_client,
            forwarding::plain_requests_are_redirected_to_https,
            forwarding::listener_adds_forwarded_headers_and_hsts,
            forwarding::only_acme_routes_are_exempt_from_the_redirect,
            forwarding::access_log_describes_the_client,
            limits::max_connections_applies_to_each_client,
        ]
    );
}

#[test]
fn api_gateway_applies_access_rules() {
    let mut edge = Edge::start("api");
    run_checks!(
        &mut edge,
        [
            access_rules::listener_and_route_networks_combine,
            access_rules::changed_list_applies_to_open_connections,
            access_rules::new_deny_ends_only_its_running_requests,
            access_rules::each_client_has_its_own_rate,
            access_rules::large_bodies_are_rejected,
            access_rules::large_http2_body_is_rejected,
            access_rules::tcp_listener_applies_networks_and_rate,
            access_rules::denials_are_no_failed_calls,
            access_rules::invalid_rules_are_rejected,
            external_auth::http_service_decides_each_request,
            external_auth::grpc_service_decides_each_request,
            external_auth::unusable_service_denies_only_its_route,
        ]
    );
}

#[test]
#[ignore = "needs haproxy and micromamba"]
fn access_rules_work_with_real_programs() {
    let mut edge = Edge::start("api");
    run_checks!(
        &mut edge,
        [
            access_rules::rules_apply_to_the_client_behind_haproxy,
            external_auth::oauth2_proxy_signs_users_in
        ]
    );
}

#[test]
fn api_gateway_follows_certificates_and_reports_status() {
    let mut edge = Edge::start("api");
    run_checks!(
        &mut edge,
        [
            status::route_status_follows_its_references,
            status::second_tcp_route_is_a_conflict,
            status::missing_certificate_affects_only_its_listener,
            certificates::version_limits_apply,
            certificates::server_name_selects_the_certificate,
            certificates::inline_change_keeps_connections_open,
            certificates::broken_file_keeps_the_previous_certificate,
            status::removed_listeners_close_their_ports,
        ]
    );
}
