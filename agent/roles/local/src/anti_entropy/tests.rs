//! Tests of which catalog writes anti-entropy plans.

use lictor_api::types::{
    agent::{CheckDefinition, ConnectDefinition, ServiceDefinition},
    health::CheckStatus,
};
use lictor_core::{
    fsm,
    state::{State, watch::ChangedTopics},
};

use super::*;
use crate::{CheckPolicy, Source};

const OUTPUT_SYNC_DELAY: Duration = Duration::from_secs(300);
const CHECK_POLICY: CheckPolicy = CheckPolicy {
    local_scripts: false,
    remote_scripts: false,
    max_output_bytes: 4096,
    is_ipv6_node: false,
};

struct Fixture {
    local: LocalRegistrations,
    node: Node,
    state: State,
    now: Instant,
}

impl Fixture {
    fn new() -> Self {
        let node = Node {
            name: "n1".into(),
            address: "127.0.0.1".to_owned(),
            datacenter: "dc1".to_owned(),
            ..Node::default()
        };
        let local = LocalRegistrations::new(node.name.clone());
        Self { local, node, state: State::default(), now: Instant::now() }
    }

    fn register(&mut self, definition: ServiceDefinition) {
        let planned = self
            .local
            .plan_service(definition, Source::File, CHECK_POLICY, &(21000..=21255))
            .unwrap();
        self.local.upsert(&planned, Source::File, self.now);
    }

    fn plan(&self, scope: &SyncScope) -> Vec<SyncStep> {
        let mut written = RecentWrites::default();
        let known = written.overlay(&self.state.catalog, self.now);
        plan(&self.local, &self.node, known, scope, self.now)
    }

    fn apply(&mut self, command: Command) {
        let index = self.state.index + 1;
        fsm::apply(&mut self.state, index, command, &mut ChangedTopics::default());
    }

    /// Runs one sync and returns a short description of each catalog write.
    fn sync(&mut self, scope: SyncScope) -> Vec<String> {
        let steps = self.plan(&scope);
        let snapshot = self.local.clone();
        for step in &steps {
            self.apply(step.command(&self.node));
        }
        self.local.forget_synced_removals(&snapshot);
        steps
            .iter()
            .map(|step| match step {
                SyncStep::Node => "node".to_owned(),
                SyncStep::Service(service, checks) => format!("{}+{}", service.id, checks.len()),
                SyncStep::Check(check) => format!("{}={}", check.check_id, check.status),
                SyncStep::DeregisterService(id) => format!("-{id}"),
                SyncStep::DeregisterCheck(id) => format!("-check {id}"),
            })
            .collect()
    }

    /// Returns a `SyncScope` that treats the current state as synced, so only later changes are
    /// compared.
    fn last_synced(&self, is_node_visible: bool) -> SyncScope {
        let (table, node) = (self.local.clone(), Arc::new(self.node.clone()));
        SyncScope::Since(Box::new(LastSynced { table, node, is_node_visible }))
    }

    fn report(&mut self, id: &str, status: CheckStatus, output: &str) {
        let generation = self.local.check(id).unwrap().generation;
        self.local.set_status(&id.into(), generation, status, output, self.now, OUTPUT_SYNC_DELAY);
    }
}

fn web() -> ServiceDefinition {
    let check = CheckDefinition { ttl: OUTPUT_SYNC_DELAY.into(), ..CheckDefinition::default() };
    ServiceDefinition { name: "web".into(), check: Some(check), ..ServiceDefinition::default() }
}

#[test]
fn registers_instance_and_checks_in_one_step() {
    let mut fixture = Fixture::new();
    fixture.register(web());
    assert_eq!(fixture.sync(SyncScope::Own), ["node", "web+1"]);
    assert!(fixture.sync(SyncScope::Everything).is_empty(), "already in sync");
    let check = fixture.state.catalog.check("n1", "service:web").unwrap();
    assert_eq!((check.status, &*check.service_name), (CheckStatus::Critical, "web"));
}

