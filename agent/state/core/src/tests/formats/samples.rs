//! One sample of every kind of command. The samples are ordered so that each one finds the records
//! that it needs.
//!
//! Samples are matched to the entries of the golden file by position. Append new samples, and never
//! change or move existing ones.

use std::net::{Ipv4Addr, Ipv6Addr};

use bytes::Bytes;
use lictor_api::types::{
    catalog::{DeregisterRequest, RegisterRequest},
    connect::{BuiltinCaConfig, CaRoot},
    coordinate::{Coordinate, Entry},
    operator::AutopilotConfiguration,
    session::Session,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{
    feature_level::{LINKED_SERVICES_LEVEL, PLAINTEXT_CALLS_LEVEL, VIRTUAL_ADDRESS_LEVEL},
    fsm::{
        self, AclCommand, AutopilotCommand, CaCommand, ClaimCommand, ClusterCommand, Command,
        ConfigEntryCommand, CoordinateCommand, Expired, IntentionCommand, KvCommand,
        ObservedCallsCommand, Operation, PreparedQueryCommand, ReplicationCommand, RestoreCommand,
        SessionCommand, VirtualAddressCommand,
        certificate_authority::FollowedCa,
        replication::EntryBatch,
        txn::{CatalogVerb, KvOperation, KvVerb},
    },
    state::{
        State,
        acl::StoredToken,
        certificate_authority::{PrivateKeyPem, RootHold},
        config_entry::difference::EntryChange,
        observed_calls::Sighting,
        replication::{Position, PrimaryCluster},
        watch::ChangedTopics,
    },
};

/// Collects sample commands and applies each one, so that later samples can read indexes from the
/// resulting state.
#[derive(Default)]
struct SampleCommandList {
    state: State,
    commands: Vec<Command>,
}

impl SampleCommandList {
    fn push(&mut self, command: Command) {
        self.commands.push(command.clone());
        let index = self.commands.len() as u64;
        fsm::apply(&mut self.state, index, command, &mut ChangedTopics::default());
    }

    fn key_modify_index(&self, key: &str) -> u64 {
        self.state.kv.get(key).map_or(0, |pair| pair.modify_index)
    }
}

pub(super) fn all_commands() -> Vec<Command> {
    let mut script = SampleCommandList::default();
    push_restore_samples(&mut script);
    push_catalog_samples(&mut script);
    push_kv_samples(&mut script);
    push_session_samples(&mut script);
    push_mesh_samples(&mut script);
    push_transaction_samples(&mut script);
    push_autopilot_and_coordinate_samples(&mut script);
    script.push(restore_command(RestoreCommand::Begin { id: "unfinished".into() }));
    let data = Bytes::from_static(b"the first part");
    script.push(restore_command(RestoreCommand::Part { id: "unfinished".into(), number: 0, data }));
    push_acl_samples(&mut script);
    push_root_rotation_samples(&mut script);
    push_login_samples(&mut script);
    push_claim_samples(&mut script);
    push_pod_samples(&mut script);
    let signing_key = PrivateKeyPem::new("the third key, encrypted".to_owned());
    let replace = CaCommand::ReplaceKey { root: "third".into(), signing_key, roots_index: None };
    script.push(Command::Ca(Box::new(replace)));
    push_cluster_id_sample(&mut script);
    push_prepared_query_samples(&mut script);
    push_config_entry_sample(&mut script);
    push_virtual_address_samples(&mut script);
    push_multi_port_sample(&mut script);
    push_transparent_proxy_sample(&mut script);
    push_unix_socket_sample(&mut script);
    push_dual_stack_sample(&mut script);
    push_service_route_samples(&mut script);
    push_vault_ca_samples(&mut script);
    push_observed_calls_sample(&mut script, "Web", false);
    push_replication_samples(&mut script);
    push_gateway_record_samples(&mut script);
    push_shared_ca_samples(&mut script);
    push_linked_service_samples(&mut script);
    push_written_form_samples(&mut script);
    push_optional_field_samples(&mut script);
    let (id, feature_level) = (String::new(), PLAINTEXT_CALLS_LEVEL);
    script.push(Command::Cluster(ClusterCommand { id, feature_level }));
    push_observed_calls_sample(&mut script, "shop/batch", true);
    push_primary_reset_samples(&mut script);
    let backup = script.state.ca.as_deref().unwrap().clone();
    script.commands.push(Command::Ca(Box::new(CaCommand::Recover(backup))));
    let joined = ReplicationCommand::SetDatacenter { name: "dc3".to_owned(), is_known: true };
    script.commands.push(Command::Replication(Box::new(joined)));
    let ca = script.state.ca.as_deref().unwrap().clone();
    script.commands.push(Command::Ca(Box::new(CaCommand::RenewRoot {
        replaces: "first".into(),
        root: ca.roots[0].clone(),
        config: ca.config,
        signing_key: ca.signing_key,
    })));
    let awaited = ReplicationCommand::AwaitSecondary { name: "dc3".to_owned(), is_awaited: true };
    script.commands.push(Command::Replication(Box::new(awaited)));
    let operator = ReplicationCommand::SetOperator { name: "dc3".to_owned(), has_operator: true };
    script.commands.push(Command::Replication(Box::new(operator)));
    let clients =
        json!({"ProxyProtocol": true, "TrustedHops": 1, "TrustedProxies": ["10.0.0.0/8"]});
    script.commands.push(Command::GatewayRecords(from_json(
        json!({"Cluster": "east", "Updated": [{
            "Key": {"Kind": "Gateway", "Name": {"Namespace": "shop", "Name": "edge"}},
            "Digest": "1", "Record": {"Gateway": {"Clients": clients}},
        }, {
            "Key": {"Kind": "HTTPRoute", "Name": {"Namespace": "shop", "Name": "canary"}},
            "Digest": "1", "Record": {"Route": {
                "Services": [{"Service": {"Namespace": "shop", "Name": "api"}, "Port": 80}],
            }},
        }]}),
    )));
    script.commands.push(Command::Restore(RestoreCommand::RecordConsulOrigin));
    script.commands.push(Command::SetSecurityProfile(from_json(
        json!({"Profile": "strict", "Except": ["entry-share"], "MeshGateways": ["border"]}),
    )));
    push_holder_samples(&mut script);
    push_join_samples(&mut script);
    push_gateway_tls_sample(&mut script);
    push_peering_samples(&mut script);
    push_access_samples(&mut script);
    script.commands
}

fn push_access_samples(script: &mut SampleCommandList) {
    let token = from_json(json!({"AccessorID": "configured", "SecretID": "configured-secret"}));
    let token = Box::new(StoredToken { token, secret_hash: [0xc0; 32], expires: None });
    script.commands.push(Command::Acl(AclCommand::CreateInitialToken { token }));
    script.commands.push(Command::SetAccessDefaults(from_json(
        json!({"Servers": {"Acls": "allow", "DeniesCalls": true}, "Primary": "deny"}),
    )));
}

/// Stores the records of TLS listeners, TLS backends and access policies.
fn push_gateway_tls_sample(script: &mut SampleCommandList) {
    let name = |name: &str| json!({"Namespace": "shop", "Name": name});
    let update = |kind: &str, record: Value| json!({"Key": {"Kind": kind, "Name": name("tls")}, "Digest": "1", "Record": record});
    let tls = json!({"ServerName": "web.test", "CaBundles": ["tls"], "IncludesSystemCas": true,
        "DnsNames": ["a.test"], "Uris": ["spiffe://a.test/web"]});
    let backend = json!({"Service": name("web"), "Port": 443, "Protocol": "http", "Tls": tls});
    let gateway = json!({
        "Listeners": [
            {"Name": "a", "Port": 443, "Protocol": "TLS", "Policies": [name("tls")]},
            {"Name": "b", "Port": 8443, "Protocol": "PASSTHROUGH"},
        ],
        "ClientValidations": [{"Ports": [443], "CaBundles": [name("tls")], "IsOptional": true}],
        "BackendCertificate": name("tls"),
    });
    let updated = [
        update("ConfigMap", json!({"CaBundle": {"PEM": "the CA"}})),
        update("GatewayAccessPolicy", json!({"Policy": {"Authorizer": backend}})),
        update("Gateway", json!({"Gateway": gateway})),
        update("TLSRoute", json!({"Route": {"Backends": [backend]}})),
    ];
    let changes = json!({"Cluster": "east", "Updated": updated});
    script.commands.push(Command::GatewayRecords(from_json(changes)));
}

fn push_peering_samples(script: &mut SampleCommandList) {
    let invite = |name: &str| json!({"Invite": {"id": name, "name": name, "meta": {"a": "b"}, "secret": "token"}});
    let roots = json!({"trust_domain": "east.consul", "pems": ["root"]});
    let acceptor = json!({"peer_id": "1", "server_name": "server", "addresses": ["a:1"], "manual_addresses": ["b:1"]});
    let instance = json!({"node": {"Node": "n"}, "service": {"ID": "1", "Service": "db"}, "status": "passing"});
    let dialing = json!({"server_name": "db", "spiffe_ids": ["id"], "protocol": "tcp"});
    let resource = json!({"name": "db", "resource": {"size": 9, "dialing": dialing}, "updated": [instance], "removed": [["n", "2"]]});
    let changes = json!([{"Roots": roots}, {"ServerAddresses": ["c:1"]}, {"Names": ["db"]}, {"Resource": resource}]);
    let commands = [
        invite("west"),
        invite("deleted"),
        json!({"Delete": {"name": "deleted"}}),
        json!({"ExchangeSecret": {"id": "west", "establishment": "token", "stream": "stream"}}),
        json!({"Accept": {"id": "west", "secret": "stream", "remote": {"Datacenter": "dc2"}}}),
        json!({"SetState": {"id": "west", "state": "ACTIVE"}}),
        json!({"Establish": {"id": "east", "name": "east", "acceptor": acceptor, "roots": roots}}),
        json!({"Import": {"id": "east", "base": 0, "changes": changes}}),
        json!({"Announce": {"name": "north", "acceptor": acceptor}}),
    ];
    script
        .commands
        .extend(commands.map(|it| Command::Peering(serde_json::from_value(it).unwrap())));
}

fn push_join_samples(script: &mut SampleCommandList) {
    let create = |id: &str| {
        let token = json!({"ID": id, "Role": "datacenter", "NewDatacenter": "dc4", "Description": "d", "ExpirationTime": "1970-01-01T00:15:00Z"});
        json!({"CreateToken": {"token": {"token": token, "secret_hash": vec![8; 32], "expires": 900}, "now": 800}})
    };
    let node =
        json!({"token": {"AccessorID": "joined"}, "secret_hash": vec![9; 32], "expires": 900});
    let commands = [
        create("kept"),
        create("deleted"),
        json!({"DeleteToken": "deleted"}),
        json!({"Admit": {"join_token": "kept", "node": "joined", "tokens": [node]}}),
        json!({"ExtendNodeToken": {"accessor": "joined", "expires": 960, "expiration_time": "1970-01-01T00:16:00Z"}}),
    ];
    script.commands.extend(commands.map(|it| Command::Join(serde_json::from_value(it).unwrap())));
}

fn push_holder_samples(script: &mut SampleCommandList) {
    let holder = |id: u64, kind, cause: Option<&str>| json!({"id": id, "kind": kind, "services": ["web"], "until": 900, "cause": cause, "version": 1});
    let commands = [
        json!({"Record": holder(1, json!({"Token": {"accessor": "first", "fingerprint": 7}}), None)}),
        json!({"Merge": [
            holder(2, json!("Pod"), Some("ended")),
            holder(3, json!({"Certificate": {"serial": "03"}}), Some("manual")),
            holder(4, json!({"Intermediate": {"datacenter": "dc2", "subject_der": [48, 0]}}), None),
        ]}),
        json!({"DeleteTokens": {"deletion": {"DeleteTokens": ["third"]}, "cause": "deleted", "now": 800}}),
        json!({"Merge": [{
            "id": 5, "kind": {"Token": {"accessor": "global", "fingerprint": 8}}, "services": [],
            "until": 900, "cause": "deleted", "version": 0,
            "global": {"create_time": "1970-01-01T00:00:01Z", "deleted_at": 700},
        }]}),
    ];
    script.commands.extend(commands.map(|it| Command::Holder(serde_json::from_value(it).unwrap())));
}

fn push_primary_reset_samples(script: &mut SampleCommandList) {
    for command in [ReplicationCommand::Follow, ReplicationCommand::Copy] {
        let batch = from_json(json!({
            "revision": script.state.entries_revision(), "position": {"index": 990, "epoch": 8},
            "primary": {"datacenter": "east", "cluster_id": "second"},
            "changes": [], "held_back": [], "is_reset": true,
        }));
        assert_eq!(script.state.replication.reset_at, None);
        script.push(Command::Replication(Box::new(command(batch))));
    }
    assert!(script.state.replication.reset_at.is_some());
}

/// Raises the feature level and links a service to a terminating gateway.
fn push_linked_service_samples(script: &mut SampleCommandList) {
    let (id, feature_level) = (String::new(), LINKED_SERVICES_LEVEL);
    script.push(Command::Cluster(ClusterCommand { id, feature_level }));
    // A secondary datacenter rejects local writes of config entries.
    script.push(Command::Replication(Box::new(ReplicationCommand::Detach)));
    for kind in ["terminating-gateway", "mesh-gateway", "ingress-gateway", "api-gateway"] {
        let service = json!({"Service": kind, "Kind": kind, "Port": 8443});
        let request = json!({"Node": "n2", "Address": "10.0.0.2", "Service": service});
        script.push(Command::Register(Box::new(from_json(request))));
    }
    let entry = from_json(json!({"Kind": "terminating-gateway", "Name": "terminating-gateway",
        "Services": [{"Name": "external"}]}));
    let command = ConfigEntryCommand::Upsert { entry, expected: None };
    script.push(Command::ConfigEntry(Box::new(command)));
}

fn push_written_form_samples(script: &mut SampleCommandList) {
    let entry = from_json(json!({"Kind": "service-intentions", "Name": "pay.prod", "Sources": [
        {"Name": "*.test", "Action": "deny", "Written": {"Position": 1}},
        {"Name": "shop", "Action": "allow",
            "Written": {"Position": 2, "Source": "Shop", "Destination": "Pay.prod"}}
    ]}));
    let command = ConfigEntryCommand::Upsert { entry, expected: None };
    script.push(Command::ConfigEntry(Box::new(command)));
    let config = from_json(json!({"LeafCertTTL": "72h", "CSRMaxPerSecond": 7,
        "RotationPeriod": "2160h", "test_state": {"a": "b"}, "Written": {"LeafCertTTL": "4320m"}}));
    script.push(Command::Ca(Box::new(CaCommand::Configure { config })));
}

/// Sets the fields of checks, upstreams and claims that the other samples omit.
fn push_optional_field_samples(script: &mut SampleCommandList) {
    let definition = json!({"DisableRedirects": true, "TCPUseTLS": true, "UDP": "10.0.0.2:53",
        "GRPC": "10.0.0.2:81", "GRPCUseTLS": true, "H2PING": "10.0.0.2:82", "H2PingUseTLS": true,
        "OSService": "cron", "ScriptArgs": ["true"], "DockerContainerID": "c1", "Shell": "sh",
        "AliasNode": "n1", "AliasService": "web", "TTL": "30s", "OutputMaxSize": 512});
    let check = json!({"Node": "n2", "CheckID": "full", "Name": "full", "Status": "passing",
        "Definition": definition});
    let upstream = json!({"DestinationName": "db", "DestinationPeer": "west",
        "DestinationPort": "admin", "LocalBindPort": 5432});
    let service = json!({"Service": "peered", "Kind": "connect-proxy", "Port": 3,
        "Proxy": {"DestinationServiceName": "ports", "Upstreams": [upstream]}});
    let request =
        json!({"Node": "n2", "Address": "10.0.0.2", "Service": service, "Checks": [check]});
    script.push(Command::Register(Box::new(from_json(request))));
    let pod = json!({"Service": "web", "UID": "1e2c3be8-8e6e-4a3c-9a59-0f0c0f3b2a12"});
    script.push(Command::Claim(ClaimCommand::Update(from_json(json!({"Ended": [pod]})))));
}

fn push_shared_ca_samples(script: &mut SampleCommandList) {
    let ca = script.state.ca.clone().unwrap();
    script.push(Command::Ca(Box::new(CaCommand::Follow(FollowedCa {
        replaces: ca.roots_index,
        primary: PrimaryCluster { datacenter: "east".to_owned(), cluster_id: "first".to_owned() },
        cluster_id: ca.cluster_id.clone(),
        config: Some(ca.config.clone()),
        roots: ca.roots.clone(),
        signing_key: Some(PrivateKeyPem::new("the secondary's key".to_owned())),
    }))));
    script.push(Command::Ca(Box::new(CaCommand::HoldRoot(RootHold {
        datacenter: "west".to_owned(),
        root: "third".to_owned(),
        until: 1_900_000_000,
        others_until: Some(1_800_000_000),
    }))));
}

/// Stores a record of every kind with every field set, then removes one.
fn push_gateway_record_samples(script: &mut SampleCommandList) {
    let name = |name: &str| json!({"Namespace": "shop", "Name": name});
    let key = |kind: &str, object: &str| json!({"Kind": kind, "Name": name(object)});
    let update = |key: Value, record: Value| json!({"Key": key, "Digest": "d1", "Record": record});
    let certificate = json!({"Certificate": "the certificate", "PrivateKey": "the key"});
    let listeners = json!([
        {"Name": "http", "Port": 80, "Protocol": "HTTP"},
        {"Name": "https", "Port": 443, "Protocol": "HTTPS", "Hostname": "*.example.com",
            "Certificates": [name("tls")]},
        {"Name": "tcp", "Port": 5432, "Protocol": "TCP"}
    ]);
    // The rule sends the path prefix `/` to `shop/web:80:http`.
    let route = json!({"Route": {
        "Created": 1_700_000_000,
        "Attachments": [{"Gateway": name("edge"), "Listener": "https",
            "Hostnames": ["a.example.com"]}],
        "Rules": [{"Matches": ["CgMSAS8="], "Actions": "OhQKEHNob3Avd2ViOjgwOmh0dHAYAQ=="}],
        "Backends": [{"Service": name("web"), "Port": 80, "Protocol": "http"}]
    }});
    let updated = [
        update(key("Secret", "tls"), json!({"Certificate": certificate})),
        update(key("Gateway", "edge"), json!({"Gateway": {"Listeners": listeners}})),
        update(key("HTTPRoute", "web"), route),
        update(key("GRPCRoute", "api"), json!({"Route": {}})),
        update(key("TCPRoute", "gone"), json!({"Route": {}})),
    ];
    script.push(Command::GatewayRecords(from_json(json!({"Cluster": "east", "Updated": updated}))));
    let removal = json!({"Cluster": "east", "Removed": [key("TCPRoute", "gone")]});
    script.push(Command::GatewayRecords(from_json(removal)));
}

fn push_replication_samples(script: &mut SampleCommandList) {
    let primary = PrimaryCluster { datacenter: "east".to_owned(), cluster_id: "first".to_owned() };
    let mut push = |command: &dyn Fn(u64) -> ReplicationCommand| {
        script.push(Command::Replication(Box::new(command(script.state.entries_revision()))));
    };
    let batch = |revision, changes| EntryBatch {
        is_reset: false,
        revision,
        primary: primary.clone(),
        position: Position { index: 900, epoch: 7 },
        changes,
        held_back: vec![from_json(json!({"Kind": "mesh", "Name": "mesh", "FeatureLevel": 99}))],
    };
    let ledger = |source: &str| {
        let sources =
            json!([{"Name": source, "Action": "deny", "Precedence": 9, "Type": "consul"}]);
        json!({"Kind": "service-intentions", "Name": "ledger", "Sources": sources, "ModifyIndex": 900})
    };
    push(&|revision| ReplicationCommand::FollowAcls { primary: primary.clone(), revision });
    let put = EntryChange::Put(from_json(ledger("shop")));
    push(&|revision| ReplicationCommand::Follow(batch(revision, vec![put.clone()])));
    push(&|_| ReplicationCommand::Detach);
    push(&|revision| ReplicationCommand::Follow(batch(revision, Vec::new())));
    let changes = vec![
        EntryChange::Sources { entry: from_json(ledger("cart")), removed: vec!["shop".to_owned()] },
        EntryChange::Delete { kind: "service-defaults".to_owned(), name: "absent".to_owned() },
    ];
    push(&|revision| ReplicationCommand::Copy(batch(revision, changes.clone())));
    push(&|_| ReplicationCommand::RecordAcls {
        primary: primary.clone(),
        position: Position { index: 800, epoch: 6 },
        has_tokens: true,
    });
    push(&|revision| ReplicationCommand::Halt { revision });
    push(&|_| ReplicationCommand::BeginEpoch { id: 5 });
}

fn push_observed_calls_sample(script: &mut SampleCommandList, source: &str, is_plaintext: bool) {
    let sightings = vec![Sighting {
        source: source.to_owned(),
        destination: "db".to_owned(),
        has_undenied: true,
        has_denied: true,
        has_unmatched: true,
        is_from_destination: true,
        is_plaintext,
    }];
    let time = 1_767_225_600;
    let record = ObservedCallsCommand::Record { time, sightings, has_overflow: true };
    script.push(Command::ObservedCalls(record));
}

fn push_vault_ca_samples(script: &mut SampleCommandList) {
    let vault = from_json(json!({
        "Address": "https://vault.example", "Token": "a token", "Namespace": "a",
        "AuthMethod": {"Type": "approle", "MountPath": "login", "Params": {"role_id": "r"}},
        "RootPKIPath": "root", "RootPKINamespace": "b", "IntermediatePKIPath": "leaves",
        "IntermediatePKINamespace": "c", "CAFile": "/ca.pem", "CAPath": "/ca",
        "CertFile": "/cert.pem", "KeyFile": "/key.pem", "TLSServerName": "vault",
        "TLSSkipVerify": true, "PrivateKeyType": "rsa", "PrivateKeyBits": 2048
    }));
    let config = BuiltinCaConfig { vault: Some(vault), ..sample_ca_config() };
    script.push(Command::Ca(Box::new(CaCommand::Configure { config })));
    script.push(Command::Ca(Box::new(CaCommand::RenewIntermediate {
        root: "third".into(),
        intermediate_certs: vec!["an intermediate".into()],
        signing_key: PrivateKeyPem::new("the intermediate's key".to_owned()),
    })));
}

fn restore_command(command: RestoreCommand) -> Command {
    Command::Restore(command)
}

fn from_json<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn push_restore_samples(script: &mut SampleCommandList) {
    script.push(restore_command(RestoreCommand::Begin { id: "given-up".into() }));
    script.push(restore_command(RestoreCommand::Abandon { id: "given-up".into() }));
    let mut saved = State::default();
    let set = KvCommand::Set { key: "saved".into(), flags: 7, value: "before".into() };
    fsm::apply(&mut saved, 40, Command::Kv(set), &mut ChangedTopics::default());
    let data = Bytes::from(saved.to_snapshot().unwrap());
    let (length, checksum) = (data.len() as u64, crc32fast::hash(&data));
    let id = || "whole".to_owned();
    script.push(restore_command(RestoreCommand::Begin { id: id() }));
    script.push(restore_command(RestoreCommand::Part { id: id(), number: 0, data }));
    script.push(restore_command(RestoreCommand::Commit {
        id: id(),
        length,
        checksum,
        kept: Vec::new(),
    }));
}

fn push_catalog_samples(script: &mut SampleCommandList) {
    let full: RegisterRequest = from_json(json!({
        "ID": "40e4a748-2192-161a-0510-9bf59fe950b5", "Node": "n1", "Address": "10.0.0.1",
        "Datacenter": "dc1", "TaggedAddresses": {"lan": "10.0.0.1", "wan": "203.0.113.1"},
        "NodeMeta": {"os": "linux"}, "Locality": {"Region": "r", "Zone": "z"},
        "Service": {
            "ID": "web-1", "Service": "web", "Tags": ["v1", "primary"], "Address": "10.0.0.11",
            "TaggedAddresses": {"wan": {"Address": "203.0.113.11", "Port": 8080}},
            "Meta": {"version": "2"}, "Port": 80, "SocketPath": "/run/web",
            "Weights": {"Passing": 10, "Warning": 1}, "EnableTagOverride": true,
            "Connect": {"Native": true}, "Locality": {"Region": "r", "Zone": "z"}
        },
        "Check": {
            "Node": "n1", "CheckID": "alive", "Name": "alive", "Status": "passing",
            "Notes": "a note", "Output": "200 OK", "ServiceID": "web-1", "Type": "http",
            "Interval": "10s", "Timeout": "1.5s", "ExposedPort": 21500,
            "Definition": {
                "HTTP": "http://10.0.0.11/health", "Method": "GET", "Header": {"A": ["b"]},
                "Body": "x", "TLSSkipVerify": true, "Interval": "10s", "Timeout": "1.5s",
                "DeregisterCriticalServiceAfter": "1h30m"
            }
        },
        "Checks": [{"Node": "n1", "CheckID": "serfHealth", "Name": "Serf", "Status": "warning"}]
    }));
    script.push(Command::Register(Box::new(full)));
    let proxy: RegisterRequest = from_json(json!({
        "Node": "n1", "SkipNodeUpdate": true,
        "Service": {
            "Kind": "connect-proxy", "ID": "web-proxy", "Service": "web-sidecar-proxy",
            "Port": 21000,
            "Proxy": {
                "DestinationServiceName": "web", "DestinationServiceID": "web-1",
                "LocalServiceAddress": "127.0.0.1", "LocalServicePort": 80,
                "Config": {"text": "x", "number": -1, "fraction": 0.5, "list": [true, null]},
                "Upstreams": [{"DestinationName": "db", "LocalBindPort": 9191,
                    "LocalBindAddress": "127.0.0.2", "Datacenter": "dc2"}]
            }
        }
    }));
    script.push(Command::Register(Box::new(proxy)));
    let second =
        json!({"Node": "n2", "Address": "10.0.0.2", "Service": {"Service": "db", "ID": "db"}});
    script.push(Command::Register(Box::new(from_json(second))));
    let gone: DeregisterRequest =
        from_json(json!({"Node": "n2", "Datacenter": "dc1", "ServiceID": "db", "CheckID": ""}));
    script.push(Command::Deregister(gone));
}

fn push_kv_samples(script: &mut SampleCommandList) {
    let set = |key: &str, value: &'static [u8]| {
        let value = Bytes::from_static(value);
        Command::Kv(KvCommand::Set { key: key.into(), flags: 42, value })
    };
    for key in ["a", "b", "tree/x", "tree/y", "gone"] {
        script.push(set(key, &[0, 159, 255]));
    }
    let (key, value) = (|| "a".to_owned(), Bytes::from_static(b"set"));
    let expected = script.key_modify_index("a");
    script.push(Command::Kv(KvCommand::CheckAndSet { key: key(), flags: 1, value, expected }));
    script.push(Command::Kv(KvCommand::Delete { key: "gone".into() }));
    let expected = script.key_modify_index("b");
    script.push(Command::Kv(KvCommand::CheckAndDelete { key: "b".into(), expected }));
    script.push(Command::Kv(KvCommand::DeleteTree { prefix: "tree/".into() }));
}

