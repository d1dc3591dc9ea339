//! Appends to the last leaf of a tree without a descent. Every change of a key appends to `revisions`.

use super::descent::TreePath;
use super::editor::{Editor, LastInsert};
use super::insert::NewRecord;
use super::insert_queue::{can_append, encode_short};
use crate::pages::Outcome;
use crate::pages::node_edit::NodeEdit;

/// The path to the last leaf of a tree. Any other change of that tree invalidates it.
#[derive(Debug, Default)]
pub(crate) struct EndPath(Box<TreePath>);

impl Editor<'_> {
    /// Like [`Editor::insert`], for a record that probably sorts after all others. `end` is the result of the previous call, unless
    /// the tree has changed since.
    #[inline]
    pub(crate) fn append(
        &mut self,
        record: &NewRecord<'_>,
        end: Option<EndPath>,
    ) -> Outcome<Option<EndPath>> {
        if let Some(EndPath(path)) = &end
            && self.append_in_place(record, path)?
        {
            return Ok(end);
        }
        let mut end = end.unwrap_or_default();
        let keeps_leaf = self.insert(record, &mut end.0)?;
        Ok((keeps_leaf && end.0.is_rightmost).then_some(end))
    }

    /// Returns false, having changed nothing, unless the record fits after the last one and the leaf needs no copy.
    #[inline]
    fn append_in_place(&mut self, record: &NewRecord<'_>, path: &TreePath) -> Outcome<bool> {
        let page = path.steps[0].page;
        if !self.workspace.is_writable(page) {
            return Ok(false);
        }
        // No page is needed, but a full store must refuse this insertion like any other.
        self.workspace
            .check_space_with_runs(path.top as u64 + 1, [0; 3], self.from_reserve)?;
        let mut leaf = NodeEdit::new(self.workspace.edit_tracked(page));
        let (node, cell) = (leaf.node(), &mut self.scratch.cell);
        let key = encode_short(&node, record, cell);
        let Some(key) = key.filter(|key| can_append(&node, key, cell.len())) else {
            return Ok(false);
        };
        let index = node.count();
        leaf.insert(index, key, cell, record.live);
        *self.last_insert = LastInsert { leaf: page, index };
        self.add_live(path, 0, record.live.into());
        Ok(true)
    }
}