#[test]
fn sends_tags_once_and_catalog_copies_them_to_checks() {
    let mut fixture = Fixture::new();
    fixture.register(ServiceDefinition { tags: vec!["t".to_owned()], ..web() });
    let steps = fixture.plan(&SyncScope::Own);
    let [SyncStep::Node, SyncStep::Service(service, checks)] = &steps[..] else {
        panic!("{steps:?}")
    };
    assert_eq!((&service.tags[..], &checks[0].service_tags[..]), (&["t".to_owned()][..], &[][..]));
    fixture.sync(SyncScope::Own);
    assert_eq!(fixture.state.catalog.check("n1", "service:web").unwrap().service_tags, ["t"]);
    assert!(fixture.sync(SyncScope::Everything).is_empty());
}

#[test]
fn syncs_status_immediately_and_defers_output() {
    let mut fixture = Fixture::new();
    fixture.register(web());
    fixture.sync(SyncScope::Own);
    fixture.report("service:web", CheckStatus::Critical, "the first output");
    assert_eq!(fixture.sync(SyncScope::Own), ["service:web=critical"]);
    fixture.report("service:web", CheckStatus::Passing, "up");
    assert_eq!(fixture.sync(SyncScope::Own), ["service:web=passing"]);
    fixture.report("service:web", CheckStatus::Passing, "still up");
    assert!(fixture.sync(SyncScope::Everything).is_empty());
    fixture.now += OUTPUT_SYNC_DELAY;
    assert_eq!(fixture.sync(SyncScope::Own), ["service:web=passing"]);
    assert_eq!(fixture.state.catalog.check("n1", "service:web").unwrap().output, "still up");
}

#[test]
fn status_change_syncs_deferred_output() {
    let mut fixture = Fixture::new();
    fixture.register(web());
    fixture.report("service:web", CheckStatus::Passing, "up");
    fixture.sync(SyncScope::Own);
    fixture.report("service:web", CheckStatus::Passing, "still up");
    fixture.report("service:web", CheckStatus::Warning, "slow");
    assert_eq!(fixture.sync(SyncScope::Own), ["service:web=warning"]);
    assert_eq!(fixture.state.catalog.check("n1", "service:web").unwrap().output, "slow");
}

#[test]
fn deregisters_removed_service_with_its_checks() {
    let mut fixture = Fixture::new();
    fixture.register(web());
    fixture.sync(SyncScope::Own);
    fixture.local.remove_check(&"service:web".into());
    assert_eq!(fixture.sync(SyncScope::Own), ["-check service:web"]);
    fixture.register(web());
    fixture.sync(SyncScope::Own);
    fixture.local.remove_service(&"web".into());
    assert_eq!(fixture.sync(SyncScope::Own), ["-web"]);
    assert!(fixture.state.catalog.check("n1", "service:web").is_none());
    assert!(fixture.sync(SyncScope::Everything).is_empty());
}

#[test]
fn full_sync_removes_foreign_entries_except_leader_managed() {
    let mut fixture = Fixture::new();
    fixture.sync(SyncScope::Own);
    for id in ["consul", "foreign"] {
        let service = NodeService { id: id.into(), service: id.into(), ..NodeService::default() };
        let check_id = if id == "consul" { SERF_CHECK_ID } else { "foreign-check" };
        let check = HealthCheck {
            node: "n1".into(),
            check_id: check_id.into(),
            name: check_id.to_owned(),
            ..HealthCheck::default()
        };
        fixture.apply(Command::Register(Box::new(RegisterRequest {
            node: "n1".into(),
            skip_node_update: true,
            service: Some(service),
            check: Some(check),
            ..RegisterRequest::default()
        })));
    }
    assert!(fixture.sync(SyncScope::Own).is_empty(), "only a full sync removes foreign entries");
    assert_eq!(fixture.sync(SyncScope::Everything), ["-foreign", "-check foreign-check"]);
    assert!(fixture.state.catalog.service("n1", "consul").is_some());
    assert!(fixture.state.catalog.check("n1", SERF_CHECK_ID).is_some());
}

