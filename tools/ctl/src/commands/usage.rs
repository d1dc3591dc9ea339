//! `du`: shows space usage by key prefix.

use super::groups::{Groups, prefix_label};
use super::pages::{Pages, count, size};
use super::{Context, interval};
use crate::client::{BULK_RETRY_TIMEOUT, Client};
use crate::failure::Failure;
use crate::go_json::{OrderedObject, escaped};
use crate::options::{Du, Format, Grouping};
use crate::output::{Text, columns};
use crate::progress::{Progress, Unit};
use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;
use reeve_api::spacepb::{ScanRequest, ScanResponse, space_methods};
use reeve_cli::{counted, human_bytes};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use tonic::Code;

/// The usage under one prefix. The field order makes it sort by stored bytes, or by `bytes` if those are unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Usage {
    /// The space that the current versions and the history take in the store.
    stored: u64,
    /// The history's part of `stored`.
    history: u64,
    /// The size of the current keys and values, as clients see them.
    bytes: u64,
    keys: u64,
    /// The number of writes since each key was created.
    versions: u64,
}

impl Usage {
    fn add(&mut self, other: &Usage) {
        self.stored += other.stored;
        self.history += other.history;
        self.bytes += other.bytes;
        self.keys += other.keys;
        self.versions += other.versions;
    }

    fn of(kv: &KeyValue) -> Usage {
        Usage {
            bytes: size(kv) as u64,
            keys: 1,
            versions: kv.version.unsigned_abs(),
            ..Usage::default()
        }
    }
}

/// The stored bytes and the history of each prefix.
type Stored = BTreeMap<Bytes, Usage>;

/// Aggregates keys that arrive in order, and keeps only the rows that are shown.
struct UsageAggregator {
    groups: Groups,
    limit: usize,
    /// The prefixes that have no row yet; `None` if the history is not measured.
    stored: Option<Stored>,
    /// The group prefixes of the latest key, longest last. Keys arrive in order, so all other prefixes are complete.
    open: Vec<(Bytes, Usage)>,
    largest: BinaryHeap<Reverse<(Usage, Bytes)>>,
    /// The number and total usage of the prefixes that get no row.
    others: (u64, Usage),
    total: Usage,
}

impl UsageAggregator {
    fn new(grouping: &Grouping, stored: Option<Stored>) -> Self {
        UsageAggregator {
            groups: Groups::from(grouping),
            limit: usize::try_from(grouping.limit).unwrap_or(usize::MAX),
            stored,
            open: Vec::new(),
            largest: BinaryHeap::new(),
            others: (0, Usage::default()),
            total: Usage::default(),
        }
    }

    fn add(&mut self, kv: &KeyValue) {
        let usage = Usage::of(kv);
        while let Some((prefix, _)) = self.open.last() {
            if kv.key.starts_with(prefix) {
                break;
            }
            self.finish_prefix();
        }
        let length = self.groups.prefix_of(&kv.key).len();
        match self.open.last_mut() {
            Some((prefix, sum)) if prefix.len() == length => sum.add(&usage),
            // Copy the prefix, so that it does not retain the whole page.
            _ => {
                let prefix = Bytes::copy_from_slice(&kv.key[..length]);
                self.open.push((prefix, usage));
            }
        }
    }

    /// Turns the longest open prefix into a row.
    fn finish_prefix(&mut self) {
        let Some((prefix, mut usage)) = self.open.pop() else {
            return;
        };
        let stored = self.stored.as_mut().and_then(|all| all.remove(&prefix));
        usage.add(&stored.unwrap_or_default());
        self.add_row(prefix, usage);
    }

    fn add_row(&mut self, prefix: Bytes, usage: Usage) {
        self.total.add(&usage);
        self.largest.push(Reverse((usage, prefix)));
        if self.largest.len() > self.limit
            && let Some(Reverse((usage, _))) = self.largest.pop()
        {
            self.others.0 += 1;
            self.others.1.add(&usage);
        }
    }

    /// Returns the rows, largest first.
    fn finish(mut self) -> Report {
        while !self.open.is_empty() {
            self.finish_prefix();
        }

        // All keys of the remaining prefixes are deleted.
        let has_history = self.stored.is_some();
        for (prefix, usage) in self.stored.take().unwrap_or_default() {
            self.add_row(prefix, usage);
        }

        let rows = self.largest.into_sorted_vec().into_iter();
        Report {
            rows: rows.map(|Reverse(row)| row).collect(),
            others: self.others,
            total: self.total,
            has_history,
        }
    }
}

struct Report {
    rows: Vec<(Usage, Bytes)>,
    others: (u64, Usage),
    total: Usage,
    has_history: bool,
}

pub(super) async fn usage(context: &Context, options: &Du) -> Result<(), Failure> {
    let (client, display) = context.connect_retrying(BULK_RETRY_TIMEOUT).await?;
    if !matches!(display.format, Format::Simple | Format::Json) {
        return Err(display.unsupported());
    }

    let grouping = &options.grouping;
    let range = interval(&grouping.prefix, true, false);
    let total = count(&client, range.clone()).await?;
    let stored = if options.no_history {
        None
    } else {
        read_stored(&client, range.clone(), grouping).await?
    };

    let progress = Progress::new("Reading", Unit::Keys, Some(total));
    let mut sums = UsageAggregator::new(grouping, stored);
    // Read each page at the latest revision, so that a concurrent compaction cannot fail the command.
    let mut pages = Pages::new(&client, range, 0);
    loop {
        let page = pages.next().await?;
        if page.is_empty() {
            break;
        }
        page.iter().for_each(|kv| sums.add(kv));
        progress.add(page.len() as u64);
    }
    drop(progress);

    let found = sums.finish();
    match display.format {
        Format::Json => found.json().print(),
        _ => found.table().print(),
    }
    Ok(())
}

