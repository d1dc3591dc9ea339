//! Finds the missing pages of commands before they are applied, so that applying waits for the disk once per batch of commands.
//!
//! Each lookup stops at its first missing page, so one batch covers one step of every command: a lease's keys, their rows, their
//! old values. The prediction affects only speed. It ignores errors, and the changes of the commands in between.

use super::compare::holds;
use super::history::{Version, current_version, decode_key_row, stored_key_row, version_at};
use super::key_row::KeyRow;
use super::pieces::touch_change;
use super::prefetch::{PREFETCH_ROWS, collect_faults_of, has_enough_faults, prefetch_keys};
use crate::btree::{TreeId, View};
use crate::command::{
    Body, Command, Compare, CompareTarget, DeleteRange, Interval, LeaseRevoke, Operation, Put,
    RangeRequest, SortOrder, SortTarget, Txn,
};
use crate::lease::{lease_key, lease_row_key};
use crate::pages::{Outcome, PageAccessError, PageFault};

/// A batch is full with this many faults: few enough that their pages are still resident when they are needed.
const MAX_FAULTS: usize = 64;

/// A batch is also full after this many lookups and parsed operations, because the search does not yield.
const MAX_LOOKUPS: usize = 2048;

/// The missing pages of a series of commands.
#[derive(Debug, Default)]
pub struct CommandPages {
    faults: Vec<PageFault>,
    lookups: usize,
}

impl CommandPages {
    /// Whether no further command should be added.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.faults.len() >= MAX_FAULTS
            || self.lookups >= MAX_LOOKUPS
            || has_enough_faults(&self.faults)
    }

    /// Adds the pages that a command misses, and returns whether there are any. `responder` is the `RequestId::member` of the
    /// requests whose responses this process builds. The others read no key-values except to compare or keep them.
    pub fn add(&mut self, view: &impl View, command: &[u8], responder: Option<u64>) -> bool {
        // A malformed command is reported when it is applied.
        let Ok(parsed) = Command::parse(command) else {
            return false;
        };
        // Parsing takes time even if the command looks nothing up.
        self.lookups += 1;

        let mut search = Search {
            view,
            batch: self,
            responds: responder == Some(parsed.header.request.member),
            has_missed: false,
        };
        search.command(command, &parsed.body);
        search.has_missed
    }

    /// The missing pages, in the order of their use.
    #[must_use]
    pub fn into_faults(self) -> Vec<PageFault> {
        self.faults
    }
}

/// Appends the missing pages of the rows and values that a command will read next, apart from those of its response.
pub fn missing_pages(view: &impl View, command: &[u8], faults: &mut Vec<PageFault>) {
    let mut batch = CommandPages {
        faults: std::mem::take(faults),
        lookups: 0,
    };
    batch.add(view, command, None);
    *faults = batch.faults;
}

/// Extends `faults`, at which the first of `commands` has stopped, with the other pages that these commands miss. See
/// [`CommandPages::add`] for `responder`.
#[must_use]
pub fn with_upcoming_pages<'c>(
    view: &impl View,
    faults: Vec<PageFault>,
    mut commands: impl Iterator<Item = &'c [u8]>,
    responder: Option<u64>,
) -> Vec<PageFault> {
    let mut batch = CommandPages { faults, lookups: 0 };

    // Some pages cannot be predicted, such as the sibling of a full leaf. Looking ahead at each of those would search the same
    // commands again and again.
    let current = commands.next();
    if current.is_some_and(|command| batch.add(view, command, responder)) {
        while !batch.is_full()
            && let Some(command) = commands.next()
        {
            batch.add(view, command, responder);
        }
    }
    batch.faults
}

/// The keys of a range that a command reads first.
#[derive(Clone, Copy)]
struct Walk<'k> {
    interval: Interval<'k>,
    is_backward: bool,
    max_keys: usize,
}

impl<'k> Walk<'k> {
    /// A command loads the pages of further keys in batches of its own.
    fn forward(interval: Interval<'k>) -> Self {
        Walk {
            interval,
            is_backward: false,
            max_keys: PREFETCH_ROWS as usize,
        }
    }
}

