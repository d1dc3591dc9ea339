//! Removes dead rows, which are compacted changes that are still stored. It processes one *stretch* of 1,024 revisions at a time,
//! so that each page is copied only once, no matter how many of its rows are dead.

use super::dead_rows::{DeadRows, Stretch, StretchStats};
use super::page_batch::{MAX_STRETCHES, PageBatch};
use super::{Budget, Step, SweepMode};
use crate::btree::{Entry, TreeId, View};
use crate::mvcc::Revision;
use crate::mvcc::pieces::change_of;
use crate::pages::Outcome;
use crate::rows::{Writer, bad_record};
use std::ops::ControlFlow;

#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// The first stretch that has not been examined.
    next: Stretch,
    /// The stretch whose dead rows are being removed.
    current: Option<StretchRemoval>,
    /// Whether this is the second pass, which also sweeps stretches that are mostly live.
    is_full_sweep: bool,
    /// Whether a stretch was skipped, so that dead rows remain.
    has_dead_rows: bool,
    /// The approximate size of the dead rows in the skipped stretches.
    skipped_bytes: u64,
}

#[derive(Debug)]
struct StretchRemoval {
    stretch: Stretch,
    rows: Vec<Revision>,
    removed_count: usize,
}

/// The result of searching for a stretch to sweep.
enum Search {
    /// The dead rows of a stretch that qualifies.
    Found(DeadRows),
    /// No stretches are left.
    End,
    /// The budget ran out.
    BudgetSpent,
}

impl Sweep {
    /// Runs one slice: as much of the work as `budget` allows. When done, returns the approximate size of the dead rows that
    /// remain, if any do.
    pub(super) fn step<W: Writer>(
        &mut self,
        store: &mut W,
        sweep_mode: SweepMode,
        budget: &mut Budget,
    ) -> Outcome<Step<Option<u64>>> {
        self.work(store, sweep_mode, budget)
            .map_err(|error| PageBatch::extend(error, |batch| self.look_ahead(store, batch)))
    }

    fn work<W: Writer>(
        &mut self,
        store: &mut W,
        sweep_mode: SweepMode,
        budget: &mut Budget,
    ) -> Outcome<Step<Option<u64>>> {
        self.is_full_sweep &= sweep_mode == SweepMode::Everything;
        loop {
            if let Some(current) = &mut self.current {
                if !current.remove(store, budget)? {
                    return Ok(Step::Yield);
                }
                self.next = current.stretch.next();
                self.current = None;
            }
            match self.find_stretch(store, budget)? {
                Search::Found(dead) => self.start_stretch(store, dead)?,
                Search::BudgetSpent => return Ok(Step::Yield),
                Search::End => {
                    let needs_second_pass =
                        sweep_mode == SweepMode::Everything && !self.is_full_sweep;
                    if !self.has_dead_rows || !needs_second_pass {
                        let ended = std::mem::take(self);
                        return Ok(Step::Done(
                            ended.has_dead_rows.then_some(ended.skipped_bytes),
                        ));
                    }
                    *self = Self {
                        is_full_sweep: true,
                        ..Self::default()
                    };
                }
            }
        }
    }

    /// Adds the pages for the rest of the current stretch and for the following ones, each of which may have only a few dead rows.
    fn look_ahead(&self, view: &impl View, batch: &mut PageBatch<'_>) -> ControlFlow<()> {
        let mut next = self.next;
        if let Some(current) = &self.current {
            for revision in current.rows.iter().skip(current.removed_count) {
                batch.add_removal(view, *revision)?;
            }
            next = current.stretch.next();
        }

        let mut cursor = view.cursor(TreeId::Dead);
        let mut lookup = cursor.seek(&next.key());
        for _ in 0..MAX_STRETCHES {
            let Ok(Some(entry)) = lookup else {
                return batch.add(lookup);
            };
            match self.rows_to_sweep(&entry) {
                Ok(Some(dead)) => {
                    if !self.is_full_sweep {
                        batch.add(dead.stretch().measure(view))?;
                    }
                    for revision in dead.revisions() {
                        batch.add_removal(view, revision)?;
                    }
                }
                other => batch.add(other)?,
            }
            lookup = cursor.next();
        }
        ControlFlow::Continue(())
    }

