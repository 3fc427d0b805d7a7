//! Random writes with the token of `blog` change no route or policy of another team.

use std::{collections::BTreeMap, sync::Arc};

use lictor_core::state::{State, WatchSet};
use lictor_mesh::proxy::{
    self, CompileCache, CompileOptions, Entrance, RouteMatch, Subject, TransparentListener,
    Upstream,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

use super::fixture::{
    ORDERS_ADDRESS, PAYMENTS_ADDRESS, SharedMesh, Write, entry, on_node, proxy, registrations,
};

const WRITES: usize = 400;
const NAMES: [&str; 9] =
    ["blog", "blog", "blog", "blog-v2", "blog-feed", "Orders", "Payments", "orders", "*"];
const TARGETS: [&str; 6] = ["blog", "blog-v2", "orders", "Orders", "orders-v2", "payments"];
const ADDRESSES: [&str; 3] = [ORDERS_ADDRESS, PAYMENTS_ADDRESS, "192.0.2.99"];
const KINDS: [&str; 5] = ["defaults", "intentions", "resolver", "router", "splitter"];

const OPTIONS: CompileOptions<'_> = CompileOptions {
    datacenter: "dc1",
    default_allow: false,
    is_restricted_by_agent: false,
    upstreams: &[],
    find_query: &|_, _, _| Err(String::new()),
    supports_transparent: true,
    supports_target_ports: true,
    supports_http: true,
    supports_http_target_ports: true,
    supports_authorization_body: true,
    supports_namespace_wildcards: true,
    supports_sni: true,
    supports_address_guard: true,
    supports_attached_routes: true,
    supports_access_policies: true,
    supports_gateway_tls: true,
    supports_peering: true,
    supports_port_rules: true,
    key_directories: &[],
    node: None,
    viewer: None,
    remote: None,
};

#[tokio::test]
#[ignore = "slow; `.ci/run full` includes it"]
async fn other_teams_keep_their_routes_and_policies() {
    for seed in 1..=3 {
        let (mesh, mut rng) = (SharedMesh::start().await, StdRng::seed_from_u64(seed));
        let agent = mesh.agent.running.agent();
        let observe =
            || others(&agent.store.snapshot(), &agent.role.as_ref().unwrap().compile_cache);
        let (expected, mut accepted) = (observe(), 0);
        for _ in 0..WRITES {
            let write = draw(&mut rng);
            if mesh.send(&mesh.blog, &write).await.status == 200 {
                accepted += 1;
                let found = observe();
                let changed = expected
                    .keys()
                    .chain(found.keys())
                    .find(|it| expected.get(*it) != found.get(*it));
                assert_eq!(changed, None, "seed {seed}: {} {}", write.0, write.1);
            }
        }
        assert!(accepted > WRITES / 5, "seed {seed}: only {accepted} writes were accepted");
        mesh.agent.stop().await;
    }
}

