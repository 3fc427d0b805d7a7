//! Tests for proxies in namespaces with qualified names.

use IntentionAction::{Allow, Deny};
use lictor_api::{contract::NEW_NAMES_SOURCE_DESCRIPTION, namespace::Pattern, types::claim::Claim};
use proptest::prelude::*;

use super::{
    transparent::{
        apply_command_and_list_changed_topics, compile_with_topics, intention_command,
        state_with_services, upsert_entry_command,
    },
    *,
};

const DEFAULT_DENY: CompileOptions<'_> = CompileOptions { default_allow: false, ..TEST_OPTIONS };

pub(super) fn claim(state: &mut State, service: &str, namespace: &str) {
    let (service, namespace) = (service.to_owned(), namespace.to_owned());
    apply(
        state,
        Command::Claim(ClaimCommand::Set(Claim { service, namespace, ..Claim::default() })),
    );
}

fn transparent_proxy(service: &str) -> NodeService {
    let mut proxy = sidecar_for_service(service, 20000);
    proxy.proxy.mode = "transparent".to_owned();
    proxy
}

fn upstream_request(service: &str) -> [UpstreamRequest; 1] {
    [UpstreamRequest { service: service.to_owned(), bind_port: 5000, ..<_>::default() }]
}

#[test]
fn upstream_name_never_falls_back_to_another_namespace() {
    let mut state = state_with_services(&["db", "db.prod", "cart", "db.bank", "db.vms"]);
    for (service, owner) in
        [("*.prod", "prod"), ("*.test", "test"), ("cart", "shop"), ("db.bank", "evil")]
    {
        claim(&mut state, service, owner);
    }
    for (caller, written, expected) in [
        ("web.prod", "db", Some("db.prod")),
        ("web.test", "db", None),
        ("web.test", "db.svc.prod.ns", Some("db.prod")),
        ("web.test", "db.prod", Some("db.prod")),
        ("web.test", "db.svc.default.ns", Some("db")),
        ("web.test", "cart.svc.shop.ns", Some("cart")),
        ("web.test", "cart.shop", Some("cart")),
        ("web.test", "db.vms", Some("db.vms")),
        ("web.test", "db.svc.shop.ns", None),
        ("web.test", "db.svc.bank.ns", None),
        ("web", "db.svc.vms.ns", Some("db.vms")),
        ("web.v1", "db", Some("db")),
    ] {
        let options = CompileOptions { upstreams: &upstream_request(written), ..TEST_OPTIONS };
        let (messages, _) = compile_with_topics(&state, &sidecar_for_service(caller, 1), options);
        let upstream = &diff(None, &messages, 0).upstreams[0];
        assert_eq!(upstream.service, written, "the sidecar finds its listener by this name");
        let reached = upstream.endpoints.first().map(|endpoint| endpoint.node.as_str());
        assert_eq!(reached, expected, "{caller} {written}");
        if let Some(name) = expected.filter(|name| *name != written) {
            assert_eq!(upstream.resolved_service, name);
        }
    }
}

#[test]
fn namespace_cannot_replace_the_mesh_wide_authorization_service() {
    let mut state = state_with_services(&[]);
    claim(&mut state, "*.prod", "prod");
    let config = json!({"GrpcService": {"Target": {"Service": {"Name": "authz"}}}});
    let extension =
        json!({"Name": "builtin/ext-authz", "Required": true, "Arguments": {"Config": config}});
    let entry = json!({"Kind": "proxy-defaults", "Name": "global", "EnvoyExtensions": [extension]});
    apply(&mut state, upsert_entry_command(entry));
    for (written, address) in [("authz", ""), ("authz.svc.default.ns", "127.0.0.1:5000")] {
        let options = CompileOptions { upstreams: &upstream_request(written), ..TEST_OPTIONS };
        let (messages, _) =
            compile_with_topics(&state, &sidecar_for_service("web.prod", 1), options);
        let proxy = diff(None, &messages, 0).proxy.unwrap();
        assert_eq!(proxy.external_authorization[0].address, address, "{written}");
    }
}

