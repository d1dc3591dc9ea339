//! Member and cluster version records, and their encoding.

use crate::rows::{RowReader, put_varint};

/// The format version in the first byte of a record. Other values are rejected.
const FORMAT: u8 = 1;

/// The flag bit for a learner.
const LEARNER: u8 = 1;

/// The replicated information about a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberRecord {
    /// The member ID, which is never 0.
    pub id: u64,
    /// Its name. For a member that was added to a running cluster, it is empty until the member has started.
    pub name: String,
    /// Its advertised peer URLs.
    pub peer_urls: Vec<String>,
    /// Its advertised client URLs. Empty until it has started.
    pub client_urls: Vec<String>,
    /// Whether it is a learner, which does not vote.
    pub learner: bool,
    /// The highest command format that it can read, or 0 until it has started.
    pub format: u64,
}

impl MemberRecord {
    /// A record with only the ID set.
    #[must_use]
    pub fn bare(id: u64) -> Self {
        Self {
            id,
            ..Self::default()
        }
    }

    /// Whether the member has ever started, in etcd's sense: it has a name.
    #[must_use]
    pub fn is_started(&self) -> bool {
        !self.name.is_empty()
    }

    /// Encodes the record without the ID: format version, flags, name, peer URLs, client URLs and command format. Each string is
    /// prefixed with its length and each list with its count (varints).
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![FORMAT, if self.learner { LEARNER } else { 0 }];
        put_text(&mut out, &self.name);
        for list in [&self.peer_urls, &self.client_urls] {
            put_varint(&mut out, list.len() as u64);
            for text in list {
                put_text(&mut out, text);
            }
        }
        put_varint(&mut out, self.format);
        out
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes). Returns `None` if the bytes are corrupt or come from a later release.
    #[must_use]
    pub fn from_bytes(id: u64, bytes: &[u8]) -> Option<Self> {
        let mut reader = RowReader::new(bytes);
        let (format, flags) = (reader.byte()?, reader.byte()?);
        if format != FORMAT || flags & !LEARNER != 0 {
            return None;
        }
        let record = Self {
            id,
            learner: flags & LEARNER != 0,
            name: take_text(&mut reader)?,
            peer_urls: take_list(&mut reader)?,
            client_urls: take_list(&mut reader)?,
            format: reader.varint()?,
        };
        reader.is_empty().then_some(record)
    }
}

/// The cluster version, which all members support.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgreedVersion {
    /// The highest command format that may be proposed.
    pub format: u64,
    /// The cluster version as etcd reports it, such as `3.7.0`.
    pub text: String,
}

impl AgreedVersion {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        put_varint(&mut out, self.format);
        put_text(&mut out, &self.text);
        out
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut reader = RowReader::new(bytes);
        if reader.byte()? != FORMAT {
            return None;
        }
        let version = Self {
            format: reader.varint()?,
            text: take_text(&mut reader)?,
        };
        reader.is_empty().then_some(version)
    }
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_varint(out, text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

fn take_text(reader: &mut RowReader<'_>) -> Option<String> {
    let length = reader.length()?;
    let bytes = reader.take(length)?;
    Some(std::str::from_utf8(bytes).ok()?.to_owned())
}

fn take_list(reader: &mut RowReader<'_>) -> Option<Vec<String>> {
    // Each string takes at least one byte, so a corrupt count cannot cause a large allocation.
    let count = reader.length()?;
    let mut list = Vec::new();
    for _ in 0..count {
        list.push(take_text(reader)?);
    }
    Some(list)
}
