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

    /// The start of the first run of `length` consecutive pages at or after `from`. Examines at most `max_candidates` candidates.
    pub(crate) fn next_run(&self, from: u32, length: u32, max_candidates: u32) -> Option<u32> {
        let mut start = self.next(from)?;
        for _ in 0..max_candidates {
            let end = self.run_end(start, length);
            if end - start >= length {
                return Some(start);
            }
            start = self.next(end)?;
        }
        None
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
