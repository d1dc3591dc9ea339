//! Cursors, which iterate over a tree in key order.
//!
//! Each record has a *live* flag. The `*_live` methods skip records without it, such as tombstones.

mod live_backward;

use super::descent::{DEPTH_LIMIT, child, open};
use super::record::Entry;
use super::root::TreeRoot;
use super::search::{child_index, find, malformed};
use crate::pages::node::{Node, Slot};
use crate::pages::{Outcome, PageAccessError, PageFault, Pages};

/// The number of leaves to request together when a cursor hits one that is not in memory.
const READ_AHEAD: usize = 8;

/// The read-ahead for scans of a whole tree.
const LONG_READ_AHEAD: usize = 64;

/// A cursor's position within one page.
#[derive(Clone, Copy, Debug)]
struct Level<'v> {
    node: Node<'v>,
    index: usize,
}

/// The path from the root to a leaf. Element 0 is the leaf.
type Levels<'v> = [Option<Level<'v>>; DEPTH_LIMIT];

/// Whether a descent follows the first or the last child. A scan moves away from that side.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Side {
    First,
    Last,
}

/// Where a cursor is, relative to the entries of its tree.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Location {
    /// Before the first entry. The path points to the first entry.
    BeforeStart,
    /// At the entry that the path points to. The path is empty until the cursor first moves.
    OnPath,
    /// Past the last entry. The path points to the last entry.
    PastEnd,
}

/// A position in one tree of a view.
///
/// A long scan saves the last key it processed, drops the view and cursor at the end of each bounded step, and seeks to that key in
/// a new view. A call that fails leaves the cursor unchanged, so it can be retried once the missing pages are loaded.
#[derive(Clone, Debug)]
pub struct Cursor<'v> {
    pages: Pages<'v>,
    root: TreeRoot,
    tree: u8,
    levels: Levels<'v>,
    read_ahead: usize,
    location: Location,
}

impl<'v> Cursor<'v> {
    pub(crate) fn new(pages: Pages<'v>, root: TreeRoot, tree: u8) -> Cursor<'v> {
        let levels = [None; DEPTH_LIMIT];
        Cursor {
            pages,
            root,
            tree,
            levels,
            read_ahead: READ_AHEAD,
            location: Location::OnPath,
        }
    }

    /// Increases the read-ahead, for a scan that will cover most of the tree.
    #[must_use]
    pub fn for_full_scan(self) -> Cursor<'v> {
        Cursor {
            read_ahead: LONG_READ_AHEAD,
            ..self
        }
    }

