//! Backward iteration over the records that are marked as live. It skips subtrees that contain no such record.

use super::{Cursor, Level, Levels, Location, Side};
use crate::btree::descent::child;
use crate::btree::record::Entry;
use crate::pages::Outcome;

impl<'v> Cursor<'v> {
    /// Moves to the last live entry at or below `key`.
    ///
    /// # Errors
    /// As [`Cursor::seek`].
    pub fn seek_live_at_or_before(&mut self, key: &[u8]) -> Outcome<Option<Entry<'v>>> {
        let Some((levels, is_exact)) = self.descend(key, Side::Last)? else {
            return Ok(None);
        };
        let end = self.leaf(&levels)?.index + usize::from(is_exact);
        self.live_before(levels, end)
    }

    /// Moves to the previous live entry, or to the last if the cursor is not positioned yet.
    ///
    /// # Errors
    /// As for [`Cursor::seek`].
    pub fn previous_live(&mut self) -> Outcome<Option<Entry<'v>>> {
        if self.location == Location::BeforeStart || self.root.is_empty() {
            return Ok(None);
        }
        let (levels, end) = match &self.levels[0] {
            Some(leaf) if self.location == Location::OnPath => (self.levels, leaf.index),
            _ => {
                let levels = self.descend_side(self.levels, Side::Last)?;
                (levels, self.leaf(&levels)?.node.count())
            }
        };
        self.live_before(levels, end)
    }

    /// Moves to the last live entry before cell `end` of the leaf in `levels`.
    fn live_before(
        &mut self,
        mut levels: Levels<'v>,
        mut end: usize,
    ) -> Outcome<Option<Entry<'v>>> {
        loop {
            let leaf = self.leaf(&levels)?;
            let live = |index: &usize| leaf.node.slot(*index).is_some_and(|slot| slot.is_live());
            if let Some(index) = (0..end).rev().find(live) {
                levels[0] = Some(Level { index, ..leaf });
                return self.set_position(levels);
            }
            let Some(previous) = self.previous_live_leaf(levels)? else {
                break;
            };
            levels = previous;
            end = self.leaf(&levels)?.index;
        }
        self.move_before_start(levels)
    }

    /// The path to the previous leaf whose live count is not 0, positioned after its last cell.
    fn previous_live_leaf(&self, mut levels: Levels<'v>) -> Outcome<Option<Levels<'v>>> {
        let mut level = 1;
        while level <= usize::from(self.root.level) {
            let Some(position) = levels[level] else {
                unreachable!("a level is missing from the cursor path")
            };
            let Some(index) = previous_live_child(&position)? else {
                level += 1;
                continue;
            };
            let above = Level { index, ..position };
            let node = self.open_child(&above, level - 1, Side::Last)?;
            levels[level] = Some(above);
            let index = node.count();
            levels[level - 1] = Some(Level { node, index });
            if level == 1 {
                return Ok(Some(levels));
            }
            level -= 1;
        }
        Ok(None)
    }
}

/// The last child before `position` that has live records.
fn previous_live_child(position: &Level<'_>) -> Outcome<Option<usize>> {
    for index in (0..position.index).rev() {
        if child(&position.node, index)?.amount > 0 {
            return Ok(Some(index));
        }
    }
    Ok(None)
}
