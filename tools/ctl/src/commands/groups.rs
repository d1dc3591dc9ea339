//! The prefixes by which `du` and `top` group keys.

use crate::go_text::readable;
use crate::options::Grouping;
use bytes::Bytes;

/// The rule for grouping keys.
pub(super) use reeve_api::spacepb::Grouping as Groups;

impl From<&Grouping> for Groups {
    fn from(flags: &Grouping) -> Self {
        Groups {
            shared_bytes: u32::try_from(flags.prefix.len()).unwrap_or(u32::MAX),
            separator: flags.separator.to_string().into(),
            depth: u32::try_from(flags.depth).unwrap_or(u32::MAX),
        }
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
