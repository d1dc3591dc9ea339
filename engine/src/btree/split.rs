//! Splitting pages that have become too full.

use super::descent::{TreePath, staged_leaf};
use super::editor::Editor;
use super::run;
use crate::pages::cell::{CAPACITY, CellKey, InnerCell, PREFIX_LIMIT, SLOT_BYTES};
use crate::pages::header::KIND_KEY;
use crate::pages::key_prefix::MovedCell;
use crate::pages::node::Node;
use crate::pages::{Outcome, PageBytes, PageNumber, Pages, Reference};

/// A split point may be this many bytes from the middle, if that gives a shorter separator.
const SPLIT_WINDOW_BYTES: usize = CAPACITY / 10;

/// The cells of a leaf as they will be after an insertion.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VirtualLeaf<'a> {
    pub(crate) node: Node<'a>,
    /// The index of the new cell.
    pub(crate) index: usize,
    /// Whether it replaces the cell at that index.
    pub(crate) replaces: bool,
    /// Its length without prefix compression.
    pub(crate) length: usize,
    /// Its whole key.
    pub(crate) key: &'a [u8],
    /// Whether that key goes into a run.
    pub(crate) has_key_run: bool,
}

impl<'a> VirtualLeaf<'a> {
    pub(crate) fn count(&self) -> usize {
        self.node.count() + usize::from(!self.replaces)
    }

    /// Whether the new key starts with the page's key prefix. If not, it sorts before or after all other keys.
    pub(crate) fn keeps_key_prefix(&self) -> bool {
        self.node.strip_key_prefix(self.key).is_some()
    }

    /// Whether the page's key prefix is too long for the new cell, which stores only the start of its key.
    pub(crate) fn needs_shorter_prefix(&self) -> bool {
        self.has_key_run && self.node.key_prefix().len() > PREFIX_LIMIT
    }

    /// The index in the node of a cell that is not the new one.
    fn old_index(&self, index: usize) -> usize {
        index - usize::from(!self.replaces && index > self.index)
    }

    /// The size of a cell and its slot, if the key prefix is kept.
    fn cell_bytes(&self, index: usize) -> usize {
        let length = if index == self.index {
            self.length - self.node.key_prefix().len()
        } else {
            self.node
                .slot(self.old_index(index))
                .map_or(0, |slot| slot.length())
        };
        length + SLOT_BYTES
    }

    /// The size of all cells and slots without prefix compression.
    pub(crate) fn whole_bytes(&self) -> usize {
        let replaced = match self.node.slot(self.index) {
            Some(slot) if self.replaces => {
                self.node.key_prefix().len() + slot.length() + SLOT_BYTES
            }
            _ => 0,
        };
        self.node.whole_bytes() - replaced + self.length + SLOT_BYTES
    }

    /// The size of all cells, their slots and the key prefix, assuming that the key prefix stays the same.
    pub(crate) fn bytes(&self) -> usize {
        self.whole_bytes() - (self.count() - 1) * self.node.key_prefix().len()
    }

    /// A cell's key as prefix and suffix, limited to what the page stores.
    pub(crate) fn prefix_and_suffix(&self, index: usize) -> [&'a [u8]; 2] {
        if index == self.index {
            [&[], self.key]
        } else {
            [self.node.key_prefix(), self.key(index).stored]
        }
    }

    /// A cell's key without the page's prefix. The new key is returned in full, and the others as far as their cells store them.
    pub(crate) fn key(&self, index: usize) -> CellKey<'a> {
        if index == self.index {
            return CellKey {
                stored: &self.key[self.node.key_prefix().len()..],
                run: None,
            };
        }
        self.node.key(self.old_index(index)).unwrap_or(CellKey {
            stored: &[],
            run: None,
        })
    }
}

