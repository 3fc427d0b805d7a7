//! Terminating gateways and mesh gateways, with default-deny ACLs and behind client agents.

mod destinations;
mod egress;
mod linked_services;
mod moved_host;
mod separate_networks;

use harness::Network;

use self::egress::Egress;

/// The steps share one gateway, because its first health check can take ten seconds.
#[test]
fn terminating_gateway_controls_access_to_external_services() {
    let network = Network::new();
    let egress = Egress::start(&network);
    linked_services::plain_and_tls_services_respond(&egress);
    linked_services::subsets_and_http_intentions_apply(&egress);
    linked_services::new_links_need_no_change_of_the_token(&egress);
    linked_services::client_agent_follows_links_while_traffic_flows(&egress);
    linked_services::critical_instances_cause_failover(&egress);
    linked_services::explain_and_top_name_the_gateway(&egress);
    destinations::transparent_caller_reaches_virtual_address(&egress);
    destinations::transparent_caller_obeys_links_and_intentions(&egress);
    destinations::only_an_administrator_changes_a_linked_destination(&egress);
}
