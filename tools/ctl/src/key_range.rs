//! Key ranges as specified by command flags.

use bytes::Bytes;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

pub(crate) use reeve_api::prefix_end;

/// The key and range end for `--prefix` and `--from-key`.
pub(crate) fn interval(key: impl AsRef<OsStr>, prefix: bool, from_key: bool) -> (Bytes, Bytes) {
    let unbounded = || Bytes::from_static(&[0]);
    match argument_bytes(key.as_ref()) {
        key if key.is_empty() && (prefix || from_key) => (unbounded(), unbounded()),
        key if from_key => (key, unbounded()),
        key if prefix => (key.clone(), prefix_end(&key).into()),
        key => (key, Bytes::new()),
    }
}

/// A command-line argument as a key or value, which need not be UTF-8.
pub(crate) fn argument_bytes(argument: &OsStr) -> Bytes {
    Bytes::copy_from_slice(argument.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_match_etcds_client() {
        assert_eq!(prefix_end(b"ab"), b"ac");
        assert_eq!(prefix_end(b"a\xff"), b"b");
        assert_eq!(prefix_end(b"\xff"), b"\0");
        let interval = |key, prefix, from_key| {
            let (key, end) = interval(key, prefix, from_key);
            (key.to_vec(), end.to_vec())
        };
        assert_eq!(interval("", true, false), (b"\0".to_vec(), b"\0".to_vec()));
        assert_eq!(interval("a", false, true), (b"a".to_vec(), b"\0".to_vec()));
        assert_eq!(interval("a", false, false), (b"a".to_vec(), Vec::new()));
    }
}
