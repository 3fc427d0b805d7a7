//! Sends generated rules and requests through Envoy, lictor's sidecar and `lictor-rules`.
//!
//! Envoy never admits what the sidecar denies. It may differ only as docs/vms/envoy.md lists.

mod generate;

use harness::{ports, tools};
use lictor_api::{
    envoy_settings::SUPPORTED_ENVOY_VERSIONS, mesh::v1, namespace::patterns_matching,
};
use lictor_rules::{
    MatchList, Permissions, jwt_requirement, normalize_request, permission, route_match,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::generate::{CALLERS, Generator, PROVIDERS, Request};
use crate::rig::{application::Application, client::Client, mesh::Mesh};

const PROXIES: [&str; 3] = ["own", "newest", "oldest"];
const REQUESTS_PER_SEED: usize = 40;
/// The headers whose changes are compared.
const OBSERVED: [&str; 7] =
    ["authorization", "x-token", "x-user-claims", "x_user-claims", "cookie", "x-route", "x-line"];

/// The target and the observed headers at the application. `None` if the request did not arrive.
type Received = Option<Vec<String>>;

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("LICTOR_DIFFERENTIAL_SEEDS")
        .map_or(60, |it| it.parse().expect("a number of seeds"))
}

fn select_proxy(mesh: &mut Mesh, proxy: &str) {
    let [newest, .., oldest] = SUPPORTED_ENVOY_VERSIONS;
    mesh.envoy = (proxy != "own")
        .then(|| tools::envoy_in_version(if proxy == "newest" { newest } else { oldest }));
}

fn send(client: Client, request: &Request, application: &Application) -> Received {
    application.take_requests();
    let lines =
        Vec::from_iter(request.headers.iter().map(|(name, value)| format!("{name}: {value}")));
    client.outcome(
        &format!("{} {}", request.method, request.target),
        &Vec::from_iter(lines.iter().map(String::as_str)),
    );
    let received = application.take_requests().pop()?;
    assert!(!format!("{received:?}").contains("x-lictor-jwt"), "{received:?}");
    let headers = OBSERVED.map(|name| received.header_values(name).join(","));
    Some([received.target().to_owned()].into_iter().chain(headers).collect())
}

fn decode<T: DeserializeOwned>(value: &Value) -> T {
    serde_json::from_value(value.clone()).unwrap()
}

