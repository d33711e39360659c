//! Formats one update of `roo top` as a table, with or without colours, or as JSON.

use std::collections::BTreeMap;
use std::iter::repeat;
use std::ops::Range;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use ratatui::style::Style;
use ratatui::text::{Span, Text};
use roo_shell::terminal;
use roo_status::health::{EnsembleHealth, Lag, ProbeScope, check};
use roo_status::probe::ProbedStatus;
use roo_status::status::{Latency, Role, ServerStatus};
use serde_json::{Value, json};

use super::{Row, Sort, View};

const COLUMNS: usize = 15;

const HEADERS: [&str; COLUMNS] = [
    "SERVER", "ROLE", "ZXID", "LAG", "SESSIONS", "CONNS", "QUEUED", "IN/S", "OUT/S", "AVG", "MAX",
    "R99", "W99", "NODES", "ADDRESS",
];

/// The columns with numbers.
const NUMERIC_COLUMNS: Range<usize> = 2..14;

/// Number of most-written top-level nodes to show.
const HOTTEST_NODES_MAX: usize = 5;

/// The table in colour, with the footer.
pub(super) fn styled(rows: &[Row], note: Option<&str>, view: View) -> Text<'static> {
    let rows = sorted(rows, view.sort);
    let text = table(&rows, note) + &footer(view);
    let head = [Style::new().bold(), Style::new().reversed()];
    let styles = head.into_iter().chain(rows.iter().map(style));
    let styles = styles.chain(repeat(Style::new().yellow()));
    let text = terminal::escape_multiline(&text);
    let lines = text.lines().map(str::to_owned).zip(styles);
    lines
        .map(|(line, style)| Span::styled(line, style))
        .collect()
}

/// The current settings, and the list of keys.
fn footer(view: View) -> String {
    let mut lines = String::new();
    let order = match view.sort {
        Sort::Server => None,
        Sort::Lag => Some("by lag"),
        Sort::Packets => Some("by packets"),
        Sort::Latency => Some("by latency"),
    };
    let pause = view.is_paused.then_some("paused, p continues");
    let shown: Vec<&str> = order.into_iter().chain(pause).collect();
    if !shown.is_empty() {
        lines.push_str(&format!("({})\n", shown.join(", ")));
    }
    if view.has_help {
        lines.push_str("q quit, s sort, p pause, h hide this\n");
    }
    lines
}

/// Sorts the rows. Servers that are down come last, except with `Sort::Server`.
fn sorted(rows: &[Row], sort: Sort) -> Vec<Row> {
    let mut rows = rows.to_vec();
    let probed = |row: &Row| row.report.result.clone().unwrap_or_default();
    let latency = |row: &Row| {
        let requests = probed(row).status.requests;
        requests.and_then(|it| it.avg_ms).unwrap_or(-1.0)
    };
    let packets = |row: &Row| row.rates.as_ref().map_or(-1.0, |rates| rates.received);
    match sort {
        Sort::Server => {}
        Sort::Lag => rows.sort_by_key(|row| probed(row).zxid().unwrap_or(u64::MAX)),
        Sort::Packets => rows.sort_by(|a, b| packets(b).total_cmp(&packets(a))),
        Sort::Latency => rows.sort_by(|a, b| latency(b).total_cmp(&latency(a))),
    }
    rows
}

fn style(row: &Row) -> Style {
    match &row.report.result {
        Err(_) => Style::new().red(),
        Ok(probed) if probed.status.role == Role::Looking => Style::new().yellow(),
        Ok(probed) if is_leader(probed) => Style::new().green(),
        Ok(_) => Style::new(),
    }
}

/// Whether the server reports that it's the leader, or standalone.
const fn is_leader(probed: &ProbedStatus) -> bool {
    matches!(probed.status.role, Role::Leader | Role::Standalone)
}

/// The table with a summary line above it and the problems below.
pub(super) fn table(rows: &[Row], note: Option<&str>) -> String {
    let health = health(rows);
    let cells = rows.iter().map(|row| cells(row, health.lag(&row.report)));
    let mut out = summary(rows) + &terminal::table(HEADERS, cells, NUMERIC_COLUMNS);
    if let Some(line) = hottest(rows) {
        out.push_str(&line);
    }
    for problem in health.problems().chain(note) {
        out.push_str(&format!("! {problem}\n"));
    }
    out
}

