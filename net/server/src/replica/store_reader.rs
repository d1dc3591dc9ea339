//! The reactors' read access to the store. Installing a snapshot from the leader can replace the store while requests are running.
//!
//! A read that started on the old store finishes on it: a task keeps its [`StoreReader`] for as long as it pins a version of the
//! store or waits for pages. New reads see the new store as soon as the sequencer has published it, which is before any response
//! based on it is sent.

use crate::replica::failure::Failure;
use crate::replica::pager::{Pager, PagerError, PagerLane};
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::yield_if_needed;
use reeve_engine::btree::{Pinned, ReadView, Reader};
use reeve_engine::mvcc::State;
use reeve_engine::pages::{Outcome, PageAccessError};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// Read access to one store: its published versions (roots) and its page loader.
#[derive(Debug)]
pub(crate) struct StoreReader {
    reader: Reader,
    pager: Pager,
    /// The result of the last call of [`StoreReader::state`], and the sequence number of its view.
    last_state: Cell<Option<(u64, State)>>,
}

impl StoreReader {
    pub(crate) fn new(reader: Reader, pager: Pager) -> Self {
        StoreReader {
            reader,
            pager,
            last_state: Cell::new(None),
        }
    }

    /// As [`State::load`], for a view of this same store. Consecutive reads of one root share the lookup.
    pub(crate) fn state(&self, view: &ReadView<'_>) -> Outcome<State> {
        if let Some((sequence, state)) = self.last_state.get()
            && sequence == view.sequence()
        {
            return Ok(state);
        }
        let state = State::load(view)?;
        self.last_state.set(Some((view.sequence(), state)));
        Ok(state)
    }

    /// The reader for the store's published versions.
    pub(crate) fn reader(&self) -> &Reader {
        &self.reader
    }

    /// As [`Reader::view`].
    pub(crate) fn view(&self) -> ReadView<'_> {
        self.reader.view()
    }

    /// As [`Reader::pin`].
    pub(crate) fn pin(&self) -> Pinned {
        self.reader.pin()
    }

    /// As [`Reader::view_pinned`], for a pin of this same store.
    pub(crate) fn view_pinned<'a>(&'a self, pin: &'a Pinned) -> Option<ReadView<'a>> {
        self.reader.view_pinned(pin)
    }

    /// As [`StoreReader::resolve_in`], for a client's read.
    pub(crate) async fn resolve(&self, error: PageAccessError) -> Result<(), Failure> {
        self.resolve_in(PagerLane::Read, error).await
    }

    /// Loads the pages that an operation needs, or returns the error that stopped it.
    pub(crate) async fn resolve_in(
        &self,
        lane: PagerLane,
        error: PageAccessError,
    ) -> Result<(), Failure> {
        match error {
            PageAccessError::NeedPages(faults) => match self.pager.load_in(lane, faults).await {
                Err(PagerError::Corrupt(damage)) => Err(self.corrupt(&*damage)),
                outcome => {
                    outcome?;
                    // Pages in the kernel's page cache load without waiting. Yield here, or a scan of a large store would
                    // monopolize the reactor.
                    yield_if_needed().await;
                    Ok(())
                }
            },
            PageAccessError::Damage(damage) => Err(self.corrupt(&*damage)),
            PageAccessError::BadRecord(record) => Err(self.corrupt(&*record)),
            PageAccessError::NoSpace(_) => Err(Failure::NoSpace),
        }
    }

    /// Reports corruption, which stops the member: its disk cannot be trusted, and the other members can serve the data instead.
    fn corrupt(&self, description: &dyn std::fmt::Display) -> Failure {
        let description = description.to_string();
        self.pager.report_corruption(&description);
        Failure::Corrupt(description.into())
    }
}

/// Passes a new store from the sequencer to the reactors.
#[derive(Debug, Default)]
pub(crate) struct StoreReplacements {
    /// How many times the store has been replaced.
    generation: AtomicU64,
    /// For each reactor, the new reader that it has not picked up yet.
    waiting: Mutex<Vec<Option<StoreReader>>>,
}

impl StoreReplacements {
    /// Publishes a new store, with one reader per reactor.
    pub(crate) fn replace(&self, readers: Vec<StoreReader>) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        *waiting = readers.into_iter().map(Some).collect();
        self.generation.fetch_add(1, Ordering::Release);
    }

    fn take(&self, reactor: usize) -> Option<StoreReader> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.get_mut(reactor)?.take()
    }
}

/// One reactor's current store.
#[derive(Debug)]
pub(crate) struct CurrentStore {
    reader: RefCell<Rc<StoreReader>>,
    /// The value of `StoreReplacements::generation` that this reactor saw last.
    seen_generation: Cell<u64>,
}

impl CurrentStore {
    pub(crate) fn new(reader: StoreReader) -> Self {
        CurrentStore {
            reader: RefCell::new(Rc::new(reader)),
            seen_generation: Cell::new(0),
        }
    }

    /// The current store.
    pub(crate) fn get(&self, reactor: usize, replacements: &StoreReplacements) -> Rc<StoreReader> {
        let generation = replacements.generation.load(Ordering::Acquire);
        if generation != self.seen_generation.replace(generation)
            && !is_planted(Bug::OldStoreKept)
            && let Some(reader) = replacements.take(reactor)
        {
            *self.reader.borrow_mut() = Rc::new(reader);
        }
        Rc::clone(&self.reader.borrow())
    }

    /// The store that [`CurrentStore::get`] returned last.
    pub(crate) fn last(&self) -> Rc<StoreReader> {
        Rc::clone(&self.reader.borrow())
    }
}
