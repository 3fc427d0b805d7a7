//! Tests of defaults, accepted values and validation errors.

use std::path::Path;

use super::super::files;
use super::{runtime::Rate, *};

fn configured(json: &str, dev: bool) -> Result<RuntimeConfig, ConfigError> {
    build(files::parse(Path::new("x.json"), json).unwrap(), dev, Vec::new())
}

#[test]
fn dev_mode_defaults_to_loopback() {
    let config = configured("{}", true).unwrap();
    assert!(config.server && config.data_dir.is_none() && config.pretty_json);
    assert_eq!(config.listen.http, ["127.0.0.1:8500".parse().unwrap()]);
    assert_eq!(config.listen.grpc, ["127.0.0.1:8502".parse().unwrap()]);
    assert_eq!(config.listen.dns, ["127.0.0.1:8600".parse().unwrap()]);
    assert!(config.listen.https.is_empty());
    assert_eq!(config.advertise_addr.to_string(), "127.0.0.1");
}

#[test]
fn accepts_typical_tutorial_config() {
    let config = configured(
        r#"{"datacenter":"home","data_dir":"/tmp/x","ui_dir":"/none","server":true,"domain":"consul.",
            "bootstrap_expect":1,"bind_addr":"192.0.2.1","client_addr":"0.0.0.0","log_level":"INFO",
            "ports":{"https":8080,"dns":53},"start_join":["192.0.2.1"]}"#,
        false,
    )
    .unwrap();
    assert_eq!((config.datacenter.as_str(), config.domain.as_str()), ("home", "consul"));
    assert_eq!(config.listen.dns, ["0.0.0.0:53".parse().unwrap()]);
    assert_eq!(config.listen.https, ["0.0.0.0:8080".parse().unwrap()]);
    assert!(config.warnings.iter().any(|warning| warning.contains("start_join")));
    assert!(config.warnings.iter().any(|warning| warning.contains("ui_dir")));
}

#[test]
fn auto_join_entries_are_accepted_and_their_secrets_are_hidden() {
    let json = r#"{"retry_join":["provider=aws tag_key=a access_key_id=b secret_access_key=HUSH",
        "provider=linode api_token=HUSH","provider=azure secret_access_key=\"{{HUSH"]}"#;
    let config = configured(json, true).unwrap();
    let ignored: Vec<_> = config.warnings.iter().filter(|it| it.contains("retry_join e")).collect();
    assert_eq!(ignored.len(), 2, "{ignored:?}");
    assert!(ignored[0].contains("entry 2 is ignored: provider \"linode\" is not supported"));
    assert!(!format!("{config:?}").contains("HUSH"));
}

