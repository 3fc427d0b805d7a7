mod adaptive;
mod backup;
mod datacenters;
mod gateways;
mod passive_checks;
mod policies;
mod simulation;

use std::net::SocketAddr;

use lictor_api::SpiffeId;
use lictor_sidecar_base::target::{Ejection, ServerErrorEjection};
use proptest::prelude::*;
use rand::{SeedableRng as _, rngs::StdRng};

use super::{
    group::{MAX_ATTEMPTS, MAX_ATTEMPTS_WHEN_EJECTED},
    health::{MAX_EJECTION_TIME, MIN_EJECTION_TIME},
    *,
};

const MILLISECOND: Duration = Duration::from_millis(1);

fn weighted_endpoints(endpoints: &[(u16, u32)]) -> Vec<Endpoint> {
    let spiffe_id = SpiffeId::service("td.consul", "dc1", "web");
    let endpoint = |&(port, weight): &(u16, u32)| {
        let (host, spiffe_id) = ("127.0.0.1".to_owned(), spiffe_id.clone());
        Endpoint { weight, ..Endpoint::new(host, port, spiffe_id) }
    };
    endpoints.iter().map(endpoint).collect()
}

/// A cluster with a fake clock and a seeded random number generator.
struct TestCluster {
    cluster: Cluster,
    selection: Selection,
    rng: StdRng,
    now: Instant,
}

impl TestCluster {
    /// Builds a cluster from `(port, weight)` pairs.
    fn new(endpoints: &[(u16, u32)]) -> Self {
        let now = Instant::now();
        let bind = Some(SocketAddr::from(([127, 0, 0, 1], 5000)).into());
        let target = Target::new("web".into(), bind, weighted_endpoints(endpoints));
        let cluster = Cluster::new(Arc::new(target), None, now);
        Self { cluster, selection: Selection::default(), rng: StdRng::seed_from_u64(7), now }
    }

    fn change_target(&mut self, change: impl FnOnce(&mut Target)) {
        let mut target = Target::clone(&self.cluster.target);
        change(&mut target);
        self.cluster = Cluster::new(Arc::new(target), Some(&self.cluster), self.now);
    }

    fn update(&mut self, endpoints: &[(u16, u32)]) {
        self.change_target(|target| target.endpoints = weighted_endpoints(endpoints));
    }

    /// Sets the upstream's outlier detection settings.
    fn set_ejection(&mut self, ejection: Ejection) {
        self.change_target(|target| target.ejection = ejection);
    }

    fn advance_clock(&mut self, time: Duration) {
        self.now += time;
    }

    /// Advances the clock by a millisecond, and picks an instance that is not in `tried`.
    fn pick_untried(&mut self, tried: &[Arc<Instance>]) -> Option<Attempt> {
        self.advance_clock(MILLISECOND);
        self.cluster.pick(tried, self.selection, Scope::All, self.now, &mut self.rng)
    }

    fn pick(&mut self) -> Attempt {
        self.pick_untried(&[]).unwrap()
    }

    /// Picks instances for one connection until none is left, and returns their ports in order.
    fn ports_of_all_attempts(&mut self) -> Vec<u16> {
        let mut tried = Vec::new();
        while let Some(attempt) = self.pick_untried(&tried) {
            tried.push(Arc::clone(&attempt.instance));
        }
        tried.iter().map(|instance| instance.port).collect()
    }

    /// Simulates a failed connection attempt to the instance at `port`. Returns the duration of the
    /// resulting ejection, if any.
    fn fail_attempt_at_port(&mut self, port: u16) -> Option<Duration> {
        let others = self.cluster.primary.instances.iter().filter(|it| it.port != port);
        let others: Vec<_> = others.cloned().collect();
        let attempt = self.pick_untried(&others).unwrap();
        self.advance_clock(MILLISECOND);
        attempt.failed(self.now)
    }

    /// Chooses an instance `times` times, and returns how often each port was chosen. Each attempt
    /// is dropped at once, so it adds no load.
    fn count_picks(&mut self, times: usize) -> BTreeMap<u16, usize> {
        let mut shares = BTreeMap::new();
        for _ in 0..times {
            *shares.entry(self.pick().instance.port).or_default() += 1;
        }
        shares
    }
}

