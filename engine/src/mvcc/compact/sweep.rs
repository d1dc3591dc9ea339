//! Removing dead rows, stretch by stretch: each page of a stretch is copied once, however many of its rows go.

use super::dead_rows::{DeadRows, Stretch, StretchStats};
use super::{Budget, Step, Thoroughness};
use crate::btree::{TreeId, View};
use crate::mvcc::Revision;
use crate::mvcc::pieces::remove_change;
use crate::mvcc::prefetch::{also_missing, collect_faults};
use crate::pages::{Outcome, Stop};
use crate::rows::Writer;

/// When a page of the history is missing, the dead rows after it are looked at, so many of them, for pages that will be
/// missing next.
const ROWS_AHEAD: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// The first stretch that was not looked at.
    next: Stretch,
    /// The one whose dead rows are being removed.
    current: Option<Current>,
    /// All that cost little are done; what is left goes too.
    is_thorough: bool,
    /// Some stretch keeps its dead rows.
    has_dead_rows: bool,
}

#[derive(Debug)]
struct Current {
    stretch: Stretch,
    rows: Vec<Revision>,
    done: usize,
}

/// What a look at the next stretches has come to.
enum Search {
    /// The dead rows of one can go.
    Found(DeadRows),
    /// There is no further one.
    End,
    /// The budget was spent before.
    Spent,
}

impl Sweep {
    /// Goes on; done with whether some dead rows are left.
    pub(super) fn step<W: Writer>(
        &mut self,
        store: &mut W,
        thoroughness: Thoroughness,
        budget: &mut Budget,
    ) -> Outcome<Step<bool>> {
        self.is_thorough &= thoroughness == Thoroughness::Everything;
        loop {
            if let Some(current) = &mut self.current {
                if !current.remove(store, budget)? {
                    return Ok(Step::Yield);
                }
                self.next = current.stretch.next();
                self.current = None;
            }
            match self.find_stretch(store, budget)? {
                Search::Found(dead) => self.take(store, dead)?,
                Search::Spent => return Ok(Step::Yield),
                Search::End => {
                    let goes_on = thoroughness == Thoroughness::Everything && !self.is_thorough;
                    if !self.has_dead_rows || !goes_on {
                        return Ok(Step::Done(std::mem::take(self).has_dead_rows));
                    }
                    *self = Self {
                        is_thorough: true,
                        ..Self::default()
                    };
                }
            }
        }
    }

    /// Looks for the next stretch that is mostly dead, by what was noted; for any, if all are to go.
    fn find_stretch(&mut self, view: &impl View, budget: &mut Budget) -> Outcome<Search> {
        let mut cursor = view.cursor(TreeId::Dead);
        let mut entry = cursor.seek(&self.next.key())?;
        while let Some(here) = entry {
            if !budget.take() {
                return Ok(Search::Spent);
            }
            let key = &*here.key()?;
            if self.is_thorough || StretchStats::read(key, here.record())?.is_mostly_dead() {
                return Ok(Search::Found(DeadRows::of_entry(&here)?));
            }
            self.has_dead_rows = true;
            self.next = Stretch::from_key(key)?.next();
            entry = cursor.next()?;
        }
        Ok(Search::End)
    }

    /// Begins with a stretch, unless it turns out to have more that lives than was noted.
    fn take<W: Writer>(&mut self, store: &mut W, mut dead: DeadRows) -> Outcome<()> {
        let stretch = dead.stretch();
        if !self.is_thorough {
            dead.stats.bytes = stretch.measure(store)?;
            if !dead.stats.is_mostly_dead() {
                dead.save(store)?;
                self.has_dead_rows = true;
                self.next = stretch.next();
                return Ok(());
            }
        }
        self.current = Some(Current {
            stretch,
            rows: dead.revisions(),
            done: 0,
        });
        Ok(())
    }
}

impl Current {
    /// Removes the dead rows, then what was noted of them; false if the budget was spent before.
    fn remove<W: Writer>(&mut self, store: &mut W, budget: &mut Budget) -> Outcome<bool> {
        while let Some(revision) = self.rows.get(self.done) {
            if !budget.take() {
                return Ok(false);
            }
            let removed = remove_change(store, *revision);
            removed.map_err(|stop| self.with_pages_ahead(store, stop))?;
            self.done += 1;
        }
        store.remove(TreeId::Dead, &self.stretch.key())?;
        Ok(true)
    }

    fn with_pages_ahead(&self, view: &impl View, stop: Stop) -> Stop {
        also_missing(stop, |faults| {
            let ahead = self.rows.iter().skip(self.done + 1).take(ROWS_AHEAD);
            for revision in ahead.step_by(4) {
                collect_faults(view, TreeId::Revisions, &revision.key(), faults);
            }
        })
    }
}
