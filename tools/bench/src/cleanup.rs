//! Removes the keys and the history that a comparison creates, without touching other data.

use std::cell::Cell;
use std::ops::RangeInclusive;

use super::arguments::KEY_PREFIX;
use super::client::Client;
use super::compactions::{compact_to, is_compacted};
use super::error::BenchResult;
use super::keys::prefix_end;
use super::messages::requests;
use super::messages::responses::{self, KeyValue};
use super::method::Method;
use super::options::Workload;
use super::report::printer;
use super::servers::Servers;

/// The number of keys that one request lists or deletes.
const PAGE_KEYS: i64 = 10_000;

/// What a comparison may remove from one server.
pub(crate) struct Cleanup {
    keys: GeneratedKeys,
    /// No key had the prefix before the comparison.
    deletes_keys: bool,
    /// The load generator has written all of the store's history, and the workload does not read it.
    compacts: Cell<bool>,
}

impl Cleanup {
    /// Inspects the store. Call it before the workload loads its keys.
    pub(crate) fn plan(workload: &Workload, servers: &Servers) -> Self {
        let data = &workload.run_options().data;
        let keys = GeneratedKeys {
            prefix: data.key_prefix.clone().into_bytes(),
            sizes: data.key_size.smallest()..=data.key_size.largest(),
        };
        let existing = servers
            .client()
            .and_then(|mut client| client.count(&keys.prefix, &prefix_end(&keys.prefix)));
        let deletes_keys = !keys.prefix.is_empty() && matches!(existing, Ok((0, _)));
        let reads_history = match workload {
            Workload::Pages { revision_lag, .. } => *revision_lag > 0,
            Workload::Range { range, .. } => range.revision_lag > 0,
            _ => false,
        };
        let compacts = !reads_history
            && (deletes_keys || data.key_prefix == KEY_PREFIX)
            && matches!(keys.account_for_history(servers), Ok(true));
        if !compacts && !reads_history {
            note_foreign_data(servers);
        }
        Self {
            keys,
            deletes_keys,
            compacts: Cell::new(compacts),
        }
    }

    /// Compacts the store unless another client has created a key. A compaction discards the history of every key.
    pub(crate) fn after_run(&self, servers: &Servers) -> BenchResult<()> {
        if !self.compacts.get() {
            return Ok(());
        }
        let mut client = servers.client()?;
        let Some(revision) = self.keys.fill_store(&mut client)? else {
            self.compacts.set(false);
            note_foreign_data(servers);
            return Ok(());
        };
        compact_to(&mut client, revision, true)
    }

    /// Deletes the keys that the comparison has created, and compacts as [`Cleanup::after_run`] does.
    pub(crate) fn finish(&self, servers: &Servers) -> BenchResult<()> {
        if self.deletes_keys {
            // Another client may have started to use the prefix, so its keys split the ranges to delete.
            self.keys.scan(&mut servers.client()?, 0, |client, page| {
                for run in page.split(|entry| !self.keys.contains(entry.key)) {
                    if let (Some(first), Some(last)) = (run.first(), run.last()) {
                        let end = [last.key, b"\0"].concat();
                        client.call(Method::DeleteRange, |out| {
                            requests::delete(out, first.key, &end);
                        })?;
                    }
                }
                Ok(())
            })?;
        }
        self.after_run(servers)
    }
}

fn note_foreign_data(servers: &Servers) {
    printer::error_line(format!(
        "NOTE: {} is not compacted between the rounds, because it may hold the keys or the history of other clients",
        servers.target.endpoints[0].authority
    ));
}

/// The keys that a workload generates: the prefix and a zero-padded number.
struct GeneratedKeys {
    prefix: Vec<u8>,
    sizes: RangeInclusive<usize>,
}

impl GeneratedKeys {
    fn contains(&self, key: &[u8]) -> bool {
        let number = key.strip_prefix(&*self.prefix);
        self.sizes.contains(&key.len())
            && number.is_some_and(|number| number.iter().all(u8::is_ascii_digit))
    }

    /// The range of all keys in which a digit follows the prefix.
    fn range(&self) -> [Vec<u8>; 2] {
        [b'0', b'9' + 1].map(|byte| [&*self.prefix, &[byte]].concat())
    }

    /// The current revision, if the store has no key outside [`GeneratedKeys::range`].
    fn fill_store(&self, client: &mut Client) -> BenchResult<Option<i64>> {
        let [first, end] = self.range();
        let (own, _) = client.count(&first, &end)?;
        let (all, revision) = client.count(b"\0", b"\0")?;
        Ok((all == own).then_some(revision))
    }

    /// Whether every revision that a compaction would discard is a put of one of these keys. The current keys do not show that:
    /// other keys may have been deleted, or a proxy may hide them behind a namespace. Each put adds one to the store's revision
    /// and to its key's version, so the two must have grown equally.
    fn account_for_history(&self, servers: &Servers) -> BenchResult<bool> {
        let client = &mut servers.client()?;
        let Some(current) = self.fill_store(client)? else {
            return Ok(false);
        };
        let oldest = oldest_revision(client, current)?;
        let mut has_others = false;
        let mut sum_of_versions = |revision| {
            let mut sum = 0;
            let scanned = self.scan(client, revision, |_, page| {
                has_others |= page.iter().any(|entry| !self.contains(entry.key));
                sum += page.iter().map(|entry| entry.version).sum::<i64>();
                Ok(())
            });
            scanned.map(|()| sum)
        };
        let puts = sum_of_versions(current)? - sum_of_versions(oldest)?;
        Ok(!has_others && puts == current - oldest)
    }

    /// Lists [`GeneratedKeys::range`] in pages, without values. Revision 0 is the current one.
    fn scan(
        &self,
        client: &mut Client,
        revision: i64,
        mut each: impl FnMut(&mut Client, &[KeyValue<'_>]) -> BenchResult<()>,
    ) -> BenchResult<()> {
        let [mut next, end] = self.range();
        loop {
            let request = requests::Range {
                key: &next,
                end: &end,
                limit: PAGE_KEYS,
                revision,
                keys_only: true,
                ..Default::default()
            };
            let response = client.call(Method::Range, |out| request.write(out))?;
            let page = Vec::from_iter(responses::range_keys(&response));
            each(client, &page)?;
            match page.last() {
                Some(last) if responses::range_more(&response) => next = [last.key, b"\0"].concat(),
                _ => return Ok(()),
            }
        }
    }
}

/// The oldest revision that can be read. No unary RPC reports it, so this is a binary search.
fn oldest_revision(client: &mut Client, current: i64) -> BenchResult<i64> {
    let (mut low, mut high) = (1, current);
    while low < high {
        let request = requests::Range {
            key: b"\0",
            revision: low.midpoint(high),
            count_only: true,
            ..Default::default()
        };
        match client.call(Method::Range, |out| request.write(out)) {
            Ok(_) => high = request.revision,
            Err(error) if is_compacted(&error) => low = request.revision + 1,
            Err(error) => return Err(error),
        }
    }
    Ok(low)
}
