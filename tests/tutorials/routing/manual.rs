//! Runs the examples of `docs/traffic` and the config entries of the monitoring page, in reading
//! order and on one mesh.
//!
//! Every example must be accepted without a warning, and keep the settings of the earlier ones.
//! [`behavior::CHECKS`] adds requests through the sidecars for individual sections.

mod behavior;
mod entries;
mod shop;

use harness::{Agent, deadline, tools};
use serde_json::json;

use self::{entries::Entries, shop::Shop};
use crate::{
    rig::{
        mesh::Mesh,
        pages::{self, Block},
    },
    text,
};

/// Its other blocks configure agents and Prometheus, so only its config entries are examples here.
const MONITORING_PAGE: &str = "operations/monitoring.md";
const RECOVERY_ROUNDS: usize = 50;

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
    pages::write_example(agent, &shop.with_local_addresses(&block.text), place);

    // The servers also accept entries that cause an outage, such as an empty default subset.
    let mut report = String::new();
    let is_reachable = (0..RECOVERY_ROUNDS).any(|_| {
        let output = agent.cli(&["explain", "web", "api", "-path", "/v1/items"]);
        report = text(&output);
        if !output.status.success() {
            // Earlier checks cause failures on purpose. Only later successes end that verdict.
            let header = behavior::token_header(shop);
            (0..20).for_each(|_| drop(shop.client.send("GET /v1/items", &[&header])));
        }
        output.status.success()
    });
    assert!(is_reachable, "{place} cuts off the service api: {report}");
}

fn run_commands(agent: &Agent, block: &Block, place: &str) {
    let output = deadline::output(&mut pages::shell(agent, &block.text)).unwrap();
    assert!(block.expects(&output), "{place}:\n{}{}", block.text, text(&output));
}
