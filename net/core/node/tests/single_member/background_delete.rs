//! A large range delete takes effect at once, and requests for other keys do not wait for its tombstones.

use super::{Member, new_device, options};
use reeve_engine::apply::Applied;
use reeve_engine::command::{Body, DeleteRange, Operation, Put, Txn};
use reeve_engine::disk::SimulatedDevice;
use reeve_node::BackgroundDeleteOptions;

/// Their tombstones take more memory than the dirty-page limit.
const KEYS: usize = 20_000;

const DELETE: DeleteRange<'static> = DeleteRange {
    key: b"k/",
    range_end: b"k0",
    prev_kv: false,
};

fn put(key: &[u8]) -> Put<'_> {
    Put {
        key,
        value: b"value",
        ..Put::default()
    }
}

fn loaded(device: &SimulatedDevice) -> Member {
    let mut member = Member::start(device);
    member.settle();
    let keys: Vec<String> = (0..KEYS).map(|number| format!("k/{number:09}")).collect();
    for keys in keys.chunks(100) {
        let success = keys
            .iter()
            .map(|key| Operation::Put(put(key.as_bytes())))
            .collect();
        member.apply_command(&Body::Txn(Txn {
            success,
            ..Txn::default()
        }));
    }
    member.turn.published.clear();
    member
        .node
        .delete_in_background(Some(BackgroundDeleteOptions {
            keys_per_turn: 50,
            pause_ms: 0,
        }));
    member
}

/// Runs turns only until the command has its result.
fn await_result(member: &mut Member, body: &Body<'_>) {
    let mut sequence = None;
    for _ in 0..100_000 {
        sequence = sequence.or_else(|| member.propose_once(body).ok());
        member.now_ms += 1;
        member.run_turn();
        if member
            .turn
            .answers
            .iter()
            .any(|result| Some(result.request.sequence) == sequence)
        {
            return;
        }
    }
    panic!("{body:?} got no result");
}

#[test]
fn puts_of_other_keys_overtake_a_delete_and_their_events_stay_in_order() {
    let txn = Txn {
        success: vec![Operation::DeleteRange(DELETE)],
        ..Txn::default()
    };
    for body in [Body::DeleteRange(DELETE), Body::Txn(txn)] {
        let mut member = loaded(&new_device());
        let before = member.node.state().revision;
        let delete = member.propose(&body);
        let mut puts = 0;
        while member.result_of(delete).is_none() {
            assert!(member.turn.published.is_empty());
            await_result(
                &mut member,
                &Body::Put(put(format!("other/{puts}").as_bytes())),
            );
            puts += 1;
            assert_eq!(member.all().len(), puts);
        }
        assert!(puts > 50, "only {puts} puts finished during the delete");
        let roots = member.turn.published.iter();
        let events = roots.flat_map(|root| root.events.as_ref().unwrap().iter());
        let expected = std::iter::repeat_n(before + 1, KEYS).chain((before + 2..).take(puts));
        assert!(events.map(|event| event.revision.main).eq(expected));
        assert_eq!(member.node.first_delayed_revision(), None);
    }
}

#[test]
fn a_put_into_the_range_waits_and_is_not_deleted() {
    let mut member = loaded(&new_device());
    let delete = member.propose(&Body::DeleteRange(DELETE));
    await_result(&mut member, &Body::Put(put(b"k/000019999")));
    let result = member.result_of(delete);
    assert!(
        matches!(result, Some(Applied::DeleteRange { deleted, .. }) if deleted == KEYS as i64),
        "{result:?}"
    );
    assert_eq!(member.all(), [(b"k/000019999".to_vec(), b"value".to_vec())]);
}

#[test]
fn a_restart_during_a_delete_keeps_the_writes_that_overtook_it() {
    let device = new_device();
    let mut member = loaded(&device);
    member.propose(&Body::DeleteRange(DELETE));
    // More entries than trigger a checkpoint.
    for number in 0..2 * options().checkpoints.entries {
        await_result(
            &mut member,
            &Body::Put(put(format!("other/{number}").as_bytes())),
        );
    }
    assert!(member.node.first_delayed_revision().is_some());
    let expected = (member.node.state().revision, member.all());
    member.node.seal(member.now_ms, &mut member.turn).unwrap();
    drop(member);
    let mut member = Member::start(&device);
    member.settle();
    assert_eq!((member.node.state().revision, member.all()), expected);
}

#[test]
fn an_overtaken_delete_fills_its_pages() {
    let [overtaken, in_order] = [true, false].map(|is_overtaken| {
        let mut member = loaded(&new_device());
        if !is_overtaken {
            member.node.delete_in_background(None);
        }
        let before = member.node.status().used_bytes;
        member.propose(&Body::DeleteRange(DELETE));
        await_result(&mut member, &Body::Put(put(b"other")));
        await_result(&mut member, &Body::Put(put(b"k/")));
        (
            member.node.state(),
            member.node.status().used_bytes - before,
        )
    });
    assert_eq!(overtaken.0, in_order.0);
    assert!(
        overtaken.1 < in_order.1 * 11 / 10,
        "{overtaken:?} against {in_order:?}"
    );
}

#[test]
fn a_second_large_delete_also_runs_in_the_background() {
    let mut member = loaded(&new_device());
    let middle = b"k/000010000";
    member.propose(&Body::DeleteRange(DeleteRange {
        range_end: middle,
        ..DELETE
    }));
    let second = member
        .propose_once(&Body::DeleteRange(DeleteRange {
            key: middle,
            ..DELETE
        }))
        .unwrap();
    await_result(&mut member, &Body::Put(put(b"other")));
    assert_eq!(member.result_of(second), None);
    assert_eq!(member.all().len(), 1);
}
