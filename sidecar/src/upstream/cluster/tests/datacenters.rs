use super::*;

fn remote_target() -> Arc<ServiceSubset> {
    whole_service("web", Some("dc2".into()))
}

#[test]
fn instance_keeps_its_datacenter_and_pools_apart_from_a_local_one_at_the_same_address() {
    let mut setup = TestCluster::new(&[(1, 1)]);
    let id = SpiffeId::service("td.consul", "dc2", "web");
    setup.change_target(|target| {
        target.backup_endpoints = vec![Endpoint::new("127.0.0.1".to_owned(), 1, id)];
        target.backup_target = Some(remote_target());
    });
    let instances: Vec<_> = setup.cluster.instances().cloned().collect();
    assert!(!Arc::ptr_eq(
        &instances[0].pools.current().streams,
        &instances[1].pools.current().streams
    ));
    assert_eq!(setup.cluster.peer(Some(&instances[0])).datacenter, None);
    assert_eq!(setup.cluster.peer(Some(&instances[1])), remote_target());

    setup.change_target(|target| {
        target.backup_endpoints.clear();
        target.backup_target = None;
    });
    assert_eq!(setup.cluster.peer(Some(&instances[1])), remote_target());
}

#[test]
fn calls_wait_for_a_pending_target_only_briefly_and_only_without_instances() {
    let mut setup = TestCluster::new(&[]);
    let wait_left = |setup: &TestCluster| setup.cluster.pending_wait_left(setup.now);
    assert_eq!(wait_left(&setup), Duration::ZERO);
    setup.change_target(|target| target.pending_targets = vec![remote_target()]);
    assert_eq!(wait_left(&setup), MAX_PENDING_WAIT);
    setup.advance_clock(MAX_PENDING_WAIT / 2);
    setup.update(&[(1, 1)]);
    assert_eq!(wait_left(&setup), Duration::ZERO);
    setup.update(&[]);
    assert_eq!(wait_left(&setup), MAX_PENDING_WAIT / 2, "an update does not extend the wait");
    setup.advance_clock(MAX_PENDING_WAIT);
    assert_eq!(wait_left(&setup), Duration::ZERO);
}

#[test]
fn failover_target_waits_briefly_for_a_preferred_pending_target() {
    let mut setup = TestCluster::new(&[(1, 1)]);
    setup.change_target(|target| {
        (target.pending_targets, target.preferred_pending_targets) = (vec![remote_target()], 1);
    });
    assert_eq!(setup.cluster.pending_wait_left(setup.now), MAX_PENDING_WAIT);
    assert_eq!(setup.cluster.pending_wait_left(setup.now + MAX_PENDING_WAIT), Duration::ZERO);
}
