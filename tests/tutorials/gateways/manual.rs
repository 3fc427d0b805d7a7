//! Runs the examples of the gateway pages, in reading order and on one mesh.

use std::time::{Duration, Instant};

use base64::{Engine, engine::general_purpose::STANDARD};
use harness::{Agent, Process, deadline, ports, tools, wait::pause};
use serde_json::json;

use crate::{
    rig::{
        http1::TIMEOUT,
        jwt::TokenIssuer,
        mesh::Mesh,
        pages::{self, Block},
    },
    text,
};

const PAGES: [&str; 2] = ["vms/gateways.md", "reference/gateways.md"];
/// The ports that the examples open.
const PORTS: [&str; 5] = ["9001", "9002", "9080", "9081", "9443"];
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

#[test]
#[ignore = "needs curl and openssl"]
fn examples_work_in_reading_order() {
    tools::require(&["curl", "openssl"]);
    let mut mesh = Mesh::start_without_entries();
    let _api = mesh.start_instance("api", "api-1");
    let key_set = STANDARD.encode(TokenIssuer::generate().key_set().to_string());
    let provider = json!({ "JSONWebKeySet": { "Local": { "JWKS": key_set } } });
    mesh.write_entry("jwt-provider", "login", provider);

    let free_ports = PORTS.map(|_| ports::free().to_string());
    let (agent, mut gateways) = (&mesh.agent, Vec::new());
    for section in PAGES.into_iter().flat_map(pages::read_sections) {
        let place = format!("{}, {:?}", section.page, section.heading);
        for mut block in section.blocks {
            block.text = replace_ports(&block.text, &free_ports);
            block.sample = block.sample.map(|sample| replace_ports(&sample, &free_ports));
            match (block.language.as_str(), block.text.strip_suffix(" 2>&1 &\n")) {
                ("hcl", _) => pages::write_example(agent, &block.text, &place),
                ("sh", Some(command)) => gateways.push(start_in_background(agent, command)),
                ("sh", None) => run_until_expected(agent, &block, &place),
                (language, _) => panic!("{place} has an unchecked {language} block"),
            }
        }
    }
    assert_eq!(gateways.len(), 2);
    assert_eq!(agent.get_json("/v1/internal/gateways")["Problems"], json!([]));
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
    let limit = Instant::now() + TIMEOUT;
    loop {
        let output = deadline::output(pages::shell(agent, &block.text).env("no_proxy", "*"));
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