#[test]
fn deny_of_a_plain_namespace_covers_a_name_as_soon_as_it_is_claimed() {
    for (denied, description, (service, namespace), is_allowed) in [
        ("*.shop", NEW_NAMES_SOURCE_DESCRIPTION, ("web", "shop"), false),
        ("*.shop", NEW_NAMES_SOURCE_DESCRIPTION, ("web", "bank"), true),
        ("*.shop", NEW_NAMES_SOURCE_DESCRIPTION, ("listed", "shop"), true),
        ("web.shop", NEW_NAMES_SOURCE_DESCRIPTION, ("web", "shop"), false),
        ("web.shop", NEW_NAMES_SOURCE_DESCRIPTION, ("web-shop", "shop"), false),
        ("web.shop", NEW_NAMES_SOURCE_DESCRIPTION, ("cart", "shop"), true),
        ("web.shop", "", ("web", "shop"), true),
    ] {
        let mut state = state_with_services(&[]);
        let sources = json!([{"Name": denied, "Action": "deny", "Description": description},
            {"Name": "listed", "Action": "allow"}, {"Name": "*", "Action": "allow"}]);
        let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": sources});
        apply(&mut state, upsert_entry_command(entry));
        let (_, topics) = compile_with_topics(&state, &sidecar_for_service("db", 1), DEFAULT_DENY);
        let claim =
            Claim { service: service.into(), namespace: namespace.into(), ..<_>::default() };
        let command = Command::Claim(ClaimCommand::Set(claim));
        let touched = apply_command_and_list_changed_topics(&mut state, command);
        let is_recompiled = topics.iter().any(|topic| touched.contains(topic));
        assert_eq!(is_recompiled, !description.is_empty(), "{denied}");
        let policy = Policy::compile(&state, &mut WatchSet::default(), "dc1", "db", false);
        let matching = policy.rules.iter().filter(|it| Pattern::parse(&it.source).matches(service));
        let deciding = matching.max_by_key(|rule| rule.precedence).unwrap();
        assert_eq!(deciding.allow, is_allowed, "{denied} {namespace}/{service}");
        let checked = crate::intention::decide(&state, service, "db", false);
        assert_eq!(checked.allow, is_allowed, "{denied} {namespace}/{service}");
    }
}

#[test]
fn namespace_source_gets_the_revocations_of_its_namespace_only() {
    let mut state = state_with_services(&[]);
    apply(&mut state, intention_command("*.prod", "db", Allow));
    let db = sidecar_for_service("db", 1);
    for (service, is_sent) in [("web.test", false), ("web.prod", true)] {
        let (before, topics) = compile_with_topics(&state, &db, DEFAULT_DENY);
        let uid = "0d1b2ad7-8e6e-4a3c-9a59-0f0c0f3b2a11".to_owned();
        let ended = vec![EndedPod { service: service.to_owned(), uid }];
        let command =
            Command::Claim(ClaimCommand::Update(ClaimChanges { ended, ..<_>::default() }));
        let touched = apply_command_and_list_changed_topics(&mut state, command);
        assert_eq!(topics.iter().any(|topic| touched.contains(topic)), is_sent, "{service}");
        let (now, _) = compile_with_topics(&state, &db, DEFAULT_DENY);
        assert_eq!(diff(Some(&before), &now, 0).revocations.len(), usize::from(is_sent));
    }
}