fn attempts_on_port(attempts: &[Attempt], port: u16) -> usize {
    attempts.iter().filter(|attempt| attempt.instance.port == port).count()
}

#[test]
fn prefers_instance_with_fewer_connections() {
    let mut setup = TestCluster::new(&[(1, 1), (2, 1)]);
    let open: Vec<_> = (0..100).map(|_| setup.pick()).collect();
    assert!(
        (45..=55).contains(&attempts_on_port(&open, 1)),
        "{} of 100",
        attempts_on_port(&open, 1)
    );
}

#[test]
fn pending_attempts_count_as_connections() {
    let mut setup = TestCluster::new(&[(1, 1), (2, 1)]);
    let call = |_| {
        let attempt = setup.pick();
        if attempt.instance.port == 2 {
            attempt.succeeded(setup.now);
        }
        attempt
    };
    let open: Vec<_> = (0..100).map(call).collect();
    assert!(attempts_on_port(&open, 1) <= 55, "{} of 100", attempts_on_port(&open, 1));
}

/// Simulates a hanging application, whose connections are accepted but never close.
#[test]
fn hanging_instance_gets_no_new_connections() {
    let mut setup = TestCluster::new(&[(1, 1), (2, 1), (3, 1)]);
    let mut hanging = Vec::new();
    let mut call = |setup: &mut TestCluster| {
        let attempt = setup.pick();
        attempt.succeeded(setup.now);
        if attempt.instance.port == 1 {
            hanging.push(attempt);
        }
        hanging.len()
    };
    assert!((0..500).map(|_| call(&mut setup)).max() <= Some(1));
    setup.fail_attempt_at_port(3);
    assert!((0..500).map(|_| call(&mut setup)).max() <= Some(1), "also with an ejected instance");
}

#[test]
fn distributes_by_weight_and_skips_zero_weight() {
    let mut setup = TestCluster::new(&[(1, 1), (2, 9), (3, 0)]);
    let open: Vec<_> = (0..200).map(|_| setup.pick()).collect();
    assert!(
        (165..=195).contains(&attempts_on_port(&open, 2)),
        "{} of 200",
        attempts_on_port(&open, 2)
    );
    assert_eq!(attempts_on_port(&open, 3), 0);
    let tried = [
        Arc::clone(&setup.cluster.primary.instances[0]),
        Arc::clone(&setup.cluster.primary.instances[1]),
    ];
    assert!(setup.pick_untried(&tried).is_none());
    setup.update(&[(3, 0)]);
    assert!(setup.pick_untried(&[]).is_none());
}

#[test]
fn tracks_when_last_instance_was_removed() {
    let mut setup = TestCluster::new(&[]);
    assert_eq!(setup.cluster.vacant_since, None, "the cluster never had an instance");
    setup.update(&[(1, 1)]);
    setup.advance_clock(MILLISECOND);
    let end = setup.now;
    setup.update(&[(1, 0)]);
    setup.advance_clock(MILLISECOND);
    setup.update(&[]);
    assert_eq!(setup.cluster.vacant_since, Some(end));
    setup.update(&[(1, 1)]);
    assert_eq!(setup.cluster.vacant_since, None);
}

#[test]
fn weight_change_keeps_connections_and_health() {
    let mut setup = TestCluster::new(&[(1, 1), (2, 1)]);
    let open: Vec<_> = (0..10).map(|_| setup.pick()).collect();
    let before = attempts_on_port(&open, 1);
    setup.fail_attempt_at_port(1);
    setup.update(&[(2, 1), (1, 5), (3, 1)]);
    let instance = &setup.cluster.primary.instances[1];
    assert_eq!(instance.load(), before);
    assert!(!instance.health().is_ready(setup.now));
    assert_eq!(setup.cluster.primary.weight(1), 5);
}

