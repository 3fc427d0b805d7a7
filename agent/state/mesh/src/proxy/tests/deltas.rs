//! Tests of incremental updates and revocations.

use lictor_api::{GoDuration, types::connect::BuiltinCaConfig};
use lictor_core::fsm::CaCommand;

use super::*;

#[test]
fn delta_contains_only_changes() {
    let mut state = state_with_ca();
    register(&mut state, "n1", sidecar_for_service("db", 21001), CheckStatus::Passing);
    let before = compile(&state, &web_proxy());
    let first = diff(None, &before, 3);
    assert!(first.snapshot && first.roots.is_some() && first.upstreams.len() == 1);

    apply(
        &mut state,
        Command::Intention(Box::new(IntentionCommand::Upsert {
            destination: "web".to_owned(),
            source: SourceIntention {
                name: "*".to_owned(),
                action: Some(IntentionAction::Deny),
                ..SourceIntention::default()
            },
        })),
    );
    let denied = compile(&state, &web_proxy());
    let list = vec![Intention { source: "*".to_owned(), allow: false, precedence: 8, http: None }];
    assert_eq!(
        diff(Some(&before), &denied, 4),
        WatchResponse {
            index: 4,
            intentions: Some(Intentions { default_allow: true, list, ..<_>::default() }),
            ..WatchResponse::default()
        }
    );

    let mut without = web_proxy();
    without.proxy.upstreams.clear();
    let delta = diff(Some(&denied), &compile(&state, &without), 5);
    assert_eq!(delta.removed_upstreams, ["db:127.0.0.1:5000"]);
    assert!(delta.upstreams.is_empty() && delta.proxy.is_none() && !delta.snapshot);
}

#[test]
fn terminated_pod_is_revoked_until_it_registers_again() {
    let uid = "0d1b2ad7-8e6e-4a3c-9a59-0f0c0f3b2a11";
    let pod = NodeService {
        id: "client-pod".into(),
        service: "Client".into(),
        meta: [(META_POD_UID.to_owned(), uid.to_owned())].into(),
        ..NodeService::default()
    };
    let end = || {
        let ended = vec![EndedPod { service: "Client".to_owned(), uid: uid.to_owned() }];
        Command::Claim(ClaimCommand::Update(ClaimChanges { ended, ..ClaimChanges::default() }))
    };
    let mut state = state_with_ca();
    let closed = CompileOptions { default_allow: false, ..TEST_OPTIONS };
    let seen = |state: &State| {
        let topics = &mut WatchSet::default();
        let compiled = compile_messages(state, topics, Subject::Service("db"), closed).unwrap();
        (compiled, topics.iter().any(|topic| *topic == Topic::Revoked))
    };
    register(&mut state, "n1", pod.clone(), CheckStatus::Passing);
    apply(&mut state, end());
    assert!(seen(&state).0.revoked.is_empty(), "no intention allows the pod");

    let source = SourceIntention {
        name: "client".to_owned(),
        action: Some(IntentionAction::Allow),
        ..SourceIntention::default()
    };
    let allow = IntentionCommand::Upsert { destination: "db".to_owned(), source };
    apply(&mut state, Command::Intention(Box::new(allow)));
    let (gone, follows_all) = seen(&state);
    assert!(!follows_all, "must watch only the revocations of allowed clients");
    let key = 0x0d1b_2ad7_8e6e_4a3c;
    let change = |revoked: &[u64], reinstated: &[u64]| {
        let (revoked, reinstated) = (revoked.to_vec(), reinstated.to_vec());
        vec![Revocation { service: "client".to_owned(), revoked, reinstated }]
    };
    assert_eq!(diff(None, &gone, 1).revocations, change(&[key], &[]));

    // Simulate a pod that was wrongly reported as terminated: registering it again must cancel the
    // revocation.
    register(&mut state, "n1", pod, CheckStatus::Passing);
    let (back, _) = seen(&state);
    assert_eq!(diff(Some(&gone), &back, 2).revocations, change(&[], &[key]));

    apply(&mut state, end());
    let hour = 3600;
    // Shortening the leaf TTL must not shorten the revocation, because existing certificates keep
    // their 72-hour lifetime.
    let config = BuiltinCaConfig {
        leaf_cert_ttl: GoDuration::from_secs(hour),
        ..BuiltinCaConfig::default()
    };
    apply(&mut state, Command::Ca(Box::new(CaCommand::Configure { config })));
    for (now, is_kept) in [(hour, true), (72 * hour, true), (73 * hour, false)] {
        apply(&mut state, Command::Ca(Box::new(CaCommand::Prune { now })));
        let read = State::from_snapshot(&state.to_snapshot().unwrap()).unwrap();
        assert_eq!(!seen(&read).0.revoked.is_empty(), is_kept, "{now}");
    }
}
