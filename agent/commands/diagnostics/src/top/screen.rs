//! Fits the output of `lictor top` to a terminal, and redraws it in place.
//!
//! The command changes no terminal mode, so no signal can leave the terminal in a bad state.

use std::io::{IsTerminal, stdout};

use terminal_size::{Height, Width, terminal_size_of};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use super::{report::Report, table};
use crate::output;

const CURSOR_HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[2K";
const CLEAR_BELOW: &str = "\x1b[J";
/// The size of a terminal that reports none.
const DEFAULT_SIZE: (Width, Height) = (Width(80), Height(24));
/// The columns that a narrow terminal omits, in this order. Columns without values go first.
const OPTIONAL_COLUMNS: [&str; 4] = ["P50", "OPEN", "P99", "STATUS"];
/// Cells are not shortened below this width.
const MIN_COLUMN_WIDTH: usize = 8;
/// The space between the columns of [`output::render_table`].
const COLUMN_GAP: usize = 2;
const MAX_NOTICE_LINES: usize = 3;

/// Returns whether stdout is a terminal that can move its cursor.
pub(super) fn is_available() -> bool {
    stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}

/// Replaces the content of the terminal. `notice` says why the report is missing or stale.
pub(super) fn draw(report: Option<&Report>, notice: Option<&str>) -> anyhow::Result<()> {
    let (Width(width), Height(height)) = terminal_size_of(stdout()).unwrap_or(DEFAULT_SIZE);
    // The cursor needs the last line, or the terminal would scroll.
    let height = usize::from(height).saturating_sub(1);
    let mut text = CURSOR_HOME.to_owned();
    for line in lay_out(report, notice, usize::from(width), height) {
        text.extend([CLEAR_LINE, line.as_str(), "\n"]);
    }
    text.push_str(CLEAR_BELOW);
    output::print_bytes(text.as_bytes())
}

/// Returns at most `height` escaped lines of at most `width` columns.
fn lay_out(
    report: Option<&Report>,
    notice: Option<&str>,
    width: usize,
    height: usize,
) -> Vec<String> {
    let mut lines = Vec::from_iter(report.map(|report| output::escape_cell(&report.title)));
    // Without a notice, this adds an empty line.
    lines.extend(wrap(notice.unwrap_or_default(), width).into_iter().take(MAX_NOTICE_LINES));
    if let Some(report) = report {
        let mut notes = Vec::from_iter(report.footer().iter().flat_map(|note| wrap(note, width)));
        if !report.rows.is_empty() {
            if !notes.is_empty() {
                notes.insert(0, String::new());
            }
            notes.truncate(height / 3);
            let room = height.saturating_sub(lines.len() + notes.len());
            lines.extend(table_lines(report, width, room));
        }
        lines.append(&mut notes);
    }
    lines.iter().take(height).map(|line| shorten(line, width)).collect()
}

fn table_lines(report: &Report, width: usize, height: usize) -> Vec<String> {
    let count = report.rows.len();
    // The header takes one line, and the number of omitted rows takes another.
    let shown = if count < height { count } else { height.saturating_sub(2) };
    let mut cells = report.cells(shown);
    fit_columns(&mut cells, width);
    let mut lines = Vec::from_iter(output::render_table(&cells).lines().map(str::to_owned));
    if shown < count {
        lines.push(format!(
            "{} of {count} rows omitted. Name a service, or use -once.",
            count - shown
        ));
    }
    lines
}

/// Omits optional columns, and then shortens the widest cells.
fn fit_columns(cells: &mut [Vec<String>], width: usize) {
    let total = |widths: &[usize]| widths.iter().sum::<usize>() + COLUMN_GAP * (widths.len() - 1);
    let widest = |column: usize| cells.iter().map(|row| row[column].width()).max().unwrap_or(0);
    let mut widths = Vec::from_iter((0..cells[0].len()).map(widest));
    let mut optional = OPTIONAL_COLUMNS;
    optional.sort_by_key(|name| {
        let column = cells[0].iter().position(|header| header == name);
        column.is_some_and(|column| cells[1..].iter().any(|row| row[column] != table::NO_VALUE))
    });
    for name in optional {
        if total(&widths) > width
            && let Some(column) = cells[0].iter().position(|header| header == name)
        {
            widths.remove(column);
            for row in cells.iter_mut() {
                row.remove(column);
            }
        }
    }
    while total(&widths) > width {
        match widths.iter_mut().max() {
            Some(largest) if *largest > MIN_COLUMN_WIDTH => *largest -= 1,
            _ => break,
        }
    }
    for row in cells {
        for (cell, limit) in row.iter_mut().zip(&widths) {
            *cell = shorten(cell, *limit);
        }
    }
}

/// Cuts `text` to `width` columns, and marks the cut with `~`.
fn shorten(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut used = 0;
    let fits = |character: &char| {
        used += character.width().unwrap_or(0);
        used < width
    };
    text.chars().take_while(fits).chain(['~']).collect()
}

/// Escapes `text` and breaks it at spaces. Returns at least one line.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in output::escape_cell(text).split(' ') {
        match lines.last_mut() {
            Some(line) if line.width() + 1 + word.width() <= width => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use lictor_api::types::traffic::TrafficRow;

    use super::{super::table::Period, *};

    fn report(source: &str, count: usize) -> Report {
        let row = TrafficRow { source: source.to_owned(), ..TrafficRow::default() };
        Report {
            problems: Vec::new(),
            title: "Traffic".to_owned(),
            period: Period::LastMinute,
            rows: vec![row; count],
            notes: vec!["A note.".to_owned()],
        }
    }

    #[test]
    fn output_fits_every_size_and_has_no_control_characters() {
        let report = report(&"東京\u{1b}\n".repeat(9), 30);
        for width in [1, 20, 80, 200] {
            for height in [0, 1, 2, 5, 23, 60] {
                let lines = lay_out(Some(&report), Some("No cluster\nleader"), width, height);
                assert!(lines.len() <= height, "{lines:#?}");
                let is_valid =
                    |line: &String| line.width() <= width && !line.contains(char::is_control);
                assert!(lines.iter().all(is_valid), "{lines:#?}");
            }
        }
    }

    #[test]
    fn small_terminal_keeps_failures_notice_and_notes() {
        let lines = lay_out(Some(&report(&"a".repeat(60), 30)), Some("Retrying"), 80, 10);
        assert_eq!(lines[..2], ["Traffic", "Retrying"]);
        let header = Vec::from_iter(lines[2].split_whitespace()).join(" ");
        assert_eq!(header, "SOURCE DESTINATION SUBSET ROUTE RATE ERROR% FAILURE");
        assert!(lines[3].contains("a~  "), "{lines:#?}");
        assert!(lines[7].starts_with("26 of 30 rows omitted."), "{lines:#?}");
        assert_eq!(lines[9], "A note.");
    }

    #[test]
    fn large_terminal_shows_the_whole_report() {
        let report = report("web", 2);
        assert_eq!(lay_out(Some(&report), None, 120, 40).join("\n") + "\n", report.render());
    }
}
