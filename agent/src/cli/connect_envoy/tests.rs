use lictor_api::error::chain;
use lictor_cli::go_flags::parse;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};

use super::*;

fn command(flags: &str) -> EnvoyCommand {
    let agent = if flags.contains("-http-addr") { "" } else { "-http-addr unix:///nonexistent/s" };
    let words = format!("-bootstrap -no-central-config -proxy-id web-proxy {agent} {flags}");
    parse(&words.split_whitespace().collect::<Vec<_>>()).unwrap()
}

/// Builds a bootstrap without an agent, and reads it as `lictor-sidecar` does.
async fn build(flags: &str) -> Result<Bootstrap, String> {
    let subcommand = command(flags);
    subcommand.check_flags().map_err(|error| chain(error.as_ref()))?;
    let document = subcommand.build().await.map_err(|error| chain(error.as_ref()))?;
    Ok(Bootstrap::from_json(document.to_string().as_bytes()).unwrap())
}

/// Builds a bootstrap with a mock agent. The first route that occurs in a request selects the
/// response, and other requests fail.
async fn build_with_agent(flags: &str, routes: &[(&str, Value)]) -> Result<Bootstrap, String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let flags = format!("-http-addr {} {flags}", listener.local_addr().unwrap());
    let serve = async {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = String::new();
            while let Ok(byte) = stream.read_u8().await {
                head.push(byte.into());
                if head.ends_with("\r\n\r\n") {
                    break;
                }
            }
            let (status, body) = match routes.iter().find(|(route, _)| head.contains(*route)) {
                Some((_, body)) => ("200 OK", body.to_string()),
                None => ("500 Internal Server Error", String::new()),
            };
            let headers = format!("connection: close\r\ncontent-length: {}", body.len());
            let response = format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}");
            drop(stream.write_all(response.as_bytes()).await);
        }
    };
    tokio::select! {
        built = Box::pin(build(&flags)) => built,
        () = serve => panic!("the mock agent has stopped"),
    }
}

/// Renders the bootstrap of the service `web` with the given `Config`.
fn render(config: &Value, flags: &str) -> Rendered {
    render_with_rule(config, flags, false)
}

fn render_with_rule(config: &Value, flags: &str, is_restricted: bool) -> Rendered {
    let subcommand = command(flags);
    let bootstrap = Bootstrap {
        proxy_id: "web-proxy".to_owned(),
        service: "web".to_owned(),
        agent: AgentAddress::Unix("s".into()),
        tls: None,
        token: None,
        admin: Some(subcommand.admin_address()),
        gateway_health_listener: None,
    };
    let mut sidecar = Sidecar { datacenter: "dc1".to_owned(), is_restricted, ..Sidecar::default() };
    sidecar.merge_defaults(config.as_object().unwrap().clone());
    let rendered = sidecar.render(&bootstrap, &subcommand.envoy).unwrap();
    assert_eq!(Bootstrap::from_json(rendered.document.to_string().as_bytes()).unwrap(), bootstrap);
    rendered
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()).collect()
}

#[test]
fn listeners_forward_to_the_admin_port_or_the_backend() {
    let config = json!({
        "envoy_prometheus_bind_addr": ":9102",
        "envoy_ready_bind_addr": ":9103",
        "envoy_extra_static_clusters_json": "{\"name\": \"self_admin\"}",
    });
    let flags = "-admin-bind :19000 -prometheus-backend-port 20100 \
                 -envoy-ready-bind-address ::1 -envoy-ready-bind-port 9104";
    let resources = render(&config, flags).document["static_resources"].clone();
    let (clusters, listeners) = (&resources["clusters"], &resources["listeners"]);
    assert_eq!(names(clusters), ["local_agent", "prometheus_backend", "self_admin"]);
    assert_eq!(names(listeners), ["envoy_prometheus_metrics_listener", "envoy_ready_listener"]);
    let address = |text: &str| message::socket_address(text.parse().unwrap());
    let backend = &clusters[1]["load_assignment"]["endpoints"][0]["lb_endpoints"][0]["endpoint"];
    assert_eq!(backend["address"], address("127.0.0.1:20100"));
    assert_eq!(listeners[1]["address"], address("[::1]:9104"));

    let errors = render(&config, "-admin-bind :0").errors;
    assert!(errors.concat().contains("-admin-bind"), "{errors:?}");
}

