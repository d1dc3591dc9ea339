//! An interval tree (Cormen et al., "Introduction to Algorithms", section 14.3), balanced as a treap.

use super::{Group, WatchedKeys};
use std::cmp::Ordering;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;

type Tree = Option<Box<Node>>;

#[derive(Debug)]
struct Node {
    group: Rc<Group>,
    /// The heap priority, which is at least that of every descendant.
    priority: u64,
    /// The group in this subtree whose interval has the greatest end.
    furthest: Rc<Group>,
    left: Tree,
    right: Tree,
}

/// Groups that watch intervals, ordered by start and end.
#[derive(Debug, Default)]
pub(super) struct Intervals {
    root: Tree,
    /// Generates priorities that clients cannot predict.
    random: RandomState,
}

impl Intervals {
    /// The group that watches exactly these keys.
    pub(super) fn get(&self, watched: &WatchedKeys) -> Option<&Rc<Group>> {
        let mut node = self.root.as_ref()?;
        loop {
            node = match node.locate(watched) {
                Ordering::Less => node.left.as_ref()?,
                Ordering::Equal => return Some(&node.group),
                Ordering::Greater => node.right.as_ref()?,
            };
        }
    }

    /// Adds a group whose interval is not in the tree.
    pub(super) fn insert(&mut self, group: Rc<Group>) {
        let watched = &group.watched;
        let (before, after) = split(self.root.take(), watched);
        let node = Node {
            priority: self.random.hash_one((watched.start(), watched.end())),
            furthest: Rc::clone(&group),
            group,
            left: None,
            right: None,
        };
        self.root = join(join(before, Some(Box::new(node))), after);
    }

    pub(super) fn remove(&mut self, watched: &WatchedKeys) {
        let (before, after) = split(self.root.take(), watched);
        self.root = join(before, after);
    }

    /// Calls `found` with each group whose interval contains `key`.
    pub(super) fn find(&self, key: &[u8], found: &mut impl FnMut(&Group)) {
        find(&self.root, key, found);
    }
}

impl Node {
    /// Where `watched` belongs relative to this node.
    fn locate(&self, watched: &WatchedKeys) -> Ordering {
        let own = &self.group.watched;
        (watched.start(), watched.end()).cmp(&(own.start(), own.end()))
    }

    /// Recomputes `furthest` after the children have changed.
    fn updated(mut self: Box<Self>) -> Tree {
        let mut furthest = &self.group;
        for child in [&self.left, &self.right].into_iter().flatten() {
            let is_further = |end| child.furthest.watched.end().is_none_or(|other| other > end);
            if furthest.watched.end().is_some_and(is_further) {
                furthest = &child.furthest;
            }
        }
        self.furthest = Rc::clone(furthest);
        Some(self)
    }
}

/// Splits a tree into the nodes before and after `watched`. A node that equals `watched` is dropped.
fn split(tree: Tree, watched: &WatchedKeys) -> (Tree, Tree) {
    let Some(mut node) = tree else {
        return (None, None);
    };
    match node.locate(watched) {
        Ordering::Less => {
            let (before, after) = split(node.left.take(), watched);
            node.left = after;
            (before, node.updated())
        }
        Ordering::Equal => (node.left.take(), node.right.take()),
        Ordering::Greater => {
            let (before, after) = split(node.right.take(), watched);
            node.right = before;
            (node.updated(), after)
        }
    }
}

/// Joins two trees. All nodes of `before` must precede those of `after`.
fn join(before: Tree, after: Tree) -> Tree {
    match (before, after) {
        (None, only) | (only, None) => only,
        (Some(mut before), Some(after)) if before.priority >= after.priority => {
            before.right = join(before.right.take(), Some(after));
            before.updated()
        }
        (before, Some(mut after)) => {
            after.left = join(before, after.left.take());
            after.updated()
        }
    }
}

fn find(tree: &Tree, key: &[u8], found: &mut impl FnMut(&Group)) {
    let reaches_key = |node: &&Node| node.furthest.watched.end().is_none_or(|end| key < end);
    let Some(node) = tree.as_deref().filter(reaches_key) else {
        return;
    };
    find(&node.left, key, found);
    if node.group.watched.start() <= key {
        if node.group.watched.contains(key) {
            found(&node.group);
        }
        find(&node.right, key, found);
    }
}