fn push_session_samples(script: &mut SampleCommandList) {
    let create = |id: &str, behavior: &str| {
        let session: Session = from_json(json!({
            "ID": id, "Name": "a lock", "Node": "n1", "LockDelay": "15s", "Behavior": behavior,
            "TTL": "30s", "NodeChecks": ["serfHealth"],
            "ServiceChecks": [{"ID": "alive", "Namespace": ""}]
        }));
        Command::Session(Box::new(SessionCommand::Create(session)))
    };
    let lock = |key: &str, session: &str| {
        let (key, session) = (key.to_owned(), session.to_owned());
        Command::Kv(KvCommand::Lock { key, flags: 3, value: "held".into(), session })
    };
    for (id, behavior) in
        [("s1", "release"), ("s2", "delete"), ("s3", "release"), ("s4", "release")]
    {
        script.push(create(id, behavior));
    }
    script.push(lock("lock/1", "s1"));
    let (key, session) = ("lock/1".to_owned(), "s1".to_owned());
    script.push(Command::Kv(KvCommand::Unlock { key, flags: 4, value: "free".into(), session }));
    for (key, session) in [("lock/1", "s1"), ("lock/2", "s2"), ("lock/3", "s3"), ("lock/4", "s4")] {
        script.push(lock(key, session));
    }
    let end = |id: &str| Command::Session(Box::new(SessionCommand::Destroy { id: id.to_owned() }));
    script.push(end("s1"));
    script.push(end("s3"));
    let created = script.state.sessions.get("s4").map_or(0, |session| session.create_index);
    let since = script.state.kv.delay("lock/1").map_or(0, |delay| delay.since);
    let expired =
        Expired { sessions: vec![("s4".into(), created)], delays: vec![("lock/1".into(), since)] };
    script.push(Command::Session(Box::new(SessionCommand::Expire(expired))));
}

