//! Shared test helpers: a small catalog and a text form of responses.

mod access;
mod answers;
mod equivalence;
mod exchange;
mod metrics;
mod names;
mod namespaces;
mod recursion;
mod response_rate;
mod rfc;
mod truncation;

use std::{collections::BTreeMap, time::Duration};

use hickory_proto::{
    op::{Edns, Message, Query},
    rr::{Name, Record, RecordType},
};
use lictor_api::types::{claim::Claim, config_entry::ConfigEntry};
use lictor_config::runtime::{Dns, Network, Soa};
use lictor_core::{
    fsm::{self, ClaimCommand, Command, ConfigEntryCommand, FEATURE_LEVEL},
    state::{State, watch::ChangedTopics},
};
use rand::{Rng, SeedableRng, rngs::SmallRng};
use serde_json::{Value, json};

use super::{
    Zone, fast_path,
    general::{self, Environment, NextStep},
    query::{self, DecodedPacket},
    truncate::{self, Transport},
};

const TEST_UNIX_TIME: u32 = 1_700_000_000;

fn zone() -> Zone {
    Zone {
        domain: Name::from_ascii("consul.").unwrap(),
        alt_domain: None,
        datacenter: "dc1".to_owned(),
        server: true,
        wan: false,
        has_ipv6: false,
        settings: Dns {
            node_ttl: Duration::ZERO,
            service_ttl: BTreeMap::new(),
            only_passing: false,
            enable_truncate: false,
            udp_answer_limit: 3,
            udp_answer_max_bytes: 1232,
            response_rate_limit: 1000,
            a_record_limit: 0,
            disable_compression: false,
            node_meta_txt: true,
            soa: Soa { refresh: 3600, retry: 600, expire: 86400, min_ttl: 0 },
            recursors: Vec::new(),
            recursor_timeout: Duration::from_secs(2),
            recursor_random: false,
            allow_recursion_from: Network::LOCAL.to_vec(),
        },
    }
}

fn register_in_catalog(state: &mut State, request: Value) {
    let request = Command::Register(Box::new(serde_json::from_value(request).unwrap()));
    let index = state.index + 1;
    let response = fsm::apply(state, index, request, &mut ChangedTopics::default());
    assert_eq!(response, fsm::Response::Done);
}

/// Returns a catalog with one healthy and one critical `web` instance, and one example of each
/// other kind of entry. Only `web` is in the mesh.
fn test_catalog() -> State {
    let mut state = State::default();
    state.cluster.feature_level = FEATURE_LEVEL;
    let mut add = |request| register_in_catalog(&mut state, request);
    add(json!({"Node": "Foo", "Address": "10.1.0.1", "Datacenter": "dc1",
        "NodeMeta": {"consul-network-segment": ""},
        "Service": {"ID": "consul", "Service": "consul", "Port": 8300}}));
    add(json!({"Node": "Foo", "Address": "10.1.0.1", "SkipNodeUpdate": true,
        "Service": {"ID": "web", "Service": "web", "Tags": ["rails", "v1.2"], "Port": 80,
            "Ports": [{"Name": "http", "Port": 80}, {"Name": "admin", "Port": 8080}]}}));
    add(json!({"Node": "Foo", "SkipNodeUpdate": true,
        "Service": {"ID": "web-proxy", "Service": "web-sidecar-proxy", "Kind": "connect-proxy",
            "Port": 21000, "Proxy": {"DestinationServiceName": "web"}}}));
    add(json!({"Node": "Foo", "SkipNodeUpdate": true,
        "Service": {"ID": "nginx", "Service": "hello-consul-web-server-nginx",
            "Address": "192.168.3.38"}}));
    add(json!({"Node": "bar", "Address": "10.1.0.2",
        "Service": {"ID": "web", "Service": "web", "Port": 81},
        "Check": {"CheckID": "alive", "Name": "alive", "Status": "critical", "ServiceID": "web"}}));
    add(json!({"Node": "front.workshop.example", "Address": "192.168.100.101",
        "NodeMeta": {"rfc1035-note": "bare", "rack": "7"}}));
    add(json!({"Node": "six", "Address": "fd00::6",
        "Service": {"ID": "web6", "Service": "web6", "Port": 86}}));
    add(json!({"Node": "outside", "Address": "db.example.com",
        "Service": {"ID": "db", "Service": "db", "Port": 5432}}));
    add(json!({"Node": "inside", "Address": "web.service.consul"}));
    state
}

