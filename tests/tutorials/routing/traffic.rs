//! `lictor top` shows exactly the calls that passed through real sidecars.
//!
//! Each check has its own upstream. No check sends a request to wait for the mesh, because that
//! request would be counted too.

use std::{
    iter,
    time::{Duration, Instant},
};

use harness::{
    Agent, eventually,
    traffic::{describe_rows, parse_rows},
    wait::pause,
};
use lictor_api::types::traffic::{TRAFFIC_PATH, TrafficRow, TrafficStatus, TrafficSummary};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::rig::{
    application::Application,
    client::{Client, OutcomeCounts},
    mesh::{CALLER, Mesh, run_checks},
};

const MANAGEMENT_TOKEN: &str = "root";
/// Shorter than the interval of periodic reports, so that a read must fetch the counts itself.
const MAX_RESULT_AGE: Duration = Duration::from_secs(8);
/// The service and ID of each instance. `search` has no instance, and fails over to `archive`.
const INSTANCES: [(&str, &str); 6] = [
    ("shop", "shop"),
    ("api", "v1"),
    ("api", "v2"),
    ("archive", "archive"),
    ("db", "db"),
    ("safe", "safe"),
];
const UPSTREAMS: [&str; 5] = ["shop", "api", "search", "db", "safe"];

struct Fixture {
    mesh: Mesh,
    /// In the order of [`INSTANCES`].
    applications: [Application; 6],
    /// In the order of [`UPSTREAMS`].
    clients: [Client; 5],
}

#[test]
fn top_shows_exact_counts() {
    let mut fixture = Fixture::start();
    run_checks!(
        &mut fixture,
        [
            requests_count_once_with_their_final_result,
            tcp_connections_count_as_requests,
            denied_tcp_connections_count_as_denials,
            failover_counts_under_the_reached_service,
            failing_canary_is_named,
            paths_headers_and_queries_are_not_stored,
            reader_needs_all_services_of_a_row,
            stopping_sidecar_reports_its_last_calls,
        ]
    );
}

impl Fixture {
    fn start() -> Self {
        // The default policy is allow, so only the checks of ACLs need a token.
        let acl = json!({ "enabled": true, "tokens": { "initial_management": MANAGEMENT_TOKEN } });
        let mut mesh = Mesh::with_agent(Agent::dev(json!({ "acl": acl })));
        write_entries(&mesh);
        let applications = INSTANCES.map(|(service, id)| mesh.start_instance(service, id));
        for (service, _) in INSTANCES {
            let expected = INSTANCES.iter().filter(|(name, _)| *name == service).count();
            eventually(&format!("the sidecars of {service} in the catalog"), || {
                let rows = mesh.agent.get_json(&format!("/v1/health/connect/{service}?passing"));
                (rows.as_array()?.len() == expected).then_some(())
            });
        }
        let clients = mesh.start_caller(UPSTREAMS);
        Self { mesh, applications, clients }
    }

    fn application(&self, id: &str) -> &Application {
        &self.applications[INSTANCES.iter().position(|(_, known)| *known == id).unwrap()]
    }

    fn client(&self, upstream: &str) -> Client {
        self.clients[UPSTREAMS.iter().position(|known| *known == upstream).unwrap()]
    }

    fn top(&self, arguments: &[&str]) -> Vec<TrafficRow> {
        let command = [&["top", "-once", "-format", "json"], arguments].concat();
        parse_rows(&self.mesh.agent.cli_stdout(&command))
    }

    /// Waits until `lictor top SERVICE` has exactly the `expected` rows, and returns them.
    #[track_caller]
    fn wait_for_rows(&self, service: &str, expected: &[&str]) -> Vec<TrafficRow> {
        let deadline = Instant::now() + MAX_RESULT_AGE;
        loop {
            let rows = self.top(&[service]);
            let found = describe_rows(&rows);
            if found == expected {
                return rows;
            }
            assert!(Instant::now() < deadline, "expected {expected:#?}, got {found:#?}");
            pause(Duration::from_millis(50));
        }
    }