#[test]
fn tag_override_keeps_catalog_tags() {
    for (allowed, tags, steps) in
        [(true, vec!["theirs".to_owned()], vec![]), (false, vec![], vec!["web+0"])]
    {
        let mut fixture = Fixture::new();
        fixture.register(ServiceDefinition { enable_tag_override: allowed, ..web() });
        fixture.sync(SyncScope::Own);
        let mut service = (**fixture.state.catalog.service("n1", "web").unwrap()).clone();
        service.tags = vec!["theirs".to_owned()];
        fixture.apply(Command::Register(Box::new(RegisterRequest {
            node: "n1".into(),
            skip_node_update: true,
            service: Some(service),
            ..RegisterRequest::default()
        })));
        assert_eq!(fixture.sync(SyncScope::Own), steps);
        assert_eq!(fixture.state.catalog.service("n1", "web").unwrap().tags, tags);
    }
}

#[test]
fn assigned_virtual_ip_does_not_trigger_sync() {
    let mut fixture = Fixture::new();
    fixture.state.cluster.feature_level = fsm::FEATURE_LEVEL;
    let native = |native| Some(ConnectDefinition { native, ..ConnectDefinition::default() });
    fixture.register(ServiceDefinition { connect: native(true), ..web() });
    assert_eq!(fixture.sync(SyncScope::Own), ["node", "web+1"]);
    let tagged = |fixture: &Fixture| {
        let service = fixture.state.catalog.service("n1", "web").unwrap();
        service.tagged_addresses.contains_key(VIRTUAL_ADDRESS)
    };
    assert!(tagged(&fixture));
    assert!(fixture.sync(SyncScope::Everything).is_empty());
    fixture.register(ServiceDefinition { connect: native(false), ..web() });
    assert_eq!(fixture.sync(SyncScope::Own), ["web+0"]);
    assert!(!tagged(&fixture), "the service is no longer in the mesh");
}

#[test]
fn reverts_external_node_changes() {
    let mut fixture = Fixture::new();
    fixture.sync(SyncScope::Own);
    fixture.apply(Command::Register(Box::new(RegisterRequest {
        node: "n1".into(),
        address: "203.0.113.9".to_owned(),
        ..RegisterRequest::default()
    })));
    assert_eq!(fixture.sync(SyncScope::Own), ["node"]);
    assert_eq!(fixture.state.catalog.node("n1").unwrap().address, "127.0.0.1");
}

#[test]
fn deregisters_service_missing_from_stale_view() {
    let mut fixture = Fixture::new();
    fixture.register(web());
    let behind = fixture.state.clone();
    fixture.sync(SyncScope::Own);
    fixture.local.remove_service(&"web".into());
    let mut written = RecentWrites::default();
    let known = written.overlay(&behind.catalog, fixture.now);
    let steps = plan(&fixture.local, &fixture.node, known, &SyncScope::Own, fixture.now);
    assert!(steps.contains(&SyncStep::DeregisterService("web".into())), "{steps:?}");
    assert_eq!(steps.len(), 2, "checks need no separate step: {steps:?}");
}

#[test]
fn recent_writes_override_lagging_store() {
    let mut fixture = Fixture::new();
    fixture.register(web());
    fixture.sync(SyncScope::Own);
    let mut written = RecentWrites::default();
    let mut steps = |fixture: &Fixture, step: Option<SyncStep>| {
        step.into_iter().for_each(|step| written.add(step, &fixture.node, fixture.now));
        let known = written.overlay(&fixture.state.catalog, fixture.now);
        plan(&fixture.local, &fixture.node, known, &SyncScope::Own, fixture.now)
    };
    assert!(steps(&fixture, None).is_empty());
    let all = steps(&fixture, Some(SyncStep::DeregisterService("web".into())));
    let [SyncStep::Service(service, checks)] = &all[..] else { panic!("{all:?}") };
    assert_eq!((&*service.id, checks.len()), ("web", 1), "the check was removed too");
    assert!(steps(&fixture, Some(all[0].clone())).is_empty());
    let check = steps(&fixture, Some(SyncStep::DeregisterCheck("service:web".into())));
    assert!(matches!(&check[..], [SyncStep::Check(_)]), "{check:?}");
    fixture.now += Duration::from_secs(3);
    assert!(steps(&fixture, None).is_empty(), "recent writes have expired");
}

