//! Groups keys by common prefix, like files in directories.

use crate::go_text::readable;
use crate::options::Grouping;
use bytes::Bytes;

/// The rule for grouping keys.
pub(super) struct Groups {
    /// The length of the prefix that all keys share.
    prefix: usize,
    separator: Vec<u8>,
    depth: usize,
}

impl Groups {
    pub(super) fn new(grouping: &Grouping) -> Self {
        Groups {
            prefix: grouping.prefix.len(),
            separator: grouping.separator.to_string().into_bytes(),
            depth: usize::try_from(grouping.depth).unwrap_or(usize::MAX),
        }
    }

    /// The length of the prefix that a key is grouped under. If the key has fewer segments than the depth, the prefix ends at its
    /// last separator.
    pub(super) fn length(&self, key: &[u8]) -> usize {
        let mut end = self.prefix.min(key.len());
        if key[end..].starts_with(&self.separator) {
            // Skip a leading separator, as in `/a/b`.
            end += self.separator.len();
        }
        for _ in 0..self.depth {
            let rest = &key[end..];
            let found = rest.windows(self.separator.len());
            let Some(at) = found
                .into_iter()
                .position(|window| window == self.separator)
            else {
                break;
            };
            end += at + self.separator.len();
        }
        end
    }
}

/// Formats a prefix for display.
pub(super) fn prefix_label(prefix: &Bytes) -> String {
    if prefix.is_empty() {
        "(no prefix)".to_owned()
    } else {
        readable(prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_grouped_by_segment() {
        let prefix = |prefix: &str, depth, key: &str| {
            let groups = Groups::new(&Grouping {
                depth,
                separator: '/',
                limit: 1,
                prefix: prefix.to_owned(),
            });
            key[..groups.length(key.as_bytes())].to_owned()
        };
        assert_eq!(prefix("", 1, "/registry/pods/x"), "/registry/");
        assert_eq!(prefix("", 2, "/registry/pods/x"), "/registry/pods/");
        assert_eq!(
            prefix("/registry", 1, "/registry/pods/x"),
            "/registry/pods/"
        );
        assert_eq!(
            prefix("/registry/", 1, "/registry/pods/x"),
            "/registry/pods/"
        );
        assert_eq!(prefix("", 1, "a/b/c"), "a/");
        assert_eq!(prefix("", 3, "a/b"), "a/");
        assert_eq!(prefix("", 1, "plain"), "");
        assert_eq!(prefix("a", 1, "abc"), "a");
    }
}
