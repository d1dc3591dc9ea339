//! The text and JSON of connections and limits. Every name and key comes from a client, and is escaped.

use crate::go_text::readable;
use reeve_api::clientspb as pb;
use reeve_api::lease_to_hex;
use reeve_cli::human_bytes;
use reeve_platform::duration::format_duration;
use serde_json::{Value, json};
use std::time::Duration;

/// A connection of a member.
pub(super) struct Row {
    pub(super) member: String,
    /// The time that its usage covers.
    pub(super) interval: Duration,
    pub(super) connection: pb::Connection,
}

/// Aligns the cells to the left. Nothing is truncated, because addresses and keys are copied into further commands.
fn table<const N: usize>(
    indent: &str,
    names: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let rows = Vec::from_iter([names.map(str::to_owned)].into_iter().chain(rows));
    let widths: [usize; N] = std::array::from_fn(|column| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.max().unwrap_or(0)
    });

    let line = |row: &[String; N]| {
        let cells = row.iter().zip(widths);
        let cells = String::from_iter(cells.map(|(cell, width)| format!("{cell:width$}  ")));
        format!("{indent}{}\n", cells.trim_end())
    };
    rows.iter().map(line).collect()
}

fn cell(text: impl AsRef<[u8]>) -> String {
    match text.as_ref() {
        [] => "-".to_owned(),
        text => readable(text),
    }
}

/// A key for JSON. One that is not printable is quoted, as in the table.
fn key_text(key: &[u8]) -> String {
    if key.is_empty() {
        String::new()
    } else {
        readable(key)
    }
}

fn age(milliseconds: u64) -> String {
    format_duration(match milliseconds {
        0..10_000 => Duration::from_millis(milliseconds),
        _ => Duration::from_secs(milliseconds / 1000),
    })
}

fn range(key: &[u8], range_end: &[u8]) -> String {
    match (key, range_end) {
        (key, []) => cell(key),
        ([0], [0]) => "(all keys)".to_owned(),
        (key, [0]) => format!("{} and later keys", cell(key)),
        ([stem @ .., last], [end_stem @ .., end])
            if stem == end_stem && last.checked_add(1) == Some(*end) =>
        {
            format!("{} (prefix)", cell(key))
        }
        (key, end) => format!("[{}, {})", cell(key), cell(end)),
    }
}

impl Row {
    /// Requests, writes, received bytes and sent bytes per second.
    fn rates(&self) -> [f64; 4] {
        let usage = self.connection.usage.unwrap_or_default();
        let totals = [
            usage.requests,
            usage.writes,
            usage.received_bytes,
            usage.sent_bytes,
        ];
        totals.map(|total| (total as f64 * 10.0 / self.interval.as_secs_f64()).round() / 10.0)
    }

    /// The user and the certificate name.
    fn name(&self) -> String {
        let pb::Connection {
            users, common_name, ..
        } = &self.connection;
        let mut names = Vec::from_iter(users.first().map(cell));
        if users.len() > 1 {
            names.push(format!("(+{})", users.len() - 1));
        }
        if !common_name.is_empty() {
            names.push(format!("CN={}", cell(common_name)));
        }
        if self.connection.backup {
            names.push("(backup)".to_owned());
        }
        if names.is_empty() {
            return cell("");
        }
        names.join(" ")
    }

    fn cells(&self) -> [String; 13] {
        let ([requests, writes, received, sent], connection) = (self.rates(), &self.connection);
        [
            cell(&connection.address),
            self.name(),
            self.member.clone(),
            if connection.closed {
                "closed".to_owned()
            } else {
                age(connection.age_milliseconds)
            },
            format!("{requests:.1}"),
            format!("{writes:.1}"),
            human_bytes(received as u64),
            human_bytes(sent as u64),
            human_bytes(connection.unsent_bytes),
            connection.watcher_count.to_string(),
            connection.lag.to_string(),
            if connection.prefix == [0][..] {
                range(&[0], &[0])
            } else {
                cell(&connection.prefix)
            },
            cell(&connection.user_agent),
        ]
    }

    pub(super) fn json(&self, has_details: bool) -> Value {
        let ([requests, writes, received, sent], connection) = (self.rates(), &self.connection);
        let mut json = json!({
            "member": self.member,
            "address": connection.address,
            "users": connection.users,
            "common_name": connection.common_name,
            "user_agent": connection.user_agent,
            "backup": connection.backup,
            "age_ms": connection.age_milliseconds,
            "closed": connection.closed,
            "requests_per_second": requests,
            "writes_per_second": writes,
            "received_bytes_per_second": received,
            "sent_bytes_per_second": sent,
            "unread_bytes": connection.unsent_bytes,
            "prefix": key_text(&connection.prefix),
            "call_count": connection.call_count,
            "watcher_count": connection.watcher_count,
            "lease_count": connection.lease_count,
            "lag": connection.lag,
        });
        if has_details {
            json["calls"] = connection.calls.iter().map(call_json).collect();
            json["watchers"] = connection.watchers.iter().map(watcher_json).collect();
            json["leases"] = connection.leases.iter().map(renewal_json).collect();
        }
        json
    }
}