fn draw(rng: &mut StdRng) -> Write {
    let [name, target, address, kind] =
        [&NAMES[..], &TARGETS, &ADDRESSES, &KINDS].map(|it| *it.choose(rng).unwrap());
    let direct = json!({"DialedDirectly": rng.random_bool(0.3)});
    let exact = format!("/v1/connect/intentions/exact?source=shop&destination={name}");
    let mut instance = match rng.random_range(0..18) {
        0 => return entry("service-resolver", name, json!({"Redirect": {"Service": target}})),
        1 => {
            return entry(
                "service-resolver",
                name,
                json!({"Failover": {"*": {"Service": target}}}),
            );
        }
        2 => {
            return entry(
                "service-splitter",
                name,
                json!({"Splits": [{"Weight": 100, "Service": target}]}),
            );
        }
        3 => {
            return entry(
                "service-router",
                name,
                json!({"Routes": [{"Destination": {"Service": target}}]}),
            );
        }
        4 => {
            return entry(
                "service-defaults",
                name,
                json!({"Protocol": "http", "TransparentProxy": direct}),
            );
        }
        5 => {
            return entry(
                "service-defaults",
                name,
                json!({"Destination": {"Addresses": [address], "Port": 80}}),
            );
        }
        6 => {
            return entry(
                "service-intentions",
                name,
                json!({"Sources": [{"Name": target, "Action": "allow"}]}),
            );
        }
        7 => return (format!("PUT {exact}"), json!({"Action": "deny"})),
        8 => return (format!("DELETE {exact}"), Value::Null),
        9..=12 => return (format!("DELETE /v1/config/service-{kind}/{name}"), Value::Null),
        15 => {
            return (
                "PUT /v1/catalog/register".into(),
                json!({"Node": "blog-vm", "Address": address}),
            );
        }
        13 => json!({"Service": name, "Port": 1, "Connect": {"Native": rng.random_bool(0.5)}}),
        14 => {
            let kind = ["mesh-gateway", "terminating-gateway"].choose(rng);
            json!({"Service": name, "Port": 1, "Kind": kind})
        }
        _ => {
            let mut instance = proxy("blog-proxy", name);
            instance["Proxy"]["TransparentProxy"] = direct;
            instance
        }
    };
    instance["Address"] = json!([address, ""].choose(rng));
    let [catalog, mut transaction, _] = registrations(&instance);
    let moved = json!({"Node": {"Verb": "set", "Node": {"Node": "blog-vm", "Address": address}}});
    transaction.1.as_array_mut().unwrap().insert(rng.random_range(0..2), moved);
    instance["ID"] = json!(["orders-direct", "spare"].choose(rng));
    [catalog, transaction, on_node("shared", &instance)].choose(rng).unwrap().clone()
}

/// Describes everything that the team `blog` must not change.
fn others(state: &State, cache: &Arc<CompileCache>) -> BTreeMap<String, String> {
    let mut facts = BTreeMap::new();
    for id in ["shop-proxy", "orders-direct", "edge", "egress", "mesh-gateway"] {
        let (subject, topics) = (
            Subject::Proxy(state.catalog.service("shared", id).unwrap()),
            &mut WatchSet::default(),
        );
        let (mut config, plan) = proxy::compile(state, topics, subject, OPTIONS).unwrap();
        config
            .gateway
            .iter_mut()
            .for_each(|it| it.linked_services.retain(|it| !it.name.starts_with("blog")));
        facts.insert(id.to_owned(), format!("{config:?}"));
        let upstreams = plan.compile(state, topics, subject, OPTIONS, cache).unwrap();
        let [_, redirected] =
            TransparentListener::possibly_changed_routes(None, upstreams.transparent.as_ref());
        for (route, upstream) in upstreams.declared.iter().chain(&redirected) {
            let fact = match upstream.service.starts_with("blog") {
                true => reach_of(upstream),
                false => Some(format!("{upstream:?}")),
            };
            facts.extend(fact.map(|it| (format!("{id}: {route}"), it)));
        }
    }
    let gateways = state.catalog.link("*").unwrap().gateways();
    facts.extend(gateways.map(|it| (format!("mesh gateway {}", it.service.id), String::new())));
    facts
}

/// Describes the part of one of the team's own routes that concerns other teams.
fn reach_of(upstream: &Upstream) -> Option<String> {
    let clusters = upstream.resolved.others.values().chain([&upstream.resolved.own]);
    let mut endpoints =
        clusters.flat_map(|it| it.endpoints.iter().chain(it.backup_endpoints.iter()));
    let endpoint = match &upstream.entrance {
        Entrance::Redirected(RouteMatch::Destination(it)) => return Some(format!("{it:?}")),
        Entrance::Gateway => endpoints.find(|it| it.spiffe_id.contains("/svc/orders")),
        Entrance::Redirected(RouteMatch::Virtual { dialed_directly: true, .. }) => endpoints
            .find(|it| it.address == ORDERS_ADDRESS && it.spiffe_id.ends_with(&upstream.service)),
        _ => None,
    };
    endpoint.map(|it| it.spiffe_id.clone())
}
