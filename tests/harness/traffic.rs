//! Converts the output of `lictor top -once -format json` into lines that tests can compare.

use lictor_api::types::traffic::{CountedBy, TrafficProtocol, TrafficRow};

/// Parses the rows. Panics if `json` is not a list of rows.
#[track_caller]
pub fn parse_rows(json: &str) -> Vec<TrafficRow> {
    serde_json::from_str(json).unwrap_or_else(|error| panic!("{error}: {json:?}"))
}

/// Returns one line per row, sorted. A line omits the parts that do not apply. Examples:
///
/// ```text
/// web -> db tcp: requests=3
/// web -> api -> v2.billing http route 1: requests=20 errors=2 denied=1 denied:1 http_500:1
/// ```
pub fn describe_rows(rows: &[TrafficRow]) -> Vec<String> {
    let mut lines: Vec<String> = rows.iter().map(describe_row).collect();
    lines.sort();
    lines
}

fn describe_row(row: &TrafficRow) -> String {
    let mut line = format!("{} -> ", row.source);
    if row.upstream != row.destination {
        line += &format!("{} -> ", row.upstream);
    }
    if !row.subset.is_empty() {
        line += &format!("{}.", row.subset);
    }
    line += &row.destination;
    line += match row.protocol {
        TrafficProtocol::Tcp => " tcp",
        TrafficProtocol::Http => " http",
    };
    if !row.route.is_empty() {
        line += &format!(" route {}", row.route);
    }
    if row.counted_by == CountedBy::Destination {
        line += " (counted by the destination)";
    }
    line += &format!(": requests={}", row.total.requests);
    for (name, count) in [("errors", row.total.errors), ("denied", row.total.denied)] {
        if count > 0 {
            line += &format!(" {name}={count}");
        }
    }
    for failure in &row.total.failures {
        line += &format!(" {}:{}", failure.reason, failure.count);
    }
    line
}