fn push_mesh_samples(script: &mut SampleCommandList) {
    let entry = |name: &str| {
        from_json(json!({
            "Kind": "service-intentions", "Name": name, "Meta": {"team": "x"},
            "Sources": [
                {"Name": "web", "Action": "allow", "Precedence": 9, "Type": "consul",
                    "Description": "why", "LegacyID": "8f246b77-f3e1-ff88-5b48-8ec93abf3e05"},
                {"Name": "api", "Permissions": [{"Action": "deny", "HTTP": {"PathExact": "/"}}]}
            ]
        }))
    };
    for (name, expected) in [("db", Some(0)), ("gone", None)] {
        let command = ConfigEntryCommand::Upsert { entry: entry(name), expected };
        script.push(Command::ConfigEntry(Box::new(command)));
    }
    let (kind, name) = ("service-intentions".to_owned(), "gone".to_owned());
    let command = ConfigEntryCommand::Delete { kind, name, expected: None };
    script.push(Command::ConfigEntry(Box::new(command)));
    let source = from_json(json!({"Name": "cron", "Action": "deny"}));
    let command = IntentionCommand::Upsert { destination: "db".into(), source };
    script.push(Command::Intention(Box::new(command)));
    let command = IntentionCommand::Delete { destination: "db".into(), source: "cron".into() };
    script.push(Command::Intention(Box::new(command)));
    let config = sample_ca_config();
    let key = |text: &str| PrivateKeyPem::new(text.to_owned());
    for command in [
        CaCommand::Initialize {
            cluster_id: "11111111-2222-3333-4444-555555555555".into(),
            config: config.clone(),
            root: sample_ca_root("first"),
            signing_key: key("the first key"),
        },
        CaCommand::Configure { config: config.clone() },
        CaCommand::Rotate {
            config,
            root: sample_ca_root("second"),
            signing_key: key("the second key"),
            now: 0,
        },
    ] {
        script.push(Command::Ca(Box::new(command)));
    }
}

