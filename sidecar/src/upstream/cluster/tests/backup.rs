use super::*;

fn cluster_with_backup(primary: &[(u16, u32)], backup: &[(u16, u32)]) -> TestCluster {
    let mut setup = TestCluster::new(primary);
    setup.change_target(|target| target.backup_endpoints = weighted_endpoints(backup));
    setup
}

#[test]
fn backup_is_used_only_after_every_primary_instance() {
    let mut setup = cluster_with_backup(&[(1, 1), (2, 1)], &[(2, 1), (3, 1)]);
    assert_eq!(setup.count_picks(50).into_keys().collect::<Vec<_>>(), [1, 2]);
    let ports = setup.ports_of_all_attempts();
    assert_eq!(ports[2..], [3], "{ports:?}");
}

#[test]
fn backup_has_its_own_attempt_limit() {
    let endpoints: Vec<_> = (1..=16).map(|port| (port, 1)).collect();
    let ports = cluster_with_backup(&endpoints[..8], &endpoints[8..]).ports_of_all_attempts();
    let is_backup: Vec<bool> = ports.iter().map(|port| *port > 8).collect();
    assert_eq!(is_backup, [[false; MAX_ATTEMPTS], [true; MAX_ATTEMPTS]].concat());
}

#[test]
fn cluster_with_only_backup_instances_is_not_vacant() {
    let mut setup = cluster_with_backup(&[(1, 1)], &[(2, 1)]);
    setup.update(&[]);
    assert_eq!((setup.cluster.vacant_since, setup.pick().instance.port), (None, 2));
}

#[test]
fn instance_keeps_its_state_when_it_changes_group() {
    let mut setup = cluster_with_backup(&[(1, 1)], &[(2, 1)]);
    let before: Vec<_> = setup.cluster.instances().cloned().collect();
    setup.change_target(|target| {
        std::mem::swap(&mut target.endpoints, &mut target.backup_endpoints);
    });
    assert!(setup.cluster.backup.contains(&before[0]));
    assert!(setup.cluster.primary.contains(&before[1]));
}

#[test]
fn slow_attempt_may_reach_another_locality_but_no_failover_target() {
    for (backup_target, expected) in [(None, Some(2)), (Some("standby"), None)] {
        let mut setup = cluster_with_backup(&[(1, 1)], &[(2, 1)]);
        setup.change_target(|target| {
            target.active_target = Some(whole_service("web", None));
            target.backup_target = backup_target.map(|service| whole_service(service, None));
        });
        let TestCluster { cluster, selection, now, rng } = &mut setup;
        let tried = &cluster.primary.instances;
        let parallel = cluster.pick(tried, *selection, Scope::ActiveTarget, *now, rng);
        assert_eq!(parallel.map(|attempt| attempt.instance.port), expected);
    }
}

#[test]
fn silent_instance_ranks_last_until_a_probe_gets_a_response() {
    let mut setup = cluster_with_backup(&[(1, 1), (2, 1)], &[(3, 1)]);
    let silent = Arc::clone(&setup.cluster.primary.instances[0]);
    setup.fail_attempt_at_port(1);
    assert_eq!(setup.ports_of_all_attempts(), [2, 1, 3], "a refusal is cheap");
    silent.health().record_timeout();
    setup.advance_clock(10 * MAX_EJECTION_TIME);
    assert_eq!(setup.ports_of_all_attempts(), [2, 3, 1]);
    silent.health().record_probe_response();
    assert_eq!(setup.ports_of_all_attempts()[2], 3);
}
