//! Reads the whole contents of a store, and returns corruption as an error.

use super::{Value, value_of};
use reeve_engine::btree::{Store, TreeId, View};
use reeve_engine::pages::{Corruption, Outcome, PageAccessError, PageSpace};
use std::collections::BTreeMap;

/// The records of all trees.
pub type Contents = BTreeMap<(u8, Vec<u8>), Value>;

/// Retries a read with the same view until the pages that it needs are loaded or one of them turns out to be corrupt.
pub fn try_blocking_read<T>(
    space: &PageSpace,
    mut read: impl FnMut() -> Outcome<T>,
) -> Result<T, Corruption> {
    loop {
        match read() {
            Ok(found) => return Ok(found),
            Err(PageAccessError::NeedPages(faults)) => {
                super::rig::assert_generations_known(&faults);
                space.load_pages(&faults[..1])?;
            }
            Err(PageAccessError::Damage(corruption)) => return Err(*corruption),
            Err(error) => panic!("{error}"),
        }
    }
}

/// Scans a tree and passes each record to `each`.
fn walk_tree(
    view: &impl View,
    space: &PageSpace,
    tree: TreeId,
    mut each: impl FnMut(&[u8], Value),
) -> Result<(), Corruption> {
    let mut cursor = view.cursor(tree);
    let mut entry = try_blocking_read(space, || cursor.first())?;
    while let Some(current) = entry {
        let key = try_blocking_read(space, || current.key())?;
        let value = try_blocking_read(space, || value_of(&current.record()))?;
        each(&key, value);
        entry = try_blocking_read(space, || cursor.next())?;
    }
    Ok(())
}

/// Scans the `keys` tree.
pub fn walk_keys(
    view: &impl View,
    space: &PageSpace,
    each: impl FnMut(&[u8], Value),
) -> Result<(), Corruption> {
    walk_tree(view, space, TreeId::Keys, each)
}

/// Scans all trees.
fn walk(
    view: &impl View,
    space: &PageSpace,
    mut each: impl FnMut(u8, &[u8], Value),
) -> Result<(), Corruption> {
    for tree in TreeId::ALL {
        walk_tree(view, space, tree, |key, value| each(tree as u8, key, value))?;
    }
    Ok(())
}

/// The contents of a store, which must not be corrupt.
pub fn contents_of(view: &impl View, space: &PageSpace) -> Contents {
    let mut contents = Contents::new();
    walk(view, space, |tree, key, value| {
        contents.insert((tree, key.to_vec()), value);
    })
    .unwrap();
    contents
}

/// Scans all trees and checks that all records before the first corrupt page match `expected`.
pub fn read_all(
    view: &impl View,
    space: &PageSpace,
    expected: &Contents,
) -> Result<(), Corruption> {
    let mut next = expected.iter();
    walk(view, space, |tree, key, value| {
        let ((expected_tree, expected_key), expected) =
            next.next().expect("unexpected extra record");
        assert_eq!((tree, key), (*expected_tree, &expected_key[..]));
        assert_eq!(value, *expected);
    })?;
    assert_eq!(next.next(), None, "a record is missing");
    Ok(())
}

/// Looks up each key. Every lookup must return the expected record or report a corrupt page.
pub fn get_each(store: &Store, space: &PageSpace, expected: &Contents) {
    for ((tree, key), expected) in expected {
        let tree = TreeId::from_number(*tree).unwrap();
        let found = try_blocking_read(space, || match store.get(tree, key)? {
            Some(record) => value_of(&record).map(Some),
            None => Ok(None),
        });
        if let Ok(found) = found {
            assert_eq!(found.as_ref(), Some(expected), "{key:?}");
        }
    }
}
