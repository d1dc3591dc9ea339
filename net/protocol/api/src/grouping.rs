//! Groups keys by common prefix, in the same way in the server and in the tools.

use crate::spacepb::Grouping;

impl Grouping {
    /// Whether the separator and the depth are within their limits.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        (1..=4).contains(&self.separator.len()) && (1..=100).contains(&self.depth)
    }

    /// The prefix that a key is grouped under. If the key has fewer segments than the depth, the prefix ends at its last separator.
    #[must_use]
    pub fn prefix_of<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        let separator = &self.separator[..];
        let mut end = key.len().min(self.shared_bytes as usize);
        if key[end..].starts_with(separator) {
            // Skip a leading separator, as in `/a/b`.
            end += separator.len();
        }

        for _ in 0..self.depth {
            let mut windows = key[end..].windows(separator.len().max(1));
            let Some(at) = windows.position(|window| window == separator) else {
                break;
            };
            end += at + separator.len();
        }
        &key[..end]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_grouped_by_segment() {
        for (shared, depth, key, prefix) in [
            ("", 1, "/registry/pods/x", "/registry/"),
            ("", 2, "/registry/pods/x", "/registry/pods/"),
            ("/registry", 1, "/registry/pods/x", "/registry/pods/"),
            ("/registry/", 1, "/registry/pods/x", "/registry/pods/"),
            ("", 1, "a/b/c", "a/"),
            ("", 3, "a/b", "a/"),
            ("", 1, "plain", ""),
            ("a", 1, "abc", "a"),
            ("long", 1, "a", "a"),
        ] {
            let grouping = Grouping {
                shared_bytes: shared.len() as u32,
                separator: "/".into(),
                depth,
            };
            assert_eq!(grouping.prefix_of(key.as_bytes()), prefix.as_bytes());
        }
    }
}
