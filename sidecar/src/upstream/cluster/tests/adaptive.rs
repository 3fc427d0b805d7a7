use std::ops::Range;

use super::{
    simulation::{Answer, Arrival, FAILED, Simulation, USUAL, served},
    *,
};

const SEEDS: Range<u64> = 0..3;
const FIVE: [u32; 5] = [1; 5];
const SECOND: Duration = Duration::from_secs(1);
const DEFECTS: [(&str, Answer); 5] = [
    ("slow", (SECOND, Some(Reply::Served))),
    ("failing", FAILED),
    ("throttled", (MILLISECOND, Some(Reply::Throttled))),
    ("hung", (Duration::from_secs(2), None)),
    ("hung without a timeout", (Duration::from_secs(9_999), None)),
];

/// Gives the first `count` instances the defect.
fn with_defect(count: u16, defect: Answer) -> impl Fn(Arrival) -> Answer {
    move |arrival| if arrival.port <= count { defect } else { served(USUAL) }
}

#[test]
fn bad_instances_get_only_trials() {
    for (seed, (name, defect)) in SEEDS.flat_map(|seed| DEFECTS.map(|defect| (seed, defect))) {
        for (count, bad, most) in [(5, 1, 14), (2, 1, 20), (50, 1, 10), (5, 3, 30)] {
            let mut mesh = Simulation::new(1, &vec![1; count], 40.0, seed).warmed();
            let calls = mesh.run(60, with_defect(bad, defect)).count(1);
            assert!(calls <= most, "{bad} of {count} {name}, seed {seed}: {calls}");
        }
    }
}

#[test]
fn recovered_instance_returns_within_30_seconds() {
    for (seed, (name, defect)) in SEEDS.flat_map(|seed| DEFECTS.map(|defect| (seed, defect))) {
        for (rate, seconds) in [(1.0, 100), (40.0, 5), (500.0, 1)] {
            let mut mesh = Simulation::new(1, &FIVE, rate, seed).warmed();
            let share =
                mesh.run(if rate > 1.0 { 30 } else { 600 }, with_defect(1, defect)).share(1);
            assert!(share < 0.06, "{name} at {rate}/s, seed {seed}: {share}");
            mesh.run(30, |_| served(USUAL));
            let share = mesh.run(seconds, |_| served(USUAL)).share(1);
            assert!(share > 0.17, "{name} at {rate}/s, seed {seed}: {share}");
        }
    }
}

#[test]
fn problems_of_all_instances_keep_the_weights() {
    type Application = fn(Arrival) -> Answer;
    let cases: [(&str, Application); 9] = [
        ("good", |_| served(USUAL)),
        ("varying", |call| served(USUAL.mul_f64(-(1.0 - call.chance).ln()))),
        ("all fail", |_| FAILED),
        ("rare errors", |call| if call.chance < 0.01 { FAILED } else { served(USUAL) }),
        ("failing route", |call| if call.chance < 0.3 { FAILED } else { served(USUAL) }),
        ("slow route", |call| served(if call.chance < 0.1 { 2 * SECOND } else { USUAL })),
        ("every tenth", |call| served(if call.number % 10 == 0 { SECOND } else { USUAL })),
        ("long polls", |call| served(if call.chance < 0.3 { 30 * SECOND } else { USUAL })),
        ("outages", |call| if call.time % 10.0 < 3.0 { FAILED } else { served(USUAL) }),
    ];
    for (seed, (name, answer)) in SEEDS.flat_map(|seed| cases.map(|case| (seed, case))) {
        for (weights, rate) in [(&FIVE[..], 40.0), (&[1, 1], 20.0), (&[1, 2, 5], 100.0)] {
            let calls = Simulation::new(1, weights, rate, seed).warmed().run(60, answer);
            calls.assert_shares(weights, &format!("{name}, {weights:?}, seed {seed}"));
        }
    }
}

#[test]
fn long_polls_at_one_instance_do_not_starve_it() {
    let mut mesh = Simulation::new(1, &FIVE, 40.0, 0).warmed();
    let mut polls = 3;
    let calls = mesh.run(20, |call| match call.port == 1 && polls > 0 {
        true => {
            polls -= 1;
            served(300 * SECOND)
        }
        false => served(USUAL),
    });
    assert!(calls.share(1) > 0.15, "{}", calls.share(1));
}

#[test]
fn trial_that_is_a_long_poll_does_not_delay_the_return() {
    for seed in SEEDS {
        let mut mesh = Simulation::new(1, &[1; 3], 3.0, seed);
        let mut share = |seconds, first: Duration| {
            let answer = |call: Arrival| match call.chance < 0.3 {
                true => served(SECOND.mul_f64(5.0 + 60.0 * call.chance)),
                false => served(if call.port == 1 { first } else { USUAL }),
            };
            mesh.run(seconds, answer).share(1)
        };
        share(20, USUAL);
        share(60, 5 * USUAL);
        share(30, USUAL);
        let share = share(30, USUAL);
        assert!(share > 0.25, "seed {seed}: {share}");
    }
}