/// Adds an ingress gateway for `web`.
fn with_gateway(mut state: State) -> State {
    register_in_catalog(
        &mut state,
        json!({"Node": "Foo", "SkipNodeUpdate": true, "Service": {"ID": "gateway",
            "Service": "gateway", "Kind": "ingress-gateway", "Port": 8443}}),
    );
    let entry = ConfigEntry::read(json!({"Kind": "ingress-gateway", "Name": "gateway",
        "Listeners": [{"Port": 8443, "Services": [{"Name": "web"}]}]}));
    let upsert = ConfigEntryCommand::Upsert { entry: entry.unwrap(), expected: None };
    let (index, command) = (state.index + 1, Command::ConfigEntry(Box::new(upsert)));
    fsm::apply(&mut state, index, command, &mut ChangedTopics::default());
    state
}

fn set_claim(state: &mut State, service: &str, namespace: &str) {
    let (service, namespace) = (service.to_owned(), namespace.to_owned());
    let claim = ClaimCommand::Set(Claim { service, namespace, ..Claim::default() });
    let index = state.index + 1;
    fsm::apply(state, index, Command::Claim(claim), &mut ChangedTopics::default());
}

/// Adds the mesh service `web.prod` in the qualified namespace `prod`, and gives `web` to the plain
/// namespace `shop`.
fn with_namespaces(mut state: State) -> State {
    set_claim(&mut state, "*.prod", "prod");
    set_claim(&mut state, "web", "shop");
    for service in [
        json!({"ID": "web.prod", "Service": "web.prod", "Address": "10.2.0.1", "Tags": ["v1.2"],
            "Port": 80, "Ports": [{"Name": "http", "Port": 80}, {"Name": "admin", "Port": 9090}]}),
        json!({"ID": "web.prod-sidecar-proxy", "Service": "web.prod-sidecar-proxy",
            "Kind": "connect-proxy", "Address": "10.2.0.2", "Port": 21000,
            "Proxy": {"DestinationServiceName": "web.prod"}}),
    ] {
        let request = json!({"Node": "Foo", "SkipNodeUpdate": true, "Service": service});
        register_in_catalog(&mut state, request);
    }
    state
}

/// Returns a catalog with a dual-stack node and its instances.
fn dual_stack_catalog() -> State {
    let mut state = State::default();
    let mut add = |request| register_in_catalog(&mut state, request);
    add(json!({"Node": "dual", "Address": "10.0.0.1", "TaggedAddresses": {"lan_ipv6": "fd00::1"},
        "Service": {"ID": "on-node", "Service": "on-node", "Port": 80}}));
    add(json!({"Node": "dual", "SkipNodeUpdate": true,
        "Service": {"ID": "tagged", "Service": "tagged", "Address": "10.0.0.7", "TaggedAddresses":
            {"lan_ipv4": {"Address": "10.0.0.8"}, "lan_ipv6": {"Address": "fd00::7"}}}}));
    add(json!({"Node": "dual", "SkipNodeUpdate": true,
        "Service": {"ID": "elsewhere", "Service": "elsewhere", "Address": "10.0.0.6"}}));
    add(json!({"Node": "mapped", "Address": "::ffff:10.0.0.9"}));
    state
}

/// Returns a catalog with `instances` instances of the service `many`, each on its own node.
fn catalog_with_instances(instances: u32) -> State {
    let mut state = State::default();
    for instance in 0..instances {
        let address = std::net::Ipv4Addr::from_bits(0x0a00_0000 + instance).to_string();
        register_in_catalog(
            &mut state,
            json!({"Node": format!("node-{instance}"), "Address": address,
                "Service": {"ID": "many", "Service": "many", "Port": 1000}}),
        );
    }
    state
}

