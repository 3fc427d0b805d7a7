use std::net::IpAddr;

use lictor_api::SpiffeId;
use lictor_sidecar_base::target::{Endpoint, GatewayHop, PodEndpoint, ServicePort};

use super::*;
use crate::upstream::cluster::{Scope, Selection};

fn endpoint(host: &str) -> Endpoint {
    Endpoint::new(host.to_owned(), 20000, SpiffeId::service("td.consul", "dc1", "any"))
}

/// Returns an upstream with one IPv4 and one IPv6 virtual address, both ending in `last`.
fn virtual_ip_target(name: &str, last: u8, hosts: &[&str], dialed_directly: bool) -> Target {
    let spiffe_id = Some(SpiffeId::service("td.consul", "dc1", name));
    let endpoints = hosts
        .iter()
        .map(|host| Endpoint { spiffe_id: spiffe_id.clone(), ..endpoint(host) })
        .collect();
    let virtual_address = |first: &str| format!("{first}{last}").parse::<IpAddr>().unwrap();
    Target {
        virtual_addresses: ["240.0.0.", "fd00::"].map(virtual_address).into(),
        dialed_directly,
        ..Target::new(name.to_owned(), None, endpoints)
    }
}

/// Returns an upstream for the Kubernetes Service port at `address`.
fn service_port_target(name: &str, address: &str, is_cluster_ip: bool) -> Target {
    let (addresses, port) = (vec![socket(address).ip()], socket(address).port());
    let port = ServicePort { addresses, port, is_cluster_ip, ..ServicePort::default() };
    let endpoints = vec![endpoint("10.0.0.1")];
    Target { service_port: Some(port), ..Target::new(name.to_owned(), None, endpoints) }
}

/// Returns an upstream for the address of one pod.
fn pod_address_target(name: &str, host: &str, pod: PodEndpoint) -> Target {
    let endpoints = vec![Endpoint { pod: Some(Arc::new(pod)), ..endpoint(host) }];
    Target { routes_pod_addresses: true, ..Target::new(name.to_owned(), None, endpoints) }
}

fn socket(address: &str) -> SocketAddr {
    address.parse().unwrap()
}

fn redirected() -> Redirected {
    let state = Arc::new(State::new(Vec::new(), true));
    Redirected::new(state, Limits::default(), Drain::default())
}

/// Replaces the routes with a configuration that has exactly the upstreams in `targets`.
fn set_upstreams(redirected: &Redirected, targets: Vec<Target>) {
    let named = targets.into_iter().map(|target| (target.service.clone(), Arc::new(target)));
    redirected.update(&Snapshot { targets: named.collect(), ..Snapshot::default() });
}

#[track_caller]
fn assert_route(redirected: &Redirected, to: &str, service: &str, destination: Destination) {
    let (upstream, found) = redirected.route(Some(socket(to)), Instant::now());
    assert_eq!((&*upstream.cluster.service(), found), (service, destination));
}

#[track_caller]
fn assert_outside(redirected: &Redirected, to: &str) {
    assert_route(redirected, to, PASSTHROUGH_SERVICE, Destination::Outside(socket(to)));
}

#[tokio::test(start_paused = true)]
async fn only_the_first_connections_wait_for_a_late_route() {
    use late_routes::MAX_WAIT;

    let redirected = &redirected();
    let wait = async |to: &str| {
        let start = time::Instant::now();
        redirected.wait_for_route(socket(to)).await;
        start.elapsed()
    };
    let update = async {
        time::sleep(MAX_WAIT / 2).await;
        set_upstreams(redirected, vec![virtual_ip_target("db", 1, &["10.0.0.1"], true)]);
    };
    let (routed, denied, also_denied, ()) =
        tokio::join!(wait("10.0.0.1:80"), wait("10.0.0.2:80"), wait("10.0.0.2:80"), update);
    assert_eq!([routed, denied, also_denied], [MAX_WAIT / 2, MAX_WAIT, MAX_WAIT]);
    assert!(wait("10.0.0.2:80").await.is_zero());
    time::sleep(60 * MAX_WAIT).await;
    assert_eq!(wait("10.0.0.2:80").await, MAX_WAIT);
}

