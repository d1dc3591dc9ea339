//! Earlier images of pages that change often, from which their next images are made.
//!
//! Each batch changes a copy of a page, and mostly a few lines of it. A little later no reader has the image before any more. That
//! one, the page's *twin*, lacks only the lines that were changed since: so the next copy takes some hundred bytes instead of 8 KiB.
//! The images that follow from each other, each under a number of its own, are a *lineage*.

use super::identity::{PAGE_BYTES, PageBytes, PageNumber};
use super::image::{Image, ImagePool};
use super::lines::Lines;

/// Lineages at most, each with one twin (32 MiB). They end when their pages are written.
const LINEAGES: usize = if cfg!(test) { 16 } else { 4096 };

/// Where memory is short, twins take this part of what clean pages may; but there are always enough for the ways down.
const CACHE_PART: u64 = 16;
const LEAST_LINEAGES: usize = 16;

/// Page numbers share so many places of the index. A lineage ends when another one takes its place.
const PLACES: usize = LINEAGES * 16;

/// Of so many images of a lineage it is known what they have changed.
const REMEMBERED: usize = 8;

/// Which image of which lineage a page was.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Ancestor {
    lineage: u16,
    version: u64,
}

#[derive(Debug)]
struct Lineage {
    /// Its newest image; none if it has ended.
    page: PageNumber,
    /// The number of that image. It goes on counting when the room is used for another lineage,
    version: u64,
    /// and images with a number below this one were of another.
    first_version: u64,
    /// In what each of the last images differs from the one before, by its number.
    changes: [Lines; REMEMBERED],
    /// An image that nobody has any more, and its number.
    twin: Option<(Image, u64)>,
}

impl Lineage {
    /// What the image with this number lacks of the newest one.
    fn changed_since(&self, version: u64) -> Lines {
        if self.version - version > REMEMBERED as u64 {
            return Lines::ALL;
        }
        let later = (version + 1..=self.version).map(|it| self.changes[it as usize % REMEMBERED]);
        later.fold(Lines::HEADER, Lines::with)
    }

    fn newest_changes(&mut self) -> &mut Lines {
        &mut self.changes[self.version as usize % REMEMBERED]
    }
}

/// All lineages.
#[derive(Debug)]
pub(super) struct Twins {
    lineages: Vec<Lineage>,
    most: usize,
    /// Those that have ended.
    unused: Vec<u16>,
    /// The lineage that a page may be the newest image of.
    index: Box<[u16]>,
}

impl Twins {
    /// For a store that may have so many bytes of clean pages in memory.
    pub(super) fn new(cache_bytes: u64) -> Twins {
        let pages = usize::try_from(cache_bytes / CACHE_PART / PAGE_BYTES as u64);
        Twins {
            most: pages.map_or(LINEAGES, |pages| pages.clamp(LEAST_LINEAGES, LINEAGES)),
            lineages: Vec::new(),
            unused: Vec::new(),
            index: vec![0; PLACES].into(),
        }
    }

    #[inline]
    fn find(&self, page: PageNumber) -> Option<usize> {
        let number = usize::from(self.index[page.0 as usize % PLACES]);
        (self.lineages.get(number)?.page == page).then_some(number)
    }

    /// Where changes of `page` have to be noted.
    #[inline]
    pub(super) fn changes_of(&mut self, page: PageNumber) -> Option<&mut Lines> {
        let number = self.find(page)?;
        Some(self.lineages[number].newest_changes())
    }

    /// An image with the `bytes` of `page`, which takes its place under the number `copy`; and what `page` is from now on.
    pub(super) fn copy(
        &mut self,
        (page, bytes): (PageNumber, &PageBytes),
        copy: PageNumber,
        pool: &mut ImagePool,
    ) -> (Image, Option<Ancestor>) {
        let Some(number) = self.find(page).or_else(|| self.begin()) else {
            return (pool.copy_of(bytes), None);
        };
        let place = copy.0 as usize % PLACES;
        let other = usize::from(self.index[place]);
        if other != number && self.holds_place(other, place) {
            self.end(self.lineages[other].page, pool);
        }
        self.index[place] = number as u16;
        let lineage = &mut self.lineages[number];
        let image = match lineage.twin.take() {
            Some((mut twin, version)) => {
                lineage.changed_since(version).copy(bytes, twin.page_mut());
                debug_assert!(twin.page() == bytes, "each change of a page was noted");
                twin
            }
            None => pool.copy_of(bytes),
        };
        let ancestor = Ancestor {
            lineage: number as u16,
            version: lineage.version,
        };
        lineage.page = copy;
        lineage.version += 1;
        *lineage.newest_changes() = Lines::HEADER;
        (image, Some(ancestor))
    }

