//! Fuzz target for DNS queries. The DNS server answers common queries with an optimized fast path
//! and the rest with a general path, and the fuzz target compares the two.

use std::{collections::BTreeMap, sync::LazyLock, time::Duration};

use hickory_proto::{op::Message, rr::Name};
use lictor_api::types::claim::Claim;
use lictor_config::runtime::{Dns, Network, Soa};
use lictor_core::{
    fsm::{self, ClaimCommand, Command},
    state::{State, watch::ChangedTopics},
};
use lictor_dns::{
    Zone, compare,
    general::Environment,
    truncate::{Limits, Transport},
};
use rand::{SeedableRng, rngs::SmallRng};
use serde_json::{Value, json};

const FIXED_UNIX_TIME: u32 = 1_700_000_000;

static CATALOG_STATE: LazyLock<State> = LazyLock::new(|| {
    let mut state = State::default();
    let instance = |id: u8, address: &str| {
        json!({"Node": "foo", "SkipNodeUpdate": true, "Service": {"ID": format!("w{id}"),
            "Service": "web", "Tags": ["v1"], "Address": address, "Port": 80}})
    };
    let rows = [
        json!({"Node": "foo", "Address": "10.1.0.1", "NodeMeta": {"rack": "7", "empty": ""},
            "Service": {"ID": "consul", "Service": "consul", "Port": 8300}}),
        instance(1, "10.0.0.1"),
        instance(2, "10.0.0.2"),
        instance(3, "10.0.0.2"),
        instance(4, "fd00::4"),
        instance(5, "db.example.com"),
        json!({"Node": "long", "Address": "fd00::9", "NodeMeta": {"text": "x".repeat(300)}}),
        json!({"Node": "pod", "Address": "10.2.0.1", "Service": {"ID": "web.prod",
            "Service": "web.prod", "Address": "10.2.0.2", "Port": 80}}),
        json!({"Node": "inside", "Address": "web.service.consul"}),
    ];
    for row in rows {
        register_in_catalog(&mut state, row);
    }
    for (service, namespace) in [("*.prod", "prod"), ("web", "shop")] {
        let (service, namespace) = (service.to_owned(), namespace.to_owned());
        let claim = ClaimCommand::Set(Claim { service, namespace, ..Claim::default() });
        let index = state.index + 1;
        fsm::apply(&mut state, index, Command::Claim(claim), &mut ChangedTopics::default());
    }
    state
});

fn register_in_catalog(state: &mut State, row: Value) {
    let request = serde_json::from_value(row).expect("the row is a registration");
    let index = state.index + 1;
    fsm::apply(state, index, Command::Register(Box::new(request)), &mut ChangedTopics::default());
}

/// Builds the DNS server's configuration. `flags` is the first byte of the fuzz input, and its bits
/// select settings such as `only_passing` and `enable_truncate`.
fn zone_from_flags(flags: u8) -> Zone {
    let recursors = if flags & 2 == 0 { Vec::new() } else { vec![([127, 0, 0, 1], 53).into()] };
    Zone {
        domain: Name::from_ascii("consul.").expect("the domain is a name"),
        alt_domain: None,
        datacenter: "dc1".to_owned(),
        server: true,
        wan: false,
        has_ipv6: true,
        settings: Dns {
            node_ttl: Duration::from_secs(5),
            service_ttl: BTreeMap::new(),
            only_passing: flags & 4 != 0,
            enable_truncate: flags & 8 != 0,
            udp_answer_limit: 3,
            udp_answer_max_bytes: 1232,
            response_rate_limit: 1000,
            a_record_limit: usize::from(flags >> 6),
            disable_compression: flags & 16 != 0,
            node_meta_txt: flags & 32 != 0,
            soa: Soa { refresh: 3600, retry: 600, expire: 86400, min_ttl: 0 },
            recursors,
            recursor_timeout: Duration::from_secs(2),
            recursor_random: false,
            allow_recursion_from: Network::LOCAL.to_vec(),
        },
    }
}

/// Checks that the DNS server's optimized fast path produces the same response as its general query
/// handler. The response must be valid, have the query's ID and fit the client's size limit.
pub(crate) fn check_dns_response(input: &[u8]) {
    let (&flags, packet) = input.split_first().unwrap_or((&0, input));
    let transport = if flags & 1 == 0 { Transport::Udp } else { Transport::Tcp };
    let zone = zone_from_flags(flags);
    let rng = || SmallRng::seed_from_u64(7);
    let environment = Environment {
        state: &CATALOG_STATE,
        zone: &zone,
        transport,
        now: FIXED_UNIX_TIME,
        viewer: None,
    };
    let general = compare::via_general_path(packet, &environment, &mut rng());
    if let Some(direct) = compare::via_fast_path(packet, &environment, &mut rng()) {
        assert_eq!(Some(&direct), general.as_ref());
    }
    let Some(answer) = general else { return };
    let limits = Message::from_vec(packet).map(|request| Limits::of(&request, transport, &zone));
    let limit = limits.map_or(512, |limits| usize::from(limits.bytes));
    assert!(answer.len() <= limit, "{} of {limit} bytes", answer.len());
    assert_eq!(answer[..2], packet[..2], "the response has the query's ID");
    assert!(answer[2] & 0x80 != 0, "the response flag is set");
    Message::from_vec(&answer).expect("the response is a valid message");
}
