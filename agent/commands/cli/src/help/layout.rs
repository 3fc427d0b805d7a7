//! Lays out the help of one command.
//!
//! clap's own layout writes flags as `--name <NAME>`. This layout writes them as users type them,
//! for example `-dev` and `-data-dir DIR`.

use clap::{Arg, Command};

use crate::CONNECTION_HEADING;

/// Heading in the help for the flags that do not declare a `help_heading`.
const DEFAULT_HEADING: &str = "Flags";
/// Number of characters before the description of a flag in the help. The description of a longer
/// flag starts on the next line.
const DESCRIPTION_COLUMN: usize = 28;
/// Minimum length of a line of help text that was broken only to fit the Rust source file. Such a
/// line is joined with the next line before the text is wrapped to the terminal.
const SOURCE_WRAPPED_LINE_LENGTH: usize = 80;

/// Placeholders for flag values in the help, such as `DIR` in `-data-dir DIR`. Each element holds a
/// placeholder and the suffixes of the flag names that use it. The first matching element applies.
const VALUE_PLACEHOLDERS: [(&str, &[&str]); 11] = [
    ("NODE", &["add-client"]),
    ("FIELDS", &["append-filename"]),
    ("FILE", &["backup", "filename", "client-cert", "client-key"]),
    ("DIR", &["ca-path", "key-directory"]),
    ("KEY", &["encrypt", "install", "remove", "use"]),
    ("SERVICE", &["sidecar-for"]),
    ("DATACENTER", &["intermediates-of"]),
    ("CIDR", &["cidrs", "http-from"]),
    ("ADDRESS", &["addr", "address", "advertise", "bind", "client", "join", "listen", "recursor"]),
    ("DURATION", &["interval", "stale", "threshold", "time", "timeout", "ttl", "wait", "repl"]),
    ("N", &["clients", "expect", "files", "logs", "max", "quorum", "retry", "servers"]),
];

/// Sets the summary, the usage line and the help text of a command. `details` holds the command's
/// explanations and examples.
pub(crate) fn with_help(command: Command, about: &'static str, details: &'static str) -> Command {
    let command = command.mut_args(with_value_placeholder).about(about).after_help(details);
    let (usage, width) = (usage_line(&command), line_width());
    let mut help = format!("Usage: {usage}\n\n{about}.\n");
    if !details.is_empty() {
        help += &format!("\n{}", wrap_details(details, width));
    }
    help += &argument_sections(&command, width);
    let program = format!("lictor {}", command.get_name());
    command
        .bin_name(program)
        .no_binary_name(false)
        .disable_version_flag(true)
        .override_usage(usage)
        .override_help(help)
}

/// Returns the width to which help text is wrapped, taken from the `COLUMNS` environment variable.
fn line_width() -> usize {
    let columns = std::env::var("COLUMNS").ok().and_then(|value| value.parse::<usize>().ok());
    columns.unwrap_or(80).clamp(60, 100)
}

/// Sets the placeholder that the help shows for the value of a flag. A flag without an entry in
/// `VALUE_PLACEHOLDERS` uses the last word of its name, such as `PORT` for `-http-port`.
fn with_value_placeholder(argument: Arg) -> Arg {
    let Some(flag) = argument.get_long().map(str::to_owned) else { return argument };
    let flag = flag.strip_suffix("-wan").unwrap_or(&flag);
    let listed = VALUE_PLACEHOLDERS
        .iter()
        .find(|(_, suffixes)| suffixes.iter().any(|suffix| flag.ends_with(*suffix)));
    let placeholder = match listed {
        Some((placeholder, _)) => (*placeholder).to_owned(),
        None => flag.rsplit(['-', '_']).next().unwrap_or(flag).to_ascii_uppercase(),
    };
    argument.value_name(placeholder)
}

/// Returns the usage line of a command, for example `lictor kv put [flags] KEY [VALUE]`.
fn usage_line(command: &Command) -> String {
    let mut usage = format!("lictor {} [flags]", command.get_name());
    for argument in command.get_positionals() {
        let values = argument.get_num_args().unwrap_or_default();
        let needed = if argument.is_required_set() { values.min_values().max(1) } else { 0 };
        let names = argument.get_value_names().unwrap_or_default();
        let more = if names.len() < values.max_values() { "..." } else { "" };
        for (at, name) in names.iter().enumerate() {
            let named = format!("{name}{more}");
            usage += &if at < needed { format!(" {named}") } else { format!(" [{named}]") };
        }
    }
    usage
}