fn sample_ca_config() -> BuiltinCaConfig {
    from_json(json!({
        "LeafCertTTL": "72h", "RootCertTTL": "87600h", "IntermediateCertTTL": "8760h",
        "CSRMaxPerSecond": 50
    }))
}

fn sample_ca_root(id: &str) -> CaRoot {
    from_json(json!({
        "ID": id, "Name": "a root", "SerialNumber": 7, "SigningKeyID": "aa:bb",
        "ExternalTrustDomain": "11111111-2222-3333-4444-555555555555",
        "NotBefore": "2026-01-01T00:00:00Z", "NotAfter": "2036-01-01T00:00:00Z",
        "RootCert": "-----BEGIN CERTIFICATE-----\n", "IntermediateCerts": ["cross-signed"],
        "Active": true, "PrivateKeyType": "ec", "PrivateKeyBits": 256
    }))
}

fn push_root_rotation_samples(script: &mut SampleCommandList) {
    let signing_key = PrivateKeyPem::new("the third key".to_owned());
    for command in [
        CaCommand::Rotate {
            config: sample_ca_config(),
            root: sample_ca_root("third"),
            signing_key,
            now: 1_800_000_000,
        },
        CaCommand::Prune { now: 1_800_000_001 },
        CaCommand::RemoveRoot { id: "first".into() },
    ] {
        script.push(Command::Ca(Box::new(command)));
    }
}

