use lictor_rules::stable_hash;

use super::*;

const RING_HASH: Balancing = Balancing::RingHash { min_size: 0, max_size: u64::MAX };
const KEY_COUNT: u64 = 2_000;

fn balanced_cluster(balancing: Balancing, endpoints: &[(u16, u32)]) -> TestCluster {
    let mut setup = TestCluster::new(endpoints);
    setup.change_target(|target| target.balancing = balancing);
    setup.selection.kind = CallKind::Request;
    setup
}

/// Returns the port that each of [`KEY_COUNT`] keys is mapped to.
fn ports_by_key(setup: &mut TestCluster, tried: &[Arc<Instance>]) -> Vec<u16> {
    let port = |key: u64| {
        setup.selection.hash = Some(stable_hash(&key.to_be_bytes(), 0));
        setup.pick_untried(tried).unwrap().instance.port
    };
    (0..KEY_COUNT).map(port).collect()
}

#[test]
fn requests_follow_weights_exactly_in_each_round() {
    let mut setup =
        balanced_cluster(Balancing::RoundRobin, &[(1, 100), (2, 0), (3, 300), (4, 600)]);
    for _ in 0..3 {
        assert_eq!(setup.count_picks(10), BTreeMap::from([(1, 1), (3, 3), (4, 6)]));
    }
}

#[test]
fn round_robin_interleaves_heavy_instances_and_applies_to_tcp() {
    let mut setup = balanced_cluster(Balancing::RoundRobin, &[(1, 100), (2, 101)]);
    setup.selection.kind = CallKind::Connection;
    let ports: Vec<u16> = (0..201).map(|_| setup.pick().instance.port).collect();
    assert_eq!(ports.iter().filter(|port| **port == 1).count(), 100);
    assert!(ports.chunk_by(|a, b| a == b).all(|run| run.len() <= 2), "{ports:?}");
}

#[test]
fn round_robin_starts_at_a_random_instance() {
    let mut setup = balanced_cluster(Balancing::Default, &[]);
    let first_port = |_| {
        setup.update(&[(1, 1), (2, 1), (3, 1)]);
        setup.pick().instance.port
    };
    assert_eq!((0..50).map(first_port).collect::<BTreeSet<_>>().len(), 3);
}

#[test]
fn retry_does_not_take_a_round_robin_turn() {
    let mut setup = balanced_cluster(Balancing::RoundRobin, &[(1, 1), (2, 1)]);
    let first = Arc::clone(&setup.pick().instance);
    let retry = setup.pick_untried(std::slice::from_ref(&first)).unwrap();
    assert_ne!(retry.instance.port, first.port);
    assert_ne!(setup.pick().instance.port, first.port);
}

#[test]
fn random_policy_and_requests_without_a_hash_follow_weights() {
    for balancing in [Balancing::Random, RING_HASH, Balancing::Maglev] {
        let shares = balanced_cluster(balancing, &[(1, 1), (2, 3), (3, 0)]).count_picks(2_000);
        assert!(shares.len() == 2 && (400..600).contains(&shares[&1]), "{balancing:?}: {shares:?}");
    }
}

#[test]
fn higher_choice_count_finds_the_idle_instance_more_often() {
    let idle_picks = |choice_count| {
        let endpoints: Vec<_> = (1..=10).map(|port| (port, 1)).collect();
        let mut setup = balanced_cluster(Balancing::LeastRequest { choice_count }, &endpoints);
        let busy = setup.cluster.primary.instances[1..].iter();
        let _requests: Vec<_> = busy.map(|instance| Attempt::begin(instance, setup.now)).collect();
        setup.count_picks(1_000)[&1]
    };
    assert!((140..260).contains(&idle_picks(2)));
    assert!(idle_picks(40) > 950);
}

#[test]
fn least_request_divides_load_by_weight() {
    let policy = Balancing::LeastRequest { choice_count: 20 };
    let mut setup = balanced_cluster(policy, &[(1, 1), (2, 3)]);
    let open: Vec<_> = (0..200).map(|_| setup.pick()).collect();
    assert!((48..=52).contains(&attempts_on_port(&open, 1)), "{}", attempts_on_port(&open, 1));
}

#[test]
fn hash_policies_follow_weights_and_ignore_endpoint_order() {
    for balancing in [RING_HASH, Balancing::Maglev] {
        let mut setup = balanced_cluster(balancing, &[(1, 1), (2, 3), (3, 0)]);
        let ports = ports_by_key(&mut setup, &[]);
        let light = ports.iter().filter(|port| **port == 1).count();
        assert!((350..650).contains(&light) && !ports.contains(&3), "{balancing:?}: {light}");
        let mut other_sidecar = balanced_cluster(balancing, &[(3, 0), (2, 3), (1, 1)]);
        assert_eq!(ports_by_key(&mut other_sidecar, &[]), ports, "{balancing:?}");
    }
}

#[test]
fn removing_an_instance_moves_few_keys_of_other_instances() {
    for (balancing, limit) in [(RING_HASH, 0), (Balancing::Maglev, 40)] {
        let mut setup = balanced_cluster(balancing, &[(1, 1), (2, 1), (3, 1), (4, 1)]);
        let before = ports_by_key(&mut setup, &[]);
        setup.update(&[(1, 1), (3, 1), (4, 1)]);
        let after = ports_by_key(&mut setup, &[]);
        let moved = before.iter().zip(&after).filter(|(old, new)| **old != 2 && old != new).count();
        assert!(moved <= limit, "{balancing:?} moved {moved} keys");
    }
}

#[test]
fn tried_and_ejected_instances_lead_to_the_same_next_instance() {
    for balancing in [RING_HASH, Balancing::Maglev] {
        let mut setup = balanced_cluster(balancing, &[(1, 1), (2, 1), (3, 1)]);
        setup.set_ejection(Ejection { pause: Duration::from_secs(60), ..Ejection::default() });
        let usual = ports_by_key(&mut setup, &[]);
        let tried = [Arc::clone(&setup.cluster.primary.instances[0])];
        let retried = ports_by_key(&mut setup, &tried);
        assert!(!retried.contains(&1));
        assert!(usual.iter().zip(&retried).all(|(old, new)| *old == 1 || old == new));
        setup.fail_attempt_at_port(1).unwrap();
        assert_eq!(ports_by_key(&mut setup, &[]), retried, "{balancing:?}");
    }
}

#[test]
fn every_policy_skips_ejected_instances_until_none_is_ready() {
    let least_request = Balancing::LeastRequest { choice_count: 3 };
    for balancing in
        [Balancing::Default, Balancing::Random, least_request, RING_HASH, Balancing::Maglev]
    {
        let mut setup = balanced_cluster(balancing, &[(1, 1), (2, 1)]);
        setup.selection.hash = Some(7);
        setup.fail_attempt_at_port(1).unwrap();
        assert_eq!(setup.count_picks(20), BTreeMap::from([(2, 20)]), "{balancing:?}");
        setup.fail_attempt_at_port(2).unwrap();
        assert_eq!(setup.ports_of_all_attempts(), [1, 2], "{balancing:?}");
    }
}
