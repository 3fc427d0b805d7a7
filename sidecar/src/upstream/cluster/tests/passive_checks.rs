use super::*;

const BASE_TIME: Duration = Duration::from_secs(20);

fn http_cluster(instance_count: u16, rules: ServerErrorEjection) -> TestCluster {
    let endpoints: Vec<_> = (1..=instance_count).map(|port| (port, 1)).collect();
    let mut setup = TestCluster::new(&endpoints);
    setup.change_target(|target| {
        target.server_error_ejection = rules;
        target.ejection.max_percent = rules.max_percent.unwrap_or(50);
        target.balancing = Balancing::RoundRobin;
    });
    setup.selection.kind = CallKind::Request;
    setup
}

fn rules_with_percent(max_percent: u32) -> ServerErrorEjection {
    let (max_percent, max_time) = (Some(max_percent), BASE_TIME * 10);
    ServerErrorEjection { max_percent, max_time, ..ServerErrorEjection::default() }
}

/// Simulates a request that connects to the instance at `port` and gets a response.
fn respond(setup: &mut TestCluster, port: usize, is_server_error: bool) -> Option<Duration> {
    let mut attempt = Attempt::begin(setup.cluster.instances().nth(port - 1).unwrap(), setup.now);
    let reply = if is_server_error { Reply::ServerError } else { Reply::Served };
    attempt.send_request(setup.now);
    attempt.succeeded(setup.now);
    setup.cluster.record_response(&mut attempt, reply, setup.now, &mut setup.rng)
}

/// Simulates five server errors, and returns the result of the last one.
fn fail_five_times(setup: &mut TestCluster, port: usize) -> Option<Duration> {
    for _ in 0..4 {
        assert_eq!(respond(setup, port, true), None);
    }
    respond(setup, port, true)
}

#[test]
fn five_consecutive_errors_eject_an_instance_for_20_seconds() {
    let mut setup = http_cluster(10, ServerErrorEjection::default());
    for is_server_error in [true, true, true, true, false] {
        assert_eq!(respond(&mut setup, 1, is_server_error), None);
    }
    assert_eq!(fail_five_times(&mut setup, 1), Some(BASE_TIME));
    respond(&mut setup, 1, false);
    assert!(!setup.count_picks(100).contains_key(&1), "a late success ended the ejection");
    setup.advance_clock(BASE_TIME);
    assert_eq!(setup.count_picks(100)[&1], 10);
}

#[test]
fn percentage_limits_ejections_but_allows_one() {
    for (instance_count, max_percent, expected) in
        [(1, 10, 0), (2, 10, 1), (2, 50, 1), (19, 10, 1), (3, 0, 0)]
    {
        let mut setup = http_cluster(instance_count, rules_with_percent(max_percent));
        let ports = 1..=usize::from(instance_count);
        let ejected = ports.filter_map(|port| fail_five_times(&mut setup, port)).count();
        assert_eq!(ejected, expected, "{instance_count} instances at {max_percent}%");
    }
}

#[test]
fn default_ejection_does_not_grow_and_needs_a_better_instance() {
    let mut setup = http_cluster(3, ServerErrorEjection::default());
    for _ in 0..3 {
        assert_eq!(fail_five_times(&mut setup, 1), Some(BASE_TIME));
        assert!(!setup.count_picks(30).contains_key(&1));
        setup.advance_clock(BASE_TIME);
    }
    for port in [1, 2, 3].repeat(20) {
        assert_eq!(respond(&mut setup, port, true), None);
    }
}

#[test]
fn only_instance_is_ejected_for_another_locality_but_not_for_a_failover_target() {
    for (backup_target, expected) in [(None, 2), (Some("standby"), 1)] {
        let mut setup = http_cluster(1, ServerErrorEjection::default());
        setup.change_target(|target| {
            target.backup_endpoints = weighted_endpoints(&[(2, 1)]);
            target.active_target = Some(whole_service("web", None));
            target.backup_target = backup_target.map(|service| whole_service(service, None));
        });
        fail_five_times(&mut setup, 1);
        assert_eq!(setup.pick().instance.port, expected);
    }
}

#[test]
fn ejection_time_grows_with_recent_ejections() {
    let mut setup = http_cluster(2, rules_with_percent(50));
    for ejections in 1..=12_u32 {
        let duration = fail_five_times(&mut setup, 1).unwrap();
        assert_eq!(duration, BASE_TIME * ejections.min(10));
        assert_eq!(fail_five_times(&mut setup, 1), None, "errors during an ejection count");
        setup.advance_clock(duration);
    }
    setup.advance_clock(BASE_TIME * 12);
    assert_eq!(fail_five_times(&mut setup, 1), Some(BASE_TIME));
}

#[test]
fn enforcing_percent_is_the_probability_of_an_ejection() {
    let count_ejections = |enforcing_percent| {
        let rules = ServerErrorEjection { enforcing_percent, ..rules_with_percent(50) };
        let mut setup = http_cluster(2, rules);
        let is_ejected = |_: &u32| {
            setup.advance_clock(BASE_TIME * 10);
            fail_five_times(&mut setup, 1).is_some()
        };
        (0..200).filter(is_ejected).count()
    };
    assert_eq!((count_ejections(0), count_ejections(100)), (0, 200));
    assert!((25..75).contains(&count_ejections(25)));
}

#[test]
fn ejected_instance_is_used_if_no_other_is_ready() {
    let mut setup = http_cluster(1, rules_with_percent(100));
    assert_eq!(fail_five_times(&mut setup, 1), Some(BASE_TIME));
    assert_eq!(setup.pick().instance.port, 1);
}

#[test]
fn ready_backup_is_preferred_while_every_primary_instance_is_ejected() {
    let mut setup = http_cluster(2, rules_with_percent(100));
    setup.change_target(|target| target.backup_endpoints = weighted_endpoints(&[(3, 1)]));
    fail_five_times(&mut setup, 1).unwrap();
    assert_eq!(setup.pick().instance.port, 2);
    fail_five_times(&mut setup, 2).unwrap();
    assert_eq!(setup.pick().instance.port, 3);
    let backup = Arc::clone(&setup.cluster.backup.instances[0]);
    assert_ne!(setup.pick_untried(std::slice::from_ref(&backup)).unwrap().instance.port, 3);
    backup.health().server_errors.eject(rules_with_percent(100), setup.now).unwrap();
    assert_ne!(setup.pick().instance.port, 3);
}