    /// Moves to the first entry at or after `key`.
    ///
    /// # Errors
    /// [`PageAccessError::NeedPages`](crate::pages::PageAccessError::NeedPages) or corruption, as for all cursor movements.
    pub fn seek(&mut self, key: &[u8]) -> Outcome<Option<Entry<'v>>> {
        let Some((levels, _)) = self.descend(key, Side::First)? else {
            return Ok(None);
        };
        let leaf = self.leaf(&levels)?;
        if leaf.index < leaf.node.count() {
            return self.set_position(levels);
        }
        self.step_right(levels)
    }

    /// Moves to the last entry at or below `key`.
    ///
    /// # Errors
    /// As [`Cursor::seek`].
    pub fn seek_at_or_before(&mut self, key: &[u8]) -> Outcome<Option<Entry<'v>>> {
        let Some((levels, is_exact)) = self.descend(key, Side::Last)? else {
            return Ok(None);
        };
        if is_exact {
            return self.set_position(levels);
        }
        self.step_left(levels)
    }

    /// Moves to the first live entry at or above `key`.
    ///
    /// # Errors
    /// As [`Cursor::seek`].
    pub fn seek_live(&mut self, key: &[u8]) -> Outcome<Option<Entry<'v>>> {
        let Some((levels, _)) = self.descend(key, Side::First)? else {
            return Ok(None);
        };
        let index = self.leaf(&levels)?.index;
        self.live_from(levels, index)
    }

    /// Moves to the first entry of the tree.
    ///
    /// # Errors
    /// As [`Cursor::seek`].
    pub fn first(&mut self) -> Outcome<Option<Entry<'v>>> {
        self.seek_edge(Side::First)
    }

    /// Moves to the last entry of the tree.
    ///
    /// # Errors
    /// As [`Cursor::seek`].
    pub fn last(&mut self) -> Outcome<Option<Entry<'v>>> {
        self.seek_edge(Side::Last)
    }

    /// Moves to the next entry, or to the first if the cursor is not positioned yet. Returns `None` at the end, and leaves the
    /// cursor past the last entry.
    ///
    /// # Errors
    /// As for [`Cursor::seek`].
    #[allow(clippy::should_implement_trait)]
    pub fn next(&mut self) -> Outcome<Option<Entry<'v>>> {
        if self.location == Location::PastEnd {
            return Ok(None);
        }
        if self.location == Location::BeforeStart || self.levels[0].is_none() {
            return self.first();
        }
        if let Some(entry) = self.step_within_leaf(|_| true) {
            return Ok(Some(entry));
        }
        self.step_right(self.levels)
    }

    /// Moves to the previous entry, or to the last if the cursor is not positioned yet. Returns `None` at the start, and leaves the
    /// cursor before the first entry.
    ///
    /// # Errors
    /// As for [`Cursor::seek`].
    pub fn previous(&mut self) -> Outcome<Option<Entry<'v>>> {
        if self.location == Location::BeforeStart {
            return Ok(None);
        }
        if self.location == Location::PastEnd || self.levels[0].is_none() {
            return self.last();
        }
        self.step_left(self.levels)
    }

    /// Moves to the next live entry, skipping subtrees whose live count is 0.
    ///
    /// # Errors
    /// As for [`Cursor::seek`].
    pub fn next_live(&mut self) -> Outcome<Option<Entry<'v>>> {
        if self.location == Location::PastEnd {
            return Ok(None);
        }
        if self.location == Location::OnPath
            && let Some(entry) = self.step_within_leaf(Slot::is_live)
        {
            return Ok(Some(entry));
        }

        let mut levels = self.levels;
        let from = match &levels[0] {
            // The path points to the first entry, which has not been returned yet.
            Some(_) if self.location == Location::BeforeStart => 0,
            Some(leaf) => leaf.index + 1,
            None if self.root.is_empty() => return Ok(None),
            None => {
                levels = self.descend_side(self.levels, Side::First)?;
                0
            }
        };
        self.live_from(levels, from)
    }

    /// The entry at the cursor's position.
    #[must_use]
    pub fn entry(&self) -> Option<Entry<'v>> {
        if self.location != Location::OnPath {
            return None;
        }
        let leaf = self.levels[0].as_ref()?;
        Entry::of(&self.pages, &leaf.node, leaf.index)
    }

    /// Whether the cursor is at the first entry of a leaf.
    pub(crate) fn is_at_leaf_start(&self) -> bool {
        self.levels[0].is_some_and(|leaf| leaf.index == 0)
    }

    /// Moves to the next cell of the current leaf, if there is one and `is_wanted` accepts it. Unlike the general steps, this does
    /// not copy the path.
    #[inline]
    fn step_within_leaf(&mut self, is_wanted: impl Fn(Slot) -> bool) -> Option<Entry<'v>> {
        let leaf = self.levels[0].as_mut()?;
        let index = leaf.index + 1;
        leaf.node.slot(index).filter(|slot| is_wanted(*slot))?;
        let entry = Entry::of(&self.pages, &leaf.node, index)?;
        leaf.index = index;
        Some(entry)
    }

    fn leaf(&self, levels: &Levels<'v>) -> Outcome<Level<'v>> {
        let Some(leaf) = levels[0] else {
            unreachable!("the cursor path has no leaf")
        };
        Ok(leaf)
    }

    fn set_position(&mut self, levels: Levels<'v>) -> Outcome<Option<Entry<'v>>> {
        let leaf = self.leaf(&levels)?;
        let entry = Entry::of(&self.pages, &leaf.node, leaf.index);
        let entry = entry.ok_or_else(|| malformed(&leaf.node, "a cell is malformed"))?;
        self.levels = levels;
        self.location = Location::OnPath;
        Ok(Some(entry))
    }

    fn move_past_end(&mut self, levels: Levels<'v>) -> Outcome<Option<Entry<'v>>> {
        // The descent comes first, because a call that fails must leave the cursor unchanged.
        self.levels = self.descend_side(levels, Side::Last)?;
        self.location = Location::PastEnd;
        Ok(None)
    }

    fn move_before_start(&mut self, levels: Levels<'v>) -> Outcome<Option<Entry<'v>>> {
        self.levels = self.descend_side(levels, Side::First)?;
        self.location = Location::BeforeStart;
        Ok(None)
    }

    /// Returns the path to the position of `key`, and whether the key exists.
    fn descend(&self, key: &[u8], side: Side) -> Outcome<Option<(Levels<'v>, bool)>> {
        if self.root.is_empty() {
            return Ok(None);
        }
        let mut levels = [None; DEPTH_LIMIT];
        let mut node = open(
            &self.pages,
            &self.root.reference,
            self.tree,
            self.root.level,
        )?;
        for level in (0..self.root.level).rev() {
            let index = child_index(&node, key, &self.pages)?;
            let above = Level { node, index };
            levels[usize::from(level) + 1] = Some(above);
            // Read ahead only for long scans, which seek again whenever they resume. Other seeks may be point lookups.
            node = if self.read_ahead == LONG_READ_AHEAD {
                self.open_child(&above, level.into(), side)?
            } else {
                open(&self.pages, &child(&node, index)?, self.tree, level)?
            };
        }
        let found = find(&node, key, &self.pages)?;
        let index = found.unwrap_or_else(|index| index);
        levels[0] = Some(Level { node, index });
        Ok(Some((levels, found.is_ok())))
    }

    fn seek_edge(&mut self, side: Side) -> Outcome<Option<Entry<'v>>> {
        if self.root.is_empty() {
            return Ok(None);
        }
        let levels = self.descend_side([None; DEPTH_LIMIT], side)?;
        self.set_position(levels)
    }

    /// The path to the first or last leaf of the tree.
    fn descend_side(&self, mut levels: Levels<'v>, side: Side) -> Outcome<Levels<'v>> {
        let top = self.root.level;
        let node = open(&self.pages, &self.root.reference, self.tree, top)?;
        levels[usize::from(top)] = Some(Level {
            node,
            index: side_index(&node, side),
        });
        self.extend_to_leaf(levels, usize::from(top), side)
    }

    /// Extends a path from level `from` down to a leaf, always taking the first or the last child.
    fn extend_to_leaf(
        &self,
        mut levels: Levels<'v>,
        from: usize,
        side: Side,
    ) -> Outcome<Levels<'v>> {
        for level in (0..from).rev() {
            let Some(above) = levels[level + 1] else {
                unreachable!("the parent level is missing from the cursor path")
            };
            let node = self.open_child(&above, level, side)?;
            levels[level] = Some(Level {
                node,
                index: side_index(&node, side),
            });
        }
        Ok(levels)
    }

    fn open_child(&self, above: &Level<'v>, level: usize, side: Side) -> Outcome<Node<'v>> {
        let reference = child(&above.node, above.index)?;
        let opened = open(&self.pages, &reference, self.tree, level as u8);
        match opened {
            Err(PageAccessError::NeedPages(mut faults)) => {
                self.read_ahead(above, side, &mut faults);
                Err(PageAccessError::NeedPages(faults))
            }
            opened => opened,
        }
    }

    /// Adds faults for the next leaves after the cursor's position that are not in memory.
    pub(crate) fn collect_next_leaves(&self, faults: &mut Vec<PageFault>) {
        if let Some(above) = &self.levels[1] {
            self.read_ahead(above, Side::First, faults);
        }
    }

    /// Adds faults for the sibling leaves that the scan will need next, and that are not in memory.
    fn read_ahead(&self, above: &Level<'v>, side: Side, faults: &mut Vec<PageFault>) {
        if above.node.level() != 1 {
            return;
        }
        let siblings = (1..self.read_ahead).map_while(|distance| match side {
            Side::First => Some(above.index + distance).filter(|next| *next < above.node.count()),
            Side::Last => above.index.checked_sub(distance),
        });
        for index in siblings {
            let Ok(reference) = child(&above.node, index) else {
                return;
            };
            if !self.pages.is_present(reference.page) {
                faults.push(self.pages.load_request_for(&reference, 1));
            }
        }
    }

    fn step_right(&mut self, mut levels: Levels<'v>) -> Outcome<Option<Entry<'v>>> {
        for level in 0..=usize::from(self.root.level) {
            let Some(position) = &mut levels[level] else {
                unreachable!("a level is missing from the cursor path")
            };
            if position.index + 1 < position.node.count() {
                position.index += 1;
                let levels = self.extend_to_leaf(levels, level, Side::First)?;
                return self.set_position(levels);
            }
        }
        self.move_past_end(levels)
    }

    fn step_left(&mut self, mut levels: Levels<'v>) -> Outcome<Option<Entry<'v>>> {
        for level in 0..=usize::from(self.root.level) {
            let Some(position) = &mut levels[level] else {
                unreachable!("a level is missing from the cursor path")
            };
            if position.index > 0 {
                position.index -= 1;
                let levels = self.extend_to_leaf(levels, level, Side::Last)?;
                return self.set_position(levels);
            }
        }
        self.move_before_start(levels)
    }

    /// Moves to the first live entry at or after cell `from` of the leaf in `levels`.
    fn live_from(&mut self, mut levels: Levels<'v>, from: usize) -> Outcome<Option<Entry<'v>>> {
        let mut leaf = self.leaf(&levels)?;
        let mut from = from;
        loop {
            let live = |index: &usize| leaf.node.slot(*index).is_some_and(|slot| slot.is_live());
            if let Some(index) = (from..leaf.node.count()).find(live) {
                levels[0] = Some(Level {
                    node: leaf.node,
                    index,
                });
                return self.set_position(levels);
            }
            let Some(next) = self.next_live_leaf(levels)? else {
                break;
            };
            levels = next;
            leaf = self.leaf(&levels)?;
            from = 0;
        }
        self.move_past_end(levels)
    }

    /// The path to the next leaf whose live count is not 0.
    fn next_live_leaf(&self, mut levels: Levels<'v>) -> Outcome<Option<Levels<'v>>> {
        let mut level = 1;
        while level <= usize::from(self.root.level) {
            let Some(position) = levels[level] else {
                unreachable!("a level is missing from the cursor path")
            };
            match next_live_child(&position)? {
                None => level += 1,
                Some(index) => {
                    let above = Level { index, ..position };
                    levels[level] = Some(above);
                    let node = self.open_child(&above, level - 1, Side::First)?;
                    if level == 1 {
                        levels[0] = Some(Level { node, index: 0 });
                        return Ok(Some(levels));
                    }
                    // Descend one level, to the position before its first child.
                    level -= 1;
                    levels[level] = Some(Level {
                        node,
                        index: usize::MAX,
                    });
                }
            }
        }
        Ok(None)
    }
}

/// The first child after `position` that has live records.
fn next_live_child(position: &Level<'_>) -> Outcome<Option<usize>> {
    for index in position.index.wrapping_add(1)..position.node.count() {
        if child(&position.node, index)?.amount > 0 {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

fn side_index(node: &Node<'_>, side: Side) -> usize {
    match side {
        Side::First => 0,
        Side::Last => node.count() - 1,
    }
}