fn call_json(call: &pb::Call) -> Value {
    json!({
        "method": call.method,
        "age_ms": call.age_milliseconds,
        "key": key_text(&call.key),
        "range_end": key_text(&call.range_end),
        "unread_bytes": call.unsent_bytes,
    })
}

fn watcher_json(watcher: &pb::Watcher) -> Value {
    json!({
        "id": watcher.watch_id,
        "key": key_text(&watcher.key),
        "range_end": key_text(&watcher.range_end),
        "lag": watcher.lag,
    })
}

fn renewal_json(renewal: &pb::Renewal) -> Value {
    json!({ "id": lease_to_hex(renewal.lease), "ttl": renewal.ttl, "age_ms": renewal.age_milliseconds })
}

pub(super) fn rows_table<'a>(rows: impl IntoIterator<Item = &'a Row>) -> String {
    #[rustfmt::skip]
    let names = [
        "ADDRESS", "USER", "MEMBER", "AGE", "REQUESTS/S", "WRITES/S", "IN/S", "OUT/S", "UNREAD", "WATCHERS", "LAG", "PREFIX", "AGENT",
    ];
    table("", names, rows.into_iter().map(Row::cells))
}

fn section<const N: usize>(
    title: &str,
    total: u64,
    names: [&str; N],
    rows: impl ExactSizeIterator<Item = [String; N]>,
) -> String {
    let heading = match rows.len() as u64 {
        0 => return format!("  {title}: 0\n"),
        listed if listed < total => format!("  {title}: {total}, of which {listed} are listed\n"),
        listed => format!("  {title}: {listed}\n"),
    };
    heading + &table("    ", names, rows)
}

/// A connection with its calls, watchers and leases.
pub(super) fn details(row: &Row) -> String {
    let connection = &row.connection;
    let calls = connection.calls.iter().map(|call| {
        let (unread, keys) = (
            human_bytes(call.unsent_bytes),
            range(&call.key, &call.range_end),
        );
        [cell(&call.method), age(call.age_milliseconds), unread, keys]
    });
    let watchers = connection.watchers.iter().map(|watcher| {
        let keys = range(&watcher.key, &watcher.range_end);
        [watcher.watch_id.to_string(), watcher.lag.to_string(), keys]
    });
    let leases = connection.leases.iter().map(|renewal| {
        let renewed = format!("{} ago", age(renewal.age_milliseconds));
        [
            lease_to_hex(renewal.lease),
            format!("{}s", renewal.ttl),
            renewed,
        ]
    });

    let mut text = rows_table([row]);
    if connection.users.len() > 1 {
        let users = Vec::from_iter(connection.users.iter().map(cell));
        text += &format!("  Users: {}\n", users.join(", "));
    }
    let names = ["METHOD", "AGE", "UNREAD", "RANGE"];
    text += &section("Requests in flight", connection.call_count, names, calls);
    text += &section(
        "Watchers",
        connection.watcher_count,
        ["ID", "LAG", "RANGE"],
        watchers,
    );
    text + &section(
        "Leases",
        connection.lease_count,
        ["ID", "TTL", "RENEWED"],
        leases,
    )
}

pub(super) fn limits_table(limits: &[(String, pb::Limit)]) -> String {
    let names = [
        "CLIENT",
        "MEMBER",
        "REQUESTS/S",
        "BYTES/S",
        "ENDS IN",
        "WAITING",
        "REFUSED",
        "ID",
    ];
    let rows = limits.iter().map(|(member, limit)| {
        [
            limit.client.clone().unwrap_or_default().to_string(),
            member.clone(),
            limit
                .requests
                .map_or(cell(""), |rate| rate.per_second.to_string()),
            limit
                .bytes
                .map_or(cell(""), |rate| human_bytes(rate.per_second)),
            if limit.is_permanent() {
                "permanent".to_owned()
            } else {
                format_duration(Duration::from_secs(limit.seconds.into()))
            },
            limit.waiting.to_string(),
            limit.refused.to_string(),
            limit.id.to_string(),
        ]
    });
    table("", names, rows)
}

pub(super) fn limit_json(member: &str, limit: &pb::Limit) -> Value {
    let client = limit.client.clone().unwrap_or_default();
    json!({
        "member": member,
        "id": limit.id,
        "address": client.address,
        "user": client.user,
        "common_name": client.common_name,
        "requests_per_second": limit.requests.map(|rate| rate.per_second),
        "bytes_per_second": limit.bytes.map(|rate| rate.per_second),
        "permanent": limit.is_permanent(),
        "remaining_seconds": (!limit.is_permanent()).then_some(limit.seconds),
        "waiting": limit.waiting,
        "refused": limit.refused,
    })
}