/// The most-written top-level nodes. Each server counts all writes that it applies, so this uses
/// the highest count for each node.
fn hottest(rows: &[Row]) -> Option<String> {
    let mut rates: BTreeMap<&str, f64> = BTreeMap::new();
    for (name, rate) in rows
        .iter()
        .filter_map(|row| row.rates.as_ref())
        .flat_map(|r| &r.writes)
    {
        let highest = rates.entry(name).or_default();
        *highest = highest.max(*rate);
    }
    let mut rates: Vec<(&str, f64)> = rates.into_iter().collect();
    rates.sort_by(|a, b| b.1.total_cmp(&a.1));
    let entries = rates.iter().take(HOTTEST_NODES_MAX);
    let entries: Vec<String> = entries
        .map(|(name, rate)| format!("/{name} {rate:.0}/s"))
        .collect();
    (!entries.is_empty()).then(|| format!("most written: {}\n", entries.join(", ")))
}

fn summary(rows: &[Row]) -> String {
    let probed = || {
        rows.iter()
            .filter_map(|row| Some((row, row.report.probed()?)))
    };
    let leaders: Vec<&str> = probed()
        .filter(|(_, probed)| is_leader(probed))
        .map(|(row, _)| row.report.name.as_str())
        .collect();
    let leaders = match leaders.as_slice() {
        [] => "no leader".to_owned(),
        [one] if rows.len() == 1 => format!("serving: {one}"),
        [one] => format!("leader: {one}"),
        several => format!("leaders: {}", roo_units::list(several, "and")),
    };
    let time = Timestamp::now().to_zoned_datetime(TimeZone::system());
    let time = time.strftime("%H:%M:%S");
    format!(
        "{time}  {} of {} reachable, {leaders}\n",
        probed().count(),
        roo_units::count(rows.len(), "server")
    )
}

fn health(rows: &[Row]) -> EnsembleHealth {
    let reports = rows.iter().map(|row| row.report.clone());
    check(reports.collect(), ProbeScope::Discovered(None))
}

fn cells(row: &Row, lag: Option<Lag>) -> [String; COLUMNS] {
    let dash = || "-".to_owned();
    let (name, address) = (row.report.name.clone(), row.report.address.clone());
    let address = address.unwrap_or_else(dash);
    let Ok(probed) = &row.report.result else {
        let mut cells = std::array::from_fn(|_| dash());
        cells[0] = name;
        cells[1] = "down".to_owned();
        cells[COLUMNS - 1] = address;
        return cells;
    };
    let number = |value: Option<u64>| value.map_or_else(dash, |value| value.to_string());
    let rate = |value: Option<f64>| value.map_or_else(dash, |value| format!("{value:.0}"));
    let ms = |value: Option<f64>| value.map_or_else(dash, |value| format!("{value:.1}"));
    let status = &probed.status;
    let [avg, max, reads, writes] = latencies(status);
    [
        name,
        status.role.to_string(),
        probed.zxid().map_or_else(dash, |zxid| format!("{zxid:#x}")),
        lag.map_or_else(dash, |lag| lag.to_string()),
        number(status.sessions),
        number(status.connections),
        number(status.outstanding_requests),
        rate(row.rates.as_ref().map(|rates| rates.received)),
        rate(row.rates.as_ref().map(|rates| rates.sent)),
        ms(avg),
        ms(max),
        ms(reads),
        ms(writes),
        number(status.nodes),
        address,
    ]
}

/// Average and maximum of all requests, and the 99th percentiles of reads and writes.
fn latencies(status: &ServerStatus) -> [Option<f64>; 4] {
    let p99 = |latency: Option<Latency>| latency?.p99_ms;
    let requests = status.requests.unwrap_or_default();
    let (reads, writes) = (p99(status.reads), p99(status.writes));
    [requests.avg_ms, requests.max_ms, reads, writes]
}

/// The status as JSON.
pub(super) fn to_json(rows: &[Row]) -> Value {
    let health = health(rows);
    let servers: Vec<Value> = rows
        .iter()
        .map(|row| match &row.report.result {
            Err(why) => json!({
                "server": row.report.name,
                "address": row.report.address,
                "role": "down",
                "error": why.message,
            }),
            Ok(probed) => server_json(row, probed, health.lag(&row.report)),
        })
        .collect();
    json!({ "time": Timestamp::now().to_string(), "servers": servers })
}

fn server_json(row: &Row, probed: &ProbedStatus, lag: Option<Lag>) -> Value {
    let (txns_behind, epochs_behind) = match lag {
        Some(Lag::Transactions(count)) => (Some(count), Some(0)),
        Some(Lag::Epochs(count)) => (None, Some(count)),
        None => (None, None),
    };
    let status = &probed.status;
    let [avg, max, read_p99, write_p99] = latencies(status);
    let p50 = |latency: Option<Latency>| latency?.p50_ms;
    json!({
        "server": row.report.name,
        "address": row.report.address,
        "role": status.role.name(),
        "version": status.version,
        "zxid": probed.zxid().map(|zxid| format!("{zxid:#x}")),
        "lag": txns_behind,
        "epochs_behind": epochs_behind,
        "sessions": status.sessions,
        "connections": status.connections,
        "queued": status.outstanding_requests,
        "received": status.packets_received,
        "sent": status.packets_sent,
        "received_per_second": row.rates.as_ref().map(|rates| rates.received),
        "sent_per_second": row.rates.as_ref().map(|rates| rates.sent),
        "writes_per_second": row.rates.as_ref().map(|rates| &rates.writes),
        "latency_avg_ms": avg,
        "latency_max_ms": max,
        "read_p50_ms": p50(status.reads),
        "read_p99_ms": read_p99,
        "write_p50_ms": p50(status.writes),
        "write_p99_ms": write_p99,
        "nodes": status.nodes,
        "watches": status.watches,
    })
}

