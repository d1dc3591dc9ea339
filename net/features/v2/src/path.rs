//! v2 paths and the v3 keys that store them.
//!
//! The v2 path `/a/b` is the v3 key `/_etcd/v2/a/b/`. Because of the final slash, the keys with that prefix are exactly the node
//! and its descendants; `/a/bc` is not among them. A single v3 range is therefore enough to list, watch or delete a subtree, or to
//! grant a permission on it.

use crate::error::{Code, Error};
use bytes::Bytes;

/// The v3 key prefix that is reserved for v2 keys.
pub const PREFIX: &str = "/_etcd/v2/";

/// The maximum number of path components. A write creates all missing directories in one transaction, which must stay below the
/// default `--max-txn-ops` of 128.
const MAX_DEPTH: usize = 60;

const MAX_BYTES: usize = 4096;

/// A normalized path: empty for the root directory, otherwise of the form `/name/name`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct KeyPath(String);

impl KeyPath {
    /// Normalizes a path by resolving `.`, `..` and repeated slashes. `..` cannot go above the root.
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let mut names = Vec::new();
        for name in text.split('/') {
            match name {
                "" | "." => {}
                ".." => drop(names.pop()),
                name => names.push(name),
            }
        }
        let path = KeyPath(names.into_iter().flat_map(|name| ["/", name]).collect());
        if path.depth() > MAX_DEPTH {
            let cause = format!("key has more than {MAX_DEPTH} path components");
            return Err(Code::InvalidField.error(cause));
        }
        if path.0.len() > MAX_BYTES {
            return Err(Code::InvalidField.error(format!("key is longer than {MAX_BYTES} bytes")));
        }
        Ok(path)
    }

    /// The path that a v3 key stores. `None` if the key is not in that format, which can happen if a v3 client writes below the
    /// prefix.
    pub(crate) fn from_v3_key(key: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(key.strip_prefix(PREFIX.as_bytes())?).ok()?;
        KeyPath::parse(text).ok().filter(|path| path.key() == key)
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn depth(&self) -> usize {
        self.0.matches('/').count()
    }

    /// The path of the in-order key that a POST to this directory creates at `index`.
    pub(crate) fn in_order_child(&self, index: u64) -> Result<Self, Error> {
        KeyPath::parse(&format!("{}/{index:020}", self.0))
    }

    pub(crate) fn parent(&self) -> Self {
        let parent = self.0.rsplit_once('/').map_or("", |(parent, _)| parent);
        KeyPath(parent.to_owned())
    }

    /// The path's ancestors other than the root, outermost first, followed by the path itself.
    pub(crate) fn ancestors_and_self(&self) -> Vec<Self> {
        let ends = self.0.match_indices('/').skip(1).map(|(end, _)| end);
        let ancestors = ends.map(|end| KeyPath(self.0[..end].to_owned()));
        ancestors.chain([self.clone()]).collect()
    }

    /// Whether `other` is this path or a descendant.
    pub(crate) fn contains(&self, other: &KeyPath) -> bool {
        let rest = other.0.strip_prefix(&self.0);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Whether this path is hidden when seen from `ancestor`, that is, a component below `ancestor` starts with an underscore.
    pub(crate) fn is_hidden_below(&self, ancestor: &KeyPath) -> bool {
        let rest = self.0.strip_prefix(&ancestor.0);
        rest.is_some_and(|rest| rest.contains("/_"))
    }

    /// The v3 key, which is also the start of the subtree's range.
    pub(crate) fn key(&self) -> Bytes {
        self.key_ending_with("/")
    }

    /// The first possible v3 key of a descendant.
    pub(crate) fn descendants_start(&self) -> Bytes {
        self.key_ending_with("/\0")
    }

    /// The exclusive end of the subtree's range: `0` follows `/` in ASCII.
    pub(crate) fn subtree_end(&self) -> Bytes {
        self.key_ending_with("0")
    }

    fn key_ending_with(&self, end: &str) -> Bytes {
        [PREFIX.trim_end_matches('/'), &self.0, end].concat().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_below_the_prefix() {
        for (text, key) in [
            ("", "/_etcd/v2/"),
            ("/../../registry", "/_etcd/v2/registry/"),
            ("a//b/./c/../", "/_etcd/v2/a/b/"),
        ] {
            let path = KeyPath::parse(text).unwrap();
            assert_eq!(path.key(), key);
            assert_eq!(KeyPath::from_v3_key(key.as_bytes()), Some(path));
        }
        for key in ["/_etcd/v2/a", "/_etcd/v2/a//", "/_etcd/v2/../", "/other/"] {
            assert_eq!(KeyPath::from_v3_key(key.as_bytes()), None, "{key}");
        }
    }
}
