//! The columns and cells of `lictor top`.

use lictor_api::types::traffic::{
    CountedBy, TrafficCounts, TrafficProtocol, TrafficRow, TrafficStatus,
};

use crate::output;

pub(super) const NO_VALUE: &str = "-";
/// The route of a row that the destination has counted.
pub(super) const UNKNOWN_ROUTE: &str = "unknown*";
/// Precedes a name that is inferred from an address.
pub(super) const INFERRED_MARK: char = '~';

/// The period of the figures in a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Period {
    LastMinute,
    Total,
}

impl Period {
    pub(super) fn counts(self, row: &TrafficRow) -> &TrafficCounts {
        match self {
            Self::LastMinute => &row.recent,
            Self::Total => &row.total,
        }
    }
}

/// Returns the header and the escaped cells of each row.
pub(super) fn cells(
    rows: &[TrafficRow],
    period: Period,
    is_in_doubt: impl Fn(&TrafficRow) -> bool,
) -> Vec<Vec<String>> {
    let mut header = vec!["SOURCE", "DESTINATION", "SUBSET", "ROUTE"];
    if period == Period::Total {
        header.extend(["REQUESTS", "ERRORS"]);
    }
    header.extend(["RATE", "ERROR%", "P50", "P99", "OPEN", "STATUS", "FAILURE"]);
    let mut table = vec![Vec::from_iter(header.into_iter().map(str::to_owned))];
    table.extend(rows.iter().map(|row| row_cells(row, period, is_in_doubt(row))));
    table
}

fn row_cells(row: &TrafficRow, period: Period, is_in_doubt: bool) -> Vec<String> {
    let counts = period.counts(row);
    let mut cells = vec![
        format_service(&row.source, &row.source_datacenter),
        format_destination(row),
        row.subset.clone(),
        format_route(row),
    ];
    if row.is_plaintext {
        cells[usize::from(row.counted_by == CountedBy::Source)].insert(0, INFERRED_MARK);
    }
    if period == Period::Total {
        cells.extend([counts.requests.to_string(), counts.errors.to_string()]);
    }
    let error_percent = format_decimal(counts.error_share() * 100.0, "%");
    let is_tcp = row.protocol == TrafficProtocol::Tcp;
    cells.extend([
        format_decimal(counts.rate, "/s"),
        if counts.requests > 0 { error_percent } else { String::new() },
        counts.p50_ms.map(format_latency).unwrap_or_default(),
        counts.p99_ms.map(format_latency).unwrap_or_default(),
        if is_tcp { row.open_connections.to_string() } else { String::new() },
        if is_in_doubt { "unknown" } else { status_name(row.status) }.to_owned(),
        counts.failures.first().map(|failure| failure.reason.clone()).unwrap_or_default(),
    ]);
    let escape = |cell: &String| output::escape_cell(if cell.is_empty() { NO_VALUE } else { cell });
    cells.iter().map(escape).collect()
}

fn format_service(name: &str, datacenter: &str) -> String {
    if datacenter.is_empty() { name.to_owned() } else { format!("{name}@{datacenter}") }
}

fn format_destination(row: &TrafficRow) -> String {
    let service = format_service(&row.destination, &row.destination_datacenter);
    if row.gateway.is_empty() { service } else { format!("{service} via {}", row.gateway) }
}

fn format_route(row: &TrafficRow) -> String {
    if row.is_plaintext {
        return "plaintext".to_owned();
    }
    if row.counted_by == CountedBy::Destination {
        return UNKNOWN_ROUTE.to_owned();
    }
    if row.upstream.is_empty() || row.upstream.eq_ignore_ascii_case(&row.destination) {
        return row.route.clone();
    }
    format!("{} via {}", row.route, row.upstream).trim_start().to_owned()
}

/// Never rounds a positive value to zero, so that rare errors stay visible.
fn format_decimal(value: f64, unit: &str) -> String {
    if value <= 0.0 {
        format!("0{unit}")
    } else if value < 0.1 {
        format!("<0.1{unit}")
    } else if value < 99.95 {
        format!("{value:.1}{unit}")
    } else {
        format!("{value:.0}{unit}")
    }
}

fn format_latency(milliseconds: f64) -> String {
    if milliseconds < 999.5 {
        format_decimal(milliseconds, "ms")
    } else {
        format_decimal(milliseconds / 1000.0, "s")
    }
}

fn status_name(status: TrafficStatus) -> &'static str {
    match status {
        TrafficStatus::Idle => "idle",
        TrafficStatus::Ok => "ok",
        TrafficStatus::Recovered => "recovered",
        TrafficStatus::Denied => "denied",
        TrafficStatus::Failing => "failing",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_names_the_upstream_if_it_differs() {
        for (route, upstream, expected) in
            [("2", "API", "2"), ("2", "shop", "2 via shop"), ("", "shop", "via shop"), ("", "", "")]
        {
            let row = TrafficRow {
                destination: "api".to_owned(),
                upstream: upstream.to_owned(),
                route: route.to_owned(),
                ..TrafficRow::default()
            };
            assert_eq!(format_route(&row), expected);
        }
    }

    #[test]
    fn small_values_are_not_rounded_to_zero() {
        let shares = [0.0, 0.004, 5.0, 100.0].map(|value| format_decimal(value, "%"));
        assert_eq!(shares, ["0%", "<0.1%", "5.0%", "100%"]);
        assert_eq!([0.42, 250.0, 2500.0].map(format_latency), ["0.4ms", "250ms", "2.5s"]);
    }
}