#[test]
fn caller_with_few_calls_leaves_a_bad_locality() {
    for (seed, (name, defect)) in SEEDS.flat_map(|seed| DEFECTS.map(|defect| (seed, defect))) {
        let mut mesh = Simulation::new(1, &[1; 2], 1.0, seed).with_locality(1).warmed();
        let calls = mesh.run(70, with_defect(1, defect)).count(1);
        assert!(calls <= 15, "{name}, seed {seed}: {calls}");
    }
}

#[test]
fn joining_instance_starts_slowly_only_in_a_running_service() {
    let join = |mesh: &mut Simulation| {
        mesh.change_target(|target| target.endpoints.extend(weighted_endpoints(&[(5, 1)])));
        [5, 15, 10].map(|seconds| mesh.run(seconds, |_| served(USUAL)).share(5))
    };
    let [first, later, last] = join(&mut Simulation::new(1, &[1; 4], 100.0, 0).warmed());
    assert!(0.0 < first && first < 0.07 && first < later && last > 0.18, "{first} {later} {last}");
    assert!(join(&mut Simulation::new(1, &[1; 4], 100.0, 0))[0] > 0.18);
}

#[test]
fn calls_overflow_into_the_next_locality_and_return() {
    for (seed, (name, defect)) in SEEDS.flat_map(|seed| DEFECTS.map(|defect| (seed, defect))) {
        for local in [1, 2] {
            let case = format!("{local} {name}, seed {seed}");
            let mut mesh = Simulation::new(1, &FIVE, 40.0, seed).with_locality(local.into());
            let mut local_share = |seconds, bad| {
                let calls = mesh.run(seconds, with_defect(bad, defect));
                (1..=local).map(|port| calls.share(port)).sum::<f64>()
            };
            local_share(15, local);
            assert!(local_share(30, local) < 0.02, "{case}");
            local_share(25, 0);
            assert!(local_share(30, 0) > 0.99, "{case}");
        }
    }
}

#[test]
fn calls_stay_local_if_other_localities_are_no_better() {
    for (name, defect) in DEFECTS {
        let mut mesh = Simulation::new(1, &FIVE, 40.0, 0).with_locality(1).warmed();
        mesh.run(30, |_| defect);
        let share = mesh.run(30, |_| defect).share(1);
        assert!(share > 0.9, "{name}: {share}");
    }
    let mut mesh = Simulation::new(1, &FIVE, 40.0, 0).with_locality(2).warmed();
    assert!(mesh.run(30, with_defect(1, FAILED)).share(2) > 0.98);
}

#[test]
fn failover_target_and_written_zero_keep_a_bad_instance() {
    let changes: [fn(&mut Target); 3] = [
        |target| target.server_error_ejection.max_percent = Some(0),
        |target| target.server_error_ejection.enforcing_percent = 0,
        |target| target.backup_endpoints = target.endpoints.split_off(1),
    ];
    for change in changes {
        let mut mesh = Simulation::new(1, &FIVE, 40.0, 0).warmed();
        mesh.run(2, with_defect(1, FAILED));
        mesh.change_target(change);
        assert!(mesh.run(30, with_defect(1, FAILED)).share(1) > 0.18);
    }
}

/// Each instance serves one request at a time. The first one needs `first` for it.
fn queues(first: Duration) -> impl FnMut(Arrival) -> Answer {
    let mut free_at = [0.0_f64; 5];
    move |call| {
        let work = if call.port == 1 { first } else { 10 * MILLISECOND }.as_secs_f64();
        let free_at = &mut free_at[usize::from(call.port - 1)];
        *free_at = free_at.max(call.time) - work * (1.0 - call.chance).ln();
        served(Duration::from_secs_f64(*free_at - call.time))
    }
}

#[test]
fn fifty_callers_do_not_overload_one_instance_after_another() {
    for (seed, callers) in SEEDS.take(2).flat_map(|seed| [(seed, 1), (seed, 50)]) {
        for (first, rate, limit) in [(10, 400.0, 1.3), (30, 300.0, 0.2)] {
            let [adaptive, turns] = [Balancing::Default, Balancing::RoundRobin].map(|policy| {
                let mut mesh = Simulation::new(callers, &FIVE, rate, seed);
                mesh.change_target(|target| target.balancing = policy);
                mesh.run(60, queues(first * MILLISECOND)).p99()
            });
            assert!(adaptive < turns.mul_f64(limit), "{callers}, {first}: {adaptive:?}, {turns:?}");
        }
    }
}

#[test]
fn lasting_problem_is_reported_and_retries_avoid_its_instance() {
    let mut mesh = Simulation::new(1, &[1; 3], 40.0, 0).warmed();
    mesh.run(3, with_defect(1, DEFECTS[0].1));
    let caller = &mut mesh.callers[0];
    caller.now += Duration::from_secs(24);
    let tried = [Arc::clone(&caller.cluster.primary.instances[1])];
    assert!((0..20).all(|_| caller.pick_untried(&tried).unwrap().instance.port == 3));
    let reported = (0..1000).find_map(|_| {
        let mut attempt = caller.pick();
        attempt.send_request(caller.now);
        caller.advance_clock(if attempt.instance.port == 1 { SECOND } else { USUAL });
        attempt.end_wait(Some(Reply::Served), caller.now);
        attempt.avoided.take()
    });
    let AvoidedInstance { instance, last_trial } = *reported.unwrap();
    assert_eq!((instance.port, last_trial), (1, TrialResult::Slow(SECOND)));
}
