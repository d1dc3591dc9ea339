//! Dumps the pages or records of the trees in the page file.

use super::line::{Line, Lines};
use crate::member_files::{disk, lock, sizes, source};
use crate::options::MemberDirectory;
use reeve_datadir::failure::Failure;
use reeve_datadir::layout::Layout;
use reeve_datadir::names::MEMBER_LOCK;
use reeve_engine::btree::{Entry, InspectedPage, Store, TreeId, TreeInspector, blocking_read};
use reeve_engine::mvcc::describe_row;
use reeve_engine::pages::{Corruption, PageSpace};

/// What to print for a tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Detail {
    Pages,
    Records,
}

/// Dumps the pages of all trees.
pub(super) fn pages(files: &MemberDirectory, lines: &mut Lines) -> Result<(), Failure> {
    with_store(files, lines, |store, lines| {
        for tree in TreeId::ALL {
            walk(store, tree, lines, Detail::Pages);
        }
    })
}

/// Dumps the records of one tree.
pub(super) fn records(
    files: &MemberDirectory,
    tree: TreeId,
    lines: &mut Lines,
) -> Result<(), Failure> {
    with_store(files, lines, |store, lines| {
        walk(store, tree, lines, Detail::Records);
    })
}

/// Opens the store at its latest checkpoint, without replaying the WAL.
fn with_store(
    files: &MemberDirectory,
    lines: &mut Lines,
    inspect: impl FnOnce(&mut Store, &mut Lines),
) -> Result<(), Failure> {
    let layout = Layout::new(&files.data_dir, files.wal_dir.as_deref());
    let path = layout.inspect().existing_pages()?;
    let in_use = "a running server is using this directory: stop it first";
    let _lock = lock(layout.member(), MEMBER_LOCK, in_use)?;
    let mut disk = disk()?;
    let opened = Store::open(&mut disk, &path, source(&path)?, &sizes(&path), |_| true);
    let mut opened = opened.map_err(|error| Failure::at(&path, error))?;
    let checkpoint = opened.checkpoint;
    let line = Line::new("checkpoint")
        .number("generation", checkpoint.generation.0)
        .number("applied_index", checkpoint.applied_index)
        .number("applied_term", checkpoint.applied_term);
    lines.write(&line);
    if let Some(error) = &opened.passed_over {
        lines.write(&Line::new("damage").text("what", format!("the other meta page: {error}")));
    }
    inspect(&mut opened.store, lines);
    Ok(())
}

/// Walks a tree. Corrupt pages are reported, and their subtrees skipped.
fn walk(store: &mut Store, tree: TreeId, lines: &mut Lines, detail: Detail) {
    let mut inspector = TreeInspector::new(store, tree);
    while !lines.is_closed {
        let inspected_page = inspector.next(store, &mut |entry, space| {
            if detail == Detail::Pages {
                return;
            }
            match record(tree, entry, space) {
                Ok(line) => lines.write(&line),
                Err(corruption) => lines.write(&corruption_line(&corruption)),
            }
        });
        let Some(inspected_page) = inspected_page else {
            return;
        };
        if detail == Detail::Pages {
            lines.write(&page(tree, &inspected_page));
        }
        if let Some(corruption) = &inspected_page.damage {
            lines.write(&corruption_line(corruption));
        }
    }
}

fn page(tree: TreeId, page: &InspectedPage) -> Line {
    Line::new("page")
        .text("tree", format!("{tree:?}").to_lowercase())
        .number("page", page.page.0)
        .number("level", page.level)
        .number("cells", page.cells)
        .number("live", page.live)
        .number("generation", page.generation)
}

fn corruption_line(corruption: &Corruption) -> Line {
    Line::new("damage").text("what", corruption)
}

fn record(tree: TreeId, entry: &Entry<'_>, space: &PageSpace) -> Result<Line, Corruption> {
    let key = &*blocking_read(space, || entry.key())?;
    let (inline, blob) = (
        entry.record().inline(),
        entry.record().blob_length().unwrap_or(0),
    );
    let line = Line::new("record");
    Ok(match describe_row(tree, key, inline, blob) {
        Some(fields) => line.extend(fields),
        None => line.bytes("row", key).text("damage", "unknown row format"),
    })
}
