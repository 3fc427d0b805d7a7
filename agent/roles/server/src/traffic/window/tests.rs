use lictor_api::traffic::MAX_REASONS;

use super::*;

const MINUTE: Millis = 60_000;

/// A window, and a sequence number that is new for every reporter.
#[derive(Default)]
struct Leader {
    window: Window,
    sequence: u64,
}

impl Leader {
    fn report(&mut self, service: &str, series: Vec<v1::Series>, now: Millis) {
        self.sequence += 1;
        let report = v1::TrafficReport { sequence: self.sequence, series, ..<_>::default() };
        self.window.add(reporter(service, 1), report, now, now);
    }

    fn only_row(&self, now: Millis) -> TrafficRow {
        let [row] = self.window.rows(1, now).try_into().unwrap();
        row
    }

    fn pairs(&self, now: Millis) -> Vec<(String, u64)> {
        let rows = self.window.rows(1, now).into_iter();
        rows.map(|row| (format!("{}>{}", row.source, row.destination), row.total.requests))
            .collect()
    }
}

fn reporter(service: &str, sequence_id: u64) -> v1::Reporter {
    let (proxy_id, node) = (format!("{service}-{sequence_id}"), "Host".to_owned());
    v1::Reporter { service: service.to_owned(), proxy_id, node, sequence_id }
}

fn successes(peer: &str, calls: u32) -> v1::Series {
    v1::Series {
        peer: peer.to_owned(),
        calls,
        trailing_successes: calls,
        last_success_age_ms: Some(0),
        ..<_>::default()
    }
}

/// Returns calls to `api` whose last call has failed.
fn failures(calls: u32, failed: u32, reason: &str) -> v1::Series {
    v1::Series {
        failures: vec![v1::FailureCount { reason: reason.to_owned(), calls: failed }],
        trailing_successes: 0,
        last_success_age_ms: (failed < calls).then_some(1),
        last_failure_age_ms: Some(0),
        ..successes("api", calls)
    }
}

fn inbound(series: v1::Series) -> v1::Series {
    v1::Series { is_inbound: true, ..series }
}

fn in_datacenter(datacenter: &str, series: v1::Series) -> v1::Series {
    v1::Series { peer_datacenter: datacenter.to_owned(), ..series }
}

#[test]
fn repeated_report_counts_once_and_sidecars_add_up() {
    let mut window = Window::default();
    for (sequence_id, sequence) in [(1, 1), (1, 1), (2, 1), (1, 2), (1, 1), (1, 2)] {
        let series = vec![successes("api", 10)];
        let report = v1::TrafficReport { sequence, series, ..<_>::default() };
        window.add(reporter("web", sequence_id), report, 0, 0);
    }
    assert_eq!(window.rows(1, 0)[0].total.requests, 30);
}

#[test]
fn destination_counts_only_for_callers_that_do_not_report() {
    let mut leader = Leader::default();
    leader.report("Web", vec![successes("api", 10)], 0);
    leader.report("api", vec![inbound(successes("web", 30)), inbound(successes("envoy", 5))], 0);
    assert_eq!(leader.pairs(0), [("envoy>api".to_owned(), 5), ("Web>api".to_owned(), 10)]);
    leader.report("api", vec![inbound(successes("web", 1))], 2 * MINUTE);
    let row = &leader.window.rows(1, 2 * MINUTE)[1];
    assert_eq!((row.total.requests, row.counted_by), (31, CountedBy::Destination));
}

#[test]
fn calls_between_datacenters_stay_apart_from_the_local_pair() {
    let mut leader = Leader::default();
    let failover = ["dc2", "DC2"].map(|name| in_datacenter(name, successes("api", 2)));
    leader.report("web", failover.to_vec(), 0);
    leader.report("web", vec![successes("api", 10)], 0);
    let callers = [("", 10), ("dc2", 7), ("dc3", 1)];
    let callers =
        callers.map(|(name, calls)| in_datacenter(name, inbound(successes("web", calls))));
    leader.report("api", callers.to_vec(), 0);
    let rows = leader.window.rows(1, 0);
    let rows = Vec::from_iter(rows.iter().map(|row| {
        (&*row.source_datacenter, &*row.destination_datacenter, row.total.requests, row.counted_by)
    }));
    let expected = [
        ("", "", 10, CountedBy::Source),
        ("", "dc2", 4, CountedBy::Source),
        ("dc2", "", 7, CountedBy::Destination),
        ("dc3", "", 1, CountedBy::Destination),
    ];
    assert_eq!(rows, expected);
}