/// The search for one command.
struct Search<'a, V> {
    view: &'a V,
    batch: &'a mut CommandPages,
    /// Whether the command's response is built.
    responds: bool,
    has_missed: bool,
}

type Visitor<'v, 'a, V> = dyn FnMut(&mut Search<'a, V>, &[u8], Option<KeyRow<'a>>) + 'v;

impl<'a, V: View> Search<'a, V> {
    fn command(&mut self, encoded: &[u8], body: &Body<'_>) {
        match body {
            Body::Put(put) => self.put(put),
            Body::DeleteRange(delete) => self.delete(delete),
            Body::Txn(txn) => self.txn(txn),
            Body::LeaseRevoke(LeaseRevoke { id, .. }) => self.revoke(*id),
            // Other commands read only the rows that they name.
            _ => {
                let _ = prefetch_keys(encoded, &mut |tree, key| {
                    self.note(self.view.get(tree, key));
                });
            }
        }
    }

    fn put(&mut self, put: &Put<'_>) {
        if put.lease != 0 {
            self.lease(put.lease);
            self.attachment(put.lease, put.key);
        }
        let reads_value = put.ignore_value || (put.prev_kv && self.responds);
        self.change(Interval::Key(put.key), reads_value);
    }

    fn delete(&mut self, delete: &DeleteRange<'_>) {
        self.change(delete.interval(), delete.prev_kv && self.responds);
    }

    /// Changing a key reads its row, and detaches it from its lease.
    fn change(&mut self, interval: Interval<'_>, reads_value: bool) {
        self.walk(Walk::forward(interval), &mut |search, key, row| {
            if let Some(version) = row.as_ref().and_then(current_version) {
                search.attachment(version.lease, key);
                if reads_value {
                    search.value(&version);
                }
            }
        });
    }

    fn revoke(&mut self, id: i64) {
        self.lease(id);

        let prefix = lease_row_key(id);
        let mut cursor = self.view.cursor(TreeId::LeaseKeys);
        let mut next = cursor.seek(&prefix);
        for _ in 0..PREFETCH_ROWS {
            let Some(attachment) = self.note(next.and_then(|at| at.map(|at| at.key()).transpose()))
            else {
                return;
            };
            let Some(key) = attachment
                .as_ref()
                .and_then(|key| key.strip_prefix(&prefix[..]))
            else {
                return;
            };
            self.note(stored_key_row(self.view, key));
            next = cursor.next();
        }
    }

    /// An earlier command may yet make the compares hold, so the success branch always counts. The failure branch is often a read
    /// of the compared key, whose value would be loaded in vain for every successful update.
    fn txn(&mut self, txn: &Txn<'_>) {
        self.batch.lookups += txn.success.len() + txn.failure.len();
        let mut fails = false;
        for compare in &txn.compares {
            fails |= self.compare(compare, !txn.failure.is_empty());
        }

        let failure = if fails { &txn.failure[..] } else { &[] };
        for operation in failure.iter().chain(&txn.success) {
            match operation {
                Operation::Range(range) if self.responds => self.range(range),
                Operation::Put(put) => self.put(put),
                Operation::DeleteRange(delete) => self.delete(delete),
                Operation::Txn(nested) => self.txn(nested),
                Operation::Range(_) | Operation::Unset => {}
            }
        }
    }

    /// Returns true if `evaluates` is set and the compare is known to fail. Evaluating it may decompress values.
    fn compare(&mut self, compare: &Compare<'_>, evaluates: bool) -> bool {
        let mut fails = false;
        self.walk(Walk::forward(compare.interval()), &mut |search, _, row| {
            let version = row.as_ref().and_then(current_version);
            if let (Some(version), CompareTarget::Value(_)) = (&version, compare.target) {
                search.value(version);
            }
            if evaluates && !fails && search.batch.lookups < MAX_LOOKUPS {
                fails = matches!(holds(search.view, compare, version.as_ref()), Ok(false));
            }
        });
        fails
    }

