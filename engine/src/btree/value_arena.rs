//! Unpacked values that a view keeps alive, for callers that expect a value to borrow from the view.

use elsa::FrozenVec;

/// An append-only list of values. It allocates nothing while it is empty.
#[derive(Default)]
pub(super) struct ValueArena(FrozenVec<Vec<u8>>);

impl ValueArena {
    pub(super) fn keep(&self, value: Vec<u8>) -> &[u8] {
        self.0.push_get(value)
    }
}

impl std::fmt::Debug for ValueArena {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "ValueArena({})", self.0.len())
    }
}
