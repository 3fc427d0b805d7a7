//! Splits the manual's pages into sections and code blocks, and prepares their commands.

use std::{
    env, fs, iter,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use harness::{Agent, binary::binary};

use crate::text;

/// The text between two headings of any level.
pub(crate) struct Section {
    /// The page's path below `docs`.
    pub(crate) page: String,
    pub(crate) heading: String,
    pub(crate) blocks: Vec<Block>,
}

pub(crate) struct Block {
    pub(crate) language: String,
    pub(crate) text: String,
    /// The expected output, from a `text` block that directly follows.
    pub(crate) sample: Option<String>,
}

impl Block {
    /// Returns the `Kind` if the block is a config entry in HCL.
    pub(crate) fn entry_kind(&self) -> Option<&str> {
        let line = self.text.lines().find(|line| line.starts_with("Kind"))?;
        line.split('"').nth(1).filter(|_| self.language == "hcl")
    }

    /// Commands must print their sample output. Without a sample, they must succeed.
    pub(crate) fn expects(&self, output: &Output) -> bool {
        let Some(sample) = &self.sample else { return output.status.success() };
        let printed = text(output);
        sample.lines().all(|line| printed.contains(line.trim_end_matches("...")))
    }
}

/// Returns a shell that runs `script` in the agent's directory, with `lictor` set up for the agent.
pub(crate) fn shell(agent: &Agent, script: &str) -> Command {
    let programs = binary("lictor").parent().unwrap().to_owned();
    let inherited = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths(iter::once(programs).chain(env::split_paths(&inherited))).unwrap();
    let mut command = Command::new("bash");
    command.args(["-euo", "pipefail", "-c", script]).current_dir(agent.dir());
    command.env("PATH", path).env("CONSUL_HTTP_ADDR", agent.url(""));
    command
}

/// Writes a config entry in HCL, and asserts that it causes no warning. The examples may name the
/// datacenter `dc2`, which the tests do not start.
pub(crate) fn write_example(agent: &Agent, entry: &str, place: &str) {
    let file = agent.dir().join("example.hcl");
    fs::write(&file, entry).unwrap();
    let output = agent.cli(&["config", "write", file.to_str().unwrap()]);
    let warnings = String::from_utf8_lossy(&output.stderr);
    let is_expected = |line: &str| line.starts_with("Warning: the datacenter \"dc2\" is unknown");
    let is_clean = output.status.success() && warnings.lines().all(is_expected);
    assert!(is_clean, "{place}: {}", text(&output));
}

fn docs_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name)
}

/// Returns the pages of `docs/traffic` in the order of the manual's index. Unlisted pages are last.
/// Pages that need an external service or a second cluster are omitted.
pub(crate) fn traffic_pages() -> Vec<String> {
    let index = fs::read_to_string(docs_path("README.md")).unwrap();
    let mut pages: Vec<String> = fs::read_dir(docs_path("traffic"))
        .unwrap()
        .map(|file| format!("traffic/{}", file.unwrap().file_name().to_string_lossy()))
        .filter(|page| page.ends_with(".md"))
        .filter(|page| !["traffic/egress.md", "traffic/peering.md"].contains(&page.as_str()))
        .collect();
    pages.sort();
    pages.sort_by_key(|page| index.find(&format!("]({page})")).unwrap_or(usize::MAX));
    pages
}

pub(crate) fn read_sections(page: &str) -> Vec<Section> {
    parse_sections(page, &fs::read_to_string(docs_path(page)).unwrap())
}

fn parse_sections(page: &str, markdown: &str) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    let mut follows_block = false;
    let mut lines = markdown.lines();
    while let Some(line) = lines.next() {
        if let Some(language) = line.trim_start().strip_prefix("```") {
            let body = lines.by_ref().take_while(|line| line.trim() != "```");
            let text: String = body.flat_map(|line| [line, "\n"]).collect();
            let blocks = &mut sections.last_mut().expect("a page starts with a heading").blocks;
            if follows_block && language == "text" {
                blocks.last_mut().unwrap().sample = Some(text);
            } else {
                blocks.push(Block { language: language.to_owned(), text, sample: None });
            }
            follows_block = true;
        } else if !line.is_empty() {
            follows_block = false;
            if line.starts_with('#') {
                let heading = line.trim_start_matches('#').trim().to_owned();
                sections.push(Section { page: page.to_owned(), heading, blocks: Vec::new() });
            }
        }
    }
    sections
}

#[test]
fn blocks_belong_to_the_preceding_heading() {
    let markdown = "# A\n```sh\n# comment\n```\n\n```text\noutput\n```\n\
                    ## B\n```hcl\nKind = \"mesh\"\n```\nProse\n```text\nother\n```\n";
    let sections = parse_sections("page.md", markdown);
    let [first, second] = &sections[..] else { panic!("found {} sections", sections.len()) };
    assert_eq!([&first.heading, &second.heading], ["A", "B"]);
    assert_eq!(first.blocks[0].text, "# comment\n");
    assert_eq!(first.blocks[0].sample.as_deref(), Some("output\n"));
    assert_eq!(second.blocks[0].entry_kind(), Some("mesh"));
    assert_eq!(second.blocks[0].sample, None);
}
