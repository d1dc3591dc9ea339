//! Tests which commands alarms block, and that alarms survive a restart.

use super::server::Server;
use reeve_engine::alarms::{Alarm, AlarmCause, AlarmTable, CORRUPT, NOSPACE};
use reeve_engine::apply::{Applied, Applier};
use reeve_engine::command::{
    AlarmChange, Body, Compact, DeleteRange, LeaseGrant, LeaseRevoke, Put, Refusal, Txn,
};

fn change(kind: i64, member: u64, cause: AlarmCause, disarm: bool) -> Body<'static> {
    let alarm = Alarm { kind, member };
    Body::Alarm(AlarmChange {
        alarm,
        cause,
        ends: disarm,
    })
}

fn raise(kind: i64, member: u64) -> Body<'static> {
    change(kind, member, AlarmCause::Request, false)
}

fn clear(kind: i64, member: u64) -> Body<'static> {
    change(kind, member, AlarmCause::Request, true)
}

fn put() -> Body<'static> {
    Body::Put(Put {
        key: b"k",
        value: b"v",
        ..Put::default()
    })
}

/// The commands that etcd refuses while a CORRUPT alarm is active.
fn writes() -> [Body<'static>; 6] {
    [
        put(),
        Body::DeleteRange(DeleteRange {
            key: b"k",
            ..DeleteRange::default()
        }),
        Body::Txn(Txn::default()),
        Body::Compact(Compact {
            revision: 1,
            physical: false,
        }),
        Body::LeaseGrant(LeaseGrant { id: 7, ttl: 9 }),
        Body::LeaseRevoke(LeaseRevoke {
            id: 7,
            expired_in_term: 0,
        }),
    ]
}

#[test]
fn a_corrupt_alarm_from_a_client_blocks_all_writes() {
    let mut server = Server::new();
    server.put("k", "v");
    let alarm = Alarm {
        kind: CORRUPT,
        member: 5,
    };
    for _ in 0..2 {
        let raised = server.apply(&raise(CORRUPT, 5));
        assert_eq!(raised, Ok(Applied::AlarmRaised(alarm)));
    }
    // The alarm is stored, so a restarted applier refuses the same commands.
    server.applier = Applier::open(&server.store).unwrap();
    let revision = server.applier.state().revision;
    for write in writes() {
        assert_eq!(server.apply(&write), Err(Refusal::Corrupt), "{write:?}");
    }
    assert_eq!(server.applier.state().revision, revision);
    let other_member = server.apply(&clear(CORRUPT, 6));
    assert_eq!(other_member, Ok(Applied::AlarmEnded(None)));
    let cleared = server.apply(&clear(CORRUPT, 5));
    assert_eq!(cleared, Ok(Applied::AlarmEnded(Some(alarm))));
    assert_eq!(
        AlarmTable::load(&server.store).unwrap(),
        AlarmTable::default()
    );
    for write in writes() {
        server.apply(&write).unwrap();
    }
}

#[test]
fn a_member_identified_by_a_corruption_check_does_not_block_writes() {
    let mut server = Server::new();
    let found = |member, disarm| change(CORRUPT, member, AlarmCause::Comparison, disarm);
    server.apply(&found(5, false)).unwrap();
    server.apply(&put()).unwrap();
    server.apply(&found(0, false)).unwrap();
    assert_eq!(server.apply(&put()), Err(Refusal::Corrupt));
    server.apply(&found(0, true)).unwrap();
    server.apply(&put()).unwrap();
    let remaining: Vec<u64> = server
        .applier
        .alarms()
        .iter()
        .map(|(alarm, _)| alarm.member)
        .collect();
    assert_eq!(remaining, [5]);
}

#[test]
fn a_nospace_alarm_blocks_commands_that_add_data() {
    let mut server = Server::new();
    server.apply(&raise(NOSPACE, 5)).unwrap();
    assert_eq!(server.apply(&put()), Err(Refusal::NoSpace));
    let grant = Body::LeaseGrant(LeaseGrant { id: 7, ttl: 9 });
    assert_eq!(server.apply(&grant), Err(Refusal::NoSpace));
    assert_eq!(server.delete("k", ""), (1, 0));
    server.apply(&clear(NOSPACE, 5)).unwrap();
    server.apply(&put()).unwrap();
}

#[test]
fn alarms_are_part_of_the_digest() {
    let digest = |bodies: &[Body<'_>]| {
        let mut server = Server::new();
        for body in bodies {
            server.apply(body).unwrap();
        }
        server.applier.state().digest
    };
    let raised = digest(&[raise(CORRUPT, 5)]);
    assert_eq!(raised, digest(&[raise(CORRUPT, 5)]));
    assert_ne!(raised, digest(&[raise(CORRUPT, 6)]));
    assert_ne!(raised, digest(&[raise(NOSPACE, 5)]));
    assert_ne!(raised, digest(&[clear(CORRUPT, 5)]));
}