#[test]
fn local_ext_authz_outage_does_not_change_a_remote_denial() {
    let mut leader = Leader::default();
    let denied = failures(5, 5, "denied");
    leader.report("web", vec![denied.clone(), in_datacenter("dc2", denied)], 0);
    let outage = v1::Series { peer: "web".to_owned(), ..failures(5, 5, EXTERNAL_FAILED_REASON) };
    leader.report("api", vec![inbound(outage)], 0);
    let statuses = Vec::from_iter(leader.window.rows(1, 0).into_iter().map(|row| row.status));
    assert_eq!(statuses, [TrafficStatus::Failing, TrafficStatus::Denied]);
}

#[test]
fn requests_that_a_new_deny_has_ended_count_as_denied() {
    let http = |series| v1::Series { is_http: true, ..series };
    let revoked = v1::Series { peer: "web".to_owned(), ..failures(2, 2, "revoked") };
    for (resets, time, status, denied) in [
        (0, 0, TrafficStatus::Denied, 2),
        (2, 0, TrafficStatus::Denied, 2),
        (3, 0, TrafficStatus::Failing, 2),
        (2, 3 * MINUTE, TrafficStatus::Failing, 0),
    ] {
        let mut leader = Leader::default();
        leader.report("api", vec![inbound(http(revoked.clone()))], 0);
        leader.report("web", vec![http(failures(resets, resets, "upstream_reset"))], time);
        let row = leader.only_row(time);
        assert_eq!((row.status, row.recent.denied), (status, denied), "{resets} at {time}");
        assert_eq!(row.total.denied, 2);
    }
}

#[test]
fn invalid_datacenter_counts_as_overflow() {
    let too_long = "d".repeat(129);
    for name in ["dc\u{1b}[2J", "dc2/x", too_long.as_str()] {
        let mut leader = Leader::default();
        leader.report("web", vec![in_datacenter(name, successes("api", 1))], 0);
        let row = leader.only_row(0);
        assert_eq!((&*row.destination, &*row.destination_datacenter), (OVERFLOW_NAME, ""));
    }
}

fn through(gateway: &str, series: v1::Series) -> v1::Series {
    v1::Series { gateway: gateway.to_owned(), ..series }
}

#[test]
fn call_through_a_gateway_counts_once_and_names_the_gateway() {
    let mut leader = Leader::default();
    let calls = [through("west", successes("db", 2)), through("east", successes("db", 3))];
    leader.report("web", calls.to_vec(), 0);
    let accepted = [("web", 3), ("envoy", 5)].map(|(caller, calls)| v1::Series {
        linked_service: "db".to_owned(),
        ..inbound(successes(caller, calls))
    });
    leader.report("east", accepted.to_vec(), 0);
    // Only a terminating gateway knows the gateway of an inbound call.
    leader.report("web", vec![through("east", inbound(successes("job", 1)))], 0);
    let rows = leader.window.rows(1, 0);
    let rows = Vec::from_iter(
        rows.iter().map(|row| (&*row.source, &*row.gateway, &*row.destination, row.total.requests)),
    );
    let expected = [
        ("envoy", "east", "db", 5),
        ("job", "", "web", 1),
        ("web", "east", "db", 3),
        ("web", "west", "db", 2),
    ];
    assert_eq!(rows, expected);
}

#[test]
fn later_success_through_a_gateway_is_a_recovery() {
    for (reason, success_time, expected) in [
        ("no_endpoints", 9000, TrafficStatus::Recovered),
        ("no_endpoints", 1000, TrafficStatus::Failing),
        ("http_500", 9000, TrafficStatus::Failing),
    ] {
        let mut leader = Leader::default();
        let mut reports =
            [(5000, failures(3, 3, reason)), (success_time, through("east", successes("api", 1)))];
        reports.sort_by_key(|(time, _)| *time);
        for (time, series) in reports {
            leader.report("web", vec![series], time);
        }
        let direct = &leader.window.rows(1, 10_000)[0];
        assert_eq!((&*direct.gateway, direct.status), ("", expected), "{reason} {success_time}");
        assert_eq!(direct.has_last_call_failed, expected == TrafficStatus::Failing);
    }
}

#[test]
fn invalid_gateway_counts_as_overflow() {
    let too_long = "g".repeat(129);
    for name in ["egress\u{1b}[2J", too_long.as_str()] {
        let mut leader = Leader::default();
        leader.report("web", vec![through(name, successes("db", 1))], 0);
        let row = leader.only_row(0);
        assert_eq!((&*row.destination, &*row.gateway), (OVERFLOW_NAME, ""));
    }
}