fn query(name: &str, qtype: RecordType) -> Message {
    let mut query = Query::query(Name::from_ascii(name).unwrap(), qtype);
    let mut absolute = query.name().clone();
    absolute.set_fqdn(true);
    query.set_name(absolute);
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(query);
    message
}

fn with_edns(mut message: Message, payload: u16) -> Message {
    let mut edns = Edns::new();
    edns.set_max_payload(payload);
    message.set_edns(edns);
    message
}

/// Answers a raw query packet, and returns the encoded response, or `None` if the packet is
/// ignored. All other datacenters are treated as unknown.
fn respond_to_packet(
    packet: &[u8],
    transport: Transport,
    state: &State,
    zone: &Zone,
    rng: &mut impl Rng,
) -> Option<Vec<u8>> {
    let mut out = b"bytes of an earlier answer".to_vec();
    let query = match query::decode(packet) {
        DecodedPacket::Query(query) => query,
        DecodedPacket::Ignored => return None,
        DecodedPacket::Refused(request, code) => {
            truncate::encode_error(&request, code, &mut out).unwrap();
            return Some(out);
        }
    };
    let environment = Environment { state, zone, transport, now: TEST_UNIX_TIME, viewer: None };
    match fast_path::answer(&query, &query.scope(zone), &environment, rng, &mut out) {
        Ok(NextStep::Send) => {}
        Ok(NextStep::OtherDatacenter { otherwise, .. }) => {
            let request = query.into_message();
            general::encode_with_resolved_aliases(
                &request,
                *otherwise,
                Vec::new(),
                transport,
                zone,
                &mut out,
            )
            .unwrap();
        }
        other => panic!("{other:?}"),
    }
    Some(out)
}

/// Answers `request` and returns the encoded response. Asserts that the response repeats the
/// request's ID and question.
fn encoded_response(
    state: &State,
    zone: &Zone,
    request: &Message,
    transport: Transport,
) -> Vec<u8> {
    let mut rng = SmallRng::seed_from_u64(1);
    let out =
        respond_to_packet(&request.to_vec().unwrap(), transport, state, zone, &mut rng).unwrap();
    let answer = Message::from_vec(&out).unwrap();
    assert_eq!(answer.metadata.id, request.metadata.id);
    assert_eq!(answer.queries, request.queries);
    out
}

fn query_catalog(state: &State, zone: &Zone, request: &Message) -> Message {
    Message::from_vec(&encoded_response(state, zone, request, Transport::Udp)).unwrap()
}

/// Formats a response as text. The first line has the response code and the flags, and each further
/// line has one record, as `dig` prints it.
fn format_response(message: &Message) -> String {
    let flags = message.metadata.flags().to_string().to_lowercase();
    let mut lines = vec![format!("{:?} {flags}", message.metadata.response_code)];
    let mut section = |name: &str, records: &[Record]| {
        lines.extend(records.iter().map(|record| format!("{name} {record}")));
    };
    section("answer", &message.answers);
    section("authority", &message.authorities);
    section("additional", &message.additionals);
    lines.join("\n")
}

const EXPECTED_SOA_LINE: &str =
    "authority consul. 0 IN SOA ns.consul. hostmaster.consul. 1700000000 3600 600 86400 0";

/// Answers `question`, written as `<name> <type>`, from the test catalog and compares the response
/// with `expected`. Uses UDP without EDNS.
#[track_caller]
fn assert_response(question: &str, expected: &str) {
    assert_response_with_state(&test_catalog(), &zone(), question, expected);
}

#[track_caller]
fn assert_response_with_state(state: &State, zone: &Zone, question: &str, expected: &str) {
    let (name, qtype) = question.split_once(' ').unwrap();
    let answer = query_catalog(state, zone, &query(name, qtype.parse().unwrap()));
    assert_eq!(format_response(&answer), expected.replace("SOA!", EXPECTED_SOA_LINE), "{question}");
}