/// Returns how many cells stay in the left page, and writes the separator to `into`. Returns `None` if no split into two pages
/// works, which is possible only if the new cell is neither the first nor the last.
pub(crate) fn plan_split(
    pages: &Pages<'_>,
    cells: &VirtualLeaf<'_>,
    is_ascending: bool,
    into: &mut Vec<u8>,
) -> Outcome<Option<usize>> {
    let key_prefix = cells.node.key_prefix();
    into.clear();
    into.extend_from_slice(key_prefix);
    if cells.keeps_key_prefix() {
        let Some(left) = choose_split(cells, is_ascending) else {
            return Ok(None);
        };
        shortest_separator(pages, &cells.key(left - 1), &cells.key(left), into)?;
        return Ok(Some(left));
    }
    // The new key does not share the page's prefix. With a shorter prefix the existing cells might need many pages, so the new key
    // gets a page of its own. The separator is chosen so that all other keys on the same side of the prefix go to that page too.
    // Otherwise each of them could get a page of its own.
    if cells.index == 0 {
        return Ok(Some(1));
    }
    while into.pop_if(|byte| *byte == u8::MAX).is_some() {}
    let Some(last) = into.last_mut() else {
        unreachable!("the key prefix must have a successor")
    };
    *last += 1;
    Ok(Some(cells.count() - 1))
}

fn choose_split(cells: &VirtualLeaf<'_>, is_ascending: bool) -> Option<usize> {
    let count = cells.count();
    if cells.needs_shorter_prefix() {
        // The new cell needs a page of its own.
        let is_at_end = cells.index == 0 || cells.index == count - 1;
        return is_at_end.then_some(cells.index.max(1));
    }
    if is_ascending {
        return Some(count - 1);
    }
    let key_prefix = cells.node.key_prefix().len();
    let (total, capacity) = (cells.bytes() - key_prefix, CAPACITY - key_prefix);
    let mut left = 0;
    let mut best = (usize::MAX, usize::MAX, 0);
    for index in 1..count {
        left += cells.cell_bytes(index - 1);
        let fits = left <= capacity && total - left <= capacity;
        let distance = (total / 2).abs_diff(left);
        if !fits || (distance > SPLIT_WINDOW_BYTES && best.0 < usize::MAX) {
            continue;
        }
        let (low, high) = (cells.key(index - 1).stored, cells.key(index).stored);
        let common = low.iter().zip(high).take_while(|(a, b)| a == b).count();
        let class = if distance > SPLIT_WINDOW_BYTES {
            distance
        } else {
            0
        };
        best = best.min((class + common, distance, index));
    }
    (best.2 > 0).then_some(best.2)
}

/// Extends the key prefix in `into` to the shortest key that is greater than `low` and at most `high`.
pub(super) fn shortest_separator(
    pages: &Pages<'_>,
    low: &CellKey<'_>,
    high: &CellKey<'_>,
    into: &mut Vec<u8>,
) -> Outcome<()> {
    let key_prefix = into.len();
    let mut shorten = |low: &[u8], high: &[u8]| {
        let common = low.iter().zip(high).take_while(|(a, b)| a == b).count();
        into.truncate(key_prefix);
        into.extend_from_slice(&high[..high.len().min(common + 1)]);
        common
    };
    let common = shorten(low.stored, high.stored);
    let is_low_known = low.run.is_none() || common < low.stored.len();
    if is_low_known && common < high.stored.len() {
        return Ok(());
    }
    let whole = |key: &CellKey<'_>| match &key.run {
        Some(reference) => run::read(pages, reference, KIND_KEY)
            .map(|whole| whole.get(key_prefix..).unwrap_or_default().to_vec()),
        None => Ok(key.stored.to_vec()),
    };
    shorten(&whole(low)?, &whole(high)?);
    Ok(())
}

/// A separator and the new page to its right, to be inserted into the parent.
#[derive(Debug)]
struct PendingSeparator {
    stored: Vec<u8>,
    run: Option<Reference>,
    right: Reference,
}

