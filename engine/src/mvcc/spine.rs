//! The skip chain that leads from a key's newest version to any older one in O(log n) hops.
//!
//! Each version points to its predecessor, and may also have a jump pointer to an older version. The jump targets follow the
//! skew-binary number system. A key's versions form a list of complete trees of size 2^rank - 1, newest first. If the two newest
//! trees have the same rank, a new version becomes their common root; otherwise it forms a tree by itself. A version's jump pointer
//! skips the whole tree of which the version is the root. See E. W. Myers, "An applicative random-access stack", Information
//! Processing Letters 17, 1983; the formulation as a list of trees is Okasaki's.
//!
//! The roots of these trees form the *spine*, which is stored in the key's row and takes a few bytes for each of at most log2(n)
//! trees. A put therefore never reads an older version, whose page may not be in memory.

use super::revision::Revision;
use crate::rows::{RowReader, put_varint};

/// A higher rank would imply more versions than there can be revisions.
const MAX_RANK: u8 = 63;

/// Set in the rank byte if a sub revision follows.
const HAS_SUB: u8 = 0x80;

/// One complete tree of versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VersionTree {
    /// The tree holds 2^rank - 1 versions.
    pub(crate) rank: u8,
    /// The newest version in the tree.
    pub(crate) root: Revision,
}

/// An iterator over the older trees in a key's row. The newest tree is stored separately, since its root is the key's current
/// revision.
///
/// Each tree is encoded as follows, newest first: the rank (1 byte, with [`HAS_SUB`] if the sub revision is not 0), the difference
/// between the previous root's main revision and its own (varint), and the sub revision (varint) if flagged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OlderTrees<'a> {
    reader: RowReader<'a>,
    main: i64,
    malformed: bool,
}

impl<'a> OlderTrees<'a> {
    /// `newest` is the main revision of the newest tree's root.
    pub(crate) fn new(bytes: &'a [u8], newest: i64) -> Self {
        Self {
            reader: RowReader::new(bytes),
            main: newest,
            malformed: false,
        }
    }

    /// Whether the iterator has hit malformed data.
    pub(crate) fn is_malformed(&self) -> bool {
        self.malformed
    }

    fn read(&mut self) -> Option<VersionTree> {
        let byte = self.reader.byte()?;
        let rank = byte & !HAS_SUB;
        let main = self.main.checked_sub(self.reader.number()?)?;
        let sub = match byte & HAS_SUB {
            0 => 0,
            _ => self.reader.number()?,
        };
        if rank == 0 || rank > MAX_RANK || main < 0 {
            return None;
        }
        self.main = main;
        Some(VersionTree {
            rank,
            root: Revision::new(main, sub),
        })
    }
}

impl Iterator for OlderTrees<'_> {
    type Item = VersionTree;

    fn next(&mut self) -> Option<VersionTree> {
        if self.malformed || self.reader.is_empty() {
            return None;
        }
        let tree = self.read();
        self.malformed = tree.is_none();
        tree
    }
}

/// The result of pushing a new version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PushResult {
    /// The rank of the tree whose root is the new version.
    pub(crate) rank: u8,
    /// The target of the new version's jump pointer. `None` if it would be past the oldest version, or would equal the predecessor
    /// pointer.
    pub(crate) jump: Option<Revision>,
}

/// Pushes version `new` in front of the trees `current` and `older`, and appends the resulting older trees to `spine`. Trees whose
/// root is before `compacted` are dropped, because no read can reach them.
pub(crate) fn push(
    new: Revision,
    current: VersionTree,
    older: &mut OlderTrees<'_>,
    compacted: i64,
    spine: &mut Vec<u8>,
) -> PushResult {
    let mut writer = SpineWriter {
        main: new.main,
        compacted,
        spine,
    };
    let second = older.next();
    if let Some(second) = second
        && second.rank == current.rank
    {
        let third = older.next();
        let rest = third.into_iter().chain(older);
        rest.for_each(|tree| writer.write(tree));
        return PushResult {
            rank: current.rank + 1,
            jump: third
                .map(|tree| tree.root)
                .filter(|root| root.main >= compacted),
        };
    }
    let trees = [Some(current), second].into_iter().flatten().chain(older);
    trees.for_each(|tree| writer.write(tree));
    PushResult {
        rank: 1,
        jump: None,
    }
}

struct SpineWriter<'a> {
    main: i64,
    compacted: i64,
    spine: &'a mut Vec<u8>,
}

impl SpineWriter<'_> {
    fn write(&mut self, tree: VersionTree) {
        let VersionTree { rank, root } = tree;
        if root.main < self.compacted {
            return;
        }
        assert!(
            root.main <= self.main,
            "version trees must be in descending order"
        );
        let sub_flag = if root.sub == 0 { 0 } else { HAS_SUB };
        self.spine.push(rank | sub_flag);
        put_varint(self.spine, self.main.abs_diff(root.main));
        if root.sub != 0 {
            put_varint(self.spine, root.sub.unsigned_abs());
        }
        self.main = root.main;
    }
}
