//! The two meta pages. Checkpoints write them alternately, and each holds one checkpoint's roots.
//!
//! ```text
//!     0  header: number 0 or 1, kind META, the checkpoint's generation, the stamp of its root
//!    32  8 bytes  "reevepgs"
//!    40  u32  format version
//!    44  u32  page size
//!    48  u64  features that a reader must understand: bit 0, the tree `dead` or `facts` is not empty; bit 1, leaves may
//!               have a common key prefix; bit 2, values may be packed; bit 3, the dense layout may be used
//!    56  u32  cipher; 0: none
//!    60  u32  zero
//!    64  2 u64  identity: cluster ID and member ID
//!    80  u64  applied index
//!    88  u64  applied term
//!    96  u64  minimum file length in pages
//!   104  u32  number of directories
//!   108  zeros
//!   128  16 tree roots of 32 bytes: reference (24), level u8, zeros
//!   640  zeros
//!  1024  locations of the directories, 16 bytes each
//!        zeros
//!    -8  u64  XXH3-64 of all preceding bytes
//! ```
//!
//! A location: checksum u64, generation u48, copy u8 (0 to 2), present u8 (0 or 1).

use super::cell::{REFERENCE_BYTES, decode_reference, encode_reference};
use super::identity::{Generation, PAGE_BYTES, PageBytes, PageNumber, Reference};
use super::zone::{COPIES, LOCATION_BYTES};
use super::{TreeId, header};
use crate::checksum::xxh3_64;
use thiserror::Error;

const MAGIC: [u8; 8] = *b"reevepgs";
/// The version of the file format.
pub const FORMAT_VERSION: u32 = 1;
/// Number of trees that the first release knows. That release would drop the roots of the others.
const FIRST_RELEASE_TREES: usize = TreeId::Dead as usize;
/// Feature bit: the tree `dead` or `facts` is in use. The two trees share a bit because every release that accepts the bit knows
/// both.
const LATER_TREES: u64 = 1;
/// Feature bit: leaves may have a key prefix, which the first release would report as corruption.
const KEY_PREFIXES: u64 = 2;
/// Feature bit: values may be compressed and split into pieces.
const PACKED_VALUES: u64 = 4;
/// Feature bit: key prefixes may exceed 64 bytes, leaves may hold keys above 1 KiB, and changes of such keys may be split into pieces.
const DENSE_LAYOUT: u64 = 8;
const KNOWN_FEATURES: u64 = LATER_TREES | KEY_PREFIXES | PACKED_VALUES | DENSE_LAYOUT;
const _: () = assert!(TreeId::COUNT == 9, "a new tree needs a new feature bit");
/// Maximum tree roots in a meta page.
pub(crate) const ROOT_LIMIT: usize = 16;
/// Maximum directories in a meta page.
const DIRECTORY_LIMIT: usize = 256;

/// Stamps and generations are stored in 48 bits. Only a corrupt file comes close to that.
const NUMBER_LIMIT: u64 = 1 << 47;

const AT_MAGIC: usize = 32;
const AT_VERSION: usize = 40;
const AT_PAGE_BYTES: usize = 44;
const AT_FEATURES: usize = 48;
const AT_CIPHER: usize = 56;
const AT_IDENTITY: usize = 64;
const AT_APPLIED: usize = 80;
const AT_PAGES: usize = 96;
const AT_DIRECTORIES: usize = 104;
const AT_ROOTS: usize = 128;
const ROOT_BYTES: usize = 32;
const AT_LOCATIONS: usize = 1024;
const AT_CHECKSUM: usize = PAGE_BYTES - 8;

const _: () = assert!(AT_ROOTS + ROOT_LIMIT * ROOT_BYTES <= AT_LOCATIONS);
const _: () = assert!(AT_LOCATIONS + DIRECTORY_LIMIT * LOCATION_BYTES <= AT_CHECKSUM);

/// Which of the three copies of a map or directory page is current, with its checksum.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct MapLocation {
    pub(crate) copy: u8,
    pub(crate) checksum: u64,
    pub(crate) generation: Generation,
}

