//! Runs the examples of the gateway pages, in reading order and on one mesh.

use std::{
    fs,
    process::Command,
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use harness::{Agent, Process, deadline, ports, tools, wait::pause};
use serde_json::json;

use crate::{
    rig::{
        http1::TIMEOUT,
        jwt::TokenIssuer,
        mesh::Mesh,
        pages::{self, Block},
        tls::{Certificate, ca_pem},
    },
    text,
};

const PAGES: [&str; 3] = ["vms/gateways.md", "vms/certbot.md", "reference/gateways.md"];
/// The ports that the examples open.
const PORTS: [&str; 7] = ["9081", "9443", "9001", "9002", "9080", "9402", "9403"];
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

#[test]
#[ignore = "needs curl, openssl, certbot and pebble"]
fn examples_work_in_reading_order() {
    tools::require(&["curl", "openssl", "certbot", "pebble"]);
    let mut mesh = Mesh::start_without_entries();
    let _api = mesh.start_instance("api", "api-1");
    let key_set = STANDARD.encode(TokenIssuer::generate().key_set().to_string());
    let provider = json!({ "JSONWebKeySet": { "Local": { "JWKS": key_set } } });
    mesh.write_entry("jwt-provider", "login", provider);

    let free_ports = PORTS.map(|_| ports::free().to_string());
    let (agent, mut processes) = (&mesh.agent, Vec::new());
    let [http_port, https_port, ..] = &free_ports;
    let _acme = start_acme_server(agent, http_port);
    for section in PAGES.into_iter().flat_map(pages::read_sections) {
        let place = format!("{}, {:?}", section.page, section.heading);
        for mut block in section.blocks {
            block.text = replace_ports(&block.text, &free_ports);
            block.sample = block.sample.map(|sample| replace_ports(&sample, &free_ports));
            match (block.language.as_str(), block.text.strip_suffix(" 2>&1 &\n")) {
                ("hcl", _) => pages::write_example(agent, &block.text, &place),
                ("sh", Some(command)) => processes.push(start_in_background(agent, command)),
                ("sh", None) => run_until_expected(agent, &block, &place),
                (language, _) => panic!("{place} has an unchecked {language} block"),
            }
        }
    }
    assert_eq!(processes.len(), 4);
    let text = format!(
        "openssl s_client -connect 127.0.0.1:{https_port} < /dev/null | openssl x509 | \
         cmp - letsencrypt/archive/shop.example.com/cert2.pem"
    );
    run_until_expected(agent, &Block { language: "sh".into(), text, sample: None }, "the renewal");
    assert_eq!(agent.get_json("/v1/internal/gateways")["Problems"], json!([]));
}

/// Starts a CA that validates challenges at `http_port`, and a name server that always returns
/// 127.0.0.1. Points certbot to that CA.
fn start_acme_server(agent: &Agent, http_port: &str) -> [Process; 2] {
    let [acme, dns, management] = [(); 3].map(|()| format!("127.0.0.1:{}", ports::free()));
    let Certificate { pem, key_pem, .. } = Certificate::issue(&["127.0.0.1"]);
    let pebble = json!({ "pebble": {
        "listenAddress": acme, "httpPort": http_port.parse::<u16>().unwrap(),
        "certificate": "acme.pem", "privateKey": "acme.pem",
    } });
    let directories = ["config", "work", "logs"].map(|it| format!("{it}-dir = letsencrypt\n"));
    fs::create_dir(agent.dir().join("letsencrypt")).unwrap();
    for (name, text) in [
        ("acme.pem", pem + &key_pem),
        ("acme-ca.pem", ca_pem()),
        ("pebble.json", pebble.to_string()),
        ("letsencrypt/cli.ini", format!("server = https://{acme}/dir\n{}", directories.concat())),
    ] {
        fs::write(agent.dir().join(name), text).unwrap();
    }
    [
        format!(
            "pebble-challtestsrv -dns01 {dns} -management {management} -http01= -https01= \
                 -tlsalpn01= -defaultIPv6= > dns.log"
        ),
        format!(
            "env PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 PEBBLE_AUTHZREUSE=0 no_proxy='*' \
                 pebble -config pebble.json -dnsserver {dns} > pebble.log"
        ),
    ]
    .map(|line| start_in_background(agent, &line))
}

fn shell(agent: &Agent, script: &str) -> Command {
    let mut command = pages::shell(agent, script);
    command.env("no_proxy", "*").env("XDG_CONFIG_HOME", agent.dir());
    command.env("REQUESTS_CA_BUNDLE", "acme-ca.pem");
    command
}

/// Replaces only whole numbers, because a free port can contain the digits of another port.
fn replace_ports(example: &str, free_ports: &[String]) -> String {
    let parts = example.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    parts
        .map(|part| match PORTS.iter().position(|port| port.as_bytes() == part) {
            Some(at) => free_ports[at].as_str(),
            None => str::from_utf8(part).unwrap(),
        })
        .collect()
}

/// `line` is a command, followed by `> LOG`.
fn start_in_background(agent: &Agent, line: &str) -> Process {
    let (command, log) = line.split_once(" > ").unwrap();
    Process::start(&mut pages::shell(agent, &format!("exec {command}")), &agent.dir().join(log))
}

/// Retries, because the pages do not wait for a gateway to start.
fn run_until_expected(agent: &Agent, block: &Block, place: &str) {
    let limit = Instant::now() + 3 * TIMEOUT;
    loop {
        let output = deadline::output(&mut shell(agent, &block.text));
        let output = output.unwrap();
        let report = format!("{place}:\n{}{}", block.text, text(&output));
        assert!(!String::from_utf8_lossy(&output.stderr).contains("Warning"), "{report}");
        if block.expects(&output) {
            return;
        }
        assert!(Instant::now() < limit, "{report}");
        pause(RETRY_INTERVAL);
    }
}