#[tokio::test]
async fn routes_to_service_instance_or_original_destination() {
    let redirected = &redirected();
    let targets = vec![
        virtual_ip_target("db", 1, &["10.0.0.1", "10.0.0.2", "fd01:0::1"], true),
        virtual_ip_target("db-admin", 2, &["10.0.0.2"], true),
        virtual_ip_target("web", 3, &["10.0.0.3"], false),
    ];
    set_upstreams(redirected, targets);
    assert_route(redirected, "240.0.0.1:80", "db", Destination::Any);
    assert_route(redirected, "[fd00::3]:80", "web", Destination::Any);
    for address in ["10.0.0.1:80", "[fd01::1]:80"] {
        let to = socket(address);
        assert_route(redirected, address, "db", Destination::Instance(to.ip()));
        let (upstream, _) = redirected.route(Some(to), Instant::now());
        let selection = Selection { only: Some(to.ip()), ..Selection::default() };
        assert!(upstream.cluster.pick(&[], selection, Scope::All).is_some(), "{address}");
    }
    // Two services share the first address, and the second does not allow direct dialing.
    assert_outside(redirected, "10.0.0.2:80");
    assert_outside(redirected, "10.0.0.3:80");
    assert_eq!(redirected.route(None, Instant::now()).1, Destination::NotRedirected);

    let (before, _) = redirected.route(Some(socket("240.0.0.1:80")), Instant::now());
    set_upstreams(redirected, vec![virtual_ip_target("db", 9, &[], false)]);
    assert_outside(redirected, "240.0.0.1:80");
    let (after, _) = redirected.route(Some(socket("240.0.0.9:80")), Instant::now());
    assert!(Arc::ptr_eq(&before, &after), "the upstream keeps its state");
}

#[tokio::test]
async fn service_ports_take_precedence_over_virtual_and_external_ips() {
    let redirected = &redirected();
    let targets = vec![
        virtual_ip_target("any-port", 1, &["10.0.0.1"], false),
        service_port_target("http", "240.0.0.1:80", true),
        service_port_target("admin", "240.0.0.1:9090", true),
        service_port_target("a-hijacker", "240.0.0.1:80", false),
        service_port_target("b-hijacker", "240.0.0.1:443", false),
        service_port_target("public", "192.0.2.1:443", false),
    ];
    set_upstreams(redirected, targets);
    assert_route(redirected, "240.0.0.1:80", "http", Destination::Any);
    assert_route(redirected, "240.0.0.1:9090", "admin", Destination::Any);
    let unknown = Destination::UnknownPort(socket("240.0.0.1:443"));
    assert_route(redirected, "240.0.0.1:443", "admin", unknown);
    assert_route(redirected, "192.0.2.1:443", "public", Destination::Any);
    assert_outside(redirected, "192.0.2.1:22");
}

#[tokio::test]
async fn pod_address_selects_the_service_that_owns_the_port() {
    let redirected = &redirected();
    let first = PodEndpoint { second_address: "fd01::1".parse().ok(), ..PodEndpoint::default() };
    let second = PodEndpoint { default_port: 9090, default_port_only: true, ..first.clone() };
    let admin = pod_address_target("admin", "10.0.0.1", second);
    let direct = virtual_ip_target("direct", 1, &["10.0.0.1"], true);
    set_upstreams(
        redirected,
        vec![pod_address_target("web", "10.0.0.1", first), admin.clone(), direct],
    );
    let at = |address| Destination::Pod(socket(address));
    assert_route(redirected, "10.0.0.1:7000", "web", at("10.0.0.1:7000"));
    assert_route(redirected, "10.0.0.1:9090", "admin", at("10.0.0.1:9090"));
    assert_route(redirected, "[fd01::1]:7000", "web", at("10.0.0.1:7000"));
    set_upstreams(redirected, vec![admin]);
    assert_outside(redirected, "10.0.0.1:7000");
}

#[tokio::test]
async fn destination_matches_by_address_and_port_after_mesh_routes() {
    let redirected = &redirected();
    let destination = |name: &str, address: &str| Target {
        destination: Some(ExternalDestination::Address(socket(address))),
        ..Target::new(name.to_owned(), None, Vec::new())
    };
    let targets = vec![
        destination("billing", "192.0.2.1:443"),
        destination("hidden", "240.0.0.1:443"),
        destination("legacy", "10.0.0.2:443"),
        virtual_ip_target("db", 1, &["10.0.0.2"], true),
        virtual_ip_target("db-admin", 2, &["10.0.0.2"], true),
    ];
    set_upstreams(redirected, targets);
    assert_route(redirected, "192.0.2.1:443", "billing", Destination::Any);
    assert_outside(redirected, "192.0.2.1:80");
    assert_route(redirected, "240.0.0.1:443", "db", Destination::Any);
    assert_route(redirected, "10.0.0.2:443", "legacy", Destination::Any);
    assert!(redirected.hosts_on_port(443).is_none(), "the port would wait for the first bytes");
}

