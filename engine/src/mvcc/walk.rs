//! Iterates over the keys of a range as of a revision. Such a *walk* runs in slices (bounded steps).

use super::history::{ReadPoint, Version, key_row, version_at};
use super::row_batch::RowBatch;
use crate::btree::{BATCH_KEYS, Cursor, Entry, TreeId, View};
use crate::command::Interval;
use crate::pages::Outcome;
use crate::rows::{Budget, Step};

/// After this many rows, a walk reads as far ahead as a full scan.
const LONG_WALK_ROWS: u64 = 2048;

/// Whether a walk continues after a visit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    Continue,
    Stop,
}

/// The callback that receives each key and its version.
pub(crate) type Visit<'a, 'v, V> = dyn FnMut(&'v V, &[u8], Version<'v>) -> Outcome<Flow> + 'a;

/// The key range, direction and revision of a walk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WalkSpec<'r> {
    pub(crate) interval: Interval<'r>,
    /// Whether to walk in descending key order.
    pub(crate) backward: bool,
    /// The main revision to read at.
    pub(crate) at: i64,
    pub(crate) point: ReadPoint,
}

/// The counters of a walk over the keys of the range.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WalkCounts {
    /// Keys that existed at the revision.
    pub(crate) visited: i64,
    /// Keys that also passed the filters.
    pub(crate) matched: i64,
    /// Whether the walk stopped before the end of the range.
    pub(crate) stopped_early: bool,
}

impl WalkSpec<'_> {
    /// Whether the walk reads the current revision, in which case subtree counts let it skip deleted keys.
    pub(crate) fn reads_current(&self) -> bool {
        self.at == self.point.current
    }
}

/// The position of a walk between slices: after the last key processed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Walk {
    resume: Vec<u8>,
    /// Rows examined so far, including those of keys that did not exist at the revision.
    pub(crate) rows: u64,
    /// Whether the visits read values, whose size then counts against the budget.
    pub(crate) reads_values: bool,
}

impl Walk {
    pub(super) fn memory(&self) -> usize {
        self.resume.capacity()
    }

    /// Visits the keys that existed at the revision, in order. A failed visit is retried in the next step. The walk is done at the
    /// end of the range, or when a visit returns [`Flow::Stop`].
    pub(crate) fn step<'v, V: View>(
        &mut self,
        view: &'v V,
        spec: &WalkSpec<'_>,
        budget: &mut Budget,
        visit: &mut Visit<'_, 'v, V>,
    ) -> Outcome<Step<Flow>> {
        if spec.interval.is_empty() {
            return Ok(Step::Done(Flow::Continue));
        }
        let mut cursor = view.cursor(TreeId::Keys);
        if self.rows >= LONG_WALK_ROWS {
            cursor = cursor.for_full_scan();
        }
        let mut entry = self.begin(&mut cursor, spec)?;
        let at = if spec.reads_current() {
            i64::MAX
        } else {
            spec.at
        };
        let mut batch = RowBatch::new(at, spec.point.compacted);
        while entry.is_some() {
            // Batches start small, so that a walk that stops early looks up at most twice the rows that it needs.
            let rows = self.rows.clamp(2, BATCH_KEYS as u64) as usize;
            let rows = rows.min(budget.left().max(1) as usize);
            let filled = fill(view, spec, (&mut cursor, &mut entry), &mut batch, rows);
            batch.resolve(view);
            for index in 0..batch.len() {
                if !budget.take() {
                    return Ok(Step::Yield);
                }
                let (version, key) = (batch.take(index)?, batch.key(index));
                if let Some(version) = version {
                    let mut bytes = key.len() as u64;
                    if self.reads_values {
                        bytes += version.value_length();
                    }
                    match visit(view, key, version) {
                        Ok(Flow::Continue) => {}
                        Ok(Flow::Stop) => return Ok(Step::Done(Flow::Stop)),
                        Err(error) if self.reads_values => {
                            return Err(batch.with_later_values(view, index, error));
                        }
                        Err(error) => return Err(error),
                    }
                    budget.take_bytes(bytes);
                }
                self.resume.clear();
                self.resume.extend_from_slice(key);
                self.rows += 1;
            }
            filled?;
        }
        Ok(Step::Done(Flow::Continue))
    }

    /// Like [`step`](Self::step), for the current keys from `start` on. `visit` gets the length of each value, which is not read.
    pub(crate) fn step_lengths(
        &mut self,
        view: &impl View,
        start: &[u8],
        point: ReadPoint,
        budget: &mut Budget,
        mut visit: impl FnMut(&[u8], u64) -> Flow,
    ) -> Outcome<Step<Flow>> {
        let spec = WalkSpec {
            interval: Interval::From(start),
            backward: false,
            at: point.current,
            point,
        };
        self.step(view, &spec, budget, &mut |_, key, version| {
            Ok(visit(key, version.value_length()))
        })
    }

    /// Positions the cursor on the first entry of this slice.
    fn begin<'v>(
        &self,
        cursor: &mut Cursor<'v>,
        spec: &WalkSpec<'_>,
    ) -> Outcome<Option<Entry<'v>>> {
        let is_resumed = self.rows > 0;
        let first = match (is_resumed, spec.backward, spec.interval) {
            (true, false, _) if spec.reads_current() => cursor.seek_live(&self.resume)?,
            (true, false, _) => cursor.seek(&self.resume)?,
            (true, true, _) => at_or_before(cursor, spec, &self.resume)?,
            (false, false, interval) if spec.reads_current() => {
                cursor.seek_live(interval.start())?
            }
            (false, false, interval) => cursor.seek(interval.start())?,
            (false, true, Interval::From(_)) if spec.reads_current() => cursor.previous_live()?,
            (false, true, Interval::From(_)) => cursor.last()?,
            (false, true, Interval::Range(_, to)) => {
                // The range end is exclusive.
                return match at_or_before(cursor, spec, to)? {
                    Some(entry) if entry.key()? == to => advance(cursor, spec),
                    entry => Ok(entry),
                };
            }
            (false, true, Interval::Key(key)) => at_or_before(cursor, spec, key)?,
        };
        match first {
            // The previous slice has already processed this key.
            Some(entry) if is_resumed && entry.key()? == self.resume => advance(cursor, spec),
            first => Ok(first),
        }
    }
}