fn push_transaction_samples(script: &mut SampleCommandList) {
    let operation = |verb, key: &str, index, session: &str| {
        let (key, value, session) = (key.to_owned(), "in a txn".into(), session.to_owned());
        Operation::Kv(KvOperation { verb, key, flags: 5, value, index, session })
    };
    let a = script.key_modify_index("a");
    script.push(Command::Transaction(vec![
        operation(KvVerb::CheckIndex, "a", a, ""),
        operation(KvVerb::CheckNotExists, "new", 0, ""),
        operation(KvVerb::CheckSession, "lock/2", 0, "s2"),
        operation(KvVerb::Get, "a", 0, ""),
        operation(KvVerb::GetOrEmpty, "new", 0, ""),
        operation(KvVerb::GetTree, "lock/", 0, ""),
        operation(KvVerb::Set, "set", 0, ""),
        operation(KvVerb::Cas, "a", a, ""),
        operation(KvVerb::Lock, "locked", 0, "s2"),
        operation(KvVerb::Unlock, "locked", 0, "s2"),
        operation(KvVerb::Delete, "set", 0, ""),
        operation(KvVerb::DeleteTree, "none/", 0, ""),
        operation(KvVerb::DeleteCas, "never", 0, ""),
    ]));
    let node = |verb| {
        let node = from_json(json!({"Node": "txn", "Address": "10.0.0.9", "Meta": {"a": "b"}}));
        Operation::Node { verb, node }
    };
    let service = |verb| {
        let service = from_json(json!({"ID": "s", "Service": "txn", "Port": 9}));
        Operation::Service { verb, node: "txn".into(), service }
    };
    let check = |verb| {
        let check =
            from_json(json!({"Node": "txn", "CheckID": "c", "Name": "c", "Status": "critical"}));
        Operation::Check { verb, check }
    };
    for verb in [CatalogVerb::Set, CatalogVerb::Get, CatalogVerb::Cas] {
        script.push(Command::Transaction(vec![node(verb), service(verb), check(verb)]));
    }
    for verb in [CatalogVerb::DeleteCas, CatalogVerb::Delete] {
        script.push(Command::Transaction(vec![check(verb), service(verb), node(verb)]));
    }
}