/// Encodes an optional location.
pub(crate) fn encode_location(location: Option<&MapLocation>) -> [u8; LOCATION_BYTES] {
    let mut bytes = [0; LOCATION_BYTES];
    if let Some(location) = location {
        bytes[..8].copy_from_slice(&location.checksum.to_le_bytes());
        bytes[8..14].copy_from_slice(&location.generation.0.to_le_bytes()[..6]);
        bytes[14] = location.copy;
        bytes[15] = 1;
    }
    bytes
}

/// Decodes an optional location. The outer `None` means that the encoding is invalid.
pub(crate) fn decode_location(bytes: &[u8; LOCATION_BYTES]) -> Option<Option<MapLocation>> {
    let (mut checksum, mut generation) = ([0; 8], [0; 8]);
    checksum.copy_from_slice(&bytes[..8]);
    generation[..6].copy_from_slice(&bytes[8..14]);
    match (bytes[15], bytes[14]) {
        (0, 0) => Some(None),
        (1, copy) if copy < COPIES => Some(Some(MapLocation {
            copy,
            checksum: u64::from_le_bytes(checksum),
            generation: Generation(u64::from_le_bytes(generation)),
        })),
        _ => None,
    }
}

/// Identifies a checkpoint and its position in the Raft log.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CheckpointSummary {
    /// The checkpoint's number.
    pub generation: Generation,
    /// The index of the last Raft entry that it includes.
    pub applied_index: u64,
    /// The term of that entry.
    pub applied_term: u64,
    /// Cluster ID and member ID.
    pub identity: [u64; 2],
}

/// A decoded meta page.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Meta {
    pub(crate) summary: CheckpointSummary,
    /// The sequence number (stamp) of the published state that the checkpoint holds.
    pub(crate) stamp: u64,
    /// Minimum file length in pages.
    pub(crate) pages: u64,
    /// Root and level of each tree.
    pub(crate) roots: [(Reference, u8); ROOT_LIMIT],
    /// Leaves may have key prefixes.
    pub(crate) has_key_prefixes: bool,
    /// Values may be packed (see [`crate::value`]).
    pub(crate) has_packed_values: bool,
    /// See [`DENSE_LAYOUT`].
    pub(crate) has_dense_layout: bool,
    pub(crate) directories: Vec<Option<MapLocation>>,
}

/// Why a meta page is unusable.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum MetaError {
    /// The checksum does not match, because of a torn write or bit rot.
    #[error("checksum mismatch")]
    Checksum,
    /// The disk cannot read the page.
    #[error("{0}")]
    Unreadable(String),
    /// The file is not a page file, or this is a different page.
    #[error("not a meta page")]
    NotMeta,
    /// The page was written by a newer release.
    #[error("unsupported format: version {version}, features {features:#x}, cipher {cipher}")]
    Unknown {
        /// The format version.
        version: u32,
        /// The required feature bits.
        features: u64,
        /// The cipher ID.
        cipher: u32,
    },
    /// The file uses a different page size.
    #[error("unsupported page size of {0} bytes")]
    PageBytes(u32),
    /// The contents are inconsistent.
    #[error("inconsistent meta page: {0}")]
    Malformed(&'static str),
}

fn u64_at(page: &PageBytes, at: usize) -> u64 {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&page[at..at + 8]);
    u64::from_le_bytes(bytes)
}

fn u32_at(page: &PageBytes, at: usize) -> u32 {
    let mut bytes = [0; 4];
    bytes.copy_from_slice(&page[at..at + 4]);
    u32::from_le_bytes(bytes)
}