    /// The dead rows of a stretch, if it is mostly dead according to its recorded sizes. In the second pass, any stretch qualifies.
    fn rows_to_sweep(&self, entry: &Entry<'_>) -> Outcome<Option<DeadRows>> {
        let qualifies = self.is_full_sweep
            || StretchStats::read(&entry.key()?, entry.record())?.is_mostly_dead();
        qualifies.then(|| DeadRows::of_entry(entry)).transpose()
    }

    /// Finds the next stretch that has rows to sweep.
    fn find_stretch(&mut self, view: &impl View, budget: &mut Budget) -> Outcome<Search> {
        let mut cursor = view.cursor(TreeId::Dead);
        let mut entry = cursor.seek(&self.next.key())?;
        while let Some(current_entry) = entry {
            if !budget.take() {
                return Ok(Search::BudgetSpent);
            }
            if let Some(dead) = self.rows_to_sweep(&current_entry)? {
                return Ok(Search::Found(dead));
            }
            let key = current_entry.key()?;
            self.has_dead_rows = true;
            self.skipped_bytes += StretchStats::read(&key, current_entry.record())?.dead_bytes;
            self.next = Stretch::from_key(&key)?.next();
            entry = cursor.next()?;
        }
        Ok(Search::End)
    }

    /// Starts sweeping a stretch, unless measuring it again shows that it is mostly live.
    fn start_stretch<W: Writer>(&mut self, store: &mut W, mut dead: DeadRows) -> Outcome<()> {
        let stretch = dead.stretch();
        if !self.is_full_sweep {
            dead.stats.bytes = stretch.measure(store)?;
            if !dead.stats.is_mostly_dead() {
                dead.save(store)?;
                self.has_dead_rows = true;
                self.skipped_bytes += dead.stats.dead_bytes;
                self.next = stretch.next();
                return Ok(());
            }
        }
        self.current = Some(StretchRemoval {
            stretch,
            rows: dead.revisions(),
            removed_count: 0,
        });
        Ok(())
    }
}

impl StretchRemoval {
    /// Removes the dead rows, then their list. Returns false if the budget ran out first.
    fn remove<W: Writer>(&mut self, store: &mut W, budget: &mut Budget) -> Outcome<bool> {
        while self.removed_count < self.rows.len() {
            if !budget.take() {
                return Ok(false);
            }
            let passed = self.remove_next(store)?;
            self.removed_count += passed;
            budget.take_up_to(passed.saturating_sub(1) as u32);
        }
        store.remove(TreeId::Dead, &self.stretch.key())?;
        Ok(true)
    }

    /// Removes the next dead row, and the others in its leaf. Returns how many of the rows are known to be gone.
    fn remove_next<W: Writer>(&self, store: &mut W) -> Outcome<usize> {
        let rows = &self.rows[self.removed_count..];
        let Some(entry) = store.cursor(TreeId::Revisions).seek(&rows[0].key())? else {
            return Ok(rows.len());
        };
        let key = entry.key()?.to_vec();
        let Some(stored) = change_of(&key).filter(|stored| *stored >= rows[0]) else {
            return bad_record(TreeId::Revisions, &key, "the key is not the next revision");
        };
        if stored > rows[0] {
            return Ok(rows.partition_point(|row| *row < stored));
        }
        // The last change of the leaf does not count as gone, because pieces of its value may be in the next leaf.
        let (mut passed, mut has_removed) = (0, false);
        store.remove_from_leaf(&key, &mut |key| {
            let change = change_of(key);
            while rows.get(passed).is_some_and(|row| Some(*row) < change) {
                passed += 1;
            }
            let is_dead = change.is_some() && rows.get(passed) == change.as_ref();
            has_removed |= is_dead;
            is_dead
        })?;
        if !has_removed {
            return bad_record(TreeId::Revisions, &key, "the row is in the wrong leaf");
        }
        Ok(passed)
    }
}