#[test]
fn restricted_static_resources_need_the_flag() {
    for key in ["envoy_extra_static_clusters_json", "envoy_extra_static_listeners_json"] {
        for (flags, is_applied) in [("", false), ("-allow-bootstrap-overrides", true)] {
            let rendered = render_with_rule(&json!({ key: r#"{"name": "marker"}"# }), flags, true);
            assert_eq!(rendered.document.to_string().contains("marker"), is_applied);
            assert_eq!(rendered.errors.concat().contains(key), !is_applied);
        }
    }
}

#[test]
fn source_networks_are_rejected_where_they_have_no_effect() {
    let check =
        |flags: &str| command(&format!("-source-cidrs 10.0.0.0/8,::1 {flags}")).check_flags();
    check("-bootstrap=false -gateway mesh").unwrap();
    check("-bootstrap=false -gateway api").unwrap_err();
    check("-gateway mesh").unwrap_err();
}

#[tokio::test]
async fn token_gets_a_private_admin_socket() {
    let mut sidecar = Sidecar::default();
    assert_eq!(command("").admin_socket(false), None);
    assert_eq!(command("-admin-bind 127.0.0.1:19000").admin_socket(true), None);
    let subcommand = command("-envoy-ready-bind-address ::1 -envoy-ready-bind-port 9104");
    sidecar.admin_socket = subcommand.admin_socket(true);
    let bootstrap = build("-grpc-addr unix://s").await.unwrap();
    let document = sidecar.render(&bootstrap, &subcommand.envoy).unwrap().document;
    let path = sidecar.admin_socket.unwrap();
    assert_eq!(document["admin"]["address"], json!({ "pipe": { "path": path, "mode": 0o600 } }));
    assert!(document["static_resources"]["clusters"][1].to_string().contains(&path));
    assert_eq!(Bootstrap::from_json(document.to_string().as_bytes()).unwrap().admin, None);
}

#[tokio::test]
async fn ticket_replaces_the_token_unless_no_agent_responds() {
    let routes = [("web-proxy?proxy-ticket=any", json!({ "Ticket": "ticket" }))];
    for kind in ["", "-gateway ingress", "-gateway terminating"] {
        let flags = format!("-grpc-addr unix://s -token secret {kind}");
        let bootstrap = build_with_agent(&flags, &routes).await.unwrap();
        assert_eq!(bootstrap.token, Some("ticket".into()), "{kind}");
        assert_eq!(bootstrap.admin.is_none(), kind.is_empty(), "{kind}");
        let message = build_with_agent(&flags, &[]).await.unwrap_err();
        assert!(message.contains("requesting a ticket"), "{message}");
        let offline = build(&flags).await.unwrap();
        assert_eq!(
            (offline.token, offline.admin.is_none()),
            (Some("secret".into()), kind.is_empty())
        );
    }
    assert_eq!(build("-grpc-addr unix://s").await.unwrap().admin, "127.0.0.1:19000".parse().ok());
}

#[test]
fn key_directory_is_rejected_where_it_has_no_effect() {
    let check = |flags: &str| command(&format!("-key-directory /keys {flags}")).check_flags();
    check("-bootstrap=false -gateway terminating").unwrap();
    check("-bootstrap=false -gateway mesh").unwrap_err();
    check("-gateway terminating").unwrap_err();
}

#[test]
fn custom_tags_replace_default_tags() {
    let config = json!({ "envoy_stats_tags": ["local_cluster=a", "consul.upstream.service=b"] });
    let document = render(&config, "").document;
    let tags = document["stats_config"]["stats_tags"].as_array().unwrap();
    for (name, value) in [
        ("local_cluster", "a"),
        ("consul.upstream.service", "b"),
        ("consul.source.service", "web"),
        ("consul.source.datacenter", "dc1"),
    ] {
        let found = Vec::from_iter(tags.iter().filter(|tag| tag["tag_name"] == name));
        assert_eq!(found, [&json!({ "tag_name": name, "fixed_value": value })]);
    }
}

#[test]
fn invalid_key_stops_envoy_but_not_the_bootstrap_file() {
    let rendered = render(&json!({ "envoy_statsd_url": "statsd" }), "");
    assert!(rendered.document["stats_sinks"].is_null());
    command("").report_missing_settings(&rendered.errors).unwrap();
    let error = command("-bootstrap=false").report_missing_settings(&rendered.errors).unwrap_err();
    assert!(error.to_string().starts_with("envoy_statsd_url"), "{error}");
}

#[test]
fn warns_about_settings_without_effect() {
    for (config, flags, expected) in [
        (json!({ "envoy_bootstrap_json_tpl": "{}" }), "", "envoy_bootstrap_json_tpl"),
        (json!({ "envoy_public_listener_json": "{}" }), "", "envoy_public_listener_json"),
        (json!({ "envoy_stats_config_json": "{}", "envoy_stats_tags": ["a"] }), "", "stats_tags"),
        (json!({}), "-prometheus-scrape-path /m", "-prometheus-scrape-path"),
        (json!({}), "-envoy-ready-bind-port 1", "unless both are set"),
    ] {
        let warnings = render(&config, flags).warnings;
        assert!(warnings.len() == 1 && warnings[0].contains(expected), "{warnings:?}");
    }
}

#[test]
fn warns_about_flags_without_effect() {
    let warnings = |flags: &str| command(flags).unused_flag_warnings();
    assert!(warnings("-bootstrap=false -envoy-binary e -- -l debug").is_empty());
    for (flags, expected) in [
        ("-envoy-binary e -admin-access-log-path a", "-bootstrap: -envoy-binary"),
        (
            "-gateway api -envoy-binary e -prometheus-ca-file c",
            "-envoy-binary, -prometheus-ca-file",
        ),
        ("-bootstrap=false -envoy-version 1 -ignore-envoy-compatibility", ": -envoy-version"),
        ("-- -l debug", "ignored: \"-l debug\""),
    ] {
        let warnings = warnings(flags);
        assert!(warnings.len() == 1 && warnings[0].ends_with(expected), "{warnings:?}");
    }
}

#[tokio::test]
async fn keeps_relative_socket_path() {
    let flags = "-grpc-addr unix://alloc/tmp/consul_grpc.sock \
                 -admin-bind 127.0.0.2:19001 -address 127.0.0.1:19101 -token secret -namespace default";
    let routes = [("proxy-ticket", json!({ "Ticket": "ticket" }))];
    let bootstrap = build_with_agent(flags, &routes).await.unwrap();
    assert_eq!(bootstrap.agent, AgentAddress::Unix("alloc/tmp/consul_grpc.sock".into()));
    assert_eq!((bootstrap.tls, bootstrap.token), (None, Some("ticket".into())));
    assert_eq!(bootstrap.admin, "127.0.0.2:19001".parse().ok());
    assert_eq!(bootstrap.gateway_health_listener, None);
}

#[tokio::test]
async fn gateway_address_becomes_the_health_listener() {
    let flags = "-grpc-addr unix://s -gateway ingress -address 127.0.0.1:19100 -- -l debug";
    let bootstrap = build(flags).await.unwrap();
    assert_eq!(bootstrap.gateway_health_listener, "127.0.0.1:19100".parse().ok());
}

#[tokio::test]
async fn terminating_and_mesh_gateways_have_no_health_listener() {
    for kind in ["-gateway terminating", "-gateway mesh", "-mesh-gateway"] {
        let flags = format!("-grpc-addr unix://s {kind} -address 127.0.0.1:19100");
        assert_eq!(build(&flags).await.unwrap().gateway_health_listener, None, "{kind}");
    }
}

#[tokio::test]
async fn enables_tls_by_scheme_or_ca_and_omits_keys() {
    let key = rcgen::KeyPair::generate().unwrap();
    let ca = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ca.pem");
    fs::write(&file, format!("\u{feff}{}{}", ca.pem(), key.serialize_pem())).unwrap();
    let (file, dir) = (file.display(), dir.path().display());
    for (flags, expected) in [
        (format!("unix://s -grpc-ca-file {file}"), Some(None)),
        (format!("unix://s -grpc-ca-path {dir} -tls-server-name a.b"), Some(Some("a.b"))),
        (format!("unix://s -ca-file {file}"), None),
        (format!("https://[::1]:8503 -ca-file {file}"), Some(Some("::1"))),
        (format!("127.0.0.1:8502 -ca-file {file}"), None),
    ] {
        let tls = build(&format!("-grpc-addr {flags}")).await.unwrap().tls;
        assert_eq!(tls.as_ref().map(|tls| tls.server_name.as_deref()), expected, "{flags}");
        if let Some(tls) = tls {
            let blocks = pem::parse_many(tls.ca_pem).unwrap();
            assert_eq!(blocks, [pem::Pem::new("CERTIFICATE", ca.der().to_vec())]);
        }
    }
}

#[tokio::test]
async fn reports_invalid_flags() {
    for (flags, expected) in [
        ("-grpc-addr unix://", "has no socket path"),
        ("-grpc-addr agent", "\"agent\" must be host:port"),
        ("-grpc-addr ftp://agent:1", "must be host:port"),
        ("-grpc-addr https://agent:8503", "give -grpc-ca-file"),
        ("-grpc-addr unix://s -grpc-ca-file /dev/null", "found no PEM certificate"),
        ("-grpc-addr unix://s -namespace shop", "\"shop\" does not exist"),
        ("-bootstrap=false -memory-mib 64", "'lictor connect proxy -proxy-id web-proxy'"),
        ("-prometheus-scrape-path metrics", "such as /metrics"),
        ("-prometheus-cert-file c", "requires both"),
        ("-prometheus-ca-file c", "requires both"),
        ("-grpc-addr unix://s -envoy-ready-bind-address web", "must be an IP address"),
        ("-register", "-register requires -gateway"),
        ("-gateway api -sidecar-for web", "-sidecar-for cannot be used with -gateway"),
        ("-gateway mesh -expose-servers", "-expose-servers is not supported"),
        ("-gateway api -memory-mib 64", "Pass --memory-mib"),
    ] {
        let message = build(flags).await.unwrap_err();
        assert!(message.contains(expected), "{flags}: {message}");
    }
}
