//! Loads the JSON form of etcd's v2 store.

use super::tree::Tree;
use super::{ImportError, Store, parse_key, ttl_until};
use crate::clock;
use crate::record::Record;
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedStore {
    root: SavedNode,
    #[serde(default)]
    current_index: u64,
}

/// The file that a rollback writes omits the fields that have their default value.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SavedNode {
    created_index: u64,
    modified_index: u64,
    expire_time: String,
    value: String,
    /// The children of a directory; `null` if the node is a key.
    children: Option<BTreeMap<String, SavedNode>>,
}

impl SavedNode {
    fn take_child(&mut self, name: &str) -> Option<SavedNode> {
        self.children.as_mut()?.remove(name)
    }

    /// The children whose names are member IDs.
    fn into_members(self) -> impl Iterator<Item = (u64, SavedNode)> {
        let children = self.children.into_iter().flatten();
        children.filter_map(|(name, node)| Some((u64::from_str_radix(&name, 16).ok()?, node)))
    }
}

impl Store {
    /// Loads the `data` of a `raftpb.Snapshot`.
    ///
    /// # Errors
    /// [`ImportError::Snapshot`] or [`ImportError::Key`].
    pub fn from_snapshot(json: &[u8]) -> Result<Self, ImportError> {
        let invalid = |error: serde_json::Error| ImportError::Snapshot(error.to_string());
        let mut saved: SavedStore = serde_json::from_slice(json)
            .map_err(|error| key_beyond_limit(json, error.column()).unwrap_or(invalid(error)))?;
        let mut store = Store {
            index: saved.current_index,
            ..Store::default()
        };
        if let Some(keys) = saved.root.take_child("1") {
            load(&mut store.keys, "", keys)?;
        }
        if let Some(auth) = saved.root.take_child("2") {
            load(&mut store.auth, "/2", auth)?;
        }
        let Some(mut cluster) = saved.root.take_child("0") else {
            return Ok(store);
        };
        let mut members_in = |name| {
            let directory = cluster.take_child(name);
            directory.into_iter().flat_map(SavedNode::into_members)
        };
        store.membership.removed = members_in("removed_members").map(|(id, _)| id).collect();
        for (id, mut member) in members_in("members") {
            if let Some(attributes) = member.take_child("raftAttributes") {
                let attributes = serde_json::from_str(&attributes.value).map_err(invalid)?;
                store.membership.members.insert(id, attributes);
            }
        }
        Ok(store)
    }
}

/// The error for the first ancestor that exceeds a limit, of the node in which parsing stopped at `offset`. The parser's recursion
/// limit is only slightly above the limit on a key's depth. etcd writes the JSON as one line, and each node starts with its path.
fn key_beyond_limit(json: &[u8], offset: usize) -> Option<ImportError> {
    const FIELD: &[u8] = br#""Path":"#;
    let mut windows = json.get(..offset)?.windows(FIELD.len());
    let start = windows.rposition(|window| window == FIELD)? + FIELD.len();
    let mut parser = serde_json::Deserializer::from_slice(&json[start..]);
    let path = String::deserialize(&mut parser).ok()?;
    let key = path.strip_prefix("/1")?;
    let mut ends = key
        .match_indices('/')
        .map(|(end, _)| end)
        .chain([key.len()]);
    ends.find_map(|end| parse_key(&key[..end]).err())
}

fn load(tree: &mut Tree, key: &str, node: SavedNode) -> Result<(), ImportError> {
    let invalid_time = || ImportError::Snapshot(format!("invalid expiration time of {key:?}"));
    let expiration = match &node.expire_time[..] {
        "" => 0,
        time => clock::parse(time).ok_or_else(invalid_time)?,
    };
    let kind = match node.children {
        Some(_) => Record::directory(),
        None => Record::file(node.value.into()),
    };
    let record = Record {
        created: node.created_index,
        modified: node.modified_index,
        ttl: ttl_until(expiration),
        ..kind
    };
    let path = parse_key(key)?;
    if !path.is_root() {
        tree.insert(path, record);
    }
    for (name, child) in node.children.into_iter().flatten() {
        load(tree, &format!("{key}/{name}"), child)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_a_deep_key_names_the_directory_to_delete() {
        for depth in [61, 62, 200] {
            let mut json = r#"{"Root":{"Children":{"1":{"Children":{"#.to_owned();
            for level in 1..=depth {
                let path = "/a".repeat(level);
                json.extend([r#""a":{"Path":"/1"#, &path, r#"","Children":{"#]);
            }
            json.push_str(&"}".repeat(2 * depth + 5));
            let error = Store::from_snapshot(json.as_bytes()).err();
            assert!(
                matches!(&error, Some(ImportError::Key { key, .. }) if *key == "/a".repeat(61)),
                "{depth}: {error:?}"
            );
        }
    }
}