fn push_autopilot_and_coordinate_samples(script: &mut SampleCommandList) {
    let configuration: AutopilotConfiguration = from_json(json!({
        "CleanupDeadServers": false, "LastContactThreshold": "250ms", "MaxTrailingLogs": 9,
        "MinQuorum": 3, "ServerStabilizationTime": "11s", "RedundancyZoneTag": "zone",
        "DisableUpgradeMigration": true, "UpgradeVersionTag": "version"
    }));
    script.push(Command::Autopilot(AutopilotCommand { configuration, expected: Some(0) }));
    let coord = Coordinate {
        vec: vec![0.25, -1.5, 3.0, 0.0, 0.0, 0.0, 0.0, 1e-9],
        error: 1.5,
        adjustment: -0.5,
        height: 1e-5,
    };
    let entry = Entry { node: "n1".into(), segment: String::new(), coord };
    script.push(Command::Coordinate(CoordinateCommand::Update(vec![entry])));
}

fn push_acl_samples(script: &mut SampleCommandList) {
    let token = |accessor: &str, hash: u8, expires: Option<u64>| {
        let token = from_json(json!({
            "AccessorID": accessor, "SecretID": format!("secret of {accessor}"),
            "Description": "for people", "Policies": [{"ID": "p1", "Name": "n"}],
            "Roles": [{"ID": "r1", "Name": ""}],
            "ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc1"]}],
            "NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}],
            "TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateID": "t",
                "TemplateVariables": {"Name": "web"}, "Datacenters": ["dc1"]}],
            "Local": true, "AuthMethod": "m", "ExpirationTime": "2030-01-01T00:00:00Z",
            "CreateTime": "2026-01-01T00:00:00Z", "Hash": "h"
        }));
        Box::new(StoredToken { token, secret_hash: [hash; 32], expires })
    };
    let policy = from_json(json!({"ID": "p1", "Name": "policy", "Description": "d",
        "Rules": "operator = \"read\"", "Datacenters": ["dc1"], "Hash": "h"}));
    let other = from_json(json!({"ID": "p2", "Name": "other", "Rules": ""}));
    let role = from_json(json!({"ID": "r1", "Name": "role", "Description": "d",
        "Policies": [{"ID": "p1", "Name": ""}], "ServiceIdentities": [{"ServiceName": "web"}],
        "NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}],
        "TemplatedPolicies": [{"TemplateName": "builtin/dns", "TemplateID": "t"}], "Hash": "h"}));
    let other_role = from_json(json!({"ID": "r2", "Name": "other"}));
    let replaces = false;
    for command in [
        AclCommand::Bootstrap { token: token("first", 1, None), reset: 0 },
        AclCommand::SetPolicy { policy, replaces },
        AclCommand::SetPolicy { policy: other, replaces },
        AclCommand::SetRole { role, replaces },
        AclCommand::SetRole { role: other_role, replaces },
        AclCommand::SetToken { token: token("second", 2, Some(1_893_456_000)), replaces },
        AclCommand::SetToken { token: token("third", 3, None), replaces },
        AclCommand::DeleteTokens(vec!["third".to_owned()]),
        AclCommand::DeletePolicy("p2".to_owned()),
        AclCommand::DeleteRole("r2".to_owned()),
    ] {
        script.push(Command::Acl(command));
    }
}

