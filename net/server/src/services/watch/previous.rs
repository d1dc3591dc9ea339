//! Reading the `prev_kv` of events from the store.

use reeve_engine::btree::ReadView;
use reeve_engine::mvcc::{Event, State, append_previous_pair, with_previous_prefetch};
use reeve_engine::pages::PageAccessError;

/// Replaces the contents of `into` with the encoded `prev_kv` field of `event`, which is empty if there is none. `state` is that
/// of `view`. If pages are missing, the error also names those of the next changes to keys that pass `is_watched`.
pub(super) fn read_previous(
    view: &ReadView<'_>,
    state: &State,
    event: &Event<'_>,
    is_watched: &dyn Fn(&[u8]) -> bool,
    into: &mut Vec<u8>,
) -> Result<(), PageAccessError> {
    into.clear();
    append_previous_pair(view, state, event, into)
        .map_err(|error| with_previous_prefetch(view, event.revision, is_watched, error))
}
