//! Sets of keys, represented as unions of key ranges.

use crate::command::Interval;

/// The keys from `start` up to but excluding `end`. `None` means no upper bound.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Span {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
}

/// Sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spans(Vec<Span>);

impl Spans {
    /// Builds the union of ranges given in any order.
    pub(super) fn union<'a>(intervals: impl Iterator<Item = Interval<'a>>) -> Self {
        let mut spans: Vec<Span> = intervals
            .filter(|interval| !interval.is_empty())
            .map(|interval| Span {
                start: interval.start().to_vec(),
                end: match interval {
                    // The successor of a key is that key followed by a zero byte.
                    Interval::Key(key) => Some([key, &[0]].concat()),
                    Interval::Range(_, end) => Some(end.to_vec()),
                    Interval::From(_) => None,
                },
            })
            .collect();
        spans.sort_unstable_by(|one, other| one.start.cmp(&other.start));
        let mut merged: Vec<Span> = Vec::new();
        for span in spans {
            match merged.last_mut() {
                Some(last) if last.reaches(&span.start) => {
                    if !last.covers_up_to(span.end.as_deref()) {
                        last.end = span.end;
                    }
                }
                _ => merged.push(span),
            }
        }
        Spans(merged)
    }

    /// Whether the set contains every key in the range. As in etcd, an empty range is treated as its start key.
    pub(super) fn cover(&self, interval: &Interval<'_>) -> bool {
        let Some(span) = self.span_containing(interval.start()) else {
            return false;
        };
        match *interval {
            Interval::Key(_) => true,
            Interval::Range(_, end) => span.covers_up_to(Some(end)),
            Interval::From(_) => span.end.is_none(),
        }
    }

    /// The end of the span that contains `key`, or `None` if `key` is not in the set.
    pub(super) fn span_end(&self, key: &[u8]) -> Option<SpanEnd<'_>> {
        let span = self.span_containing(key)?;
        Some(
            span.end
                .as_deref()
                .map_or(SpanEnd::Everything, SpanEnd::UpTo),
        )
    }

    /// The span that holds a key.
    fn span_containing(&self, key: &[u8]) -> Option<&Span> {
        let after = self.0.partition_point(|span| span.start.as_slice() <= key);
        let span = self.0.get(after.checked_sub(1)?)?;
        let is_inside = span.end.as_deref().is_none_or(|end| key < end);
        is_inside.then_some(span)
    }
}

/// The end of a span. See [`Spans::span_end`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SpanEnd<'a> {
    /// The span ends before this key.
    UpTo(&'a [u8]),
    /// The span has no upper bound.
    Everything,
}

impl Span {
    /// Whether a later span that begins at `start` touches or overlaps this one.
    fn reaches(&self, start: &[u8]) -> bool {
        self.end.as_deref().is_none_or(|end| end >= start)
    }

    fn covers_up_to(&self, end: Option<&[u8]>) -> bool {
        match (self.end.as_deref(), end) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(own), Some(end)) => own >= end,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spans(intervals: &[(&str, &str)]) -> Spans {
        let all = intervals.iter();
        Spans::union(all.map(|(key, end)| Interval::new(key.as_bytes(), end.as_bytes())))
    }

    #[test]
    fn adjacent_intervals_are_merged() {
        let spans = spans(&[("c", "e"), ("a", "c"), ("x", "\0"), ("f", "")]);
        let covers =
            |key: &str, end: &str| spans.cover(&Interval::new(key.as_bytes(), end.as_bytes()));
        for (key, end) in [
            ("a", "e"),
            ("b", "d"),
            ("f", ""),
            ("f", "f\0"),
            ("y", "\0"),
            ("x", "z"),
        ] {
            assert!(covers(key, end), "{key:?} to {end:?}");
        }
        for (key, end) in [
            ("a", "e\0"),
            ("f", "\0"),
            ("f", "g"),
            ("e", ""),
            ("a", "\0"),
            ("w", "z"),
        ] {
            assert!(!covers(key, end), "{key:?} to {end:?}");
        }
    }

    #[test]
    fn an_empty_interval_is_treated_as_its_start_key() {
        let spans = spans(&[("k", "m")]);
        let covers =
            |key: &str, end: &str| spans.cover(&Interval::new(key.as_bytes(), end.as_bytes()));
        assert!(covers("l", "a") && covers("l", "l"));
        assert!(!covers("m", "k") && !covers("a", "a"));
    }
}
