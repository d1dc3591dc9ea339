//! The JSON objects of the v2 API. Field order and omitted fields follow etcd.

use serde::{Deserialize, Serialize};
use std::io;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A key or a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Node {
    /// The path; empty for the root directory.
    #[serde(skip_serializing_if = "is_default")]
    pub key: String,
    /// The value; absent for directories and deleted keys.
    #[serde(skip_serializing_if = "is_default")]
    pub value: Option<String>,
    /// Whether the node is a directory.
    #[serde(skip_serializing_if = "is_default")]
    pub dir: bool,
    /// The expiration time in RFC 3339 format.
    #[serde(skip_serializing_if = "is_default")]
    pub expiration: Option<String>,
    /// Seconds until the expiration.
    #[serde(skip_serializing_if = "is_default")]
    pub ttl: i64,
    /// The children of a listed directory.
    #[serde(skip_serializing_if = "is_default")]
    pub nodes: Vec<Node>,
    /// The index of the last change.
    #[serde(skip_serializing_if = "is_default")]
    pub modified_index: u64,
    /// The index at which the node was created.
    #[serde(skip_serializing_if = "is_default")]
    pub created_index: u64,
}

/// The response to a successful keys request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// `get`, `set`, `create`, `update`, `compareAndSwap`, `delete`, `compareAndDelete` or `expire`.
    pub action: String,
    /// The node after the action; absent with `noValueOnSuccess`.
    #[serde(skip_serializing_if = "is_default")]
    pub node: Option<Node>,
    /// The node before the action.
    #[serde(skip_serializing_if = "is_default")]
    pub prev_node: Option<Node>,
}

/// The response to a failed request. The members API sets only `message`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ErrorBody {
    /// etcd's error code.
    pub error_code: u16,
    /// The fixed text of the error code.
    pub message: String,
    /// The key or field that caused the error.
    #[serde(skip_serializing_if = "is_default")]
    pub cause: String,
    /// The index at which the request was evaluated.
    pub index: u64,
}

/// A cluster member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// The member ID in hexadecimal.
    pub id: String,
    /// Empty until the member has started.
    pub name: String,
    /// Advertised peer URLs.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// Advertised client URLs.
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
}

/// The response of `/v2/members`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberList {
    /// All members, sorted by ID.
    pub members: Vec<Member>,
}

/// Serializes like Go's `encoding/json`, which also escapes the characters that are special in HTML.
#[must_use]
pub fn to_json(value: &impl Serialize) -> Vec<u8> {
    let mut text = Vec::new();
    let mut serializer = serde_json::Serializer::with_formatter(&mut text, HtmlSafe);
    // Writing to a Vec cannot fail, and all maps here have string keys.
    let _ = value.serialize(&mut serializer);
    text
}

struct HtmlSafe;

impl serde_json::ser::Formatter for HtmlSafe {
    fn write_string_fragment<W>(&mut self, writer: &mut W, fragment: &str) -> io::Result<()>
    where
        W: ?Sized + io::Write,
    {
        const ESCAPED: [char; 5] = ['<', '>', '&', '\u{2028}', '\u{2029}'];
        for piece in fragment.split_inclusive(ESCAPED) {
            let plain = piece.strip_suffix(ESCAPED).unwrap_or(piece);
            writer.write_all(plain.as_bytes())?;
            for escaped in piece[plain.len()..].chars() {
                write!(writer, "\\u{:04x}", u32::from(escaped))?;
            }
        }
        Ok(())
    }
}

/// Replaces each invalid byte with U+FFFD, as Go's JSON encoder does.
pub(crate) fn lossy_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}
