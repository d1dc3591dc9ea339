//! `top`: shows current write rates by key prefix.

use super::groups::{Groups, prefix_label};
use super::{Context, interval};
use crate::client::UNLIMITED;
use crate::failure::Failure;
use crate::go_json::{OrderedObject, escaped};
use crate::options::{Format, Top};
use crate::output::{Text, columns, print_stderr, terminal};
use bytes::Bytes;
use reeve_api::etcdserverpb as pb;
use reeve_api::mvccpb::{Event, event::EventType};
use reeve_cli::human_bytes;
use reeve_client::Watch;
use std::collections::HashMap;
use std::io::IsTerminal as _;
use std::time::Duration;
use tokio::time::{Instant, interval_at};

/// The maximum prefixes tracked per interval; further ones are summed as "others".
const MAX_PREFIXES: usize = 10_000;

/// Clears the terminal and moves the cursor to the top.
const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[J";

/// The writes under one prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Writes {
    puts: u64,
    deletes: u64,
    bytes: u64,
}

impl Writes {
    fn add(&mut self, other: &Writes) {
        self.puts += other.puts;
        self.deletes += other.deletes;
        self.bytes += other.bytes;
    }

    fn of(event: &Event) -> Writes {
        let kv = event.kv.as_ref();
        let is_put = event.r#type() == EventType::Put;
        Writes {
            puts: u64::from(is_put),
            deletes: u64::from(!is_put),
            bytes: kv.map_or(0, super::pages::size) as u64,
        }
    }
}

#[derive(Default)]
struct IntervalWrites {
    writes: HashMap<Bytes, Writes>,
    others: Writes,
}

impl IntervalWrites {
    fn add(&mut self, groups: &Groups, event: &Event) {
        let writes = Writes::of(event);
        let key = event.kv.as_ref().map_or(&[][..], |kv| &kv.key);
        let prefix = groups.prefix_of(key);
        let is_full = self.writes.len() >= MAX_PREFIXES;
        match self.writes.get_mut(prefix) {
            Some(sum) => sum.add(&writes),
            None if is_full => self.others.add(&writes),
            None => {
                self.writes.insert(Bytes::copy_from_slice(prefix), writes);
            }
        }
    }

    /// Returns the busiest prefixes and the sum of all others.
    fn rows(&self, limit: usize) -> (Vec<(&Writes, &Bytes)>, Writes) {
        let mut rows: Vec<_> = self.writes.iter().map(|(key, sum)| (sum, key)).collect();
        let operations = |writes: &Writes| writes.puts + writes.deletes;
        rows.sort_by_key(|(writes, key)| (std::cmp::Reverse(operations(writes)), *key));
        let mut others = self.others.clone();
        for (writes, _) in rows.drain(limit.min(rows.len())..) {
            others.add(writes);
        }
        (rows, others)
    }
}

pub(super) async fn rates(context: &Context, top: &Top) -> Result<(), Failure> {
    let every = top.interval.0;
    if every < Duration::from_millis(100) {
        return Err(Failure::arguments("--interval must be at least 100ms"));
    }
    let (client, display) = context.connect_retrying(UNLIMITED).await?;
    if !matches!(display.format, Format::Simple | Format::Json) {
        return Err(display.unsupported());
    }
    let (key, range_end) = interval(&top.grouping.prefix, true, false);
    let request = pb::WatchCreateRequest {
        key,
        range_end,
        ..pb::WatchCreateRequest::default()
    };
    let mut watcher = Watch::new(client.inner(), request.clone());
    let groups = Groups::from(&top.grouping);
    let (mut round, mut rounds) = (IntervalWrites::default(), 0);
    let mut started = Instant::now();
    let mut ticks = interval_at(started + every, every);
    loop {
        let update = tokio::select! {
            update = watcher.next() => update?,
            _ = ticks.tick() => {
                show(&round, started.elapsed(), top, display.format);
                round = IntervalWrites::default();
                started = Instant::now();
                rounds += 1;
                if rounds == top.rounds {
                    return Ok(());
                }
                continue;
            }
        };

        update
            .events
            .iter()
            .for_each(|event| round.add(&groups, event));
        if update.compact_revision != 0 {
            print_stderr("Some changes were compacted before they were counted.");
            watcher = Watch::new(client.inner(), request.clone());
        } else if update.canceled {
            return Err(Failure::interrupted(super::watch::reason(&update)));
        }
    }
}