fn push_login_samples(script: &mut SampleCommandList) {
    let method = |name: &str| {
        from_json(
            json!({"Name": name, "Type": "kubernetes", "DisplayName": "shown", "Description": "d",
            "MaxTokenTTL": "1h", "TokenLocality": "global",
            "Config": {"Host": "https://10.0.0.1", "Leeway": -1, "Names": ["a"], "Of": {"a": "b"}}}),
        )
    };
    let rule = |id: &str| {
        from_json(json!({"ID": id, "Description": "d", "AuthMethod": "kept", "BindType": "service",
            "BindName": "${serviceaccount.name}", "BindVars": {"Name": "n"}, "Selector": "s"}))
    };
    let token =
        from_json(json!({"AccessorID": "login", "SecretID": "secret", "AuthMethod": "kept"}));
    let token = Box::new(StoredToken { token, secret_hash: [9; 32], expires: None });
    let replaces = false;
    script.push(Command::Acl(AclCommand::SetAuthMethod(method("kept"))));
    let method_index = script.state.acl.auth_method("kept").unwrap().create_index;
    for command in [
        AclCommand::SetAuthMethod(method("gone")),
        AclCommand::SetBindingRule { rule: rule("kept"), replaces },
        AclCommand::SetBindingRule { rule: rule("gone"), replaces },
        AclCommand::Login { token, method_index },
        AclCommand::DeleteAuthMethod("gone".to_owned()),
        AclCommand::DeleteBindingRule("gone".to_owned()),
    ] {
        script.push(Command::Acl(command));
    }
}

fn push_claim_samples(script: &mut SampleCommandList) {
    let claim = |service: &str, by: &str| json!({"Service": service, "Namespace": "shop", "Since": "2026-01-01T00:00:00Z", "By": by});
    let made = [claim("web", "service"), claim("db", "pod")];
    let update = from_json(json!({"Gone": ["bank"], "Made": made}));
    for command in [
        ClaimCommand::Update(update),
        ClaimCommand::Set(from_json(claim("pay", "administrator"))),
        ClaimCommand::Release("db".to_owned()),
    ] {
        script.push(Command::Claim(command));
    }
}

/// Registers and deregisters a pod, which revokes its certificates.
fn push_pod_samples(script: &mut SampleCommandList) {
    let uid = "0d1b2ad7-8e6e-4a3c-9a59-0f0c0f3b2a11";
    let pod = from_json(json!({
        "Node": "pods", "Address": "10.0.0.9",
        "Service": {"ID": "pod-web", "Service": "web", "Meta": {"pod-uid": uid}}
    }));
    script.push(Command::Register(Box::new(pod)));
    script.push(Command::Deregister(from_json(json!({"Node": "pods", "ServiceID": "pod-web"}))));
}

/// Sets the cluster ID.
fn push_cluster_id_sample(script: &mut SampleCommandList) {
    let id = "5a1f4d0e-6c6f-4c3b-8a55-0f6f1f0b7c11".to_owned();
    script.push(Command::Cluster(ClusterCommand { id, feature_level: 1 }));
}

