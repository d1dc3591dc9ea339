//! Fuzzes the command parser, on stable Rust.
//!
//! Goal: no input makes the parser panic, and every accepted command survives a round trip.
//!
//! Method: commands of every kind are encoded and then mutated repeatedly, by flipping bits, writing boundary values, and cutting,
//! duplicating, moving or splicing ranges.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use reeve_engine::alarms::{Alarm, AlarmCause, CORRUPT};
use reeve_engine::auth::{Access, Permission, Secret};
use reeve_engine::command::{
    AlarmChange, AuthCommand, Body, ClusterVersion, Command, CommandError, Compact, Compare,
    CompareTarget, DeleteRange, Downgrade, Encoder, Header, LeaseGrant, LeaseRevoke,
    MemberAttributes, Operation, Put, RangeRequest, Relation, RequestId, SortOrder, SortTarget,
    Txn, ValueEncoding, check, size,
};
use reeve_engine::mvcc::prefetch_keys;
use reeve_tier::Random;

const RANGE: RangeRequest<'static> = RangeRequest {
    key: b"from",
    range_end: b"to",
    limit: 500,
    revision: 77,
    sort_order: SortOrder::Descend,
    sort_target: SortTarget::Mod,
    serializable: true,
    keys_only: true,
    count_only: false,
    min_mod_revision: 1,
    max_mod_revision: 2,
    min_create_revision: 3,
    max_create_revision: 4,
};

#[allow(clippy::too_many_lines, reason = "a list with one body of each kind")]
fn bodies() -> Vec<Body<'static>> {
    let put = Put {
        key: b"key",
        value: b"some value that is longer than a word",
        lease: 7,
        prev_kv: true,
        ignore_value: false,
        ignore_lease: true,
    };
    let delete = DeleteRange {
        key: b"a",
        range_end: b"\0",
        prev_kv: true,
    };
    let compare = |target| Compare {
        key: b"compared",
        range_end: b"d",
        target,
        relation: Relation::NotEqual,
    };
    let flat = Txn {
        compares: vec![
            compare(CompareTarget::Value(b"v")),
            compare(CompareTarget::Lease(3)),
            compare(CompareTarget::Unknown),
        ],
        success: vec![Operation::Put(put), Operation::Range(RANGE)],
        failure: vec![Operation::DeleteRange(delete), Operation::Unset],
    };
    let nested = Txn {
        success: vec![Operation::Txn(flat.clone()), Operation::Txn(flat.clone())],
        ..Txn::default()
    };
    vec![
        Body::Put(put),
        Body::DeleteRange(delete),
        Body::Txn(flat),
        Body::Txn(nested),
        Body::Compact(Compact {
            revision: 1 << 40,
            physical: true,
        }),
        Body::LeaseGrant(LeaseGrant { id: -1, ttl: 60 }),
        Body::MemberAttributes(MemberAttributes {
            member: 7,
            name: b"seven",
            client_urls: b"http://127.0.0.1:2379",
            format: 1,
        }),
        Body::ClusterVersion(ClusterVersion {
            version: b"3.7.0",
            format: 1,
            jump_floor: 3_000_000_000_000,
        }),
        Body::Alarm(AlarmChange {
            alarm: Alarm {
                kind: CORRUPT,
                member: 7,
            },
            cause: AlarmCause::Comparison,
            ends: true,
        }),
        Body::Downgrade(Downgrade { target: b"3.6.0" }),
        Body::Auth(AuthCommand::UserAdd {
            user: b"alice",
            password: Secret(b"$2a$04$"),
            no_password: true,
        }),
        Body::Auth(AuthCommand::RoleGrantPermission {
            role: b"reader",
            permission: Permission {
                access: Access::ReadWrite,
                key: b"a",
                range_end: b"b",
            },
        }),
        Body::LeaseRevoke(LeaseRevoke {
            id: 9,
            expired_in_term: 4,
        }),
    ]
}

fn corpus() -> Vec<Vec<u8>> {
    let header = Header {
        request: RequestId {
            member: 3,
            sequence: u64::MAX,
        },
        user: b"root",
        auth_revision: 12,
    };
    let mut encoder = Encoder::new();
    let mut encode = |body| encoder.encode(&header, body).unwrap().to_vec();
    let mut commands: Vec<_> = bodies().iter().map(&mut encode).collect();
    let large = Body::Put(Put {
        key: b"key",
        value: &[b'v'; 1000],
        ..Put::default()
    });
    let compressed = Encoder::new().encode_as(&header, &large, ValueEncoding::Compressed);
    commands.push(compressed.unwrap().to_vec());
    commands
}

