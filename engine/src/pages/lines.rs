//! Tracks which cache lines of a page were modified, so that a recycled buffer needs only those copied.

use super::header::HEADER_BYTES;
use super::identity::{PAGE_BYTES, PageBytes};
use std::ops::{Deref, Range};

/// Size of a CPU cache line.
pub(super) const LINE_BYTES: usize = 64;

const _: () = assert!(PAGE_BYTES / LINE_BYTES == u128::BITS as usize && HEADER_BYTES <= LINE_BYTES);

/// A set of cache lines of a page, one bit each.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Lines(u128);

impl Lines {
    /// The header's line, in which any two versions of a page differ.
    pub(super) const HEADER: Lines = Lines(1);
    pub(super) const ALL: Lines = Lines(u128::MAX);

    /// The union of both sets.
    pub(super) fn with(self, other: Lines) -> Lines {
        Lines(self.0 | other.0)
    }

    /// The lines that overlap this byte range.
    fn of(bytes: &Range<usize>) -> Lines {
        if bytes.is_empty() {
            return Lines(0);
        }
        let (first, last) = (bytes.start / LINE_BYTES, (bytes.end - 1) / LINE_BYTES);
        Lines(u128::MAX << first & u128::MAX >> (u128::BITS as usize - 1 - last))
    }

    /// The offset of each line in its page.
    pub(super) fn offsets(self) -> impl Iterator<Item = usize> {
        let mut left = self.0;
        std::iter::from_fn(move || {
            let line = (left != 0).then(|| left.trailing_zeros() as usize)?;
            left &= left - 1;
            Some(line * LINE_BYTES)
        })
    }

    /// Copies only these lines.
    pub(super) fn copy(self, from: &PageBytes, to: &mut PageBytes) {
        if self == Lines::ALL {
            return to.copy_from_slice(from);
        }
        for at in self.offsets() {
            to[at..at + LINE_BYTES].copy_from_slice(&from[at..at + LINE_BYTES]);
        }
    }
}

/// A mutable page that records which cache lines are modified.
#[derive(Debug)]
pub(crate) struct TrackedPage<'a> {
    page: &'a mut PageBytes,
    /// `None` if tracking is off. The set always includes the header's line.
    changed: Option<&'a mut Lines>,
}

impl<'a> TrackedPage<'a> {
    pub(super) fn new(page: &'a mut PageBytes, changed: Option<&'a mut Lines>) -> Self {
        TrackedPage { page, changed }
    }

    /// Mutable access to the header.
    #[inline]
    pub(crate) fn header(&mut self) -> &mut [u8] {
        &mut self.page[..HEADER_BYTES]
    }

    /// Mutable access to a byte range, which is marked as modified.
    #[inline]
    pub(crate) fn bytes(&mut self, range: Range<usize>) -> &mut [u8] {
        let bytes = &mut self.page[range.clone()];
        if let Some(changed) = &mut self.changed {
            **changed = changed.with(Lines::of(&range));
        }
        bytes
    }

    /// Moves the bytes in `from` to offset `to`.
    pub(crate) fn shift(&mut self, from: Range<usize>, to: usize) {
        self.bytes(to..to + from.len());
        self.page.copy_within(from, to);
    }
}

impl<'a> From<&'a mut PageBytes> for TrackedPage<'a> {
    /// Wraps a page without tracking.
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
    fn only_modified_lines_are_copied() {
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
                let wanted = if line.contains(&2) {
                    line
                } else {
                    &[0; LINE_BYTES]
                };
                assert_eq!(copied, wanted, "{start}..{end}");
            }
        }
    }
}
