//! The text form of lease IDs.

/// Formats a lease ID as etcd and etcdctl do, with Go's `%016x`.
///
/// A client may choose a negative ID. Rust's `{:016x}` would print it in two's complement, which etcdctl cannot parse.
#[must_use]
pub fn lease_to_hex(id: i64) -> String {
    if id < 0 {
        format!("-{:015x}", id.unsigned_abs())
    } else {
        format!("{id:016x}")
    }
}