#[test]
fn calls_leave_the_last_minute_and_then_the_period() {
    let mut leader = Leader::default();
    leader.report("web", vec![failures(4, 4, "no_endpoints")], 0);
    leader.report("web", vec![successes("api", 6)], 5 * MINUTE);
    let row = leader.only_row(5 * MINUTE);
    assert_eq!((row.total.requests, row.total.errors, row.recent.requests), (10, 4, 6));
    let history: Vec<_> = row.history.iter().map(|point| (point.requests, point.errors)).collect();
    assert_eq!(history, [(4, 4), (0, 0), (0, 0), (0, 0), (0, 0), (6, 0)]);
    assert_eq!((row.seconds_since_failure, row.status), (Some(300), TrafficStatus::Ok));
    assert_eq!(leader.only_row(15 * MINUTE).total.requests, 10);
    let row = leader.only_row(16 * MINUTE);
    assert_eq!((row.total.requests, row.seconds_since_failure), (6, None));
    assert_eq!((row.status, row.history.len()), (TrafficStatus::Idle, 16));
    assert!(leader.pairs(21 * MINUTE).is_empty());
    leader.window.expire(21 * MINUTE);
    assert_eq!((leader.window.series_count, leader.window.reporters.len()), (0, 0));
}

#[test]
fn rate_and_latency_describe_steady_traffic() {
    let mut leader = Leader::default();
    // Half of the calls take 1 to 2.5 ms, and the others 50 to 100 ms.
    let latency = vec![0, 0, 0, 10, 0, 0, 0, 0, 10];
    let series = v1::Series { first_call_age_ms: 2000, latency, ..successes("api", 20) };
    for now in (2000..=3 * MINUTE).step_by(2000) {
        leader.report("web", vec![series.clone()], now);
        if now >= 6000 {
            let row = leader.only_row(now);
            assert_eq!((row.recent.rate, row.total.rate), (10.0, 10.0), "at {now}");
        }
    }
    let total = leader.only_row(3 * MINUTE).total;
    assert_eq!((total.p50_ms, total.p99_ms), (Some(2.5), Some(99.0)));
}

#[test]
fn status_needs_more_successes_after_rare_failures_than_after_an_outage() {
    use TrafficStatus::{Denied, Failing, Ok, Recovered};
    for (failed, reason, later_successes, expected) in [
        (5, "http_500", 0, Ok),
        (50, "http_500", 0, Failing),
        (50, "http_500", 60, Failing),
        (50, "http_500", 200, Recovered),
        (1000, "no_endpoints", 0, Failing),
        (1000, "no_endpoints", 1, Recovered),
        (1000, "denied", 0, Denied),
    ] {
        let mut leader = Leader::default();
        leader.report("web", vec![failures(1000, failed, reason)], 0);
        leader.report("web", vec![successes("api", later_successes)], 1000);
        let row = leader.only_row(1000);
        assert_eq!(row.status, expected, "{failed} {reason} {later_successes}");
        assert_eq!(row.has_last_call_failed, later_successes == 0);
    }
}

#[test]
fn outage_ends_after_three_successes_of_the_same_sidecar() {
    for (sidecar, expected) in [(1, TrafficStatus::Recovered), (2, TrafficStatus::Failing)] {
        let mut leader = Leader::default();
        leader.report("web", vec![successes("api", 200)], 0);
        for now in [1000, 2000] {
            let run = v1::Series { last_failure_run: 3, ..failures(3, 3, "no_endpoints") };
            leader.report("web", vec![run], now);
        }
        let series = vec![successes("api", 3)];
        let report = v1::TrafficReport { sequence: 9, series, ..<_>::default() };
        leader.window.add(reporter("web", sidecar), report, 3000, 3000);
        assert_eq!(leader.only_row(3000).status, expected);
    }
}

#[test]
fn concurrent_successes_of_another_sidecar_are_no_recovery() {
    let mut leader = Leader::default();
    leader.report("web", vec![failures(100, 100, "connect_failed")], 10_000);
    let concurrent = v1::Series { first_call_age_ms: 10_000, ..successes("api", 100) };
    leader.report("web", vec![concurrent], 10_100);
    assert_eq!(leader.only_row(10_100).status, TrafficStatus::Failing);
}