/// Replaces the contents of `batch` with up to `rows` rows from `entry` on, and moves `entry` past them. It becomes `None` at the end
/// of the range. The rows in the batch are valid even after an error.
fn fill<'v>(
    view: &'v impl View,
    spec: &WalkSpec<'_>,
    (cursor, entry): (&mut Cursor<'v>, &mut Option<Entry<'v>>),
    batch: &mut RowBatch<'v>,
    rows: usize,
) -> Outcome<()> {
    batch.reset(rows);
    while batch.len() < rows
        && !batch.is_full()
        && let Some(next) = entry
    {
        *entry = if batch.push(view, next, |key| !is_past_range(spec, key))? {
            advance(cursor, spec)?
        } else {
            None
        };
    }
    Ok(())
}

fn advance<'v>(cursor: &mut Cursor<'v>, spec: &WalkSpec<'_>) -> Outcome<Option<Entry<'v>>> {
    match (spec.backward, spec.reads_current()) {
        (true, true) => cursor.previous_live(),
        (true, false) => cursor.previous(),
        (false, true) => cursor.next_live(),
        (false, false) => cursor.next(),
    }
}

fn at_or_before<'v>(
    cursor: &mut Cursor<'v>,
    spec: &WalkSpec<'_>,
    key: &[u8],
) -> Outcome<Option<Entry<'v>>> {
    if spec.reads_current() {
        cursor.seek_live_at_or_before(key)
    } else {
        cursor.seek_at_or_before(key)
    }
}

/// Whether the key is past the end of the range, in the direction of the walk.
fn is_past_range(spec: &WalkSpec<'_>, key: &[u8]) -> bool {
    if spec.backward {
        key < spec.interval.start()
    } else {
        spec.interval.is_beyond(key)
    }
}

/// The version of a single key as of a revision.
pub(crate) fn single_version<'v, V: View>(
    view: &'v V,
    key: &[u8],
    at: i64,
    point: ReadPoint,
) -> Outcome<Option<Version<'v>>> {
    match key_row(view, key, point.compacted)? {
        None => Ok(None),
        Some(row) => version_at(view, key, &row, at, point.compacted),
    }
}
