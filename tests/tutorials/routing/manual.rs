//! Runs the examples of `docs/traffic` and the config entries of the monitoring page, in reading
//! order and on one mesh.
//!
//! Every example must be accepted without a warning, and keep the settings of the earlier ones.
//! [`behavior::CHECKS`] adds requests through the sidecars for individual sections.

mod behavior;
mod entries;
mod pages;
mod shop;

use std::{env, iter, process::Command};

use harness::{Agent, binary::binary, deadline, tools};
use serde_json::json;

use self::{entries::Entries, pages::Block, shop::Shop};
use crate::{rig::mesh::Mesh, text};

/// Its other blocks configure agents and Prometheus, so only its config entries are examples here.
const MONITORING_PAGE: &str = "operations/monitoring.md";

#[test]
fn examples_work_in_reading_order() {
    let mut sections: Vec<_> =
        pages::traffic_pages().iter().flat_map(|page| pages::read_sections(page)).collect();
    for mut section in pages::read_sections(MONITORING_PAGE) {
        section.blocks.retain(|block| block.entry_kind().is_some());
        sections.push(section);
    }
    for (page, heading, _) in behavior::CHECKS {
        let exists = sections.iter().any(|it| it.page == *page && it.heading == *heading);
        assert!(exists, "{page} has no heading {heading:?}; update behavior::CHECKS");
    }
    let blocks = sections.iter().flat_map(|section| &section.blocks);
    let mut entries = Entries::of_kinds(blocks.filter_map(Block::entry_kind));

    let mut shop = Shop::start();
    for section in &sections {
        let place = format!("{}, {:?}", section.page, section.heading);
        for block in &section.blocks {
            match block.language.as_str() {
                "hcl" => write_entry(&shop, block, &place),
                "sh" => run_commands(&shop.mesh.agent, block, &place),
                _ => continue,
            }
            let lost = entries.refresh(&shop.mesh.agent);
            assert!(lost.is_empty(), "{place} undoes an earlier example: {lost:#?}");
        }
        for (page, heading, check) in behavior::CHECKS {
            if section.page == *page && section.heading == *heading {
                check(&mut shop);
            }
        }
    }
}

#[test]
#[ignore = "needs jq"]
fn access_log_command_keeps_the_default_protocol() {
    tools::require(&["jq"]);
    let mesh = Mesh::start("http");
    let sections = pages::read_sections(MONITORING_PAGE);
    let section = sections.iter().find(|section| section.heading == "Request logs").unwrap();
    let block = section.blocks.iter().find(|block| block.language == "sh").unwrap();
    run_commands(&mesh.agent, block, MONITORING_PAGE);
    let entry = mesh.agent.get_json("/v1/config/proxy-defaults/global");
    assert_eq!(entry["Config"], json!({ "protocol": "http" }));
    assert_eq!(entry["AccessLogs"]["Enabled"], true);
}

fn write_entry(shop: &Shop, block: &Block, place: &str) {
    let agent = &shop.mesh.agent;
    let file = agent.dir().join("example.hcl");
    std::fs::write(&file, shop.with_local_addresses(&block.text)).unwrap();
    let output = agent.cli(&["config", "write", file.to_str().unwrap()]);
    assert!(output.status.success() && output.stderr.is_empty(), "{place}: {}", text(&output));

    // The servers also accept entries that cause an outage, such as an empty default subset.
    // The traffic step is ignored, because earlier checks cause failures on purpose.
    let output = agent.cli(&["explain", "-format=json", "web", "api", "-path", "/v1/items"]);
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let is_reachable = report["Findings"].as_array().unwrap().iter().all(|it| {
        it["Subject"] == "traffic" || it["Verdict"] == "ok" || it["Verdict"] == "warning"
    });
    assert!(is_reachable, "{place} cuts off the service api: {report:#}");
}

/// Commands must print their sample output. Without a sample, they must succeed.
fn run_commands(agent: &Agent, block: &Block, place: &str) {
    let programs = binary("lictor").parent().unwrap().to_owned();
    let inherited = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths(iter::once(programs).chain(env::split_paths(&inherited))).unwrap();
    let mut command = Command::new("bash");
    command.args(["-euo", "pipefail", "-c", &block.text]).current_dir(agent.dir());
    command.env("PATH", path).env("CONSUL_HTTP_ADDR", agent.url(""));
    let output = deadline::output(&mut command).unwrap();
    let printed = text(&output);
    let is_expected = match &block.sample {
        Some(sample) => sample.lines().all(|line| printed.contains(line.trim_end_matches("..."))),
        None => output.status.success(),
    };
    assert!(is_expected, "{place}:\n{}{printed}", block.text);
}
