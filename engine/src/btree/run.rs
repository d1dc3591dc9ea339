//! Runs of contiguous overflow pages, each of which holds one long key or large blob.

use crate::pages::cell::RunShape;
use crate::pages::header::{self, HEADER_BYTES};
use crate::pages::{Corruption, Outcome, PAGE_BYTES, Pages, Reference, Workspace};

/// The maximum length of a run's hint. The hint is the start of the key of the record that owns the run.
const HINT_LIMIT: usize = 255;

/// The maximum length of a run's contents.
pub(crate) const RUN_LIMIT: usize = 256 << 20;

/// The record that owns a run. It is stored in the run, so that the owner can be found by a tree search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunOwner<'a> {
    pub(crate) tree: u8,
    pub(crate) level: u8,
    /// The key of the record; empty if the run holds that key itself.
    pub(crate) key: &'a [u8],
}

impl RunOwner<'_> {
    fn hint(&self) -> &[u8] {
        &self.key[..self.key.len().min(HINT_LIMIT)]
    }
}

const fn contents_start(hint: usize) -> usize {
    HEADER_BYTES + hint.next_multiple_of(8)
}

/// The size of a run with `length` bytes of contents.
pub(crate) fn shape(owner: &RunOwner<'_>, length: usize) -> RunShape {
    assert!(
        length <= RUN_LIMIT,
        "a run must not exceed {RUN_LIMIT} bytes"
    );
    let bytes = contents_start(owner.hint().len()) + length;
    RunShape {
        length: length as u32,
        pages: bytes.div_ceil(PAGE_BYTES) as u16,
    }
}

/// The number of pages in a run of `length` bytes whose owner's key is `key` bytes long.
pub(crate) fn blob_pages(key: usize, length: usize) -> u32 {
    let bytes = contents_start(key.min(HINT_LIMIT)) + length;
    bytes.div_ceil(PAGE_BYTES) as u32
}

/// How many of `length` bytes go into a run that fills its pages exactly, if the owner's key is `key` bytes long. Returns 0 if
/// `length` bytes do not fill one page.
pub(crate) fn whole_page_bytes(key: usize, length: usize) -> usize {
    let start = contents_start(key.min(HINT_LIMIT));
    ((start + length) / PAGE_BYTES * PAGE_BYTES).saturating_sub(start)
}

/// Stores `contents` in a new run.
pub(crate) fn create(
    workspace: &mut Workspace,
    kind: u8,
    owner: &RunOwner<'_>,
    contents: &[u8],
) -> Reference {
    let (shape, hint) = (shape(owner, contents.len()), owner.hint());
    let head = &mut [0; contents_start(HINT_LIMIT)][..contents_start(hint.len())];
    header::set_kind(head, kind);
    header::set_tree(head, owner.tree);
    header::set_cells(head, shape.pages);
    header::set_run_length(head, shape.length);
    header::set_run_owner_level(head, owner.level);
    header::set_run_hint(head, hint.len() as u8);
    header::set_run_hint_whole(head, u8::from(hint.len() == owner.key.len()));
    head[HEADER_BYTES..HEADER_BYTES + hint.len()].copy_from_slice(hint);
    Reference {
        page: workspace.create_run(shape.pages, &[head, contents]),
        amount: shape.amount(),
        ..Reference::default()
    }
}

/// The contents of the run that `reference` points to.
pub(crate) fn read<'a>(pages: &Pages<'a>, reference: &Reference, kind: u8) -> Outcome<&'a [u8]> {
    let shape = RunShape::of(reference);
    let malformed = |what| Corruption::malformed(reference.page, what);
    if shape.pages == 0 {
        return Err(malformed("a reference to a run of no pages").into());
    }
    let bytes = pages.run(reference, shape.pages)?;
    let Some(page) = bytes.first_chunk::<PAGE_BYTES>() else {
        return Err(malformed("a run without pages").into());
    };
    let fits = header::number(page) == reference.page
        && header::kind(page) == kind
        && header::cells(page) == shape.pages
        && header::run_length(page) == shape.length;
    if !fits {
        return Err(malformed("the run does not match its reference").into());
    }
    let start = contents_start(usize::from(header::run_hint(page)));
    let contents = bytes.get(start..start + shape.length as usize);
    contents.ok_or_else(|| malformed("a run's contents exceed its pages").into())
}