/// Boundary values for lengths, offsets and counts.
const BOUNDARY_VALUES: [u32; 12] = [
    0,
    1,
    2,
    4,
    7,
    8,
    0x7f,
    0xff,
    0x7fff,
    0xffff,
    0x7fff_ffff,
    0xffff_ffff,
];

fn mutate(random: &mut Random, bytes: &mut Vec<u8>, other: &[u8]) {
    let length = bytes.len();
    if length < 8 {
        bytes.extend_from_slice(other);
        return;
    }
    let at = random.index(length);
    match random.index(8) {
        0 => bytes[at] ^= 1 << random.index(8),
        1 => bytes[at] = random.next() as u8,
        2 | 3 => {
            let at = at / 4 * 4;
            let word = BOUNDARY_VALUES[random.index(BOUNDARY_VALUES.len())].to_le_bytes();
            let end = (at + 4).min(length);
            bytes[at..end].copy_from_slice(&word[..end - at]);
        }
        4 => bytes.truncate(at),
        5 => {
            let piece = bytes[at..(at + random.index(64)).min(length)].to_vec();
            let to = random.index(length);
            bytes.splice(to..to, piece);
        }
        6 => {
            let end = (at + random.index(64)).min(length);
            bytes.drain(at..end);
        }
        _ => {
            let from = random.index(other.len());
            let piece = &other[from..(from + random.index(64)).min(other.len())];
            let end = (at + piece.len()).min(length);
            bytes.splice(at..end, piece.iter().copied());
        }
    }
    bytes.truncate(1 << 16);
}

/// A lower bound on the number of flatbuffer tables in a command body.
fn operations(body: &Body<'_>) -> usize {
    fn of(txn: &Txn<'_>) -> usize {
        let operations = txn.success.iter().chain(&txn.failure);
        let nested = operations.map(|operation| match operation {
            Operation::Txn(nested) => 2 + of(nested),
            _ => 1,
        });
        txn.compares.len() + nested.sum::<usize>()
    }
    match body {
        Body::Txn(txn) => of(txn),
        _ => 1,
    }
}

/// Parses the bytes and checks that an accepted command survives a round trip. Returns whether the bytes were accepted.
fn check_parse(encoder: &mut Encoder, bytes: &[u8]) -> bool {
    let command = match Command::parse(bytes) {
        Ok(command) => command,
        Err(CommandError::Malformed(error)) => {
            assert!(!error.to_string().is_empty());
            return false;
        }
        Err(_) => return false,
    };
    assert!(operations(&command.body) <= bytes.len() / 8 + 1);
    let reencoded = encoder.encode(&command.header, &command.body).unwrap();
    assert_eq!(Command::parse(&reencoded).unwrap(), command);
    if let Body::Txn(txn) = &command.body {
        let _ = check::txn(txn, 128);
    }
    assert!(size::request_bytes(&command.body) > 0);
    prefetch_keys(bytes, &mut |_, _| {}).unwrap();
    true
}

#[test]
fn mutated_commands() {
    let seed = reeve_tier::seed(1);
    println!("REEVE_SEED={seed}");
    let mut random = Random::new(seed);
    let corpus = corpus();
    let mut encoder = Encoder::new();
    let (mut accepted, mut refused) = (0_u64, 0_u64);
    for _ in reeve_fuzz::rounds(15_000) {
        let mut bytes = corpus[random.index(corpus.len())].clone();
        for _ in 0..1 + random.index(6) {
            let other = &corpus[random.index(corpus.len())];
            mutate(&mut random, &mut bytes, other);
            if check_parse(&mut encoder, &bytes) {
                accepted += 1
            } else {
                refused += 1
            }
        }
    }
    println!("{accepted} accepted, {refused} refused");
    assert!(accepted > 1000 && refused > 1000);
}

#[test]
fn fuzz_arbitrary_commands() {
    let mut encoder = Encoder::new();
    reeve_fuzz::run("commands", &corpus(), |input| {
        u64::from(check_parse(&mut encoder, input))
    });
}