/// Has a member scan its store. Returns `None` for a server that cannot: etcd, a proxy or an older release.
async fn read_stored(
    client: &Client,
    (key, range_end): (Bytes, Bytes),
    grouping: &Grouping,
) -> Result<Option<Stored>, Failure> {
    let mut request = ScanRequest {
        key,
        range_end,
        grouping: Some(grouping.into()),
        start: None,
    };
    let progress = Progress::new("Measuring", Unit::Bytes, None);
    let mut stored = Stored::new();
    loop {
        let response = client.call_with_retry(space_methods::SCAN, &request, usize::MAX);
        let part: ScanResponse = match response.await {
            Err(status) if status.code() == Code::Unimplemented => return Ok(None),
            response => response?.read()?,
        };

        for group in part.groups {
            let usage = Usage {
                stored: group.current_bytes + group.history_bytes,
                history: group.history_bytes,
                ..Usage::default()
            };
            progress.add(usage.stored);
            // Copy the prefix, so that it does not retain the whole response.
            let prefix = Bytes::copy_from_slice(&group.prefix);
            stored.entry(prefix).or_default().add(&usage);
        }
        request.start = part.next;
        if request.start.is_none() {
            return Ok(Some(stored));
        }
    }
}

impl Report {
    fn table(&self) -> Text {
        let row = |usage: &Usage, name: String| {
            let [keys, versions] = [usage.keys, usage.versions].map(|count| count.to_string());
            let [bytes, history, stored] =
                [usage.bytes, usage.history, usage.stored].map(human_bytes);
            [keys, bytes, versions, history, stored, name]
        };
        let prefix_rows = self.rows.iter();
        let mut rows: Vec<_> = prefix_rows
            .map(|(usage, prefix)| row(usage, prefix_label(prefix)))
            .collect();
        if let (prefixes @ 1.., usage) = &self.others {
            rows.push(row(usage, format!("({})", counted(prefixes, "other"))));
        }
        rows.push(row(&self.total, "total".to_owned()));

        if self.has_history {
            let header = ["KEYS", "BYTES", "VERSIONS", "HISTORY", "STORED", "PREFIX"];
            return columns(header, &rows);
        }
        let shorten =
            |[keys, bytes, versions, _, _, name]: [String; 6]| [keys, bytes, versions, name];
        let rows = Vec::from_iter(rows.into_iter().map(shorten));
        columns(["KEYS", "BYTES", "VERSIONS", "PREFIX"], &rows)
    }

    fn json(&self) -> Text {
        let object = |usage: &Usage| {
            let object = OrderedObject::default()
                .with("keys", usage.keys)
                .with("bytes", usage.bytes)
                .with("versions", usage.versions);
            if !self.has_history {
                return object;
            }
            object
                .with("history_bytes", usage.history)
                .with("stored_bytes", usage.stored)
        };
        let row = |(usage, prefix): &(Usage, Bytes)| {
            let prefix = String::from_utf8_lossy(prefix);
            let prefix = escaped(&prefix.as_ref().into());
            object(usage).with("prefix", prefix).to_string()
        };
        let rows: Vec<String> = self.rows.iter().map(row).collect();
        let others = object(&self.others.1).with("prefixes", self.others.0);
        let document = OrderedObject::default()
            .with("prefixes", format!("[{}]", rows.join(",")))
            .with("others", others)
            .with("total", object(&self.total));
        let mut text = Text::default();
        text.line(document.to_string());
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sums(keys: &[&str], depth: u64, limit: u64) -> Report {
        let mut sums = UsageAggregator::new(
            &Grouping {
                depth,
                separator: '/',
                limit,
                prefix: String::new(),
            },
            None,
        );
        for key in keys {
            sums.add(&KeyValue {
                key: (*key).to_owned().into(),
                version: 2,
                ..KeyValue::default()
            });
        }
        sums.finish()
    }

    fn rows(found: &Report) -> Vec<(u64, &str)> {
        let text = |prefix| std::str::from_utf8(prefix).unwrap();
        let rows = found.rows.iter();
        rows.map(|(usage, prefix)| (usage.keys, text(prefix)))
            .collect()
    }

    #[test]
    fn a_prefix_with_non_contiguous_keys_has_one_row() {
        let keys = ["a/1", "a/b/1", "a/b/2", "a/c", "b/b/1", "x", "y/1", "z"];
        let found = sums(&keys, 2, 10);
        assert_eq!(
            rows(&found),
            [(2, "a/b/"), (2, "a/"), (1, "b/b/"), (1, "y/"), (2, "")]
        );
        assert_eq!((found.total.keys, found.total.versions), (8, 16));
    }

    #[test]
    fn prefixes_beyond_the_limit_are_summed() {
        let found = sums(&["a/long", "b/1", "c/1", "d/longer"], 1, 2);
        assert_eq!(rows(&found), [(1, "d/"), (1, "a/")]);
        assert_eq!((found.others.0, found.others.1.keys), (2, 2));
    }
}