#[test]
fn ejection_time_doubles_up_to_maximum() {
    let mut setup = TestCluster::new(&[(1, 1), (2, 1)]);
    let mut pauses = Vec::new();
    for _ in 0..8 {
        let pause = setup.fail_attempt_at_port(1).unwrap();
        assert_eq!(setup.count_picks(50).into_keys().collect::<Vec<_>>(), [2], "{pause:?}");
        pauses.push(pause);
        setup.advance_clock(pause);
    }
    assert_eq!(pauses[..3], [MIN_EJECTION_TIME, 2 * MIN_EJECTION_TIME, 4 * MIN_EJECTION_TIME]);
    assert_eq!(pauses[7], MAX_EJECTION_TIME);
}

#[test]
fn concurrent_failures_count_once() {
    let mut setup = TestCluster::new(&[(1, 1)]);
    let attempts: Vec<_> = (0..6).map(|_| setup.pick()).collect();
    setup.advance_clock(MILLISECOND);
    let first = attempts[0].failed(setup.now);
    assert_eq!(first, Some(MIN_EJECTION_TIME));
    // The other attempts started before the ejection, so their failures are ignored, even if they
    // are reported after the ejection has ended.
    for attempt in &attempts[1..] {
        assert_eq!(attempt.failed(setup.now), None);
        setup.advance_clock(MIN_EJECTION_TIME);
    }
    assert_eq!(setup.fail_attempt_at_port(1), Some(2 * MIN_EJECTION_TIME));
}

#[test]
fn ignores_failure_older_than_last_success() {
    let mut setup = TestCluster::new(&[(1, 1)]);
    let (old, new) = (setup.pick(), setup.pick());
    setup.advance_clock(MILLISECOND);
    new.succeeded(setup.now);
    assert_eq!(old.failed(setup.now + MILLISECOND), None);
    assert_eq!(setup.fail_attempt_at_port(1), Some(MIN_EJECTION_TIME));
}

#[test]
fn sends_one_trial_attempt_after_ejection() {
    let mut setup = TestCluster::new(&[(1, 1), (2, 1)]);
    let pause = setup.fail_attempt_at_port(1).unwrap();
    setup.advance_clock(pause);
    let attempts: Vec<_> = (0..50).map(|_| setup.pick()).collect();
    assert_eq!(attempts_on_port(&attempts, 1), 1);
    let first = attempts.iter().find(|attempt| attempt.instance.port == 1).unwrap();
    first.succeeded(setup.now);
    let after: Vec<_> = (0..50).map(|_| setup.pick()).collect();
    assert!(attempts_on_port(&after, 1) > 25, "{} of 50", attempts_on_port(&after, 1));
}

#[test]
fn ejects_at_most_half_of_instances() {
    let mut setup = TestCluster::new(&[(1, 1), (2, 1), (3, 1), (4, 1)]);
    for port in 1..=3 {
        setup.fail_attempt_at_port(port);
    }
    let shares = setup.count_picks(200);
    assert_eq!(
        shares.len(),
        2,
        "expected the healthy instance and the first one ejected: {shares:?}"
    );
    assert!(shares[&4] > shares[&1], "{shares:?}");
    // A retry after a dead instance goes to the healthy one.
    let dead = Arc::clone(&setup.cluster.primary.instances[0]);
    assert_eq!(setup.pick_untried(&[dead]).unwrap().instance.port, 4);
}

#[test]
fn honors_upstream_ejection_settings() {
    let mut setup = TestCluster::new(&[(1, 1), (2, 1), (3, 1)]);
    let pause = Duration::from_secs(90);
    setup.set_ejection(Ejection { failures: 3, pause, max_percent: 100 });
    for port in 1..=2 {
        assert_eq!([(); 3].map(|()| setup.fail_attempt_at_port(port)), [None, None, Some(pause)]);
    }
    assert_eq!(setup.count_picks(50).into_keys().collect::<Vec<_>>(), [3]);
    // A success resets the count of consecutive failures.
    setup.fail_attempt_at_port(3);
    setup.pick().succeeded(setup.now);
    assert_eq!([(); 2].map(|()| setup.fail_attempt_at_port(3)), [None, None]);

    setup.set_ejection(Ejection { failures: 1, pause, max_percent: 0 });
    assert_eq!(
        (setup.fail_attempt_at_port(3), setup.count_picks(200).len()),
        (None, 3),
        "ejection is disabled"
    );
}

