//! Unpacked values that a view keeps alive, for callers that expect a value to borrow from the view.

use elsa::FrozenVec;

/// Grows until it is dropped. Empty, it owns no memory.
#[derive(Default)]
pub(super) struct LentValues(FrozenVec<Vec<u8>>);

impl LentValues {
    pub(super) fn keep(&self, value: Vec<u8>) -> &[u8] {
        self.0.push_get(value)
    }
}

impl std::fmt::Debug for LentValues {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "LentValues({})", self.0.len())
    }
}