#[test]
fn root_settings_cause_warnings_only_on_a_secondary_server() {
    let warned_settings = |datacenter: &str, server: bool, enabled: bool| {
        let json = serde_json::json!({
            "datacenter": datacenter, "primary_datacenter": "dc1", "server": server,
            "connect": {"enabled": enabled, "ca_provider": "vault", "ca_config": {
                "cluster_id": "2f7f0a0c-5c1e-4c0b-8a55-6a1c43a2f3ce",
                "address": "https://vault.example", "token": "t", "root_pki_path": "mesh",
            }},
        });
        let warnings = configured(&json.to_string(), true).unwrap().warnings;
        let settings = warnings.iter().filter_map(|it| it.split_once(" applies only if the sec"));
        Vec::from_iter(settings.map(|(setting, _)| setting.to_owned()))
    };
    let expected = [r#"connect.ca_provider = "vault""#, "connect.ca_config.cluster_id"];
    assert_eq!(warned_settings("dc2", true, true), expected);
    assert!(warned_settings("dc1", true, true).is_empty(), "a primary");
    assert!(warned_settings("dc2", false, true).is_empty(), "a client agent");
    assert!(warned_settings("dc2", true, false).is_empty(), "no mesh");
}

#[test]
fn parses_hcl_blocks_comments_and_heredocs() {
    let text = r#"
# A server,
datacenter       = "east" // its place,
bootstrap_expect = 1      /* and its services. */
server           = true
data_dir         = "/opt/consul"
bind_addr        = "192.0.2.1"
ports { dns = 53 }
node_meta = {
  rack = "r7"
}

service {
  name = "web"
  tags = ["v1", "${tag}"]
  meta { owner = "me" }
  check {
    args = ["/bin/sh", "-c", <<EOF
test -e /run/web
EOF
    ]
    interval = "10s"
  }
  connect {
    sidecar_service {
      proxy {
        upstreams {
          destination_name = "db"
          local_bind_port  = 9191
        }
      }
    }
  }
}
service { name = "db" }
services = [{ name = "cache" }]
"#;
    let source = files::parse(Path::new("consul.hcl"), text).unwrap();
    let config = build(source, false, Vec::new()).unwrap();
    assert_eq!((config.datacenter.as_str(), config.bootstrap_expect), ("east", 1));
    assert_eq!(config.listen.dns, ["127.0.0.1:53".parse().unwrap()]);
    assert_eq!(config.node_meta["rack"], "r7");
    let names: Vec<_> = config.services.iter().map(|service| service.name.as_str()).collect();
    assert_eq!(names, ["cache", "web", "db"]);
    let web = &config.services[1];
    assert_eq!((web.tags[1].as_str(), web.meta["owner"].as_str()), ("${tag}", "me"));
    assert_eq!(web.checks[0].args[2], "test -e /run/web\n");
    let sidecar = web.connect.as_ref().unwrap().sidecar_service.as_ref().unwrap();
    assert_eq!(sidecar.proxy.as_ref().unwrap().upstreams[0].local_bind_port, 9191);
}

#[test]
fn accepts_multiple_addresses_and_unix_sockets() {
    let config = configured(
        r#"{"client_addr":"127.0.0.1 ::1","addresses":{"http":"unix:///run/x.sock 127.0.0.2"},"ports":{"grpc":-1}}"#,
        true,
    )
    .unwrap();
    assert_eq!(config.listen.http, ["127.0.0.2:8500".parse().unwrap()]);
    assert_eq!(config.listen.http_unix, [PathBuf::from("/run/x.sock")]);
    assert_eq!(config.listen.dns.len(), 2);
    assert!(config.listen.grpc.is_empty());
}

/// Container start scripts pass `-retry-join="$JOIN"` even when the variable is empty.
#[test]
fn treats_empty_values_as_unset() {
    let config = configured(
        r#"{"node_name":"","node_id":"","retry_join":["","a"],"start_join":[""],"retry_join_wan":[""],"recursors":[""]}"#,
        true,
    )
    .unwrap();
    assert!(!config.node_name.is_empty() && config.node_id.is_none());
    assert_eq!(config.join.lan.targets, ["a"]);
    assert!(config.join.wan.targets.is_empty() && config.dns.recursors.is_empty());
}

#[test]
fn errors_name_the_key_and_value() {
    for (json, words) in [
        (r#"{"bind_addr":"nonsense"}"#, "bind_addr \"nonsense\""),
        (r#"{"ports":{"http":70000}}"#, "ports.http 70000"),
        (r#"{"datacenter":"a b"}"#, "datacenter \"a b\""),
        (r#"{"log_level":"loud"}"#, "log_level \"loud\""),
        (r#"{"log_rotate_max_files":-2}"#, "log_rotate_max_files is -2"),
        (r#"{"syslog_facility":"desk"}"#, "syslog_facility \"desk\" is not one of KERN, USER"),
        (r#"{"bootstrap_expect":3}"#, "not allowed in dev mode"),
        (r#"{"bootstrap_expect":-1}"#, "bootstrap_expect cannot be -1"),
        (r#"{"ports":{"serf_lan":-1}}"#, "ports.serf_lan is -1"),
        (r#"{"advertise_addr":"0.0.0.0"}"#, "advertise_addr cannot be 0.0.0.0"),
        (r#"{"advertise_addr_ipv6":"192.0.2.1"}"#, "advertise_addr_ipv6 192.0.2.1"),
        (r#"{"serf_lan":"here"}"#, "serf_lan \"here\""),
        (r#"{"retry_join":["a b"]}"#, "retry_join \"a b\""),
        (r#"{"retry_join":["a,b"]}"#, "retry_join \"a,b\""),
        (r#"{"retry_join":["aws tag_key=x"]}"#, "entry 1 has arguments but no provider="),
        (
            r#"{"serf_lan_allowed_cidrs":["10.0.0.0/8"]}"#,
            "serf_lan_allowed_cidrs does not include this agent's own address 127.0.0.1",
        ),
        (r#"{"server_rejoin_age_max":"1h"}"#, "server_rejoin_age_max is 1h0m0s"),
        (r#"{"performance":{"raft_multiplier":11}}"#, "raft_multiplier cannot be 11"),
        (r#"{"autopilot":{"max_trailing_logs":-1}}"#, "autopilot.max_trailing_logs cannot be -1"),
        (r#"{"snapshot":{"interval":"1h"}}"#, "snapshot.path is required"),
        (r#"{"snapshot":{"path":"/x","retain":0}}"#, "snapshot.retain is 0"),
        (r#"{"primary_datacenter":"a b"}"#, "primary_datacenter \"a b\""),
        (r#"{"tls":{"https":{"cert_file":"/x"}}}"#, "tls.https has cert_file but no key_file"),
        (
            r#"{"tls":{"defaults":{"tls_min_version":"SSLv3"}}}"#,
            "defaults.tls_min_version \"SSLv3\"",
        ),
        (r#"{"auto_encrypt":{"tls":true}}"#, "auto_encrypt.tls can only be used on a client"),
        (r#"{"auto_encrypt":{"allow_tls":true,"dns_san":["server.dc1.consul"]}}"#, "dns_san"),
        (r#"{"auto_encrypt":{"dns_suffixes":["*.test"]}}"#, "is not a domain"),
        (r#"{"connect":{"ca_config":{"leaf_cert_ttl":"1s"}}}"#, "leaf_cert_ttl is 1s"),
        (r#"{"acl":{"default_policy":"deny"}}"#, "with default_intention_policy = \"deny\""),
        (r#"{"security":{"mesh_gateways":["*"]}}"#, "has \"*\""),
        (r#"{"default_intention_policy":"maybe"}"#, "\"maybe\""),
        (r#"{"recursors":["10.0.0.256"]}"#, "recursors \"10.0.0.256\""),
        (r#"{"gossip_lan":{"probe_interval":"0s"}}"#, "gossip_lan.probe_interval is 0s"),
        (r#"{"dns_config":{"allow_recursion_from":["lan"]}}"#, "\"lan\" is neither"),
        (r#"{"dns_config":{"udp_answer_max_bytes":511}}"#, "511 is not between 512 and 4096"),
        (r#"{"dns_config":{"udp_answer_max_bytes":70000}}"#, "70000 is not between 512 and 4096"),
        (r#"{"ports":{"http":8600}}"#, "ports.http and ports.dns are both 8600"),
        (r#"{"ports":{"https":8300}}"#, "ports.https and ports.server are both 8300"),
        (
            r#"{"addresses":{"dns":"unix:///run/x.sock"}}"#,
            "addresses.dns \"unix:///run/x.sock\": only HTTP without TLS",
        ),
        (
            r#"{"http_config":{"allow_write_http_from":["lan"]}}"#,
            "http_config.allow_write_http_from \"lan\" is neither",
        ),
        (r#"{"http_config":{"block_endpoints":["kv"]}}"#, "block_endpoints \"kv\""),
        (
            r#"{"http_config":{"response_headers":{"a b":"c"}}}"#,
            "\"a b\": \"c\" is not a valid HTTP header",
        ),
        (r#"{"check_output_max_size":0}"#, "is 0; it must be between 1 and 1048576"),
        (
            r#"{"limits":{"request_limits":{"mode":"on"}}}"#,
            "limits.request_limits.mode \"on\" is not \"disabled\"",
        ),
        (r#"{"check_allow_addresses":["10.0.0.0/33"]}"#, "check_allow_addresses \"10.0.0.0/33\""),
        (r#"{"node_meta":{"consul-x":"1"}}"#, "consul-x"),
        (r#"{"telemetry":{"statsd_address":"here"}}"#, "telemetry.statsd_address \"here\""),
        (r#"{"telemetry":{"dogstatsd_addr":"here:0"}}"#, "telemetry.dogstatsd_addr \"here:0\""),
        (r#"{"ports":{"sidecar_min_port":9,"sidecar_max_port":8}}"#, "ports.sidecar_min_port is 9"),
        (
            r#"{"kubernetes":{},"acl":{"enabled":true,"default_policy":"deny"}}"#,
            "kubernetes.operator_service_account",
        ),
        (r#"{"kubernetes":{}}"#, "acl must be {\"enabled\": true, \"default_policy\": \"deny\"}"),
        (r#"{"kubernetes":{},"acl":{"enabled":true}}"#, "every pod would have full access"),
    ] {
        let error = configured(json, true).unwrap_err().to_string();
        assert!(error.contains(words), "{json}: {error}");
    }
}

#[test]
fn renewal_settings_are_checked() {
    for (json, words) in [
        (r#"{"auto_encrypt":{"allow_join":true}}"#, "needs auto_encrypt.allow_tls"),
        (r#"{"auto_encrypt":{"cert_ttl":"9s"}}"#, "9s is not between 10s and"),
        (r#"{"auto_encrypt":{"node_token_ttl":"0s"}}"#, "0s is not between 30s and"),
    ] {
        let error = configured(json, true).unwrap_err().to_string();
        assert!(error.contains(words), "{json}: {error}");
    }
}

#[test]
fn external_kubernetes_requires_host_ca_and_token() {
    let built = |keys: &str| {
        let json = format!(
            r#"{{"acl":{{"enabled":true,"default_policy":"deny"}},
            "kubernetes":{{"namespace":"mesh","operator_service_account":"mesh/operator"{keys}}}}}"#
        );
        configured(&json, true).map(|config| config.kubernetes.unwrap().api_server)
    };
    assert_eq!(built("").unwrap(), None);
    let others = r#","ca_cert":"PEM","service_account_jwt":"T""#;
    let found = built(&format!(r#","host":"https://k8s.example:6443"{others}"#)).unwrap();
    assert_eq!(found.unwrap().authority, "k8s.example:6443");
    for (keys, words) in [
        (r#","host":"https://k8s.example""#.to_owned(), "must be set together"),
        (others.to_owned(), "must be set together"),
        (format!(r#","host":"http://k8s.example"{others}"#), "kubernetes.host \"http://k8s"),
        (format!(r#","host":"https://k8s.example/x"{others}"#), "is not of the form https://HOST"),
        (r#","auth_method":"a b""#.to_owned(), "kubernetes.auth_method \"a b\" is not valid"),
        (r#","bootstrap_token_secret":"a/b""#.to_owned(), "kubernetes.bootstrap_token_secret"),
    ] {
        let error = built(&keys).unwrap_err().to_string();
        assert!(error.contains(words), "{keys}: {error}");
    }
}

#[test]
fn requires_data_dir_outside_dev_mode() {
    for json in [r#"{"server":true}"#, "{}"] {
        assert!(matches!(configured(json, false), Err(ConfigError::DataDir)), "{json}");
    }
}

/// Builds a non-dev configuration, adding the required keys to `json`.
fn non_dev(json: &str) -> Result<RuntimeConfig, ConfigError> {
    let mut value: serde_json::Value = serde_json::from_str(json).unwrap();
    let keys = value.as_object_mut().unwrap();
    keys.insert("data_dir".into(), "/tmp/x".into());
    keys.entry("advertise_addr").or_insert("10.0.0.2".into());
    configured(&value.to_string(), false)
}

#[test]
fn client_cannot_bootstrap_or_join_wan_pool() {
    let config = non_dev("{}").unwrap();
    assert!(!config.server && config.leave_on_terminate && !config.skip_leave_on_interrupt);
    assert_eq!((config.bootstrap_expect, config.serf_lan_port, config.serf_wan_port), (0, 8301, 0));
    assert!(config.listen.grpc_tls.is_empty());
    for json in [r#"{"bootstrap_expect":1}"#, r#"{"bootstrap":true}"#] {
        let error = non_dev(json).unwrap_err().to_string();
        assert!(error.ends_with("requires 'server = true'"), "{error}");
    }
}

#[test]
fn warns_about_ipv6_advertise_with_ipv4_bind() {
    let warnings = |bind: &str| {
        let json = format!(r#"{{"advertise_addr":"fd00::1","bind_addr":"{bind}"}}"#);
        non_dev(&json).unwrap().warnings
    };
    assert!(warnings("0.0.0.0")[0].contains("set bind_addr to \"::\""));
    assert_eq!(warnings("::"), [""; 0]);
}

#[test]
fn bootstrap_is_equivalent_to_bootstrap_expect_one() {
    let server = |rest: &str| non_dev(&format!(r#"{{"server":true{rest}}}"#));
    assert_eq!(server(r#","bootstrap":true"#).unwrap().bootstrap_expect, 1);
    assert_eq!(server(r#","bootstrap_expect":1"#).unwrap().bootstrap_expect, 1);
    let three = server(r#","bootstrap_expect":3"#).unwrap();
    assert_eq!((three.bootstrap_expect, three.warnings.len()), (3, 0));
    let none = server("").unwrap();
    assert_eq!(none.bootstrap_expect, 0);
    assert!(none.warnings[0].contains("waits until it is joined"), "{:?}", none.warnings);
    let joins = server(r#","retry_join":["10.0.0.1"]"#).unwrap();
    assert!(joins.warnings.is_empty(), "{:?}", joins.warnings);
    for (expect, words) in [(2, "no failure tolerance"), (4, "even number")] {
        let config = server(&format!(r#","bootstrap_expect":{expect}"#)).unwrap();
        assert!(config.warnings[0].contains(words), "{:?}", config.warnings);
    }
    let error = server(r#","bootstrap":true,"bootstrap_expect":1"#).unwrap_err().to_string();
    assert!(error.contains("mutually exclusive"), "{error}");
}

#[test]
fn applies_join_gossip_and_timing_defaults() {
    let config =
        non_dev(r#"{"server":true,"bootstrap_expect":3,"snapshot":{"interval":"6h"}}"#).unwrap();
    assert_eq!(config.join.lan.interval.as_secs(), 30);
    assert_eq!(config.join.lan.max, 0);
    assert_eq!(config.join.server_rejoin_age_max, None);
    assert!(config.gossip.verify_incoming && config.gossip.verify_outgoing);
    assert!(config.gossip.encrypt.is_none() && !config.gossip.disable_keyring_file);
    assert_eq!(config.gossip.reconnect_timeout.as_secs(), 72 * 3600);
    assert_eq!(config.performance.raft_multiplier, 1);
    assert_eq!(config.performance.rpc_hold_timeout.as_secs(), 7);
    assert_eq!(config.autopilot.last_contact_threshold.as_millis(), 200);
    assert_eq!(config.queries.max_wait.as_secs(), 600);
    assert_eq!(config.primary_datacenter, "dc1");
    assert_eq!(config.serf_lan_bind, config.bind_addr);
    let snapshots = config.snapshots.unwrap();
    assert_eq!((snapshots.retain, snapshots.path), (30, PathBuf::from("/tmp/x/snapshots")));
}

#[test]
fn validates_gossip_key_without_printing_it() {
    for (key, words) in [
        ("AAAAAAAAAAAAAAAAAAAAAA==", ""),
        ("AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA", ""),
        ("c2hvcnRrZXk=", "encrypt has invalid key: it holds 8 bytes"),
        ("not*base64", "encrypt has invalid key: it is not base64"),
    ] {
        let built = non_dev(&format!(r#"{{"encrypt":"{key}"}}"#));
        let shown = format!("{built:?}");
        assert!(!shown.contains(key), "{shown}");
        match built {
            Ok(_) => assert!(words.is_empty(), "{key}"),
            Err(error) => {
                assert!(error.to_string().starts_with(words) && !words.is_empty(), "{error}")
            }
        }
    }
}

#[test]
fn accepts_short_reconnect_timeout_with_warning() {
    let config = non_dev(r#"{"reconnect_timeout":"15s"}"#).unwrap();
    assert_eq!(config.gossip.reconnect_timeout.as_secs(), 15);
    assert!(config.warnings[0].starts_with("reconnect_timeout is 15s"), "{:?}", config.warnings);
}

#[test]
fn tls_precedence_is_protocol_then_defaults_then_legacy() {
    let config = non_dev(
        r#"{"ca_file":"/old-ca","cert_file":"/old","key_file":"/old-key","verify_incoming":true,
            "verify_incoming_https":false,
            "tls":{"defaults":{"cert_file":"/all","key_file":"/all-key","tls_min_version":"TLSv1_3"},
                   "internal_rpc":{"verify_server_hostname":true,"ca_path":"/cas"}}}"#,
    )
    .unwrap();
    let (rpc, https) = (&config.tls.internal_rpc, &config.tls.https);
    assert_eq!(rpc.cert_file, Some(PathBuf::from("/all")));
    assert_eq!(rpc.ca_file, Some(PathBuf::from("/old-ca")));
    assert_eq!(rpc.ca_path, Some(PathBuf::from("/cas")));
    assert_eq!(rpc.min_version, runtime::MinVersion::Tls13);
    assert!(rpc.verify_incoming && rpc.verify_outgoing && config.tls.verify_server_hostname);
    assert!(!https.verify_incoming);
    let grpc = &config.tls.grpc;
    assert!(grpc.verify_incoming && grpc.min_version == runtime::MinVersion::Tls13);
    assert_eq!((&grpc.ca_file, &grpc.ca_path), (&Some(PathBuf::from("/old-ca")), &None));
}

#[test]
fn grpc_inherits_verify_incoming_with_a_warning_unless_it_sets_its_own() {
    for (own, verifies, warns) in
        [("null", true, true), ("true", true, false), ("false", false, false)]
    {
        let config = non_dev(&format!(
            r#"{{"server":true,"tls":{{"defaults":{{"verify_incoming":true,"ca_file":"/ca"}},
                "grpc":{{"verify_incoming":{own}}}}}}}"#
        ))
        .unwrap();
        assert_eq!(config.tls.grpc.verify_incoming, verifies, "{own}");
        assert!(config.tls.https.verify_incoming && config.tls.internal_rpc.verify_incoming);
        let names_fix = |warning: &String| warning.contains("set tls.grpc.verify_incoming to");
        assert_eq!(config.warnings.iter().any(names_fix), warns, "{own}");
    }
    let without_port = non_dev(r#"{"tls":{"defaults":{"verify_incoming":true}}}"#).unwrap();
    assert!(!without_port.warnings.concat().contains("tls.grpc"));
}

#[test]
fn grpc_inherits_the_default_certificate_only_without_a_mesh_certificate() {
    let certificate = |role: &str| {
        let files = r#""cert_file":"/all","key_file":"/all-key""#;
        non_dev(&format!(r#"{{{role},"tls":{{"defaults":{{{files}}}}}}}"#))
            .unwrap()
            .tls
            .grpc
            .cert_file
    };
    assert_eq!(certificate(r#""server":false"#), Some(PathBuf::from("/all")));
    assert_eq!(certificate(r#""server":true"#), None);
    assert_eq!(certificate(r#""auto_encrypt":{"tls":true}"#), None);
}

#[test]
fn outgoing_tls_keys_of_a_listener_get_a_warning() {
    let given =
        r#"{"tls":{"https":{"verify_outgoing":true},"grpc":{"verify_server_hostname":true}}}"#;
    let warnings = non_dev(given).unwrap().warnings.concat();
    for key in ["tls.https.verify_outgoing", "tls.grpc.verify_server_hostname"] {
        assert!(warnings.contains(&format!("{key} has no effect")), "{warnings}");
    }
}

#[test]
fn tls_auto_overrides_default_https_certificate_on_servers() {
    let shown = |server: bool| {
        let files = r#""cert_file":"/all","key_file":"/all-key""#;
        let json = format!(r#"{{"server":{server},"tls":{{"auto":true,"defaults":{{{files}}}}}}}"#);
        non_dev(&json).unwrap().tls.https.cert_file
    };
    assert_eq!(shown(true), None);
    assert_eq!(shown(false), Some(PathBuf::from("/all")), "only servers use tls.auto");
}

#[test]
fn configured_address_overrides_address_detection() {
    let config = non_dev(r#"{"bind_addr":"0.0.0.0","advertise_addr":"10.9.9.9"}"#).unwrap();
    assert_eq!(config.advertise_addr.to_string(), "10.9.9.9");
    assert_eq!(config.advertise_addr_wan.to_string(), "10.9.9.9");
    let bound = non_dev(
        r#"{"bind_addr":"192.0.2.7","advertise_addr":"","advertise_addr_wan_ipv4":"198.51.100.1"}"#,
    )
    .unwrap();
    assert_eq!(bound.advertise_addr.to_string(), "192.0.2.7");
    assert_eq!(bound.advertise_addr_wan.to_string(), "198.51.100.1");
}

#[test]
fn per_family_addresses_become_tagged_addresses() {
    let given = r#"{"advertise_addr":"10.9.9.9","advertise_addr_ipv6":"fd00::9",
        "advertise_addr_wan_ipv4":"198.51.100.1","tagged_addresses":{"vpn":"10.8.0.1"}}"#;
    let config = non_dev(given).unwrap();
    assert_eq!(config.advertise_addr.to_string(), "10.9.9.9");
    let tagged = config.tagged_addresses.iter().map(|(tag, address)| (&**tag, &**address));
    let expected = [("lan_ipv6", "fd00::9"), ("vpn", "10.8.0.1"), ("wan_ipv4", "198.51.100.1")];
    assert_eq!(tagged.collect::<Vec<_>>(), expected);
}

#[test]
fn detection_prefers_private_addresses_and_ipv4() {
    for (bind, own, expected) in [
        ("", "10.0.0.2 192.0.2.1 fd00::2", "10.0.0.2"),
        ("::", "10.0.0.2 fd00::2", "10.0.0.2"),
        ("", "10.0.0.2 172.17.0.1 fd00::2", "Multiple private IPv4 addresses found. Please"),
        ("", "2001:db8::1 fd00::2", "fd00::2"),
        ("", "2001:db8::1", "2001:db8::1"),
        (
            "",
            "2001:db8::1 2001:db8::2",
            "Multiple IPv6 addresses found: [2001:db8::1, 2001:db8::2]",
        ),
        ("", "192.0.2.1 2001:db8::1", "No private"),
        ("::", "192.0.2.1 2001:db8::1", "2001:db8::1"),
        ("0.0.0.0", "fd00::2", "No private"),
        ("", "", "No private"),
    ] {
        let own = Vec::from_iter(own.split_whitespace().map(|it| it.parse().unwrap()));
        let found = addresses::detect_address(bind.parse().ok(), &own);
        let found = found.map_or_else(|error| error.to_string(), |ip| ip.to_string());
        assert!(found.starts_with(expected), "{bind} {own:?}: {found}");
    }
}

#[test]
fn warns_if_a_detected_ipv4_address_joins_only_ipv6() {
    for (detected, join, warns) in [
        ("172.17.0.1", "fd00::1 [fd00::2]:8301", true),
        ("172.17.0.1", "fd00::1 10.0.0.1", false),
        ("172.17.0.1", "", false),
        ("fd00::3", "fd00::1", false),
    ] {
        let join = Vec::from_iter(join.split_whitespace().map(str::to_owned));
        let warning = addresses::join_family_warning(detected.parse().unwrap(), &join);
        assert_eq!(warning.is_some(), warns, "{detected} {join:?}");
    }
}

#[test]
fn only_defaults_and_pods_follow_the_advertised_family() {
    let pod = r#""acl": {"enabled": true, "default_policy": "deny"}, "bind_addr": "0.0.0.0",
        "kubernetes": {"namespace": "a", "operator_service_account": "a/b"}, "server": true,"#;
    for (settings, advertised, expected) in [
        ("", "10.0.0.2", ["0.0.0.0", "0.0.0.0"]),
        ("", "[fd00::2]", ["::", "0.0.0.0"]),
        ("", "::ffff:10.0.0.2", ["0.0.0.0", "0.0.0.0"]),
        (pod, "10.0.0.2", ["0.0.0.0", "0.0.0.0"]),
        (pod, "fd00::2", ["::", "::"]),
    ] {
        let text = format!(
            r#"{{{settings} "advertise_addr": "{advertised}", "data_dir": "data",
            "addresses": {{"dns": "0.0.0.0"}}}}"#
        );
        let config = build(serde_json::from_str(&text).unwrap(), false, Vec::new()).unwrap();
        let found = [config.bind_addr, config.listen.dns.last().unwrap().ip()];
        assert_eq!(found.map(|it| it.to_string()), expected, "{text}");
    }
}

#[test]
fn rpc_limits_have_consul_defaults_and_are_configurable() {
    let limits = non_dev("{}").unwrap().limits;
    assert_eq!((limits.rpc_max_conns_per_client, limits.rpc_rate), (100, None));
    assert_eq!(limits.rpc_handshake_timeout, Duration::from_secs(5));
    let limits = non_dev(
        r#"{"limits":{"rpc_max_conns_per_client":7,"rpc_handshake_timeout":"2s",
            "rpc_rate":0.5,"rpc_max_burst":3}}"#,
    );
    let limits = limits.unwrap().limits;
    assert_eq!(limits.rpc_max_conns_per_client, 7);
    assert_eq!(limits.rpc_handshake_timeout, Duration::from_secs(2));
    assert_eq!(limits.rpc_rate, Some(Rate { per_second: 0.5, burst: 3.0 }));
    for key in ["rpc_handshake_timeout", "https_handshake_timeout"] {
        let limits = non_dev(&format!(r#"{{"limits":{{"{key}":"0s"}}}}"#)).unwrap().limits;
        let longest = limits.rpc_handshake_timeout.max(limits.https_handshake_timeout);
        assert_eq!(longest, Duration::MAX, "{key}: 0 is no limit");
    }
    assert_eq!(non_dev(r#"{"limits":{"rpc_rate":-1}}"#).unwrap().limits.rpc_rate, None);
}

#[test]
fn request_limits_depend_on_mode() {
    let requests = |mode: &str| {
        let limits = format!(r#"{{"mode":"{mode}","read_rate":2.5,"write_rate":-1}}"#);
        non_dev(&format!(r#"{{"limits":{{"request_limits":{limits}}}}}"#)).unwrap().limits.requests
    };
    let reads = Some(Rate { per_second: 2.5, burst: 25.0 });
    for (mode, expected) in
        [("disabled", (false, None)), ("permissive", (false, reads)), ("enforcing", (true, reads))]
    {
        let found = requests(mode);
        assert_eq!((found.is_enforced, found.reads), expected, "{mode}");
        assert_eq!(found.writes, None, "a negative number is no limit");
    }
}

#[test]
fn max_header_bytes_is_raised_to_minimum() {
    for (given, bytes) in [(0, None), (1, Some(8192)), (1 << 20, Some(1 << 20))] {
        let config =
            non_dev(&format!(r#"{{"http_config":{{"max_header_bytes":{given}}}}}"#)).unwrap();
        assert_eq!(config.http.max_header_bytes, bytes, "{given}");
    }
}

#[test]
fn kv_value_limit_cannot_exceed_forwarding_limit() {
    let bytes = |given: &str| {
        let config = non_dev(&format!(r#"{{"limits":{{"kv_max_value_size":{given}}}}}"#));
        config.map(|config| config.limits.kv_max_value_bytes).map_err(|error| error.to_string())
    };
    assert_eq!(non_dev("{}").unwrap().limits.kv_max_value_bytes, 524_288);
    assert_eq!((bytes("0"), bytes("66060288")), (Ok(0), Ok(66_060_288)));
    assert_eq!(bytes("66060289"), Ok(66_060_288));
    let txn = |given: &str| non_dev(given).unwrap().limits.txn_max_bytes;
    assert_eq!(txn(r#"{"limits":{"txn_max_req_len":1000000}}"#), 1_000_000);
    assert_eq!(txn(r#"{"limits":{"txn_max_req_len":1,"kv_max_value_size":9}}"#), 9);
}

#[test]
fn validate_accepts_partial_configs_but_checks_role() {
    let validated = |json: &str| {
        validate(files::parse(Path::new("x.json"), json).unwrap(), Vec::new(), |_| unreachable!())
            .map_err(|error| error.to_string())
    };
    for json in [
        "{}",
        r#"{"auto_encrypt":{"tls":true}}"#,
        r#"{"server":true,"bootstrap":true}"#,
        r#"{"server":true,"auto_encrypt":{"allow_tls":true}}"#,
        r#"{"services":[{"name":"web"}]}"#,
        r#"{"serf_lan_allowed_cidrs":["10.0.0.0/8"]}"#,
        r#"{"server":true,"serf_wan_allowed_cidrs":["10.0.0.0/8"]}"#,
    ] {
        validated(json).unwrap_or_else(|error| panic!("{json}: {error}"));
    }
    for (json, words) in [
        (r#"{"bootstrap":true}"#, "'bootstrap = true' requires 'server = true'"),
        (r#"{"bootstrap_expect":3}"#, "'bootstrap_expect > 0' requires 'server = true'"),
        (
            r#"{"server":true,"auto_encrypt":{"tls":true}}"#,
            "auto_encrypt.tls can only be used on a client",
        ),
    ] {
        assert_eq!(validated(json).unwrap_err(), words, "{json}");
    }
}

#[test]
fn telemetry_has_consul_defaults_and_is_configurable() {
    let defaults = non_dev("{}").unwrap().telemetry;
    assert_eq!(defaults.prometheus_retention, Duration::ZERO);
    assert!(defaults.filter_default && !defaults.disable_hostname);
    assert_eq!(defaults.metrics_prefix, "consul");
    assert_eq!((defaults.statsd_address, defaults.dogstatsd_address), (None, None));
    let config = non_dev(
        r#"{"telemetry":{"prometheus_retention_time":"8h","filter_default":false,
            "prefix_filter":["+consul.raft","-consul.http","consul.kvs",""],
            "dogstatsd_addr":"unix:///run/dd.sock","dogstatsd_tags":["a:b"]}}"#,
    )
    .unwrap();
    let telemetry = &config.telemetry;
    assert_eq!(telemetry.prometheus_retention, Duration::from_secs(8 * 3600));
    assert_eq!(telemetry.prefix_filter.allowed, ["consul.raft"]);
    assert_eq!(telemetry.prefix_filter.blocked, ["consul.http"]);
    assert_eq!(telemetry.dogstatsd_address.as_deref(), Some("unix:///run/dd.sock"));
    let warned = |rule: &str| config.warnings.iter().any(|warning| warning.contains(rule));
    assert!(warned("prefix_filter \"consul.kvs\"") && warned("prefix_filter \"\""));
}

#[test]
fn disabling_either_end_empties_sidecar_port_range() {
    let ports = |json: &str| non_dev(&format!(r#"{{"ports":{json}}}"#)).unwrap().sidecar_ports;
    assert_eq!(ports("{}"), 21000..=21255);
    assert_eq!(ports(r#"{"sidecar_min_port":1,"sidecar_max_port":1}"#), 1..=1);
    for off in [r#"{"sidecar_min_port":0}"#, r#"{"sidecar_max_port":-1}"#] {
        assert!(ports(off).is_empty(), "{off}");
    }
}

#[test]
fn log_file_and_syslog_settings_match_consul() {
    let log = |json: &str| non_dev(json).unwrap().log;
    let defaults = log("{}");
    assert_eq!((defaults.file, defaults.syslog, defaults.syslog_facility), (None, false, 16));
    assert_eq!((defaults.rotation.every.as_secs(), defaults.rotation.bytes), (24 * 3600, 0));
    assert_eq!(log(r#"{"log_rotate_duration":"0s"}"#).rotation, defaults.rotation);
    assert_eq!(log(r#"{"log_file":"/var/log/"}"#).file, Some("/var/log/consul.log".into()));
    assert_eq!(log(r#"{"syslog_facility":"daemon"}"#).syslog_facility, 3);
    for (given, kept) in [(-1, Some(0)), (0, None), (3, Some(3))] {
        let log = log(&format!(r#"{{"log_rotate_max_files":{given}}}"#));
        assert_eq!(log.rotation.max_files, kept, "{given}");
    }
}