    /// Returns the secret of a new token that may read only these services.
    fn create_reader(&self, services: &[&str]) -> String {
        let create = |kind: &str, body: Value| {
            let path = format!("/v1/acl/{kind}?token={MANAGEMENT_TOKEN}");
            let response = self.mesh.agent.put(&path, &body.to_string());
            serde_json::from_str::<Value>(&response).expect(&response)
        };
        let mut rules = r#"service_prefix "" { policy = "deny" }"#.to_owned();
        for service in services {
            rules += &format!("\nservice \"{service}\" {{ policy = \"read\" }}");
        }
        let name = services.join("-");
        create("policy", json!({ "Name": name, "Rules": rules }));
        let token = create("token", json!({ "Policies": [{ "Name": name }] }));
        token["SecretID"].as_str().unwrap().to_owned()
    }
}

fn write_entries(mesh: &Mesh) {
    for service in ["shop", "api", "search", "archive"] {
        mesh.write_entry("service-defaults", service, json!({ "Protocol": "http" }));
    }
    let route = |prefix: &str, destination: Value| {
        let condition = json!({ "HTTP": { "PathPrefix": prefix } });
        json!({ "Match": condition, "Destination": destination })
    };

    let retry = route("/retry", json!({ "NumRetries": 2, "RetryOnStatusCodes": [503] }));
    mesh.write_entry("service-router", "shop", json!({ "Routes": [retry] }));
    let permissions = json!([{ "Action": "deny", "HTTP": { "PathPrefix": "/admin" } }]);
    let sources = json!([{ "Name": CALLER, "Permissions": permissions }]);
    mesh.write_entry("service-intentions", "shop", json!({ "Sources": sources }));
    let sources = json!([{ "Name": CALLER, "Action": "deny" }]);
    mesh.write_entry("service-intentions", "safe", json!({ "Sources": sources }));
    let failover = json!({ "Failover": { "*": { "Service": "archive" } } });
    mesh.write_entry("service-resolver", "search", failover);

    let subset = |version: &str| json!({ "Filter": format!("Service.Meta.version == {version}") });
    let subsets = json!({ "v1": subset("v1"), "v2": subset("v2") });
    mesh.write_entry("service-resolver", "api", json!({ "Subsets": subsets }));
    let splits = ["v1", "v2"].map(|subset| json!({ "Weight": 50, "ServiceSubset": subset }));
    mesh.write_entry("service-splitter", "api", json!({ "Splits": splits }));
    let routes = [
        route("/stable", json!({ "ServiceSubset": "v1" })),
        route("/orders", json!({ "Service": "api" })),
    ];
    mesh.write_entry("service-router", "api", json!({ "Routes": routes }));
}

fn outcomes(counts: &[(&str, usize)]) -> OutcomeCounts {
    counts.iter().map(|&(outcome, count)| (outcome.to_owned(), count)).collect()
}

fn requests_count_once_with_their_final_result(fixture: &Fixture) {
    let (client, application) = (fixture.client("shop"), fixture.application("shop"));
    application.set_next_statuses([404, 404, 500]);
    let expected = outcomes(&[("shop", 27), ("404", 2), ("500", 1)]);
    assert_eq!(client.count_outcomes(30, "GET /"), expected);
    assert_eq!(client.count_outcomes(4, "GET /admin"), outcomes(&[("403 denied", 4)]));

    // The first request succeeds at its last attempt, and the second one never does.
    application.set_next_statuses([503, 503, 200, 503, 503, 503]);
    assert_eq!(client.count_outcomes(2, "GET /retry"), outcomes(&[("shop", 1), ("503", 1)]));
    assert_eq!(application.take_requests().len(), 6);

    let expected = [
        "web -> shop http route 1: requests=2 errors=1 http_503:1",
        "web -> shop http route default: requests=34 errors=5 denied=4 denied:4 http_500:1",
    ];
    for row in fixture.wait_for_rows("shop", &expected) {
        assert!(row.total.p50_ms.is_some() && row.total.p50_ms <= row.total.p99_ms, "{row:?}");
    }
}

fn tcp_connections_count_as_requests(fixture: &Fixture) {
    for _ in 0..7 {
        assert_eq!(fixture.client("db").count_outcomes(3, "GET /"), outcomes(&[("db", 3)]));
    }
    let rows = fixture.wait_for_rows("db", &["web -> db tcp: requests=7"]);
    assert_eq!(rows[0].status, TrafficStatus::Ok);
}

fn denied_tcp_connections_count_as_denials(fixture: &Fixture) {
    for _ in 0..3 {
        let outcome = fixture.client("safe").outcome("GET /", &[]);
        assert!(outcome.starts_with("error: "), "{outcome}");
    }
    let expected = ["web -> safe tcp: requests=3 errors=3 denied=3 denied:3"];
    assert_eq!(fixture.wait_for_rows("safe", &expected)[0].status, TrafficStatus::Denied);
}