#[test]
fn tries_two_instances_when_all_are_ejected() {
    let mut setup = TestCluster::new(&[(1, 1), (2, 1), (3, 1)]);
    for port in 1..=3 {
        setup.fail_attempt_at_port(port);
    }
    let first = setup.pick();
    let second = setup.pick_untried(&[Arc::clone(&first.instance)]).unwrap();
    assert_ne!(first.instance.port, second.instance.port);
    let tried = [Arc::clone(&first.instance), Arc::clone(&second.instance)];
    assert!(setup.pick_untried(&tried).is_none());
}

enum SimulatedEvent {
    Opens,
    IsLate(Attempt),
    Closes(Attempt),
}

#[test]
fn unresponsive_instance_gets_little_traffic() {
    const CONNECTIONS: usize = 6_000;
    const DEAD_PORT: u16 = 1;
    let mut setup = TestCluster::new(&[(DEAD_PORT, 1), (2, 1)]);
    let start = setup.now;
    let mut events: BTreeMap<(Instant, usize), SimulatedEvent> = BTreeMap::new();
    for at in 0..CONNECTIONS {
        events.insert((start + 10 * MILLISECOND * at as u32, at), SimulatedEvent::Opens);
    }
    let (mut next, mut late) = (CONNECTIONS, 0);
    while let Some(((now, _), event)) = events.pop_first() {
        let attempt = match event {
            SimulatedEvent::Closes(attempt) => {
                drop(attempt);
                continue;
            }
            SimulatedEvent::Opens => {
                setup.cluster.pick(&[], setup.selection, Scope::All, now, &mut setup.rng).unwrap()
            }
            SimulatedEvent::IsLate(dead) => {
                late += 1;
                let tried = [Arc::clone(&dead.instance)];
                let other = setup
                    .cluster
                    .pick(&tried, setup.selection, Scope::All, now, &mut setup.rng)
                    .unwrap();
                assert!(dead.is_late(now));
                dead.failed(now);
                other
            }
        };
        next += 1;
        if attempt.instance.port == DEAD_PORT {
            events
                .insert((now + instance::MIN_RESPONSE_TIME, next), SimulatedEvent::IsLate(attempt));
        } else {
            attempt.succeeded(now);
            events.insert((now + 100 * MILLISECOND, next), SimulatedEvent::Closes(attempt));
        }
    }
    // Only a few connections should have waited for the dead instance: several at the start, and
    // then one trial after each ejection.
    assert!(late < CONNECTIONS / 100, "{late} of {CONNECTIONS} were late");
}

proptest! {
    #[test]
    fn always_finds_an_untried_instance(
        weights in prop::collection::vec(0_u32..4, 1..6),
        steps in prop::collection::vec((0_u8..4, 0_u64..3_000), 0..60),
    ) {
        let endpoints: Vec<_> = (1..).zip(weights).collect();
        let mut setup = TestCluster::new(&endpoints);
        let mut attempts: Vec<Attempt> = Vec::new();
        for (step, millis) in steps {
            setup.advance_clock(Duration::from_millis(millis));
            match step {
                0 => attempts.extend(setup.pick_untried(&[])),
                1 => drop(attempts.pop()),
                2 => attempts.iter().for_each(|it| {
                    it.failed(setup.now);
                }),
                _ => attempts.iter().take(1).for_each(|it| it.succeeded(setup.now)),
            }
        }
        let usable = endpoints.iter().filter(|(_, weight)| *weight > 0).count();
        let mut tried = Vec::new();
        while let Some(attempt) = setup.pick_untried(&tried) {
            prop_assert!(!is_listed(&attempt.instance, &tried));
            prop_assert!(endpoints[usize::from(attempt.instance.port) - 1].1 > 0);
            tried.push(Arc::clone(&attempt.instance));
        }
        prop_assert!(tried.len() >= usable.min(MAX_ATTEMPTS_WHEN_EJECTED));
        drop(attempts);
        let open = |instance: &Arc<Instance>| instance.load();
        prop_assert_eq!(setup.cluster.primary.instances.iter().map(open).sum::<usize>(), 0);
    }
}