#[cfg(test)]
mod tests {
    use roo_proto::ids::Zxid;
    use roo_status::health::ServerReport;
    use roo_status::probe::ProbeErrorKind;

    use super::super::rates::Rates;
    use super::*;

    fn row(name: &str, result: Result<ProbedStatus, &str>) -> Row {
        let result = result.map_err(|why| ProbeErrorKind::Unreachable.error(why));
        let report = ServerReport::new(name.into(), Some(format!("h{name}:2181")), result);
        let rates = None;
        Row { report, rates }
    }

    fn probed(role: Role, zxid: i64) -> ProbedStatus {
        let status = ServerStatus {
            role,
            zxid: Some(Zxid(zxid)),
            ..ServerStatus::default()
        };
        status.into()
    }

    fn rows() -> Vec<Row> {
        let mut leader = row("1", Ok(probed(Role::Leader, 0x2_0000_0005)));
        leader.rates = Some(Rates {
            received: 12.4,
            sent: 9.6,
            writes: BTreeMap::from([("app".to_owned(), 3.0), ("b".to_owned(), 40.4)]),
        });
        vec![
            leader,
            row("2", Ok(probed(Role::Follower, 0x2_0000_0003))),
            row("3", Ok(probed(Role::Looking, 0x1_0000_0003))),
            row("4", Err("timed out after 2s")),
        ]
    }

    #[test]
    fn the_table_shows_roles_lag_and_unreachable_servers() {
        let text = table(&rows(), Some("a note"));
        let lines: Vec<String> = text
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect();
        assert!(
            lines[0].ends_with("3 of 4 servers reachable, leader: 1"),
            "{text}"
        );
        assert_eq!(
            lines[2],
            "1 leader 0x200000005 0 - - - 12 10 - - - - - h1:2181"
        );
        assert_eq!(
            lines[3],
            "2 follower 0x200000003 2 - - - - - - - - - - h2:2181"
        );
        assert!(
            lines[4].starts_with("3 looking 0x100000003 1 epoch"),
            "{text}"
        );
        assert!(lines[5].starts_with("4 down - -"), "{text}");
        assert_eq!(lines[6], "most written: /b 40/s, /app 3/s");
        assert_eq!(
            lines[7..],
            [
                "! server 4 is unreachable at h4:2181 (timed out after 2s)",
                "! server 3 has no leader",
                "! a note"
            ]
        );
    }

    #[test]
    fn programs_get_numbers() {
        let object = to_json(&rows());
        assert_eq!(object["servers"][1]["lag"], 2);
        assert_eq!(object["servers"][2]["epochs_behind"], 1);
        assert_eq!(object["servers"][3]["role"], "down");
    }

    #[test]
    fn servers_are_sorted_and_those_that_are_down_come_last() {
        let order = |sort| -> Vec<String> {
            let rows = sorted(&rows(), sort);
            rows.into_iter().map(|row| row.report.name).collect()
        };
        assert_eq!(order(Sort::Server), ["1", "2", "3", "4"]);
        assert_eq!(order(Sort::Lag), ["3", "2", "1", "4"]);
        assert_eq!(order(Sort::Packets)[0], "1");
        assert_eq!(Sort::Server.next().next().next().next(), Sort::Server);
    }

    #[test]
    fn the_footer_shows_the_keys_and_the_current_sorting() {
        assert_eq!(footer(View::default()), "");
        let view = View {
            sort: Sort::Lag,
            is_paused: true,
            has_help: true,
        };
        let text = footer(view);
        assert!(
            text.starts_with("(by lag, paused, p continues)\nq quit"),
            "{text}"
        );
    }

    #[test]
    fn servers_that_are_down_are_red_and_text_from_servers_cannot_control_the_screen() {
        let text = styled(&rows(), Some("\x1b[2J"), View::default());
        let down = &text.lines[5].spans[0];
        assert!(down.content.starts_with('4'), "{down:?}");
        assert_eq!(down.style, Style::new().red());
        assert!(text.to_string().contains(r"! \u{1b}[2J"), "{text:?}");
    }
}
