//! Only the member that responds to a client reads the pages needed for the response.

use super::{Member, NONCE, new_device};
use reeve_engine::apply::Applied;
use reeve_engine::command::{
    Body, DeleteRange, Header, Operation, Put, RangeRequest, RequestId, Txn,
};

const EVERYTHING: (&[u8], &[u8]) = (b"\0", b"\0");

/// Applies a local or remote client's command. Returns the result and the number of page faults.
fn apply(member: &mut Member, nonce: u64, body: &Body<'_>) -> (Option<Applied>, u64) {
    member.sequence += 1;
    let request = RequestId {
        member: nonce,
        sequence: member.sequence,
    };
    let header = Header {
        request,
        ..Header::default()
    };
    let command = member.encoder.encode(&header, body).unwrap();
    let before = member.faulted_pages;
    member.node.propose(command).unwrap();
    member.settle();
    let result = member.turn.results.drain(..).next();
    let outcome = result.map(|result| result.outcome.unwrap());
    (outcome, member.faulted_pages - before)
}

/// A member with many more pages than its memory holds.
fn filled_member() -> Member {
    let mut member = Member::start(&new_device());
    member.settle();
    for number in 0..300 {
        let key = format!("key {number:03}");
        member.put(key.as_bytes(), &vec![7; 10_000]);
    }
    for _ in 0..10 {
        member.now_ms += 100;
        member.settle();
    }
    member
}

#[test]
fn only_the_proposing_member_reads_the_ranges_of_a_transaction() {
    let mut member = filled_member();
    let (key, range_end) = EVERYTHING;
    let write_and_read = Body::Txn(Txn {
        success: vec![
            Operation::Put(Put {
                key: b"one more",
                value: b"1",
                ..Put::default()
            }),
            Operation::Range(RangeRequest {
                key,
                range_end,
                ..RangeRequest::default()
            }),
        ],
        ..Txn::default()
    });
    let (response, faults) = apply(&mut member, NONCE, &write_and_read);
    let Some(Applied::Txn { result, .. }) = response else {
        panic!("{response:?}");
    };
    assert_eq!(result.results.len(), 2);
    assert!(faults > 100, "expected many page faults, got {faults}");
    let (response, faults) = apply(&mut member, NONCE + 1, &write_and_read);
    assert_eq!(response, None);
    assert!(
        faults < 50,
        "{faults} page faults for a response that no client awaits"
    );
}

#[test]
fn only_the_proposing_member_reads_deleted_key_values() {
    let (key, range_end) = EVERYTHING;
    let delete = Body::DeleteRange(DeleteRange {
        key,
        range_end,
        prev_kv: true,
    });
    let (response, with_values) = apply(&mut filled_member(), NONCE, &delete);
    assert!(
        matches!(response, Some(Applied::DeleteRange { previous, .. }) if previous.len() == 300)
    );
    let (response, without) = apply(&mut filled_member(), NONCE + 1, &delete);
    assert_eq!(response, None);
    assert!(
        without + 100 < with_values,
        "{without} page faults without a client, {with_values} with one"
    );
}