#[test]
fn sidecar_among_200_namespaces_hears_only_of_its_own() {
    let names = (0..200).flat_map(|team| (0..5).map(move |number| format!("s{number}.team{team}")));
    let names: Vec<String> = names.collect();
    let mut state = state_with_services(&names.iter().map(String::as_str).collect::<Vec<_>>());
    for team in 0..200 {
        let all = format!("*.team{team}");
        claim(&mut state, &all, &all[2..]);
        apply(&mut state, intention_command(&all, &all, Allow));
        apply(&mut state, intention_command("*", &all, Deny));
    }
    let proxy = transparent_proxy("s0.team7");
    let (before, topics) = compile_with_topics(&state, &proxy, DEFAULT_DENY);
    let upstreams = diff(None, &before, 0).upstreams;
    let services: Vec<&str> = upstreams.iter().map(|it| it.service.as_str()).collect();
    assert_eq!(services, ["s0.team7", "s1.team7", "s2.team7", "s3.team7", "s4.team7"]);
    for (team, is_own) in [("team70", false), ("team7", true)] {
        let (new, old) = (format!("new.{team}"), format!("s1.{team}"));
        for command in [
            register_command(&new, sidecar_for_service(&new, 1), CheckStatus::Passing),
            register_command(&old, sidecar_for_service(&old, 21000), CheckStatus::Critical),
            intention_command(&format!("*.{team}"), &old, Deny),
            upsert_entry_command(
                json!({"Kind": "service-resolver", "Name": new, "ConnectTimeout": "9s"}),
            ),
        ] {
            let touched = apply_command_and_list_changed_topics(&mut state, command);
            assert_eq!(topics.iter().any(|topic| touched.contains(topic)), is_own, "{touched:?}");
        }
        let (now, _) = compile_with_topics(&state, &proxy, DEFAULT_DENY);
        assert_eq!(diff(Some(&before), &now, 0) != WatchResponse::default(), is_own);
    }
}

fn generated_command() -> impl Strategy<Value = Command> {
    let (service, pattern) = ("(a|b)(\\.x|\\.y)?", "(a|\\*)(\\.x|\\.y)?|\\*\\.default");
    prop_oneof![
        service.prop_map(|it| register_command(
            &it,
            sidecar_for_service(&it, 1),
            CheckStatus::Passing
        )),
        service.prop_map(|it| Command::Deregister(wire::from_value(json!({"Node": it})).unwrap())),
        (service, service)
            .prop_map(|(name, to)| upsert_entry_command(json!({"Kind": "service-resolver",
            "Name": name, "Failover": {"*": {"Service": to}}}))),
        (pattern, pattern, any::<bool>()).prop_map(|(from, to, allows)| intention_command(
            &from,
            &to,
            if allows { Allow } else { Deny }
        )),
        (pattern, pattern).prop_map(|(source, destination)| {
            Command::Intention(Box::new(IntentionCommand::Delete { destination, source }))
        }),
    ]
}

proptest! {
    #[test]
    fn every_change_wakes_the_stream_and_deltas_add_up(
        commands in proptest::collection::vec(generated_command(), 0..30),
        default_allow in any::<bool>(),
        supports_namespace_wildcards in any::<bool>(),
    ) {
        let options = CompileOptions { default_allow, supports_namespace_wildcards, ..TEST_OPTIONS };
        let (proxy, mut state) = (transparent_proxy("a.x"), state_with_services(&[]));
        let (mut before, mut topics) = compile_with_topics(&state, &proxy, options);
        let mut known = BTreeMap::new();
        for command in commands {
            let touched = apply_command_and_list_changed_topics(&mut state, command);
            let (now, watched) = compile_with_topics(&state, &proxy, options);
            let delta = diff(Some(&before), &now, 0);
            let is_woken = topics.iter().any(|topic| touched.contains(topic));
            prop_assert!(is_woken || delta == WatchResponse::default(), "{:?}", delta);
            known.retain(|id, _| !delta.removed_upstreams.contains(id));
            known.extend(delta.upstreams.into_iter().map(|it| (it.id.clone(), it)));
            let all = diff(None, &now, 0).upstreams.into_iter().map(|it| (it.id.clone(), it));
            prop_assert_eq!(&known, &all.collect::<BTreeMap<_, _>>());
            for service in state.catalog.mesh(None).services().map(|it| it.as_str()) {
                let is_allowed = crate::intention::permits(&state.config_entries, "a.x", service, default_allow);
                prop_assert!(!is_allowed || known.contains_key(&format!("{service}:virtual")), "{}", service);
            }
            (before, topics) = (now, watched);
        }
    }
}

/// Rewording the description would disable the denials in stored entries.
#[test]
fn description_of_new_name_denials_never_changes() {
    assert_eq!(NEW_NAMES_SOURCE_DESCRIPTION, "Added by the operator to cover new service names");
}
