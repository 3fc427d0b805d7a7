use lictor_api::error::chain;
use lictor_cli::go_flags::parse;

use super::*;

/// Builds a bootstrap without an agent.
async fn build(flags: &str) -> Result<Bootstrap, String> {
    let words = format!("-bootstrap -no-central-config -proxy-id web-proxy {flags}");
    let subcommand: EnvoyCommand = parse(&words.split(' ').collect::<Vec<_>>()).unwrap();
    subcommand.check_flags().map_err(|error| chain(error.as_ref()))?;
    subcommand.build().await.map_err(|error| chain(error.as_ref()))
}

#[tokio::test]
async fn keeps_relative_socket_path_and_token() {
    let flags = "-grpc-addr unix://alloc/tmp/consul_grpc.sock -http-addr 127.0.0.1:8500 \
                 -admin-bind 127.0.0.2:19001 -address 127.0.0.1:19101 -token secret -namespace default";
    let bootstrap = build(flags).await.unwrap();
    assert_eq!(bootstrap.agent, AgentAddress::Unix("alloc/tmp/consul_grpc.sock".into()));
    assert_eq!((bootstrap.tls, bootstrap.token), (None, Some("secret".into())));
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
        ("-bootstrap=false", "'lictor connect proxy -proxy-id web-proxy'"),
        ("-register", "-register requires -gateway"),
        ("-gateway api -sidecar-for web", "-sidecar-for cannot be used with -gateway"),
        ("-gateway mesh -expose-servers", "-expose-servers is not supported"),
        ("-gateway api -memory-mib 64", "Pass --memory-mib"),
    ] {
        let message = build(flags).await.unwrap_err();
        assert!(message.contains(expected), "{flags}: {message}");
    }
}