fn show(round: &IntervalWrites, time: Duration, top: &Top, format: Format) {
    // Reserve lines for the header, the "others" row, the total and two blank lines.
    let max_rows = terminal().map_or(usize::MAX, |(lines, _)| lines.saturating_sub(5).max(1));
    let limit = usize::try_from(top.grouping.limit).unwrap_or(usize::MAX);
    let (rows, others) = round.rows(limit.min(max_rows));
    let per_second = |count: u64| count as f64 / time.as_secs_f64();
    if format == Format::Json {
        let object = |writes: &Writes| {
            OrderedObject::default()
                .with("puts", format!("{:.1}", per_second(writes.puts)))
                .with("deletes", format!("{:.1}", per_second(writes.deletes)))
                .with("bytes", format!("{:.1}", per_second(writes.bytes)))
        };
        let row = |(writes, prefix): &(&Writes, &Bytes)| {
            let prefix = String::from_utf8_lossy(prefix);
            let prefix = escaped(&prefix.as_ref().into());
            object(writes).with("prefix", prefix).to_string()
        };
        let rows: Vec<String> = rows.iter().map(row).collect();
        let document = OrderedObject::default()
            .with("prefixes", format!("[{}]", rows.join(",")))
            .with("others", object(&others));
        return crate::output::print(document.to_string());
    }
    let row = |writes: &Writes, name: String| {
        let bytes = human_bytes(per_second(writes.bytes) as u64);
        let [puts, deletes] =
            [writes.puts, writes.deletes].map(|count| format!("{:.1}", per_second(count)));
        [puts, deletes, bytes, name]
    };
    let mut total = others.clone();
    rows.iter().for_each(|(writes, _)| total.add(writes));
    let mut lines: Vec<_> = rows
        .iter()
        .map(|(writes, key)| row(writes, prefix_label(key)))
        .collect();
    if others != Writes::default() {
        lines.push(row(&others, "(others)".to_owned()));
    }
    lines.push(row(&total, "total".to_owned()));
    print_screen(columns(
        ["PUTS/S", "DELETES/S", "BYTES/S", "PREFIX"],
        &lines,
    ));
}

/// Prints a table. In a terminal, it replaces the previous one.
pub(super) fn print_screen(table: Text) {
    let mut text = Text::default();
    if std::io::stdout().is_terminal() {
        text.0.extend_from_slice(CLEAR_SCREEN);
    }
    text.0.extend(table.0);
    text.line("");
    text.print();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Grouping;
    use reeve_api::mvccpb::KeyValue;

    #[test]
    fn busiest_prefixes_come_first_and_the_rest_is_summed() {
        let groups = Groups::from(&Grouping {
            depth: 1,
            separator: '/',
            limit: 1,
            prefix: String::new(),
        });
        let mut round = IntervalWrites::default();
        for key in ["a/1", "b/1", "b/2", "c/1"] {
            let kv = Some(KeyValue {
                key: key.into(),
                ..KeyValue::default()
            });
            let event = Event {
                kv,
                ..Event::default()
            };
            round.add(&groups, &event);
        }
        let (rows, others) = round.rows(1);
        let b = Bytes::from("b/");
        let both = Writes {
            puts: 2,
            deletes: 0,
            bytes: 6,
        };
        assert_eq!(rows, [(&both, &b)]);
        assert_eq!(others, both);
    }
}