fn failover_counts_under_the_reached_service(fixture: &Fixture) {
    assert_eq!(fixture.client("search").count_outcomes(9, "GET /"), outcomes(&[("archive", 9)]));
    for service in ["search", "archive"] {
        let expected = ["web -> search -> archive http route default: requests=9"];
        fixture.wait_for_rows(service, &expected);
    }
}

fn failing_canary_is_named(fixture: &Fixture) {
    let every_twentieth = iter::repeat_n(200, 19).chain([500]).cycle();
    fixture.application("v2").set_next_statuses(every_twentieth.take(100));
    let mut connection = fixture.client("api").connect();
    let responses = (0..1000).map(|_| connection.exchange("GET /orders", &[], b"").unwrap());
    assert_eq!(responses.filter(|response| response.status() == 500).take(5).count(), 5);

    let stable_requests = fixture.application("v1").take_requests().len();
    let stable = format!("web -> v1.api http route 2: requests={stable_requests}");
    let canary = "web -> v2.api http route 2: requests=100 errors=5 http_500:5";
    let rows = fixture.wait_for_rows("api", &[&stable, canary]);
    let status = |subset: &str| rows.iter().find(|row| row.subset == subset).unwrap().status;
    assert_eq!([status("v1"), status("v2")], [TrafficStatus::Ok, TrafficStatus::Failing]);

    let table = fixture.mesh.agent.cli_stdout(&["top", "-once", "api"]);
    let line = table.lines().find(|line| line.contains("v2")).expect(&table);
    let cells: Vec<&str> = line.split_whitespace().collect();
    for cell in [CALLER, "2", "5.0%"] {
        assert!(cells.contains(&cell), "the canary's line lacks {cell}:\n{table}");
    }
}

fn paths_headers_and_queries_are_not_stored(fixture: &Fixture) {
    let request = "GET /stable/private-path?private-key=private-value";
    fixture.application("v1").set_next_statuses([500]);
    assert_eq!(fixture.client("api").outcome(request, &["x-private: private-header"]), "500");
    eventually("the request to be counted", || {
        fixture.top(&["api"]).iter().any(|row| row.route == "1").then_some(())
    });
    let agent = &fixture.mesh.agent;
    for response in [
        agent.get(&format!("{TRAFFIC_PATH}?history")),
        agent.cli_stdout(&["top", "-once", "api"]),
        agent.cli_stdout(&["intention", "suggest", "-format", "json"]),
    ] {
        assert!(response.contains("api") && !response.contains("private"), "{response}");
    }
}

fn reader_needs_all_services_of_a_row(fixture: &Fixture) {
    let cases: [(&[&str], &[&str]); 4] = [
        (&["db"], &[]),
        (&["web", "db", "search"], &["db"]),
        (&["web", "archive"], &[]),
        (&["web", "search", "archive"], &["archive"]),
    ];
    for (readable, expected) in cases {
        let rows = fixture.top(&["-token", &fixture.create_reader(readable)]);
        let destinations: Vec<&str> = rows.iter().map(|row| row.destination.as_str()).collect();
        assert_eq!(destinations, expected, "with a token for {readable:?}");
    }
}

fn stopping_sidecar_reports_its_last_calls(fixture: &mut Fixture) {
    let silent_services = |fixture: &Fixture| -> Vec<String> {
        let summary = fixture.mesh.agent.get_json(TRAFFIC_PATH);
        let summary: TrafficSummary = serde_json::from_value(summary).unwrap();
        summary.coverage.silent_proxies.into_iter().map(|proxy| proxy.service).collect()
    };
    assert_eq!(silent_services(fixture), [""; 0]);

    assert_eq!(fixture.client("search").count_outcomes(6, "GET /"), outcomes(&[("archive", 6)]));
    let sidecar = fixture.mesh.sidecar_process(CALLER);
    sidecar.signal(Signal::SIGTERM);
    assert!(sidecar.wait(Duration::from_secs(30)).success());

    eventually("the caller to be silent", || (silent_services(fixture) == [CALLER]).then_some(()));
    // The destination has counted these requests too, but it knows neither upstream nor route.
    fixture.wait_for_rows("archive", &["web -> search -> archive http route default: requests=15"]);
}