#[test]
fn open_connections_and_reporting_proxies_belong_to_one_round() {
    let mut window = Window::default();
    for (sequence_id, round, now) in [(1, 7, 0), (2, 7, 0), (1, 8, 10), (2, 0, 5)] {
        let series = vec![v1::Series { open_connections: 3, ..successes("db", 0) }];
        let sequence = now as u64 + 1;
        let report = v1::TrafficReport { sequence, round, series, ..<_>::default() };
        window.add(reporter("web", sequence_id), report, now, now);
        if (sequence_id, round) == (2, 7) {
            assert_eq!(window.rows(7, 0)[0].open_connections, 6);
        }
    }
    let state = |round| window.rows(round, 10).pop().map(|row| (row.open_connections, row.status));
    assert_eq!(state(8), Some((3, TrafficStatus::Ok)));
    assert_eq!(state(9), Some((0, TrafficStatus::Idle)));
    let expected = ReportingProxy {
        public_port: 0,
        node: "host".to_owned(),
        proxy_id: "web-1".to_owned(),
        is_envoy: false,
        service: "web".to_owned(),
    };
    assert_eq!(window.proxies_heard_since(10), [expected]);
}

#[test]
fn series_beyond_the_limits_count_as_overflow() {
    let mut leader = Leader::default();
    let peers = |range: std::ops::Range<usize>| range.map(|it| successes(&format!("p{it}"), 1));
    for start in [0, 1000, 2000] {
        leader.report("busy", peers(start..start + 1000).collect(), 0);
    }
    assert!(leader.pairs(0).contains(&("busy>(other)".to_owned(), 1000)));
    for service in 0..20_000 {
        leader.report(&format!("s{service}"), vec![successes("api", 1)], 0);
    }
    let pairs = leader.pairs(0);
    assert_eq!(pairs.len(), MAX_SERIES + MAX_OVERFLOW_SERIES + 1);
    assert_eq!(pairs[0], ("(other)>(other)".to_owned(), 1001));
    assert_eq!(pairs.iter().map(|(_, requests)| requests).sum::<u64>(), 23_000);
}

#[test]
fn copies_count_under_their_mirror() {
    let mut leader = Leader::default();
    let (route, upstream) = ("api.shop/1/mirror".to_owned(), "canary.shop.svc".to_owned());
    leader.report("web", vec![v1::Series { route, upstream, ..successes("canary", 1) }], 0);
    let row = leader.only_row(0);
    assert_eq!(
        [row.destination, row.upstream, row.route],
        ["canary", "canary", "api.shop/1/mirror"]
    );
}

#[test]
fn invalid_names_and_counts_are_contained() {
    let mut leader = Leader::default();
    let series = v1::Series { route: "/secret?path".to_owned(), ..failures(2, 9, "\u{1b}[31m") };
    leader.report("web", vec![series], 0);
    let row = leader.only_row(0);
    assert_eq!((&*row.destination, &*row.route), (OVERFLOW_NAME, ""));
    assert_eq!((row.total.errors, &*row.total.failures[0].reason), (2, "other"));
}

#[test]
fn new_reasons_replace_expired_ones() {
    let mut leader = Leader::default();
    for status in 0..MAX_REASONS + 1 {
        leader.report("web", vec![failures(1, 1, &format!("http_50{status}"))], 0);
    }
    let most_common = |leader: &Leader, now| leader.only_row(now).total.failures.remove(0);
    assert_eq!(most_common(&leader, 0).reason, "other");
    leader.report("web", vec![failures(1, 1, "denied")], 16 * MINUTE);
    assert_eq!(most_common(&leader, 16 * MINUTE).reason, "denied");
}

#[test]
fn plaintext_calls_count_once_and_recover_through_mtls() {
    let refused = |peer: &str| v1::Series {
        is_plaintext: true,
        peer: peer.to_owned(),
        ..failures(4, 4, "denied")
    };
    let mut leader = Leader::default();
    leader.report("web", vec![refused("api")], 0);
    leader.report("api", vec![inbound(refused("web")), inbound(refused("shop/job"))], 0);
    leader.report("web", vec![successes("api", 9)], 15_000);
    let expected = [("shop/job>api", 4), ("web>api", 9), ("web>api", 4)];
    assert_eq!(leader.pairs(15_000), expected.map(|(pair, calls)| (pair.to_owned(), calls)));
    let rows = leader.window.rows(1, 15_000).into_iter().filter(|row| row.is_plaintext);
    let statuses = Vec::from_iter(rows.map(|row| row.status));
    assert_eq!(statuses, [TrafficStatus::Denied, TrafficStatus::Recovered]);
}

#[test]
fn failed_requests_show_although_the_caller_counts_only_connections() {
    let mut leader = Leader::default();
    leader.report("web", vec![v1::Series { carries_http: true, ..successes("api", 1) }], 0);
    assert!(leader.only_row(0).carries_http);
    let requests =
        v1::Series { peer: "web".to_owned(), is_http: true, ..failures(9, 9, "http_500") };
    leader.report("api", vec![inbound(requests)], 0);
    let row = leader.only_row(0);
    assert_eq!((row.total.errors, row.counted_by), (9, CountedBy::Destination));
}