    fn holds_place(&self, number: usize, place: usize) -> bool {
        let page = self.lineages[number].page;
        page != PageNumber::NONE && page.0 as usize % PLACES == place
    }

    /// Room for a lineage, if there is some.
    fn begin(&mut self) -> Option<usize> {
        if let Some(number) = self.unused.pop() {
            return Some(usize::from(number));
        }
        (self.lineages.len() < self.most).then(|| {
            self.lineages.push(Lineage {
                page: PageNumber::NONE,
                version: 0,
                first_version: 0,
                changes: [Lines::ALL; REMEMBERED],
                twin: None,
            });
            self.lineages.len() - 1
        })
    }

    /// Takes an image that nobody has any more.
    pub(super) fn keep(&mut self, image: Image, was: Ancestor, pool: &mut ImagePool) {
        let lineage = &mut self.lineages[usize::from(was.lineage)];
        let newer = lineage.twin.as_ref().filter(|(_, it)| *it > was.version);
        if was.version < lineage.first_version || newer.is_some() {
            return pool.give_back(image);
        }
        if let Some((older, _)) = lineage.twin.replace((image, was.version)) {
            pool.give_back(older);
        }
    }

    /// The image of `page` goes without one that takes its place.
    #[inline]
    pub(super) fn end(&mut self, page: PageNumber, pool: &mut ImagePool) {
        let Some(number) = self.find(page) else {
            return;
        };
        let lineage = &mut self.lineages[number];
        lineage.page = PageNumber::NONE;
        lineage.first_version = lineage.version;
        if let Some((twin, _)) = lineage.twin.take() {
            pool.give_back(twin);
        }
        self.unused.push(number as u16);
    }
}

#[cfg(test)]
mod tests {
    use super::super::lines::TrackedPage;
    use super::*;
    use reeve_random::SplitMix64;

    /// More pages than lineages are copied, changed and ended in any order, and their images come back late and in any order.
    #[test]
    fn a_copy_has_the_bytes_of_its_page_whatever_it_is_made_of() {
        let mut random = SplitMix64::new(7);
        let mut below = |limit: usize| random.draw() as usize % limit;
        let (mut twins, mut pool) = (Twins::new(u64::MAX), ImagePool::new(4));
        let numbers = (1..=LINEAGES as u32 + 4).map(PageNumber);
        let mut pages: Vec<_> = numbers.map(|page| (page, Image::zeroed(1))).collect();
        let (mut still_read, mut of_twins) = (Vec::new(), 0);
        for step in 0..30_000 {
            let among = [3, pages.len()][below(2)];
            let (page, image) = &mut pages[below(among)];
            let copy = PageNumber(100 + step);
            let lineage = twins.find(*page).map(|number| &twins.lineages[number]);
            of_twins += u32::from(lineage.is_some_and(|it| it.twin.is_some()));
            let (mut new, ancestor) = twins.copy((*page, image.page()), copy, &mut pool);
            assert!(new.page() == image.page(), "step {step}");

            let mut edit = TrackedPage::new(new.page_mut(), twins.changes_of(copy));
            let [at, to] = [below(PAGE_BYTES - 200), below(PAGE_BYTES - 200)];
            edit.bytes(at..at + below(200)).fill(step as u8);
            edit.shift(at..at + below(200), to);
            edit.header()[0] = step as u8;
            *page = copy;
            let old = std::mem::replace(image, new);
            still_read.extend(ancestor.map(|ancestor| (old, ancestor)));
            if below(50) == 0 {
                twins.end(copy, &mut pool);
            }
            while still_read.len() > below(60) + 5 {
                let (image, was) = still_read.swap_remove(below(still_read.len()));
                twins.keep(image, was, &mut pool);
            }
        }
        assert!(of_twins > 5000, "{of_twins}");
    }
}
