//! Reads the command blocks of a documentation page, and compares their output with the sample
//! output on the page.

use std::{collections::BTreeMap, fs, path::Path};

/// The values of the placeholders in sample output, such as `SERVER_TOKEN`.
pub(super) type Placeholders = BTreeMap<String, String>;

/// One `sh` code block of a documentation page.
pub(super) struct Step {
    pub(super) commands: String,
    /// The expected output, from the `text` block that directly follows the commands.
    pub(super) sample: Option<String>,
}

impl Step {
    /// Returns where the commands run. For example, a first line of `# On server-1` yields
    /// `server-1`.
    pub(super) fn place(&self) -> Option<&str> {
        self.commands.lines().next()?.strip_prefix("# On ")
    }

    /// Counts the commands that change something, as opposed to those that check the result.
    pub(super) fn setup_commands(&self) -> usize {
        const OTHERS: [&str; 4] = ["#", "curl ", "lictor members", "lictor operator "];
        let commands = self.commands.replace("\\\n", "");
        commands.lines().filter(|line| !OTHERS.iter().any(|it| line.starts_with(it))).count()
    }

    /// Returns the step as a reader types it, with the values from earlier output.
    pub(super) fn with_values(&self, values: &Placeholders) -> Self {
        let fill = |text: String, (name, value): (&String, &String)| text.replace(name, value);
        let commands = values.iter().fold(self.commands.clone(), fill);
        Self { commands, sample: self.sample.clone() }
    }
}

/// Returns the command blocks of a page under `docs`.
pub(super) fn steps(name: &str) -> Vec<Step> {
    parse_command_blocks(&read_page(name))
}

/// Returns the command blocks between `heading` and the next second-level heading.
pub(super) fn section(name: &str, heading: &str) -> Vec<Step> {
    let text = read_page(name);
    let (_, rest) = text.split_once(&format!("\n{heading}\n")).expect(heading);
    parse_command_blocks(rest.split("\n## ").next().unwrap())
}

/// Returns the command blocks of the numbered sections.
pub(super) fn numbered_steps(name: &str) -> Vec<Step> {
    let text = read_page(name);
    let numbered = text.split("\n## ").filter(|it| it.starts_with(|c: char| c.is_ascii_digit()));
    numbered.flat_map(parse_command_blocks).collect()
}

fn read_page(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name))
        .expect(name)
}

fn parse_command_blocks(text: &str) -> Vec<Step> {
    let step = |block: &str| {
        let (commands, after) = block.split_once("```\n").unwrap();
        let sample = after.strip_prefix("\n```text\n").and_then(|rest| rest.split("```").next());
        Step { commands: commands.to_owned(), sample: sample.map(str::to_owned) }
    };
    text.split("```sh\n").skip(1).map(step).collect()
}

/// Returns `None` unless the output has the sample's lines in order. The width of spaces does not
/// matter, `...` at the end of a line matches any text, and a placeholder matches any word.
pub(super) fn compare(sample: &str, output: &str) -> Option<Placeholders> {
    let normalize = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let (mut lines, mut values) = (output.lines().map(normalize), Placeholders::new());
    for expected in sample.lines().map(normalize).filter(|line| line != "...") {
        values.extend(lines.find_map(|line| compare_line(&expected, &line))?);
    }
    Some(values)
}

fn compare_line(expected: &str, line: &str) -> Option<Placeholders> {
    let pairs = expected.split(' ').zip(line.split(' '));
    let found = pairs.filter(|(name, _)| name.ends_with("_TOKEN"));
    let values: Placeholders = found.map(|(name, value)| (name.into(), value.into())).collect();
    let expected =
        values.iter().fold(expected.to_owned(), |it, (name, value)| it.replace(name, value));
    let matches = match expected.strip_suffix("...") {
        Some(prefix) => line.starts_with(prefix),
        None => line == expected,
    };
    matches.then_some(values)
}

#[test]
fn sample_belongs_to_directly_preceding_block() {
    let steps = parse_command_blocks(
        "```sh\n# On a\nb\n```\n\n```text\nc\n```\n```sh\nd\n```\n\nE:\n\n```text\nf\n```\n",
    );
    let found: Vec<_> = steps.iter().map(|step| (step.place(), step.sample.as_deref())).collect();
    assert_eq!(found, [(Some("a"), Some("c\n")), (None, None)]);
}

#[test]
fn output_must_contain_sample_lines_in_order() {
    let output = "Node  Status\na     alive  1\nb     failed 2\n";
    assert!(compare("Node Status\n...\nb failed ...", output).is_some());
    assert_eq!(compare("b A_TOKEN 2", output).unwrap()["A_TOKEN"], "failed");
    for sample in ["b alive ...", "a alive", "b failed 2\na alive 1"] {
        assert!(compare(sample, output).is_none(), "{sample}");
    }
}