/// Creates a prepared query template with every field set, then creates and deletes a second query.
fn push_prepared_query_samples(script: &mut SampleCommandList) {
    let full = json!({
        "ID": "0a2f9a1c-9d53-4f64-8d2e-6c7f5f3a1b10", "Name": "geo-", "Session": "s2",
        "Token": "a secret",
        "Template": {"Type": "name_prefix_match", "Regexp": "^geo-(.*)$", "RemoveEmptyTags": true},
        "Service": {
            "Service": "${match(1)}", "Failover": {"NearestN": 2, "Datacenters": ["dc2"]},
            "OnlyPassing": true, "IgnoreCheckIDs": ["alive"], "Near": "_agent",
            "Tags": ["primary", "!old"], "NodeMeta": {"os": "linux"},
            "ServiceMeta": {"version": "2"}, "Connect": true
        },
        "DNS": {"TTL": "10s"}
    });
    let targets = json!({
        "ID": "0a2f9a1c-9d53-4f64-8d2e-6c7f5f3a1b11", "Name": "gone",
        "Service": {"Service": "web", "Failover": {"Targets": [{"Datacenter": "dc3"}]}}
    });
    for query in [from_json(full), from_json(targets)] {
        let set = PreparedQueryCommand::Set { query, replaces: false };
        script.push(Command::PreparedQuery(set));
    }
    let id = "0a2f9a1c-9d53-4f64-8d2e-6c7f5f3a1b11".to_owned();
    script.push(Command::PreparedQuery(PreparedQueryCommand::Delete { id }));
}

/// Writes a config entry of a kind other than `service-intentions`.
fn push_config_entry_sample(script: &mut SampleCommandList) {
    let entry = from_json(json!({
        "Kind": "service-defaults", "Name": "web", "Protocol": "http", "TransparentProxy": {},
        "MeshGateway": {}, "Expose": {}, "MaxInboundConnections": 5, "Meta": {"team": "x"}
    }));
    let command = ConfigEntryCommand::Upsert { entry, expected: None };
    script.push(Command::ConfigEntry(Box::new(command)));
}

/// Registers a mesh service, which gets a virtual IP, and assigns it a second address.
fn push_virtual_address_samples(script: &mut SampleCommandList) {
    let (id, feature_level) = (String::new(), VIRTUAL_ADDRESS_LEVEL);
    script.push(Command::Cluster(ClusterCommand { id, feature_level }));
    let native = json!({"Node": "n2", "Address": "10.0.0.2",
        "Service": {"Service": "native", "Port": 80, "Connect": {"Native": true}}});
    script.push(Command::Register(Box::new(from_json(native))));
    let address = Ipv4Addr::new(192, 0, 2, 1).into();
    let command = VirtualAddressCommand::new("native".to_owned(), [address]);
    script.push(Command::VirtualAddress(command));
}

/// Registers a service that has several named ports.
fn push_multi_port_sample(script: &mut SampleCommandList) {
    let service = json!({"Service": "ports", "Port": 81,
        "Ports": [{"Name": "http", "Port": 80}, {"Name": "admin", "Port": 81, "Default": true}]});
    let request = json!({"Node": "n2", "Address": "10.0.0.2", "Service": service});
    script.push(Command::Register(Box::new(from_json(request))));
}

/// Registers a transparent proxy.
fn push_transparent_proxy_sample(script: &mut SampleCommandList) {
    let service = json!({"Service": "redirected", "Kind": "connect-proxy", "Port": 1, "Proxy": {
        "DestinationServiceName": "ports", "Mode": "transparent",
        "TransparentProxy": {"OutboundListenerPort": 15001, "DialedDirectly": true}}});
    let request = json!({"Node": "n2", "Address": "10.0.0.2", "Service": service});
    script.push(Command::Register(Box::new(from_json(request))));
}

/// Registers a proxy that uses Unix sockets for its application and its upstream.
fn push_unix_socket_sample(script: &mut SampleCommandList) {
    let upstream = json!({"DestinationName": "db", "LocalBindSocketPath": "/run/db.sock",
        "LocalBindSocketMode": "0660"});
    let service = json!({"Service": "sockets", "Kind": "connect-proxy", "Port": 2, "Proxy": {
        "DestinationServiceName": "ports", "LocalServiceSocketPath": "/run/app.sock",
        "Upstreams": [upstream]}});
    let request = json!({"Node": "n2", "Address": "10.0.0.2", "Service": service});
    script.push(Command::Register(Box::new(from_json(request))));
}

/// Assigns an IPv4 and an IPv6 address in addition to the virtual IP.
fn push_dual_stack_sample(script: &mut SampleCommandList) {
    let v6 = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
    let addresses = [Ipv4Addr::new(192, 0, 2, 1).into(), v6.into()];
    let command = VirtualAddressCommand::new("native".to_owned(), addresses);
    script.push(Command::VirtualAddress(command));
}

/// Stores a route with every field set, then removes one of its slices and a second route.
fn push_service_route_samples(script: &mut SampleCommandList) {
    let proxy = json!({"Service": "web", "FormerService": "shop", "Address": "10.1.0.1",
        "Port": 20000, "DefaultPort": 8080});
    let endpoints = json!([
        {"Address": "10.1.0.1", "Pod": 0xfd1b_2ad7_8e6e_4a3c_u64, "Node": "worker-1",
            "ForZones": ["zone-a"], "ForNodes": ["worker-1"], "Proxies": [proxy]},
        {"Address": "10.1.0.2", "State": "terminating"},
        {"Address": "10.1.0.3", "State": "not-ready"}
    ]);
    let mut route = json!({
        "Namespace": "shop", "Name": "web", "MeshService": "web",
        "ClusterIPs": ["10.96.0.1", "fd00::1"], "ExternalIPs": ["203.0.113.1"],
        "Ports": [{"Name": "http", "Port": 80}], "AffinitySeconds": 10800, "IsNodeLocal": true,
        "Slices": [
            {"Name": "gone"},
            {"Name": "kept", "Ports": [{"Name": "http", "Port": 8080}], "Endpoints": endpoints}
        ]
    });
    let gone = json!({"Namespace": "shop", "Name": "gone"});
    let changes = json!({"Cluster": "east", "Updated": [{"Route": route}, {"Route": gone}]});
    script.push(Command::ServiceRoutes(from_json(changes)));
    route["Slices"] = json!([]);
    let update = json!({"Route": route, "RemovedSlices": ["gone"]});
    let changes = json!({"Cluster": "east", "Updated": [update], "Removed": [gone]});
    script.push(Command::ServiceRoutes(from_json(changes)));
}