/// Wraps a command's explanations to `width` characters. Indented lines hold examples, which stay
/// unchanged so that users can copy them.
fn wrap_details(details: &str, width: usize) -> String {
    let mut paragraphs: Vec<String> = Vec::new();
    let mut is_continued = false;
    for line in details.lines() {
        let is_prose = !line.is_empty() && !line.starts_with(' ');
        match paragraphs.last_mut() {
            Some(paragraph) if is_continued && is_prose => {
                paragraph.push(' ');
                paragraph.push_str(line);
            }
            _ => paragraphs.push(line.to_owned()),
        }
        is_continued = is_prose && line.len() >= SOURCE_WRAPPED_LINE_LENGTH;
    }
    let mut text = String::new();
    for paragraph in paragraphs {
        let is_example = paragraph.starts_with(' ');
        text += &if is_example { paragraph } else { wrap_words(&paragraph, width).join("\n") };
        text.push('\n');
    }
    text
}

/// Splits `text` into lines of at most `width` characters. A longer word gets its own line.
fn wrap_words(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

/// Formats the visible arguments of a command under their headings. Positional arguments come
/// first, and the flags for connecting to the agent come last.
fn argument_sections(command: &Command, width: usize) -> String {
    let mut sections = ["Arguments", DEFAULT_HEADING].map(|name| (name, String::new())).to_vec();
    for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
        let default = if argument.is_positional() { "Arguments" } else { DEFAULT_HEADING };
        let heading = argument.get_help_heading().unwrap_or(default);
        let lines = argument_lines(argument, width);
        match sections.iter_mut().find(|section| section.0 == heading) {
            Some(section) => section.1.push_str(&lines),
            None => sections.push((heading, lines)),
        }
    }
    sections.sort_by_key(|section| section.0 == CONNECTION_HEADING);
    let mut text = String::new();
    for (heading, lines) in sections.iter().filter(|section| !section.1.is_empty()) {
        text += &format!("\n{heading}:\n{lines}");
    }
    text
}

/// Formats the help lines of one flag or positional argument: its syntax and its description.
fn argument_lines(argument: &Arg, width: usize) -> String {
    let names = argument.get_value_names().unwrap_or_default();
    let value = names.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    let syntax = match argument.get_long() {
        // Only boolean flags require `=` before their value, and their value is optional.
        Some(flag) if argument.is_require_equals_set() => format!("  -{flag}"),
        Some(flag) => format!("  -{flag} {value}"),
        None => format!("  {value}"),
    };
    let indent = " ".repeat(DESCRIPTION_COLUMN);
    let lines = wrap_words(&argument_description(argument), width - DESCRIPTION_COLUMN);
    let description = lines.join(&format!("\n{indent}"));
    if syntax.len() + 2 > DESCRIPTION_COLUMN {
        format!("{syntax}\n{indent}{description}\n")
    } else {
        format!("{syntax}{}{description}\n", &indent[syntax.len()..])
    }
}

/// Returns the help text of an argument, followed by its allowed values, its default value and its
/// environment variable.
fn argument_description(argument: &Arg) -> String {
    let mut text = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let allowed = argument.get_possible_values();
    let allowed: Vec<&str> = allowed.iter().map(|value| value.get_name()).collect();
    if !argument.is_require_equals_set() && allowed.iter().any(|value| !text.contains(*value)) {
        text += &format!(" [one of: {}]", allowed.join(", "));
    }
    for default in argument.get_default_values().iter().filter(|value| !value.is_empty()) {
        text += &format!(" [default: {}]", default.to_string_lossy());
    }
    if let Some(variable) = argument.get_env() {
        text += &format!(" [env {}]", variable.to_string_lossy());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_prose_and_leaves_examples_unchanged() {
        let (long, example) = ("word ".repeat(16) + "and", "  lictor kv put a-long-key  a-value");
        let text = wrap_details(&format!("{long}\nend.\n\nExample:\n{example}"), 24);
        let full_lines = "word word word word word\n".repeat(3);
        assert_eq!(text, format!("{full_lines}word and end.\n\nExample:\n{example}\n"));
    }

    #[test]
    fn derives_value_placeholder_from_flag_name() {
        for (flag, expected) in [
            ("data-dir", "DIR"),
            ("retry-join-wan", "ADDRESS"),
            ("client-key", "FILE"),
            ("check_output_max_size", "SIZE"),
        ] {
            let argument = with_value_placeholder(Arg::new(flag).long(flag));
            assert_eq!(argument.get_value_names().unwrap()[0].as_str(), expected);
        }
    }
}
