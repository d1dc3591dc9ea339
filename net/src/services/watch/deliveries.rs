//! Events on their way to watchers.

use super::index::WatcherNumber;
use super::numbered::Numbered;
use super::response::Batch;
use reeve_engine::btree::ReadView;
use reeve_engine::mvcc::{Event, State, append_previous_pair};
use reeve_engine::pages::Stop;

/// The pair before an event, read at most once for all its watchers.
pub(super) enum Previous {
    /// Nobody has asked for it.
    Unread,
    /// As an encoded field of an event; empty if there is none.
    Read(Vec<u8>),
    /// Pages are missing.
    Missing,
}

impl Previous {
    /// As an encoded field of `event`; `None` if pages are missing.
    pub(super) fn read(&mut self, view: &ReadView<'_>, event: &Event<'_>) -> Option<&[u8]> {
        if let Previous::Unread = self {
            *self = read_previous(view, event);
        }
        match self {
            Previous::Read(bytes) => Some(bytes),
            _ => None,
        }
    }
}

/// Events on their way to watchers. `None`: something is missing, the watcher has to read from the store.
#[derive(Default)]
pub(super) struct Deliveries {
    pub(super) by_watcher: Numbered<WatcherNumber, Option<Batch>>,
    /// Of all events.
    bytes: usize,
}

impl Deliveries {
    /// Bytes of all events.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds an event, with the pair before it if the watcher wants that.
    pub(super) fn add(
        &mut self,
        number: WatcherNumber,
        event: &Event<'_>,
        prev_kv: bool,
        previous: &mut Previous,
        view: &ReadView<'_>,
    ) {
        if !prev_kv {
            return self.push(number, event, &[]);
        }
        match previous.read(view, event) {
            Some(bytes) => self.push(number, event, bytes),
            None => {
                self.by_watcher.insert(number, None);
            }
        }
    }

    /// Adds an event, with its encoded previous pair or nothing.
    pub(super) fn push(&mut self, number: WatcherNumber, event: &Event<'_>, previous: &[u8]) {
        let batch = self
            .by_watcher
            .entry(number)
            .or_insert_with(|| Some(Batch::default()));
        if let Some(batch) = batch {
            self.bytes += event.message.len() + previous.len();
            batch.push(event.revision.main, event.message, previous);
        }
    }
}

fn read_previous(view: &ReadView<'_>, event: &Event<'_>) -> Previous {
    let read = || {
        let state = State::load(view)?;
        let mut bytes = Vec::new();
        append_previous_pair(view, &state, event, &mut bytes)?;
        Ok::<_, Stop>(bytes)
    };
    read().map_or(Previous::Missing, Previous::Read)
}