    fn range(&mut self, range: &RangeRequest<'_>) {
        // The response has the number of keys, whatever its limit.
        let interval = range.interval();
        if let Interval::Range(_, end) = interval {
            self.note(self.view.get(TreeId::Keys, end));
        }

        // With another order, the first keys are not those whose values are returned.
        let is_by_key = range.is_default_order() || range.sort_target == SortTarget::Key;
        let returns_first_keys = is_by_key || range.limit <= 0;
        let reads_values = !range.count_only
            && (range.sort_target == SortTarget::Value || (returns_first_keys && !range.keys_only));

        let mut walk = Walk::forward(interval);
        walk.is_backward = is_by_key && range.sort_order == SortOrder::Descend;
        if range.count_only {
            walk.max_keys = 1;
        } else if is_by_key && range.limit > 0 {
            walk.max_keys = range.limit.min(PREFETCH_ROWS.into()) as usize;
        }

        let at = if range.revision > 0 {
            range.revision
        } else {
            i64::MAX
        };
        self.walk(walk, &mut |search, key, row| {
            let version = row.map(|row| version_at(search.view, key, &row, at, at));
            if let Some(Some(version)) = version.and_then(|version| search.note(version))
                && reads_values
            {
                search.value(&version);
            }
        });
    }

    /// Calls `visit` for each key whose row is in memory. If the walk finds no key, it calls `visit` once without a row.
    fn walk(&mut self, walk: Walk<'_>, visit: &mut Visitor<'_, 'a, V>) {
        let interval = walk.interval;
        let mut cursor = self.view.cursor(TreeId::Keys);
        let mut next = match (interval, walk.is_backward) {
            (Interval::Key(key), _) => {
                if let Some(row) = self.note(stored_key_row(self.view, key)) {
                    visit(self, key, row);
                }
                return;
            }
            (_, false) => cursor.seek_live(interval.start()),
            (Interval::Range(_, end), true) => cursor.seek_live_at_or_before(end),
            (Interval::From(_), true) => cursor.previous_live(),
        };

        for visited in 0..walk.max_keys {
            let found = next.and_then(|at| at.map(|at| Ok((at.key()?, at.record()))).transpose());
            let Some(found) = self.note(found) else {
                return;
            };
            // A backward walk may start at the exclusive end.
            let is_inside = |key: &[u8]| {
                key >= interval.start() && (walk.is_backward || !interval.is_beyond(key))
            };
            let Some((key, record)) = found.filter(|(key, _)| is_inside(key)) else {
                if visited == 0 {
                    visit(self, interval.start(), None);
                }
                return;
            };
            if let Some(row) = self.note(decode_key_row(self.view, &key, record)) {
                visit(self, &key, Some(row));
            }

            if self.batch.is_full() {
                return;
            }
            next = if walk.is_backward {
                cursor.previous_live()
            } else {
                cursor.next_live()
            };
        }
    }

    fn value(&mut self, version: &Version<'_>) {
        if version.inline_value().is_none() && !has_enough_faults(&self.batch.faults) {
            self.note(touch_change(self.view, version.modified));
        }
    }

    fn lease(&mut self, id: i64) {
        self.note(self.view.get(TreeId::Leases, &lease_row_key(id)));
    }

    fn attachment(&mut self, lease: i64, key: &[u8]) {
        if lease != 0 {
            let mut attachment = Vec::new();
            lease_key(lease, key, &mut attachment);
            self.note(self.view.get(TreeId::LeaseKeys, &attachment));
        }
    }

    /// Counts a lookup. Returns its result, or else adds the pages that it missed.
    fn note<T>(&mut self, lookup: Outcome<T>) -> Option<T> {
        self.batch.lookups += 1;
        let error = match lookup {
            Ok(found) => return Some(found),
            Err(error) => error,
        };
        self.has_missed |= matches!(error, PageAccessError::NeedPages(_));
        collect_faults_of::<()>(Err(error), &mut self.batch.faults);
        None
    }
}
