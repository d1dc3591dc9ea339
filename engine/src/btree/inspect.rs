//! A tree page by page, in the order of its keys, for people who look into a store: what is damaged is named and passed over.

use super::descent::open;
use super::record::Entry;
use super::search::malformed;
use super::store::Store;
use super::view::sealed::Rooted;
use crate::pages::node::Node;
use crate::pages::{
    Damage, Outcome, PageNumber, PageSpace, Reference, Stop, TreeId, header, validate_tree_page,
};

/// A page that was looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InspectedPage {
    /// Its number.
    pub page: PageNumber,
    /// 0 for a leaf.
    pub level: u8,
    /// Its records, or the pages below it.
    pub cells: usize,
    /// Live records in it and below it, as the page above says.
    pub live: u64,
    /// The checkpoint that wrote it; 0 if none has yet.
    pub generation: u64,
    /// What is wrong with it. Nothing below it can be found then.
    pub damage: Option<Damage>,
}

/// A walk over the pages of a tree. It remembers those that are still to come, some hundred for each level.
#[derive(Debug)]
pub struct TreeInspector {
    tree: TreeId,
    /// With their levels, the next one last.
    waiting: Vec<(Reference, u8)>,
}

impl TreeInspector {
    /// Begins with the root.
    #[must_use]
    pub fn new(store: &Store, tree: TreeId) -> Self {
        let root = store.tree_root(tree);
        let waiting = if root.is_empty() {
            Vec::new()
        } else {
            vec![(root.reference, root.level)]
        };
        TreeInspector { tree, waiting }
    }

    /// Looks at the next page, and hands out the records if it is a leaf. `None` behind the last page. May wait for the disk.
    pub fn next(
        &mut self,
        store: &mut Store,
        record: &mut dyn FnMut(&Entry<'_>, &PageSpace),
    ) -> Option<InspectedPage> {
        // Pages that were looked at may go.
        store.unpin();
        let (reference, level) = self.waiting.pop()?;
        let mut seen = InspectedPage {
            page: reference.page,
            level,
            cells: 0,
            live: reference.amount,
            generation: reference.generation.0,
            damage: None,
        };
        seen.damage = self.look(store, &reference, &mut seen, record).err();
        Some(seen)
    }

    fn look(
        &mut self,
        store: &Store,
        reference: &Reference,
        seen: &mut InspectedPage,
        record: &mut dyn FnMut(&Entry<'_>, &PageSpace),
    ) -> Result<(), Damage> {
        let (pages, space, tree) = (store.pages(), &**store.space(), self.tree as u8);
        let node: Node<'_> = blocking_read(space, || open(&pages, reference, tree, seen.level))?;
        seen.cells = node.count();
        seen.generation = header::generation(node.page()).0;
        validate_tree_page(node.page()).map_err(|what| malformed(&node, what))?;
        let broken = || malformed(&node, "a broken cell");
        if seen.level == 0 {
            for index in 0..node.count() {
                let found = Entry::of(&pages, &node, index).ok_or_else(broken)?;
                record(&found, space);
            }
            return Ok(());
        }
        for index in (0..node.count()).rev() {
            let child = node.inner_cell(index).ok_or_else(broken)?.child;
            self.waiting.push((child, seen.level - 1));
        }
        Ok(())
    }
}

/// Repeats a look until all that it needs is in memory. It may wait for the disk.
///
/// # Errors
/// What is damaged.
pub fn blocking_read<T>(space: &PageSpace, look: impl Fn() -> Outcome<T>) -> Result<T, Damage> {
    match space.with_pages(look) {
        Ok(found) => Ok(found),
        Err(Stop::Damage(damage)) => Err(*damage),
        Err(stop) => unreachable!("looking at a page cannot answer {stop}"),
    }
}