impl Meta {
    /// Encodes meta page `slot` (0 or 1) into the zeroed `page`.
    pub(crate) fn encode(&self, slot: u32, page: &mut PageBytes) {
        assert!(
            slot < 2 && self.directories.len() <= DIRECTORY_LIMIT,
            "the meta slot or the directory count is out of range"
        );
        header::set_number_raw(page, slot);
        header::set_kind(page, header::KIND_META);
        header::set_generation_raw(page, self.summary.generation.0);
        header::set_born(page, self.stamp);
        let mut put = |at: usize, bytes: &[u8]| page[at..at + bytes.len()].copy_from_slice(bytes);
        put(AT_MAGIC, &MAGIC);
        put(AT_VERSION, &FORMAT_VERSION.to_le_bytes());
        put(AT_PAGE_BYTES, &(PAGE_BYTES as u32).to_le_bytes());
        let has_later_trees = is_any_used(&self.roots[FIRST_RELEASE_TREES..]);
        let feature = |is_used, bit| if is_used { bit } else { 0 };
        let features = feature(has_later_trees, LATER_TREES)
            | feature(self.has_key_prefixes, KEY_PREFIXES)
            | feature(self.has_packed_values, PACKED_VALUES)
            | feature(self.has_dense_layout, DENSE_LAYOUT);
        put(AT_FEATURES, &features.to_le_bytes());
        put(AT_IDENTITY, &self.summary.identity[0].to_le_bytes());
        put(AT_IDENTITY + 8, &self.summary.identity[1].to_le_bytes());
        put(AT_APPLIED, &self.summary.applied_index.to_le_bytes());
        put(AT_APPLIED + 8, &self.summary.applied_term.to_le_bytes());
        put(AT_PAGES, &self.pages.to_le_bytes());
        put(
            AT_DIRECTORIES,
            &(self.directories.len() as u32).to_le_bytes(),
        );
        for (index, (reference, level)) in self.roots.iter().enumerate() {
            let at = AT_ROOTS + index * ROOT_BYTES;
            put(at, &encode_reference(reference));
            put(at + REFERENCE_BYTES, &[*level]);
        }
        for (index, location) in self.directories.iter().enumerate() {
            put(
                AT_LOCATIONS + index * LOCATION_BYTES,
                &encode_location(location.as_ref()),
            );
        }
        let checksum = xxh3_64(&page[..AT_CHECKSUM]);
        page[AT_CHECKSUM..].copy_from_slice(&checksum.to_le_bytes());
    }

    /// Decodes meta page `slot`.
    pub(crate) fn decode(slot: u32, page: &PageBytes) -> Result<Meta, MetaError> {
        if page[AT_MAGIC..AT_MAGIC + 8] != MAGIC {
            return Err(MetaError::NotMeta);
        }
        if xxh3_64(&page[..AT_CHECKSUM]) != u64_at(page, AT_CHECKSUM) {
            return Err(MetaError::Checksum);
        }
        if header::kind(page) != header::KIND_META || header::number_raw(page) != slot {
            return Err(MetaError::NotMeta);
        }
        let (version, features) = (u32_at(page, AT_VERSION), u64_at(page, AT_FEATURES));
        let cipher = u32_at(page, AT_CIPHER);
        if version != FORMAT_VERSION || features & !KNOWN_FEATURES != 0 || cipher != 0 {
            return Err(MetaError::Unknown {
                version,
                features,
                cipher,
            });
        }
        if u32_at(page, AT_PAGE_BYTES) != PAGE_BYTES as u32 {
            return Err(MetaError::PageBytes(u32_at(page, AT_PAGE_BYTES)));
        }
        let summary = CheckpointSummary {
            generation: header::generation(page),
            applied_index: u64_at(page, AT_APPLIED),
            applied_term: u64_at(page, AT_APPLIED + 8),
            identity: [u64_at(page, AT_IDENTITY), u64_at(page, AT_IDENTITY + 8)],
        };
        let numbers = [header::created_stamp(page), header::generation_raw(page)];
        if numbers.iter().any(|number| *number >= NUMBER_LIMIT) {
            return Err(MetaError::Malformed("stamp or generation out of range"));
        }
        Ok(Meta {
            summary,
            stamp: header::created_stamp(page),
            pages: u64_at(page, AT_PAGES),
            roots: decode_roots(page)?,
            has_key_prefixes: features & KEY_PREFIXES != 0,
            has_packed_values: features & PACKED_VALUES != 0,
            has_dense_layout: features & DENSE_LAYOUT != 0,
            directories: decode_directories(page)?,
        })
    }
}

