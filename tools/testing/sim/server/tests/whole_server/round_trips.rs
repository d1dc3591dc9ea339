//! The round trips between members, and the fsyncs, that each kind of request waits for in sequence.

use reeve_server_sim::{Caller, Setting};
use reeve_tier::size;

/// A request, its round trips with three voters and with five (each on the leader and on a follower), and its fsyncs.
type Row = (&'static str, [f64; 2], [f64; 2], u64);

/// Events and hand-overs start on the leader or a follower, and end on another follower.
#[rustfmt::skip]
const EXPECTED: &[Row] = &[
    ("put",                           [1.0, 1.0], [1.0, 2.0], 1),
    ("get",                           [1.0, 1.0], [1.0, 2.0], 0),
    ("read-only transaction",         [1.0, 1.0], [1.0, 2.0], 0),
    ("transaction",                   [1.0, 1.0], [1.0, 2.0], 1),
    ("get, then swap",                [2.0, 2.0], [2.0, 4.0], 1),
    ("delete",                        [1.0, 1.0], [1.0, 2.0], 1),
    ("compaction",                    [1.0, 1.0], [1.0, 2.0], 1),
    ("lease grant",                   [1.0, 1.0], [1.0, 2.0], 1),
    ("renewal right after the grant", [1.0, 1.0], [1.0, 2.0], 0),
    ("renewal",                       [1.0, 1.0], [1.0, 2.0], 0),
    ("TimeToLive",                    [1.0, 1.0], [1.0, 2.0], 0),
    ("TimeToLive with keys",          [2.0, 2.0], [2.0, 4.0], 0),
    ("lease list",                    [0.0, 0.0], [0.0, 0.0], 0),
    ("lease revocation",              [1.0, 1.0], [1.0, 2.0], 1),
    ("event at another member",       [0.5, 1.0], [1.5, 2.0], 1),
    ("hand-over of a Go mutex",       [2.5, 3.0], [5.5, 6.0], 1),
    ("Lock without a lease",          [2.0, 2.0], [2.0, 4.0], 2),
    ("Unlock",                        [1.0, 1.0], [1.0, 2.0], 1),
    ("Lock",                          [1.0, 1.0], [1.0, 2.0], 1),
    ("Lock by its holder",            [1.0, 1.0], [1.0, 2.0], 1),
    ("hand-over of a Lock",           [1.5, 2.0], [3.5, 4.0], 1),
    ("Campaign",                      [1.0, 1.0], [1.0, 2.0], 1),
    ("Proclaim",                      [1.0, 1.0], [1.0, 2.0], 1),
    ("Leader",                        [1.0, 1.0], [1.0, 2.0], 0),
    ("Observe",                       [1.0, 1.0], [1.0, 2.0], 0),
    ("hand-over of an election",      [1.5, 2.0], [3.5, 4.0], 1),
    ("Resign",                        [1.0, 1.0], [1.0, 2.0], 1),
];

/// The expected round trips on the leader and on a follower, and the fsyncs. `None` if the caller may not send the request.
fn expected(setting: Setting, &(name, three, five, fsyncs): &Row) -> Option<([f64; 2], u64)> {
    let round_trips = if setting.voters == 3 { three } else { five };
    match setting.caller {
        Caller::User if name == "compaction" => None,
        // The permission depends on the keys of the lease, which takes as long as a get.
        Caller::User if name.starts_with("renewal") => {
            Some((round_trips.map(|count| 2.0 * count), fsyncs))
        }
        _ => Some((round_trips, fsyncs)),
    }
}

fn check_setting(setting: Setting) {
    let mut measured = setting.count_round_trips().unwrap().into_iter();
    for row in EXPECTED {
        let Some((round_trips, fsyncs)) = expected(setting, row) else {
            continue;
        };
        let (name, costs) = measured.next().unwrap();
        let line = format!("{setting:?}: {name}: {costs:?}");
        println!("{line}");
        let counted = costs.map(|cost| cost.round_trips);
        assert_eq!((name, counted), (row.0, round_trips), "{line}");

        for cost in costs {
            // Next to other writes, each round trip may wait for a group commit in flight, and for the next one.
            let at_most = if setting.has_other_writes {
                2 * cost.round_trips.ceil() as u64
            } else {
                fsyncs
            };
            assert!((fsyncs..=at_most).contains(&cost.fsyncs), "{line}");
        }
    }
    assert_eq!(measured.next(), None);
}

fn check(voters: usize, has_other_writes: bool) {
    let callers = [Caller::Root, Caller::Anonymous, Caller::User];
    let count = size(1, if has_other_writes { 2 } else { 3 }, 3);
    for caller in callers.into_iter().take(count) {
        check_setting(Setting {
            voters,
            caller,
            has_other_writes,
        });
    }
}

#[test]
fn three_idle_voters() {
    check(3, false);
}

#[test]
fn three_voters_next_to_other_writes() {
    check(3, true);
}

#[test]
fn five_idle_voters() {
    check(5, false);
}

#[test]
fn five_voters_next_to_other_writes() {
    check(5, true);
}

#[test]
fn a_lease_of_two_seconds_survives_a_round_trip_of_300_ms() {
    for (voters, caller) in [(3, Caller::Anonymous), (3, Caller::User), (5, Caller::Root)] {
        let setting = Setting {
            voters,
            caller,
            has_other_writes: false,
        };
        assert_eq!(setting.keep_short_lease(300), Ok(()), "{setting:?}");
    }
}