impl Editor<'_> {
    /// Rebuilds the leaf of `path` with the new cell, moves any cells after the first `left` to a new page, and updates the counts
    /// above. `added_live` is the change in the tree's number of live records.
    pub(crate) fn redistribute(
        &mut self,
        path: &TreePath,
        (index, replaces): (usize, bool),
        new: MovedCell<'_>,
        left: usize,
        added_live: i64,
    ) {
        let page = path.steps[0].page;
        if !replaces && left == index && left == self.edit(page).node().count() {
            // The leaf stays as it is, and the new cell starts the next one.
            let right = self.create(0);
            self.rebuild_leaf(right, 0..1, |_| new);
            return self.link_leaf(path, right, added_live);
        }
        let old = *self.workspace.edit(page);
        let Some(node) = Node::new(&old) else {
            unreachable!("the page became invalid after planning")
        };
        let count = node.count() + usize::from(!replaces);
        let cell = |at: usize| {
            if at == index {
                new
            } else {
                node.moved_cell(at - usize::from(!replaces && at > index))
            }
        };
        self.rebuild_leaf(page, 0..left, cell);
        if left == count {
            return self.add_live(path, 0, added_live);
        }
        let right = self.create(0);
        self.rebuild_leaf(right, left..count, cell);
        self.link_leaf(path, right, added_live);
    }

    /// Moves the cells from `index` on to a new leaf. The leaf of `path` must have cells on both sides of `index`.
    pub(super) fn split_at(&mut self, path: &mut TreePath, index: usize) -> Outcome<()> {
        let old = *staged_leaf(self.workspace, path, self.tree)?.page();
        let node = Node::new(&old);
        let keys = node.and_then(|node| node.key(index.checked_sub(1)?).zip(node.key(index)));
        let (Some(node), Some((low, high))) = (node, keys) else {
            unreachable!("the split point must be inside a valid leaf")
        };
        let separator = &mut self.scratch.separator;
        node.key_prefix().clone_into(separator);
        shortest_separator(&self.workspace.pages(), &low, &high, separator)?;
        let runs = [self.key_pages(&self.scratch.separator), 0, 0];
        self.workspace
            .check_space_with_runs(2 * path.top as u64 + 3, runs, self.from_reserve)?;
        self.make_writable(path);
        self.rebuild_leaf(path.steps[0].page, 0..index, |at| node.moved_cell(at));
        let right = self.create(0);
        self.rebuild_leaf(right, index..node.count(), |at| node.moved_cell(at));
        self.link_leaf(path, right, 0);
        Ok(())
    }

    /// Adds the new leaf `right` after the leaf of `path`, with the separator that is in the scratch buffer.
    fn link_leaf(&mut self, path: &TreePath, right: PageNumber, added_live: i64) {
        let separator = std::mem::take(&mut self.scratch.separator);
        let key = self.create_key(&separator);
        let carry = PendingSeparator {
            stored: key.stored.to_vec(),
            run: key.run,
            right: self.new_reference(right),
        };
        self.scratch.separator = separator;
        self.propagate_split(path, carry, added_live);
    }

    /// A reference to a page that was just created or modified.
    pub(super) fn new_reference(&mut self, page: PageNumber) -> Reference {
        let live = self.edit(page).node().live();
        let Some(amount) = live else {
            unreachable!("invalid live record count in a validated page")
        };
        Reference {
            page,
            amount,
            ..Reference::default()
        }
    }

    /// Inserts the separator into the leaf's parent, splits inner pages as needed, and updates the counts along the path. Only the
    /// pages that were split are recounted.
    fn propagate_split(&mut self, path: &TreePath, mut up: PendingSeparator, added_live: i64) {
        for level in 0..=path.top {
            let left = self.new_reference(path.steps[level].page);
            self.change_reference(path, level, |reference| *reference = left);
            if level == path.top {
                return self.grow(left, &up);
            }
            match self.insert_separator(path, level + 1, up) {
                Some(next) => up = next,
                None => return self.add_live(path, level + 1, added_live),
            }
        }
    }

    /// Adds a new root above the old one.
    fn grow(&mut self, left: Reference, up: &PendingSeparator) {
        let level = self.root.level + 1;
        let page = self.create(level);
        let empty_key = CellKey {
            stored: &[],
            run: None,
        };
        let right_key = CellKey {
            stored: &up.stored,
            run: up.run,
        };
        let (mut first, mut second) = (Vec::new(), Vec::new());
        InnerCell {
            child: left,
            key: empty_key,
        }
        .encode(&mut first);
        InnerCell {
            child: up.right,
            key: right_key,
        }
        .encode(&mut second);
        self.edit(page)
            .rebuild(&[], inner_cells([&first[..], &second[..]]));
        self.root.level = level;
        self.root.reference = self.new_reference(page);
    }

    /// Inserts a separator after the cell that `path` follows at `level`. If that page splits, returns the separator for its
    /// parent.
    fn insert_separator(
        &mut self,
        path: &TreePath,
        level: usize,
        up: PendingSeparator,
    ) -> Option<PendingSeparator> {
        let step = path.steps[level];
        let mut cell = Vec::with_capacity(64 + up.stored.len());
        let key = CellKey {
            stored: &up.stored,
            run: up.run,
        };
        InnerCell {
            child: up.right,
            key,
        }
        .encode(&mut cell);
        let mut node = self.edit(step.page);
        if cell.len() + SLOT_BYTES <= node.node().free_bytes() {
            node.insert(step.index + 1, &up.stored, &cell, false);
            return None;
        }
        let old = *self.workspace.edit(step.page);
        let is_ascending = path.is_rightmost;
        Some(self.split_inner(
            step.page,
            level as u8,
            &old,
            step.index + 1,
            &cell,
            is_ascending,
        ))
    }

    /// Splits an inner page into which `cell` goes at `index`.
    fn split_inner(
        &mut self,
        page: PageNumber,
        level: u8,
        old: &PageBytes,
        index: usize,
        cell: &[u8],
        is_ascending: bool,
    ) -> PendingSeparator {
        let Some(node) = Node::new(old) else {
            unreachable!("the page became invalid after planning")
        };
        let mut cells: Vec<&[u8]> = (0..node.count())
            .map(|at| node.moved_cell(at).bytes)
            .collect();
        cells.insert(index, cell);
        let appends = is_ascending && index == node.count();
        let left = if appends {
            node.count()
        } else {
            middle(&cells)
        };
        let Some(first) = InnerCell::parse(cells[left]) else {
            unreachable!("malformed cell in a validated page")
        };
        // The key of the right page's first cell moves up.
        let mut keyless_cell = Vec::new();
        InnerCell {
            child: first.child,
            key: CellKey {
                stored: &[],
                run: None,
            },
        }
        .encode(&mut keyless_cell);
        let rest = cells[left + 1..].iter().copied();
        let right = self.create(level);
        self.edit(right).rebuild(
            &[],
            inner_cells(std::iter::once(&keyless_cell[..]).chain(rest)),
        );
        self.edit(page)
            .rebuild(&[], inner_cells(cells[..left].iter().copied()));
        PendingSeparator {
            stored: first.key.stored.to_vec(),
            run: first.key.run,
            right: self.new_reference(right),
        }
    }
}

/// The index that divides the cells about equally by bytes.
fn middle(cells: &[&[u8]]) -> usize {
    let bytes = |cell: &&[u8]| cell.len() + SLOT_BYTES;
    let total: usize = cells.iter().map(bytes).sum();
    let mut left = 0;
    let mut best = (usize::MAX, 1);
    // The sizes are approximate: the first cell of the right page will lose its key, which is ignored here.
    for index in 1..cells.len() {
        left += bytes(&cells[index - 1]);
        best = best.min(((total / 2).abs_diff(left), index));
    }
    best.1
}

fn inner_cells<'a>(
    cells: impl IntoIterator<Item = &'a [u8]>,
) -> impl Iterator<Item = MovedCell<'a>> {
    cells.into_iter().map(|cell| MovedCell::whole(cell, false))
}
