//! A deprecated type that [`View`](super::View) still mentions.
#![allow(deprecated)]

/// A range of keys that was being deleted in the background. No view has one any more.
#[deprecated(note = "a delete is fully stored before it becomes visible")]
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
}
