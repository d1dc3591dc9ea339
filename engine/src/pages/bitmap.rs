//! A bitmap of page numbers, with population counts per group of words so that searches can skip empty regions.

/// Words per population count.
const GROUP_WORDS: usize = 64;

/// A growable set of page numbers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bitmap {
    words: Vec<u64>,
    /// Set bits in each group of words.
    groups: Vec<u32>,
    count: u64,
}

impl Bitmap {
    /// Number of pages in the set.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// The word at `index`, which covers the 64 pages from `index * 64`.
    pub(crate) fn word(&self, index: usize) -> u64 {
        self.words.get(index).copied().unwrap_or(0)
    }

    /// Length in words.
    pub(crate) fn words(&self) -> usize {
        self.words.len()
    }

    /// Whether `page` is in the set.
    #[inline]
    pub(crate) fn contains(&self, page: u32) -> bool {
        self.word(page as usize / 64) >> (page % 64) & 1 == 1
    }

    /// Replaces the word at `index` with `bits`.
    pub(crate) fn set_word(&mut self, index: usize, bits: u64) {
        if index >= self.words.len() {
            if bits == 0 {
                return;
            }
            self.words.resize(index + 1, 0);
            self.groups.resize(index / GROUP_WORDS + 1, 0);
        }
        let old = std::mem::replace(&mut self.words[index], bits);
        let group = &mut self.groups[index / GROUP_WORDS];
        *group = *group - old.count_ones() + bits.count_ones();
        self.count = self.count - u64::from(old.count_ones()) + u64::from(bits.count_ones());
    }

    /// Adds `page`. Returns whether it was absent.
    #[inline]
    pub(crate) fn insert(&mut self, page: u32) -> bool {
        let (index, bit) = (page as usize / 64, 1 << (page % 64));
        match self.words.get_mut(index) {
            Some(word) if *word & bit != 0 => return false,
            Some(word) => {
                *word |= bit;
                self.groups[index / GROUP_WORDS] += 1;
                self.count += 1;
            }
            None => self.set_word(index, bit),
        }
        true
    }

    /// Removes `page`. Returns whether it was present.
    #[inline]
    pub(crate) fn remove(&mut self, page: u32) -> bool {
        let (index, is_present) = (page as usize / 64, self.contains(page));
        if is_present {
            self.words[index] &= !(1 << (page % 64));
            self.groups[index / GROUP_WORDS] -= 1;
            self.count -= 1;
        }
        is_present
    }

    /// Removes all pages in `others`.
    pub(crate) fn remove_all(&mut self, others: &Bitmap) {
        for (index, bits) in others.words.iter().enumerate() {
            if *bits != 0 {
                self.set_word(index, self.word(index) & !bits);
            }
        }
    }

    /// The lowest page in the set at or after `from`.
    pub(crate) fn next(&self, from: u32) -> Option<u32> {
        let mut index = from as usize / 64;
        let mut word = self.word(index) & (u64::MAX << (from % 64));
        loop {
            if word != 0 {
                return Some(index as u32 * 64 + word.trailing_zeros());
            }
            index += 1;
            while index.is_multiple_of(GROUP_WORDS)
                && self
                    .groups
                    .get(index / GROUP_WORDS)
                    .is_some_and(|members| *members == 0)
            {
                index += GROUP_WORDS;
            }
            if index >= self.words.len() {
                return None;
            }
            word = self.words[index];
        }
    }

    /// The highest page in the set.
    pub(crate) fn last(&self) -> Option<u32> {
        let index = self.words.iter().rposition(|word| *word != 0)?;
        Some(index as u32 * 64 + 63 - self.words[index].leading_zeros())
    }

    /// The start of the first run of `length` consecutive pages at or after `from`. Takes a few steps for each word that is not empty.
    pub(crate) fn next_run(&self, from: u32, length: u32) -> Option<u32> {
        let mut start = self.next(from)?;
        loop {
            let word = self.word(start as usize / 64) & (u64::MAX << (start % 64));
            let (word_start, starts) = (start / 64 * 64, run_starts(word, length));
            if starts != 0 {
                return Some(word_start + starts.trailing_zeros());
            }
            // Only the pages at the top of the word can start a run that continues in the next one.
            let first = word_start.checked_add(64 - word.leading_ones())?;
            let end = self.run_end(first, length);
            if end - first >= length {
                return Some(first);
            }
            start = self.next(end)?;
        }
    }

    /// The end of the run of set bits that begins at `start`. Stops early once the run has `length` pages.
    fn run_end(&self, start: u32, length: u32) -> u32 {
        let mut end = start;
        while end - start < length {
            let rest = self.word(end as usize / 64) >> (end % 64);
            let ones = rest.trailing_ones();
            end += ones;
            if ones == 0 || !end.is_multiple_of(64) {
                break;
            }
        }
        end
    }
}

/// The bits of `word` at which `length` set bits begin.
fn run_starts(mut word: u64, length: u32) -> u64 {
    let mut covered = 1;
    while covered < length && word != 0 {
        let shift = covered.min(length - covered).min(63);
        word &= word >> shift;
        covered += shift;
    }
    word
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_random::SplitMix64;

    #[test]
    fn the_run_search_agrees_with_a_search_page_by_page() {
        let mut random = SplitMix64::new(1);
        for _ in 0..2000 {
            let (mut bitmap, gap) = (Bitmap::default(), 2 + random.draw() % 150);
            for page in (0..700).filter(|_| !random.draw().is_multiple_of(gap)) {
                bitmap.insert(page);
            }
            let (from, length) = (random.draw() % 750, 1 + random.draw() % (4 * gap));
            let (from, length) = (from as u32, length as u32);
            let fits = |first: &u32| (*first..first + length).all(|page| bitmap.contains(page));
            assert_eq!(bitmap.next_run(from, length), (from..700).find(fits));
        }
    }
}