#[tokio::test]
async fn chosen_addresses_and_redirects_take_no_route_of_another_service() {
    let redirected = &redirected();
    let linked = |name: &str, it| Target {
        destination: Some(it),
        ..Target::new(name.to_owned(), None, Vec::new())
    };
    let db = virtual_ip_target("db", 1, &["10.0.0.1"], true);
    let targets = vec![
        linked("payments", ExternalDestination::Address(socket("192.0.2.1:443"))),
        linked("bank", ExternalDestination::Host("localhost".to_owned(), 8443)),
        virtual_ip_target("blog", 2, &["192.0.2.1", "127.0.0.1"], true),
        service_port_target("external-ip", "192.0.2.1:443", false),
        Target { endpoints: db.endpoints.clone(), ..virtual_ip_target("alias", 3, &[], true) },
        db,
    ];
    set_upstreams(redirected, targets);
    assert_route(redirected, "192.0.2.1:443", "payments", Destination::Any);
    assert_route(redirected, "10.0.0.1:80", "db", Destination::Instance([10, 0, 0, 1].into()));
    for (to, is_host) in
        [("127.0.0.1:8443", true), ("127.0.0.1:80", false), ("192.0.2.1:8443", false)]
    {
        assert!(redirected.routes.borrow().table.yields_to_destinations(socket(to)));
        assert_eq!(redirected.is_host_address(socket(to)).await, is_host, "{to}");
    }
}

#[tokio::test]
async fn address_of_a_gateway_is_not_dialed_directly() {
    let redirected = &redirected();
    let mut db = virtual_ip_target("db", 1, &["10.0.0.1"], true);
    let hop = GatewayHop {
        name: "egress".to_owned(),
        server_name: "db.default".to_owned(),
        ..<_>::default()
    };
    db.endpoints[0].gateway = Some(Arc::new(hop));
    set_upstreams(redirected, vec![db]);
    assert_outside(redirected, "10.0.0.1:80");
}

// With a paused clock, timeouts fire as soon as the runtime is idle.
#[tokio::test(start_paused = true)]
async fn waits_for_service_that_lost_its_last_instance() {
    let address = "240.0.0.1:80";
    let to = socket(address);
    for db in
        [virtual_ip_target("db", 1, &["10.0.0.1"], false), service_port_target("db", address, true)]
    {
        let redirected = &redirected();
        let apply = |targets| set_upstreams(redirected, targets);
        apply(vec![db.clone()]);
        apply(vec![]);
        apply(vec![virtual_ip_target("web", 3, &["10.0.0.3"], false)]);
        assert_route(redirected, address, "db", Destination::Next(to));
        let end = Instant::now() + Limits::default().connect_timeout;
        assert_eq!(redirected.route(Some(to), end).1, Destination::Outside(to));

        let (upstream, next) = redirected.route(Some(to), Instant::now());
        assert!(
            upstream.cluster.pick(&[], Selection::default(), Scope::All).is_none(),
            "a removed instance was picked"
        );
        assert_eq!(upstream.resolve_destination(next).await, Destination::Outside(to));
        let (resolved, ()) =
            tokio::join!(upstream.resolve_destination(next), async { apply(vec![db]) });
        assert!(
            resolved == Destination::Any
                && upstream.cluster.pick(&[], Selection::default(), Scope::All).is_some()
        );
        assert_route(redirected, address, "db", Destination::Any);

        apply(vec![virtual_ip_target("api", 1, &["10.0.0.4"], false)]);
        assert_route(redirected, address, "api", Destination::Any);
    }
}

#[tokio::test]
async fn service_that_leaves_the_mesh_is_passed_through_at_once() {
    let redirected = &redirected();
    let mut mixed = service_port_target("db", "240.0.0.1:80", true);
    mixed.service_port.as_mut().unwrap().plaintext_endpoints = vec![socket("10.0.0.2:8080")];
    set_upstreams(redirected, vec![mixed]);
    set_upstreams(redirected, vec![]);
    assert_outside(redirected, "240.0.0.1:80");
}

#[tokio::test]
async fn forbidden_destination_is_named_by_its_host() {
    let original = redirected().original;
    let proxy = lictor_api::mesh::v1::Proxy { mesh_destinations_only: true, ..<_>::default() };
    original
        .cluster
        .state
        .publish(Snapshot { proxy: Some(Arc::new(proxy)), ..Snapshot::default() });
    let checked = original.check_pass_through(socket("192.0.2.1:443"), Some("shop.test"));
    let reason = checked.unwrap_err().reason.unwrap();
    assert!(reason.starts_with("\"shop.test\" at 192.0.2.1:443 is not"), "{reason}");
}
