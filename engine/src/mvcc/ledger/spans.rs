//! Sums the history over spans of consecutive revisions. A span has less than 1% of the history, unless it is a single revision.

use super::tally::Tally;

/// A span is closed when it has this share of the history, but at least [`MIN_SPAN_BYTES`].
const SPANS_PER_HISTORY: u64 = 256;
const MIN_SPAN_BYTES: u64 = 16 << 10;

/// Small spans are merged when there are this many.
const MAX_SPANS: usize = 2 * SPANS_PER_HISTORY as usize;

/// The revisions after `start`, up to `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The last revision of the previous span.
    pub start: i64,
    /// The last revision.
    pub end: i64,
    /// What a compaction to `end` frees in addition to one to `start`.
    pub bytes: u64,
}

impl Span {
    /// The bytes up to `revision`, if they are spread evenly.
    fn bytes_up_to(self, revision: i64) -> u64 {
        let part = revision.clamp(self.start, self.end).abs_diff(self.start);
        let whole = self.end.abs_diff(self.start);
        (u128::from(self.bytes) * u128::from(part) / u128::from(whole)) as u64
    }
}

/// The bytes of history that consecutive revisions have produced.
#[derive(Clone, Debug, Default)]
pub struct HistorySizes {
    start: i64,
    closed: Vec<Span>,
    closed_bytes: u64,
    /// The commands after the last closed span, up to the revision `end`.
    open: Tally,
    end: i64,
}

impl HistorySizes {
    /// An empty history that starts after `revision`.
    #[must_use]
    pub fn after(revision: i64) -> Self {
        HistorySizes {
            start: revision,
            end: revision,
            ..HistorySizes::default()
        }
    }

    pub(super) fn start(&self) -> i64 {
        self.start
    }

    pub(super) fn end(&self) -> i64 {
        self.end
    }

    /// The bytes of all spans.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.closed_bytes + self.open.replaced
    }

    /// The spans, oldest first.
    pub fn spans(&self) -> impl Iterator<Item = Span> + '_ {
        let open = Span {
            start: self.closed_end(),
            end: self.end,
            bytes: self.open.replaced,
        };
        let open = (open.end > open.start).then_some(open);
        self.closed.iter().copied().chain(open)
    }

    /// The bytes that a compaction to `revision` frees.
    #[must_use]
    pub fn freed_by(&self, revision: i64) -> u64 {
        self.spans().map(|span| span.bytes_up_to(revision)).sum()
    }

    /// The end of the first span at which a compaction frees at least `bytes`.
    #[must_use]
    pub fn revision_to_free(&self, bytes: u64) -> Option<i64> {
        let mut freed = 0;
        let is_enough = |span: &Span| {
            freed += span.bytes;
            freed >= bytes
        };
        self.spans().find(is_enough).map(|span| span.end)
    }

    fn closed_end(&self) -> i64 {
        self.closed.last().map_or(self.start, |span| span.end)
    }

    /// Adds the next revision.
    #[inline]
    pub(super) fn add(&mut self, revision: i64, tally: Tally) {
        let span_bytes = (self.closed_bytes / SPANS_PER_HISTORY).max(MIN_SPAN_BYTES);
        // A large revision gets its own span, so that a compaction can stop right before it.
        if tally.weight() >= span_bytes {
            self.close();
        }

        self.open += tally;
        self.end = revision;
        if self.open.weight() >= span_bytes {
            self.close();
        }
    }

    fn close(&mut self) {
        let bytes = std::mem::take(&mut self.open).history_bytes();
        if self.end > self.closed_end() {
            self.push(self.end, bytes);
        }
    }

    /// Appends a span that ends at a later revision. The open span must be empty.
    pub fn push(&mut self, end: i64, bytes: u64) {
        let start = self.closed_end();
        self.closed.push(Span { start, end, bytes });
        self.closed_bytes += bytes;
        self.end = end;

        if self.closed.len() >= MAX_SPANS {
            // Afterwards any two neighbors exceed the limit, so at most half of the spans remain.
            let limit = 2 * self.closed_bytes / SPANS_PER_HISTORY;
            self.closed.dedup_by(|later, earlier| {
                let fits = earlier.bytes + later.bytes <= limit;
                if fits {
                    (earlier.end, earlier.bytes) = (later.end, earlier.bytes + later.bytes);
                }
                fits
            });
        }
    }

    /// Joins two histories. Any revisions between them count as empty.
    pub(super) fn followed_by(mut self, later: &HistorySizes) -> Self {
        self.close();
        if later.start > self.end {
            self.push(later.start, 0);
        }
        for span in later.spans() {
            self.push(span.end, span.bytes);
        }
        self
    }

    /// Drops the revisions up to `compacted`, and returns their bytes.
    pub(super) fn compact(&mut self, compacted: i64) -> u64 {
        if compacted <= self.start {
            return 0;
        }
        if compacted > self.closed_end() {
            self.close();
        }

        let freed = self.freed_by(compacted);
        self.closed.retain(|span| span.end > compacted);
        if let Some(first) = self.closed.first_mut() {
            first.bytes -= first.bytes_up_to(compacted);
            first.start = compacted;
        }
        self.closed_bytes -= freed;
        (self.start, self.end) = (compacted, self.end.max(compacted));
        freed
    }
}