fn decode_roots(page: &PageBytes) -> Result<[(Reference, u8); ROOT_LIMIT], MetaError> {
    let mut roots = [(Reference::default(), 0); ROOT_LIMIT];
    for (index, root) in roots.iter_mut().enumerate() {
        let at = AT_ROOTS + index * ROOT_BYTES;
        let mut bytes = [0; REFERENCE_BYTES];
        bytes.copy_from_slice(&page[at..at + REFERENCE_BYTES]);
        *root = (decode_reference(&bytes), page[at + REFERENCE_BYTES]);
        if root.1 > header::LEVEL_LIMIT {
            return Err(MetaError::Malformed("invalid root level"));
        }
        if root.0.page != PageNumber::NONE && !root.0.is_filled() {
            return Err(MetaError::Malformed("root without a checksum"));
        }
    }
    if is_any_used(&roots[TreeId::COUNT..]) {
        return Err(MetaError::Malformed("root of an unknown tree"));
    }
    Ok(roots)
}

fn is_any_used(roots: &[(Reference, u8)]) -> bool {
    roots.iter().any(|(root, _)| root.page != PageNumber::NONE)
}

fn decode_directories(page: &PageBytes) -> Result<Vec<Option<MapLocation>>, MetaError> {
    let count = u32_at(page, AT_DIRECTORIES) as usize;
    if count > DIRECTORY_LIMIT {
        return Err(MetaError::Malformed("too many directories"));
    }
    let mut directories = Vec::with_capacity(count);
    for index in 0..count {
        let at = AT_LOCATIONS + index * LOCATION_BYTES;
        let mut bytes = [0; LOCATION_BYTES];
        bytes.copy_from_slice(&page[at..at + LOCATION_BYTES]);
        directories.push(
            decode_location(&bytes).ok_or(MetaError::Malformed("invalid directory location"))?,
        );
    }
    Ok(directories)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(meta: &Meta) -> Box<PageBytes> {
        let mut page = Box::new([0; PAGE_BYTES]);
        meta.encode(0, &mut page);
        page
    }

    fn with_root(tree: usize) -> Meta {
        let mut meta = Meta::default();
        meta.roots[tree].0 = Reference {
            page: PageNumber(9),
            generation: Generation(1),
            checksum: 1,
            amount: 0,
        };
        meta
    }

    /// The first release rejects any feature bit; the second accepts bits 0 and 1, and the third bits 0 to 2.
    #[test]
    fn feature_bits_make_older_releases_reject_the_file() {
        let features = |meta: &Meta| u64_at(&encoded(meta), AT_FEATURES);
        for tree in TreeId::ALL {
            let is_later = matches!(tree, TreeId::Dead | TreeId::Facts);
            let meta = with_root(tree as usize);
            assert_eq!(features(&meta), u64::from(is_later), "{tree:?}");
            assert_eq!(Meta::decode(0, &encoded(&meta)), Ok(meta));
        }
        let packed = Meta {
            has_packed_values: true,
            ..Meta::default()
        };
        assert_eq!(features(&packed), 4);
        assert_eq!(Meta::decode(0, &encoded(&packed)), Ok(packed));
        let dense = Meta {
            has_dense_layout: true,
            ..Meta::default()
        };
        assert_eq!(features(&dense), 8);
        assert_eq!(Meta::decode(0, &encoded(&dense)), Ok(dense));
    }

    #[test]
    fn root_of_an_unknown_tree_is_rejected() {
        let decoded = Meta::decode(0, &encoded(&with_root(TreeId::COUNT)));
        assert_eq!(
            decoded,
            Err(MetaError::Malformed("root of an unknown tree"))
        );
    }
}
