//! Which lines of a page were changed.

use super::header::HEADER_BYTES;
use super::identity::{PAGE_BYTES, PageBytes};
use std::ops::{Deref, Range};

/// Bytes that processors load together.
pub(super) const LINE_BYTES: usize = 64;

const _: () = assert!(PAGE_BYTES / LINE_BYTES == u128::BITS as usize && HEADER_BYTES <= LINE_BYTES);

/// Some lines of a page, a bit for each.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Lines(u128);

impl Lines {
    /// That of the header, in which any two images differ.
    pub(super) const HEADER: Lines = Lines(1);
    pub(super) const ALL: Lines = Lines(u128::MAX);

    /// These and the other ones.
    pub(super) fn with(self, other: Lines) -> Lines {
        Lines(self.0 | other.0)
    }

    /// Those that hold any of these bytes.
    fn of(bytes: &Range<usize>) -> Lines {
        if bytes.is_empty() {
            return Lines(0);
        }
        let (first, last) = (bytes.start / LINE_BYTES, (bytes.end - 1) / LINE_BYTES);
        Lines(u128::MAX << first & u128::MAX >> (u128::BITS as usize - 1 - last))
    }

    /// Copies these lines alone.
    pub(super) fn copy(self, from: &PageBytes, to: &mut PageBytes) {
        if self == Lines::ALL {
            return to.copy_from_slice(from);
        }
        let (from, to) = (from.as_chunks::<LINE_BYTES>().0, to.as_chunks_mut().0);
        let mut left = self.0;
        while left != 0 {
            let line = left.trailing_zeros() as usize;
            to[line] = from[line];
            left &= left - 1;
        }
    }
}

/// A page that can be changed only so that its changed lines are known.
#[derive(Debug)]
pub(crate) struct TrackedPage<'a> {
    page: &'a mut PageBytes,
    /// `None` if nobody wants to know. The header's is always among them.
    changed: Option<&'a mut Lines>,
}

impl<'a> TrackedPage<'a> {
    pub(super) fn new(page: &'a mut PageBytes, changed: Option<&'a mut Lines>) -> Self {
        TrackedPage { page, changed }
    }

    /// The header, to be changed.
    #[inline]
    pub(crate) fn header(&mut self) -> &mut [u8] {
        &mut self.page[..HEADER_BYTES]
    }

    /// Some bytes, to be changed.
    #[inline]
    pub(crate) fn bytes(&mut self, range: Range<usize>) -> &mut [u8] {
        let bytes = &mut self.page[range.clone()];
        if let Some(changed) = &mut self.changed {
            **changed = changed.with(Lines::of(&range));
        }
        bytes
    }

    /// Moves some bytes, so that they begin at `to`.
    pub(crate) fn shift(&mut self, from: Range<usize>, to: usize) {
        self.bytes(to..to + from.len());
        self.page.copy_within(from, to);
    }
}

impl<'a> From<&'a mut PageBytes> for TrackedPage<'a> {
    /// A page of which nobody wants to know what changes.
    fn from(page: &'a mut PageBytes) -> Self {
        TrackedPage::new(page, None)
    }
}

impl Deref for TrackedPage<'_> {
    type Target = PageBytes;

    #[inline]
    fn deref(&self) -> &PageBytes {
        self.page
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_with_changed_bytes_are_copied_and_no_others() {
        let edges = [0, 1, 63, 64, 65, 4095, 4096, PAGE_BYTES - 1, PAGE_BYTES];
        for (start, end) in edges.iter().flat_map(|a| edges.map(|b| (*a, b))) {
            if start > end {
                continue;
            }
            let (mut page, mut changed) = ([1; PAGE_BYTES], Lines(0));
            let mut tracked = TrackedPage::new(&mut page, Some(&mut changed));
            tracked.bytes(start..end).fill(2);
            let mut copy = [0; PAGE_BYTES];
            changed.copy(&page, &mut copy);
            for (line, copied) in page.chunks(LINE_BYTES).zip(copy.chunks(LINE_BYTES)) {
                let wanted = match line.contains(&2) {
                    true => line,
                    false => &[0; LINE_BYTES],
                };
                assert_eq!(copied, wanted, "{start}..{end}");
            }
        }
    }
}
