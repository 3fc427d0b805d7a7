//! Revocations outlast restores, and reach other datacenters in any order.

use lictor_api::{
    holder::HolderId,
    types::{acl::Token, revocation::Cause},
};

use super::*;
use crate::{
    fsm::{AclCommand, HolderCommand},
    state::{
        acl::StoredToken,
        holder::{Holder, HolderKind},
    },
};

const DAY: u64 = 24 * 3600;

fn datacenter(leaf_days: u64) -> TestServer {
    let mut server = TestServer::default();
    server.state.cluster.feature_level = FEATURE_LEVEL;
    Arc::make_mut(server.state.ca.get_or_insert_default()).longest_leaf_life = leaf_days * DAY;
    server
}

fn copy(from: &TestServer, to: &mut TestServer) {
    to.apply(
        HolderCommand::Merge(
            from.state.holders.rows().values().map(|it| it.holder.clone()).collect(),
        )
        .into(),
    );
}

fn prune(server: &mut TestServer, day: u64) {
    server.apply(Command::Ca(Box::new(CaCommand::Prune { now: day * DAY })));
}

#[test]
fn deleted_token_stays_revoked_while_it_or_a_certificate_exists() {
    let (mut primary, mut secondary) = (datacenter(3), datacenter(3));
    let token = StoredToken {
        token: Token { accessor_id: "a".into(), ..<_>::default() },
        secret_hash: [7; 32],
        expires: None,
    };
    primary.apply(Command::Acl(AclCommand::SetToken {
        token: Box::new(token.clone()),
        replaces: false,
    }));
    let saved = primary.state.to_snapshot().unwrap();
    let record =
        Command::from(HolderCommand::Record(Holder::of_token(&token, 5 * DAY).for_service("Web")));
    assert_eq!(secondary.apply(record.clone()), Response::Applied(true));
    primary.apply(AclCommand::DeleteTokens(vec!["a".into()]).with_revocation(
        &primary.state,
        Cause::Deleted,
        1,
    ));
    assert!(primary.state.holders.revoked().by_service.is_empty());
    copy(&secondary, &mut primary);
    copy(&primary, &mut secondary);
    assert_eq!(secondary.apply(record), Response::Applied(false));

    assert_eq!(primary.restore("r", &saved), Response::Done);
    for (day, expected) in [(4, [true, true]), (5, [true, false])] {
        for (server, is_revoked) in [&mut primary, &mut secondary].into_iter().zip(expected) {
            prune(server, day);
            for state in [
                &server.state,
                &State::from_snapshot(&server.state.to_snapshot().unwrap()).unwrap(),
            ] {
                assert_eq!(state.holders.revoked().of_service("WEB").is_some(), is_revoked);
                assert_eq!(
                    state.holders.with_revoked_secret(&[7; 32]).next().is_some(),
                    is_revoked
                );
                assert_eq!(state.holders.largest_service().is_some(), is_revoked);
            }
        }
    }
}

#[test]
fn deletion_reaches_a_secondary_after_a_long_outage() {
    for was_reported in [false, true] {
        let (mut primary, mut secondary) = (datacenter(3), datacenter(3));
        let token = Token { accessor_id: "a".into(), ..<_>::default() };
        let token = StoredToken { token, secret_hash: [7; 32], expires: None };
        let renew = |day| {
            HolderCommand::Record(Holder::of_token(&token, day * DAY).for_service("web")).into()
        };
        primary.apply(Command::Acl(AclCommand::SetToken {
            token: Box::new(token.clone()),
            replaces: false,
        }));
        secondary.apply(renew(3));
        if was_reported {
            copy(&secondary, &mut primary);
        }
        let deletion = AclCommand::DeleteTokens(vec!["a".into()]);
        primary.apply(deletion.with_revocation(&primary.state, Cause::Deleted, 1));
        prune(&mut primary, 30);
        assert!(primary.state.holders.revoked().by_service.is_empty());
        assert!(!crate::fsm::holder::is_prunable(&primary.state, 31 * DAY));

        secondary.apply(renew(33));
        copy(&secondary, &mut primary);
        copy(&primary, &mut secondary);
        for server in [&mut primary, &mut secondary] {
            prune(server, 32);
            assert!(server.state.holders.revoked().of_service("web").is_some());
        }
    }
}

#[test]
fn other_datacenters_follow_the_status_of_a_pod() {
    let (mut own, mut other) = (datacenter(9), datacenter(3));
    let uid = "0d1b2ad7-8e6e-4a3c-9a59-0f0c0f3b2a11";
    let ended = vec![EndedPod { service: "web".to_owned(), uid: uid.to_owned() }];
    let end = Command::Claim(ClaimCommand::Update(ClaimChanges { ended, ..<_>::default() }));
    let pod = json!({"Node": "n", "Address": "10.0.0.1", "Service": {"ID": "web", "Service": "web", "Meta": {"pod-uid": uid}}});
    let register = Command::Register(lictor_api::wire::from_value(pod).unwrap());
    let counts = |all: [&TestServer; 2]| all.map(|it| it.state.catalog.revoked().len());
    for (command, expected) in [(&end, 1), (&register, 0), (&end, 1)] {
        let saved = other.state.to_snapshot().unwrap();
        own.apply(command.clone());
        copy(&other, &mut own);
        copy(&own, &mut other);
        other.restore("r", &saved);
        assert_eq!(counts([&own, &other]), [expected; 2]);
    }
    for (day, expected) in [(1, 1), (9, 1), (10, 0)] {
        prune(&mut other, day);
        copy(&other, &mut own);
        prune(&mut own, day);
        copy(&own, &mut other);
        assert_eq!(counts([&own, &other]), [expected; 2], "day {day}");
    }
}

#[test]
fn rows_merge_in_any_order() {
    let causes = [None, Some(Cause::Ended), Some(Cause::Manual)];
    let rows = Vec::from_iter((0..12_u32).map(|at| {
        Holder {
            services: (at..at + at % 5 * 3)
                .map(|it| crate::state::catalog::fold(&format!("s{it:02}").into()))
                .collect(),
            cause: causes[at as usize % 3],
            version: at / 9,
            ..Holder::new(
                HolderId(1),
                HolderKind::Certificate { serial: String::new() },
                u64::from(at % 4),
            )
        }
    }));
    for (a, b) in rows.iter().flat_map(|a| rows.iter().map(move |b| (a, b))) {
        assert_eq!(a.merged(b), b.merged(a).merged(a));
        assert!(rows.iter().all(|c| a.merged(b).merged(c) == a.merged(&b.merged(c))));
    }
}
