//! Decodes rows into named fields for inspection tools. Values and credentials are omitted.

use super::Revision;
use super::key_row::{KeyRow, decode_slot};
use super::pieces::is_piece;
use super::revision_row::{ChangeKind, RevisionRow};
use crate::btree::TreeId;
use crate::rows::RowReader;

/// The value of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Field {
    /// A decimal number.
    Number(i64),
    /// An ID, conventionally shown in hexadecimal.
    Id(i64),
    /// A main and sub revision.
    Revision(Revision),
    /// Arbitrary bytes, such as a user key.
    Bytes(Vec<u8>),
    /// A fixed label, such as `deleted`.
    Word(&'static str),
}

/// Returns the named fields of a row, or `None` if it is malformed. `blob_bytes` is the length of its blob.
#[must_use]
pub fn describe_row(
    tree: TreeId,
    key: &[u8],
    inline: &[u8],
    blob_bytes: u64,
) -> Option<Vec<(&'static str, Field)>> {
    let blob = blob_bytes.cast_signed();
    let id = |key: &[u8]| Some(Field::Id(i64::from_be_bytes(*key.first_chunk()?)));
    Some(match tree {
        TreeId::Keys => key_fields(key, inline)?,
        TreeId::Revisions if is_piece(key) => {
            let (&number, revision) = key.split_last()?;
            vec![
                ("revision", Field::Revision(Revision::from_key(revision)?)),
                ("piece", Field::Number(number.into())),
                ("bytes", Field::Number(blob)),
            ]
        }
        TreeId::Revisions => change_fields(key, inline, blob)?,
        TreeId::Leases => {
            let mut reader = RowReader::new(inline);
            let (ttl, remaining) = (reader.word()?, reader.word()?);
            vec![
                ("lease", id(key)?),
                ("ttl", Field::Number(ttl)),
                ("remaining", Field::Number(i64::saturating_abs(remaining))),
            ]
        }
        TreeId::LeaseKeys => vec![
            ("lease", id(key)?),
            ("key", Field::Bytes(key.get(8..)?.to_vec())),
        ],
        TreeId::Auth | TreeId::Members | TreeId::Meta | TreeId::Dead | TreeId::Facts => vec![
            ("row", Field::Bytes(key.to_vec())),
            ("bytes", Field::Number(inline.len() as i64 + blob)),
        ],
    })
}

fn key_fields(key: &[u8], inline: &[u8]) -> Option<Vec<(&'static str, Field)>> {
    let mut fields = vec![("key", Field::Bytes(key.to_vec()))];
    if let Some(slot) = decode_slot(inline) {
        fields.push(("facts_at", Field::Revision(slot)));
        return Some(fields);
    }
    let row = KeyRow::decode(inline)?;
    fields.push(("modified", Field::Revision(row.modified)));
    if row.live {
        fields.push(("created", Field::Number(row.create)));
        fields.push(("version", Field::Number(row.version)));
        fields.push(("value_bytes", Field::Number(row.value_length.cast_signed())));
    } else {
        fields.push(("state", Field::Word("deleted")));
    }
    if row.lease != 0 {
        fields.push(("lease", Field::Id(row.lease)));
    }
    Some(fields)
}

fn change_fields(key: &[u8], inline: &[u8], blob: i64) -> Option<Vec<(&'static str, Field)>> {
    let revision = Revision::from_key(key)?;
    let row = RevisionRow::decode(revision, inline)?;
    let change = match row.kind {
        ChangeKind::Create => "create",
        ChangeKind::Put => "put",
        ChangeKind::Delete => "delete",
    };
    let mut fields = vec![
        ("revision", Field::Revision(revision)),
        ("change", Field::Word(change)),
    ];
    let mut value = row.split_length.map_or(blob, |length| length as i64);
    match row.key {
        Some(key) => fields.push(("key", Field::Bytes(key.to_vec()))),
        None => {
            // The key precedes the value in the blob.
            let length = row.key_length as i64;
            value -= length;
            fields.push(("key_bytes", Field::Number(length)));
        }
    }
    if row.kind != ChangeKind::Delete {
        fields.push(("version", Field::Number(row.version)));
        let length = row.packed.map_or(value, |packed| packed.value as i64);
        fields.push(("value_bytes", Field::Number(length)));
        let stored = row.packed.map(|packed| Field::Number(packed.stored as i64));
        fields.extend(stored.map(|stored| ("stored_bytes", stored)));
    }
    if row.lease != 0 {
        fields.push(("lease", Field::Id(row.lease)));
    }
    Some(fields)
}
