//! Moving runs of pages towards the beginning of the file. (Single pages move whenever they are copied.)

use super::fault::Outcome;
use super::header;
use super::identity::{Generation, PAGE_BYTES, PageNumber, Reference};
use super::workspace::Workspace;
use std::collections::BTreeMap;

/// What is known of places for runs, as long as pages are taken and none is freed.
///
/// Where free pages lie apart, a search passes a thousand of them, and one leaf may refer to a hundred runs.
#[derive(Debug, Default)]
pub(crate) struct Places {
    /// By length: there is none before this page.
    none_before: BTreeMap<u32, u32>,
}

impl Places {
    /// Whether there is a place for `count` pages before `page`, given who finds the first of all.
    fn has_before(&mut self, page: u32, count: u32, first: impl FnOnce() -> Option<u32>) -> bool {
        if self
            .none_before
            .get(&count)
            .is_some_and(|known| *known >= page)
        {
            return false;
        }
        let first = first().unwrap_or(u32::MAX);
        self.none_before.insert(count, first);
        first < page
    }
}

/// How many pages a file needs that holds `used` of them: what is copied while others move needs room, too.
fn pages_for(used: u64) -> u32 {
    (used + used / 32 + 64).min(u64::from(u32::MAX)) as u32
}

impl Workspace {
    /// Whether the lowest free pages are taken first.
    pub(crate) fn prefer_low_pages(&mut self, prefer: bool) {
        self.allocator.set_lowest_first(prefer, 0);
    }

    /// Has single pages gather in front of those that lie in runs, of which there are `in_runs`. Answers where they end then.
    pub(crate) fn put_runs_behind(&mut self, in_runs: u64) -> PageNumber {
        let single = self.allocator.used().saturating_sub(in_runs);
        let end = single.min(u64::from(u32::MAX)) as u32;
        self.allocator.set_lowest_first(true, end);
        PageNumber(end)
    }

    /// Where the file could end, about, if the pages in use lay side by side.
    pub(crate) fn dense_end(&self) -> PageNumber {
        PageNumber(pages_for(self.allocator.used()))
    }

    /// Whether the file is clearly longer than what is in use needs.
    pub(crate) fn is_scattered(&self) -> bool {
        let dense = self.dense_end().0;
        self.allocator.end() > dense.saturating_add(dense / 8 + 64)
    }

    /// Whether a run of `count` pages at `page` reaches beyond `limit` and has a place further down.
    pub(crate) fn can_be_lowered(
        &self,
        page: PageNumber,
        count: u32,
        limit: PageNumber,
        places: &mut Places,
    ) -> bool {
        page.0.saturating_add(count) > limit.0
            && places.has_before(page.0, count, || self.allocator.lowest(count))
    }

    /// Puts `bytes`, which [`Workspace::copy_run`] has copied from the run that `reference` names, into another place, and
    /// frees the old one.
    ///
    /// # Errors
    /// [`Stop::NoSpace`](super::fault::Stop::NoSpace), having changed nothing.
    pub(crate) fn move_run(&mut self, reference: &Reference, bytes: &[u8]) -> Outcome<Reference> {
        let count = (bytes.len() / PAGE_BYTES) as u16;
        self.check_room_with_runs(0, [u32::from(count), 0, 0], false)?;
        let born = self.born_not_before(reference.page);
        let page = self.create_run(count, |target| {
            let Some(first) = target.first_chunk() else {
                unreachable!("a run has at least one page")
            };
            let (number, stamp) = (header::number_raw(first), header::born(first));
            target.copy_from_slice(bytes);
            if let Some(first) = target.first_chunk_mut::<PAGE_BYTES>() {
                header::set_number_raw(first, number);
                header::set_born(first, stamp);
                header::set_generation_raw(first, Generation::NONE.0);
            }
        });
        self.free(reference.page, u32::from(count), born);
        Ok(Reference {
            page,
            amount: reference.amount,
            ..Reference::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_that_is_not_there_is_looked_for_once() {
        let mut places = Places::default();
        let mut searches = 0;
        let mut ask = |page, count, first| {
            places.has_before(page, count, || {
                searches += 1;
                first
            })
        };
        assert!(!ask(500, 2, None));
        assert!((501..600).all(|page| !ask(page, 2, None)));
        // Runs of another length may fit.
        assert!(ask(500, 3, Some(100)));
        // The place was taken since, and the next one lies further up.
        assert!(!ask(500, 3, Some(700)));
        assert!(!ask(600, 3, Some(700)));
        assert!(ask(800, 3, Some(700)));
        assert_eq!(searches, 4);
    }
}
