//! Descending from a root to a leaf.

use super::root::TreeRoot;
use super::search::{child_index, malformed};
use crate::pages::node::{Node, head_of};
use crate::pages::{
    Corruption, Outcome, PageBytes, PageNumber, Pages, Reference, TreeId, Workspace, header,
    prefetch_lines, prefetch_slots,
};

/// The most levels that a tree can have.
pub(crate) const DEPTH_LIMIT: usize = header::LEVEL_LIMIT as usize + 1;

/// Opens the page that `reference` points to, and checks its tree and level.
#[inline]
pub(crate) fn open<'a>(
    pages: &Pages<'a>,
    reference: &Reference,
    tree: u8,
    level: u8,
) -> Outcome<Node<'a>> {
    let page = pages.page(reference)?;
    prefetch_slots(page);
    checked_node(page, reference.page, tree, level)
}

#[inline]
pub(super) fn checked_node<'a>(
    page: &'a PageBytes,
    number: PageNumber,
    tree: u8,
    level: u8,
) -> Outcome<Node<'a>> {
    matching_node(page, number, tree, level).ok_or_else(|| {
        Corruption::malformed(number, "the page does not match its reference").into()
    })
}

/// Returns `None` unless `page` has this number, belongs to this tree and level, and has cells.
#[inline]
pub(crate) fn matching_node<'a>(
    page: &'a PageBytes,
    number: PageNumber,
    tree: u8,
    level: u8,
) -> Option<Node<'a>> {
    let fits =
        header::number(page) == number && header::kind(page) == level && header::tree(page) == tree;
    Node::new(page).filter(|node| fits && node.count() > 0)
}

/// The reference in cell `index` of an inner page.
#[inline]
pub(crate) fn child(node: &Node<'_>, index: usize) -> Outcome<Reference> {
    match node.inner_cell(index) {
        Some(cell) => Ok(cell.child),
        None => Err(malformed(node, "a cell is malformed").into()),
    }
}

/// The leaf that covers `key`.
#[inline]
pub(crate) fn leaf<'a>(
    pages: &Pages<'a>,
    root: &TreeRoot,
    tree: u8,
    key: &[u8],
) -> Outcome<Option<Node<'a>>> {
    leaf_with(pages, root, tree, key, |_, _| {})
}

/// Like [`leaf`], and passes the level of each inner page and the index of the chosen cell to `visit`.
#[inline]
pub(crate) fn leaf_with<'a>(
    pages: &Pages<'a>,
    root: &TreeRoot,
    tree: u8,
    key: &[u8],
    mut visit: impl FnMut(u8, usize),
) -> Outcome<Option<Node<'a>>> {
    if root.is_empty() {
        return Ok(None);
    }
    let mut node = open(pages, &root.reference, tree, root.level)?;
    for level in (0..root.level).rev() {
        let index = child_index(&node, key, pages)?;
        visit(level + 1, index);
        let reference = child(&node, index)?;
        let page = pages.page(&reference)?;
        if level == 0 && tree == TreeId::Revisions as u8 {
            prefetch_lines(expected_cell(&node, index, key, page).unwrap_or_default());
        }
        prefetch_slots(page);
        node = checked_node(page, reference.page, tree, level)?;
    }
    Ok(Some(node))
}

/// Estimates where the cell of `key` is in `leaf`, which is child `index` of `parent`, without reading the leaf. Prefetching these
/// bytes overlaps the cache misses of the cell and of the slots.
///
/// Revisions are consecutive numbers, and their cells fill a leaf from its end. So the position follows from the separators on
/// both sides of the leaf, if the cells are about equal in size.
#[inline]
fn expected_cell<'a>(
    parent: &Node<'_>,
    index: usize,
    key: &[u8],
    leaf: &'a PageBytes,
) -> Option<&'a [u8]> {
    /// The typical size of a cell.
    const CELL_BYTES: usize = 400;
    /// The typical size of the header, slots and free space of a full leaf.
    const LEAF_OVERHEAD_BYTES: usize = 400;
    let (low, high) = (parent.slot(index)?.head(), parent.slot(index + 1)?.head());
    let position = head_of(key, parent.head_offset()).checked_sub(low)?;
    let before = (u64::from(position) * (leaf.len() - LEAF_OVERHEAD_BYTES) as u64)
        .checked_div(high.checked_sub(low)?.into())?;
    leaf.get((leaf.len() - CELL_BYTES).checked_sub(before as usize)?..)
}

/// The last leaf of the tree.
pub(crate) fn last_leaf<'a>(
    pages: &Pages<'a>,
    root: &TreeRoot,
    tree: u8,
) -> Outcome<Option<Node<'a>>> {
    if root.is_empty() {
        return Ok(None);
    }
    let mut node = open(pages, &root.reference, tree, root.level)?;
    for level in (0..root.level).rev() {
        node = open(pages, &child(&node, node.count() - 1)?, tree, level)?;
    }
    Ok(Some(node))
}

/// One page on a path.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Step {
    pub(crate) page: PageNumber,
    /// The index of the cell that the path follows. Unused in the leaf.
    pub(crate) index: usize,
}

/// A path from the root to a leaf, used for modifications. Element 0 is the leaf.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TreePath {
    pub(crate) steps: [Step; DEPTH_LIMIT],
    /// The level of the root.
    pub(crate) top: usize,
    /// Whether the path follows the last cell at every level.
    pub(crate) is_rightmost: bool,
}

/// Finds the path to `key` and stages its pages (makes verified copies of the clean ones), so that an operation can modify them.
pub(crate) fn find_path(
    workspace: &mut Workspace,
    root: &TreeRoot,
    tree: u8,
    key: &[u8],
) -> Outcome<TreePath> {
    let mut path = TreePath {
        top: usize::from(root.level),
        is_rightmost: true,
        ..TreePath::default()
    };
    let mut reference = root.reference;
    for level in (0..=root.level).rev() {
        workspace.stage(&reference)?;
        let node = open_staged(workspace, &reference, tree, level)?;
        prefetch_slots(node.page());
        let step = &mut path.steps[usize::from(level)];
        step.page = reference.page;
        if level > 0 {
            step.index = child_index(&node, key, &workspace.pages())?;
            path.is_rightmost &= step.index + 1 == node.count();
            reference = child(&node, step.index)?;
        }
    }
    Ok(path)
}

/// Like [`open`], for a page that is staged or is already held in a writer's buffer.
pub(crate) fn open_staged<'a>(
    workspace: &'a Workspace,
    reference: &Reference,
    tree: u8,
    level: u8,
) -> Outcome<Node<'a>> {
    let Some(page) = workspace.staged(reference.page) else {
        unreachable!("page {} must be a staged tree page", reference.page)
    };
    checked_node(page, reference.page, tree, level)
}

/// The leaf at the end of `path`, before any modification.
pub(crate) fn staged_leaf<'a>(
    workspace: &'a Workspace,
    path: &TreePath,
    tree: u8,
) -> Outcome<Node<'a>> {
    let reference = Reference {
        page: path.steps[0].page,
        ..Reference::default()
    };
    open_staged(workspace, &reference, tree, 0)
}