fn rules_allow(entry: &Value, caller: &str, request: &Request) -> bool {
    let mut head = request.head();
    if normalize_request(&mut head, &<_>::default()).is_err() {
        return false;
    }
    let sources = entry["Sources"].as_array().unwrap();
    let Some(source) =
        patterns_matching(caller).find_map(|name| sources.iter().find(|it| it["Name"] == *name))
    else {
        return true;
    };
    let written = source["Permissions"].as_array().into_iter().flatten();
    let permissions = Permissions::compile(&v1::HttpIntention {
        permissions: written.map(|it| permission(&decode(it))).collect(),
        otherwise_allow: source["Action"] != "deny",
        jwt: entry.get("JWT").and_then(|it| jwt_requirement(&decode(it))),
    });
    let permissions = permissions.unwrap();
    let verdict = permissions.decide(&head, &<_>::default());
    verdict.is_ok_and(|it| it.allow && it.jwt.into_iter().flatten().all(|it| request.meets(it)))
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn intentions_mean_the_same_in_both_proxies() {
    let (mut mesh, mut generator) = (Mesh::start("http"), Generator::new());
    let applications = PROXIES.map(|proxy| {
        select_proxy(&mut mesh, proxy);
        mesh.start_instance(proxy, proxy)
    });
    mesh.envoy = None;
    let mut start_caller = |name| {
        let upstreams = PROXIES.map(|proxy| (proxy, Client::new(ports::free())));
        mesh.start_named_caller(name, &upstreams);
        upstreams.map(|it| it.1)
    };
    let (probes, callers) = (start_caller("probe"), CALLERS.map(start_caller));
    for name in PROVIDERS {
        mesh.write_entry("jwt-provider", name, generator.provider(name));
    }
    let (mut differences, mut allowed, mut stricter) = (Vec::new(), 0, 0);
    for seed in seeds() {
        let (entry, probe) = generator.intentions(seed);
        for (at, proxy) in PROXIES.into_iter().enumerate() {
            mesh.write_entry("service-intentions", proxy, entry.clone());
            harness::eventually("the new intentions", || {
                send(probes[at], &probe, &applications[at]).filter(|it| it[1].is_empty())
            });
            // Envoy updates its draining listeners in turn, on the thread that serves this request.
            mesh.admin_of(proxy).wait_until_ready(proxy);
        }
        for (caller, clients) in CALLERS.into_iter().zip(callers).cycle().take(REQUESTS_PER_SEED) {
            let request = generator.request();
            let [own, envoys @ ..] =
                [0, 1, 2].map(|at| send(clients[at], &request, &applications[at]));
            let agrees = |envoy: &Received| match (&own, envoy) {
                (Some(own), Some(envoy)) if request.is_valid_for_several_providers() => {
                    own[0].split('?').next() == envoy[0].split('?').next()
                }
                (Some(_), None) => {
                    request.has_listed_difference() || request.has_escape_for_word_boundary(&entry)
                }
                _ => own == *envoy,
            };
            if own.is_some() != rules_allow(&entry, caller, &request) || !envoys.iter().all(agrees)
            {
                differences.push(format!(
                    "seed {seed}: {entry}\n{caller} {request:?}\nsidecar {own:?}\nEnvoys {envoys:?}"
                ));
            }
            allowed += usize::from(own.is_some());
            stricter += usize::from(own.is_some() && envoys[0].is_none());
        }
    }
    let total = seeds().count() * REQUESTS_PER_SEED;
    println!("the sidecar allowed {allowed} of {total} requests; Envoy denied {stricter} of those");
    assert!(
        differences.is_empty(),
        "{} differences:\n{}",
        differences.len(),
        differences.join("\n\n")
    );
    assert!((total / 5..total * 4 / 5).contains(&allowed) && stricter < allowed / 20);
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn routes_mean_the_same_in_both_proxies() {
    let (mut mesh, mut generator) = (Mesh::start("http"), Generator::new());
    let application = mesh.start_instance("api", "api");
    let clients = PROXIES.map(|proxy| {
        let client = Client::new(ports::free());
        select_proxy(&mut mesh, proxy);
        mesh.start_named_caller(proxy, &[("api", client)]);
        client
    });
    let mut differences = Vec::new();
    for seed in seeds() {
        let routes = generator.routes(seed);
        mesh.write_entry("service-router", "api", json!({ "Routes": routes }));
        let matches =
            Vec::from_iter(routes.iter().map(|it| route_match(&decode(&it["Match"]["HTTP"]))));
        let rules = MatchList::compile(matches.iter().map(Some)).unwrap();
        let follows_rules = |request: &Request, received: &[String]| {
            received.contains(&format!("{seed}/{}", rules.first_match(&request.head()).unwrap()))
        };
        let probe = Request::get("/");
        for client in clients {
            harness::eventually("the new routes", || {
                send(client, &probe, &application).filter(|it| follows_rules(&probe, it))
            });
        }
        for _ in 0..REQUESTS_PER_SEED {
            let request = generator.request();
            let [own, envoys @ ..] = clients.map(|it| send(it, &request, &application));
            let agrees = request.has_repeated_header()
                || request.has_escape_for_word_boundary(&json!(routes))
                || envoys.iter().all(|it| *it == own);
            if !agrees || own.as_ref().is_some_and(|it| !follows_rules(&request, it)) {
                differences.push(format!(
                    "seed {seed}: {}\n{request:?}\nsidecar {own:?}\nEnvoys {envoys:?}",
                    json!(routes)
                ));
            }
        }
    }
    assert!(
        differences.is_empty(),
        "{} differences:\n{}",
        differences.len(),
        differences.join("\n\n")
    );
}
