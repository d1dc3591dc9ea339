//! The marker for a range of user keys whose deletion has taken effect but is not fully stored.

/// States that no user key in a range exists from `revision` on, although some of the keys have no tombstone row yet.
///
/// It is part of a root, and exists only in memory: a root with a range tombstone is never checkpointed. Reads of keys honour it.
/// The history of its revision is incomplete, so such a root cannot be hashed or exported.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RangeTombstone {
    /// The first key of the range.
    pub start: Vec<u8>,
    /// The exclusive end of the range, if it has one. It is greater than `start`.
    pub end: Option<Vec<u8>>,
    /// The main revision of the deletion.
    pub revision: i64,
}

impl RangeTombstone {
    /// Whether the key is in the range.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// The part of the range that is within `from..to`, unless that part is empty.
    pub(crate) fn intersect<'a>(
        &'a self,
        from: &'a [u8],
        to: Option<&'a [u8]>,
    ) -> Option<(&'a [u8], Option<&'a [u8]>)> {
        let from = from.max(&self.start[..]);
        let to = to.into_iter().chain(self.end.as_deref()).min();
        to.is_none_or(|to| from < to).then_some((from, to))
    }
}
