//! Sets of revisions, written as `1041-1100,1102`.

use std::collections::BTreeMap;
use std::fmt;

/// Maps the first revision of each range to its last. The ranges neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Revisions(BTreeMap<i64, i64>);

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is neither a revision nor a range such as 1041-1100")]
pub(crate) struct InvalidRevisions(String);

impl Revisions {
    pub(crate) fn insert(&mut self, revision: i64) {
        self.insert_range(revision, revision);
    }

    fn insert_range(&mut self, mut first: i64, mut last: i64) {
        while let Some((&start, &end)) = self.0.range(..=last.saturating_add(1)).next_back()
            && end >= first - 1
        {
            self.0.remove(&start);
            (first, last) = (first.min(start), last.max(end));
        }
        self.0.insert(first, last);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The lowest revision; 0 if there is none.
    pub(crate) fn first(&self) -> i64 {
        self.0.keys().next().copied().unwrap_or(0)
    }

    /// The highest revision; 0 if there is none.
    pub(crate) fn last(&self) -> i64 {
        self.last_up_to(i64::MAX)
    }

    /// The highest revision that does not exceed `limit`; 0 if there is none.
    pub(crate) fn last_up_to(&self, limit: i64) -> i64 {
        let range = self.0.range(..=limit).next_back();
        range.map_or(0, |(_, last)| limit.min(*last))
    }

    pub(crate) fn contains(&self, revision: i64) -> bool {
        revision > 0 && self.last_up_to(revision) == revision
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = i64> {
        self.0.iter().flat_map(|(first, last)| *first..=*last)
    }
}

impl fmt::Display for Revisions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, (first, last)) in self.0.iter().enumerate() {
            let separator = if number == 0 { "" } else { "," };
            write!(formatter, "{separator}{first}")?;
            if last > first {
                write!(formatter, "-{last}")?;
            }
        }
        Ok(())
    }
}

impl std::str::FromStr for Revisions {
    type Err = InvalidRevisions;

    fn from_str(text: &str) -> Result<Self, InvalidRevisions> {
        let mut revisions = Revisions::default();
        for part in text.trim().split([',', '\n']) {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            match (first.trim().parse::<i64>(), last.trim().parse::<i64>()) {
                (Ok(first), Ok(last)) if 0 < first && first <= last => {
                    revisions.insert_range(first, last);
                }
                _ => return Err(InvalidRevisions(part.to_owned())),
            }
        }
        Ok(revisions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_sorted_and_merged() {
        let revisions: Revisions = "9, 3-4,12-20,5,14,11-12\n".parse().unwrap();
        assert_eq!(revisions.to_string(), "3-5,9,11-20");
        let members = (0..12).filter(|revision| revisions.contains(*revision));
        assert_eq!(Vec::from_iter(members), [3, 4, 5, 9, 11]);
        assert_eq!((revisions.first(), revisions.last()), (3, 20));
        for invalid in ["", "0", "-1", "5-3", "1,,2", "1-", "x"] {
            assert!(invalid.parse::<Revisions>().is_err(), "{invalid}");
        }
    }
}