#[test]
fn incremental_sync_skips_unchanged_entries_unless_node_removed() {
    let mut fixture = Fixture::new();
    fixture.register(web());
    fixture.register(ServiceDefinition { name: "db".into(), ..ServiceDefinition::default() });
    fixture.sync(SyncScope::Own);
    let last_synced = fixture.last_synced(true);
    fixture.apply(SyncStep::DeregisterService("db".into()).command(&fixture.node));
    fixture.report("service:web", CheckStatus::Passing, "up");
    assert_eq!(fixture.sync(last_synced), ["service:web=passing"]);
    assert_eq!(fixture.sync(SyncScope::Own), ["db+0"], "restores the removed service");
    let node = DeregisterRequest { node: "n1".into(), ..DeregisterRequest::default() };
    fixture.apply(Command::Deregister(node));
    let last_synced = fixture.last_synced(true);
    assert_eq!(fixture.sync(last_synced), ["node", "db+0", "web+1"]);
}

#[test]
fn syncs_change_back_to_value_that_stale_catalog_still_shows() {
    let mut fixture = Fixture::new();
    fixture.register(web());
    fixture.sync(SyncScope::Own);
    let behind = fixture.state.clone();
    fixture.register(ServiceDefinition { port: 80, ..web() });
    fixture.report("service:web", CheckStatus::Passing, "");
    assert_eq!(fixture.sync(SyncScope::Own), ["web+1"]);
    let last_synced = fixture.last_synced(true);
    fixture.register(web());
    fixture.report("service:web", CheckStatus::Critical, "");
    fixture.state = behind;
    assert_eq!(fixture.sync(last_synced), ["web+1"]);
}

#[test]
fn writes_postponed_check_output_without_other_changes() {
    let mut fixture = Fixture::new();
    fixture.register(web());
    fixture.report("service:web", CheckStatus::Passing, "up");
    fixture.sync(SyncScope::Own);
    fixture.report("service:web", CheckStatus::Passing, "still up");
    let last_synced = fixture.last_synced(true);
    assert!(fixture.sync(last_synced.clone()).is_empty());
    let due = fixture.local.next_output(fixture.now).unwrap();
    assert_eq!(due, fixture.now + OUTPUT_SYNC_DELAY);
    fixture.now = due;
    assert_eq!(fixture.sync(last_synced), ["service:web=passing"]);
    fixture.local.mark_outputs_synced(&["service:web".into()]);
    assert_eq!(fixture.local.checks_with_output_due(due).count(), 0);
}

#[test]
fn incremental_sync_does_not_resend_rejected_entries() {
    let mut fixture = Fixture::new();
    fixture.register(web());
    fixture.register(ServiceDefinition { name: "db".into(), ..ServiceDefinition::default() });
    let refused = fixture.last_synced(false);
    assert!(fixture.plan(&refused).is_empty());
    fixture.report("service:web", CheckStatus::Passing, "up");
    let steps = fixture.plan(&refused);
    let [SyncStep::Service(service, checks)] = &steps[..] else { panic!("{steps:?}") };
    assert_eq!((&*service.id, checks.len()), ("web", 1));
    assert_eq!(fixture.plan(&SyncScope::Own).len(), 3);
}

#[test]
fn many_new_checks_of_a_known_service_are_registered_together() {
    let web = |checks: usize| {
        let checks = vec![serde_json::json!({"TTL": "1h"}); checks];
        serde_json::from_value(serde_json::json!({"Name": "web", "Checks": checks})).unwrap()
    };
    let mut fixture = Fixture::new();
    fixture.register(web(0));
    assert_eq!(fixture.sync(SyncScope::Own), ["node", "web+0"]);
    fixture.register(web(2));
    assert_eq!(fixture.sync(SyncScope::Own), ["service:web:1=critical", "service:web:2=critical"]);
    fixture.register(web(1002));
    assert_eq!(fixture.sync(SyncScope::Own), ["web+1000"]);
    assert!(fixture.sync(SyncScope::Own).is_empty());
}
