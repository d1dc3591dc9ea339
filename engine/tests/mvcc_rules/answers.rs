//! Tests of responses that exceed the size limit.

use super::server::{Server, get, put};
use reeve_engine::apply::Applied;
use reeve_engine::command::{Body, DeleteRange, Txn};
use reeve_engine::mvcc::MAX_RESPONSE_BYTES;

/// Returns a store in which the key `large` has a 1 MiB value, and how many such values it takes to exceed the response limit.
fn server_with_large_value() -> (Server, usize) {
    let mut server = Server::new();
    let value = "x".repeat(1 << 20);
    server.put("large", &value);
    (server, usize::try_from(MAX_RESPONSE_BYTES >> 20).unwrap())
}

#[test]
fn a_transaction_is_applied_even_if_its_response_is_too_large() {
    let (mut server, too_many) = server_with_large_value();
    let mut success = vec![get("large", ""); too_many];
    success.push(put("after", "1"));
    let txn = Body::Txn(Txn {
        success,
        ..Txn::default()
    });
    assert_eq!(server.apply(&txn), Ok(Applied::TooLargeToAnswer));
    assert_eq!(server.numbers("after"), (3, 3, 1, 0));
    assert!(server.then(vec![get("large", ""), put("b", "")]).is_ok());
}

#[test]
fn keys_are_deleted_even_if_the_response_is_too_large() {
    let (mut server, too_many) = server_with_large_value();
    let value = "x".repeat(1 << 20);
    for number in 0..too_many {
        server.put(&format!("more {number:03}"), &value);
    }
    let delete = Body::DeleteRange(DeleteRange {
        key: b"a",
        range_end: b"\0",
        prev_kv: true,
    });
    assert_eq!(server.apply(&delete), Ok(Applied::TooLargeToAnswer));
    assert_eq!(server.keys(super::server::key_range("a", "\0")), "");
}
