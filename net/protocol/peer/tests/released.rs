//! Tests wire compatibility with the previous release. The files in `released` are named after its commit. Each line of the first
//! holds a name and the bytes that this release sends for a hello, a handshake response or a message.
//!
//! This build must decode those bytes to the same values. It must also encode the values to the same bytes, which proves that the
//! release can read what this build sends. A new table field does not change the encoding while it is empty. If a newer build sends
//! additional data, a test must show that the data is not sent to older builds.
//!
//! To record such a file, run `REEVE_RECORD=FILE cargo test -p reeve-peer --test released` in a work tree of the release.

#![allow(clippy::unwrap_used, reason = "a test")]

use bytes::Bytes;
use reeve_peer::{
    Decoder, Encoder, Frame, FrameKind, FrameReader, Hello, Lane, Local, MAGIC, Output, Refusal,
    Welcome,
};
use reeve_raft::{
    Body, ConfigurationState, Entry, EntryKind, LogPoint, Message, ReadContext, Report,
    SnapshotPoint,
};
use std::collections::BTreeMap;
use std::fmt::Write as _;

const RECORDED: &str = include_str!("released/ad4777cb");

/// Any item that members exchange.
#[derive(Clone, Debug, PartialEq)]
enum Item {
    Hello(Hello),
    /// The response to the first hello.
    Welcome(Welcome),
    Refusal(Refusal),
    Message(Message),
    /// Pings, pongs and node messages, whose content is opaque here.
    Plain(FrameKind, Bytes),
}

fn local(member: u64) -> Local {
    Local {
        cluster: 0x1122_3344_5566_7788,
        member,
        process: 0xfeed_0000 + member,
        format: 1,
        release: "0.1.0".to_owned(),
    }
}

fn hello_on(lane: Lane) -> Hello {
    let urls = ["http://10.0.0.1:2380", "https://m1.example.org:2380"];
    Hello::new(&local(0xa1), 0xb2, lane).with_peer_urls(urls.map(str::to_owned).to_vec())
}

/// The name under which a message type is recorded. When you add a message type, name it here. The test then reports that the
/// release does not know the type, and must not receive it.
fn name(body: &Body) -> &'static str {
    match body {
        Body::PreVote { .. } => "pre-vote",
        Body::PreVoteResponse { .. } => "pre-vote-response",
        Body::Vote { .. } => "vote",
        Body::VoteResponse { .. } => "vote-response",
        Body::Append { .. } => "append",
        Body::AppendResponse { .. } | Body::Offer { .. } => "append-response",
        Body::AppendRejected { .. } => "append-rejected",
        Body::Heartbeat { .. } => "heartbeat",
        Body::HeartbeatResponse { .. } => "heartbeat-response",
        Body::Commit { .. } => "commit",
        Body::Snapshot { .. } => "snapshot",
        Body::TimeoutNow => "timeout-now",
        Body::ReadIndex { .. } => "read-index",
        Body::ReadIndexResponse { .. } => "read-index-response",
        Body::Propose { .. } => "propose",
        Body::ProposeRefused { .. } => "propose-refused",
        Body::NewerTerm => "newer-term",
    }
}

#[allow(clippy::too_many_lines, reason = "a row for each message")]
fn bodies() -> Vec<Body> {
    let point = LogPoint {
        index: 0x0102_0304,
        term: 7,
    };
    let context = ReadContext {
        incarnation: 0x0a0b_0c0d_0e0f,
        number: 99,
    };
    let entry = |ahead: u64, kind, data: &'static [u8]| Entry {
        term: 6 + ahead,
        index: point.index + ahead,
        kind,
        data: Bytes::from_static(data),
    };
    let entries = vec![
        entry(1, EntryKind::Command, b"a command"),
        entry(2, EntryKind::Empty, b""),
        entry(3, EntryKind::Configuration, b"a change"),
    ];
    vec![
        Body::PreVote { last: point },
        Body::PreVoteResponse {
            campaign_term: 8,
            granted: true,
        },
        Body::Vote {
            last: point,
            transfer: true,
        },
        Body::VoteResponse { granted: true },
        Body::Append {
            previous: point,
            entries: entries.into(),
            commit: point.index - 1,
        },
        Body::AppendResponse { index: 55 },
        Body::AppendRejected {
            previous: 56,
            hint: point,
        },
        Body::Heartbeat {
            round: 57,
            wants_report: false,
        },
        Body::HeartbeatResponse {
            round: 57,
            commit: 58,
            matched: 59,
            report: Report::NotRequested,
        },
        Body::Commit { point },
        Body::Snapshot {
            point: SnapshotPoint {
                point,
                configuration: ConfigurationState::new([1, 2, 3], [4]).unwrap(),
            },
        },
        Body::TimeoutNow,
        Body::ReadIndex {
            context,
            accepts_provisional: false,
        },
        Body::ReadIndexResponse {
            context,
            index: 60,
            is_provisional: false,
        },
        Body::Propose {
            id: 61,
            kind: EntryKind::Command,
            data: vec![Bytes::from_static(b"one"), Bytes::from_static(b"another")],
        },
        Body::ProposeRefused { id: 61 },
        Body::NewerTerm,
    ]
}

fn items() -> Vec<(String, Item)> {
    let plain = |kind| Item::Plain(kind, Bytes::from_static(b"content"));
    let mut items = vec![
        ("hello-prompt", Item::Hello(hello_on(Lane::Prompt))),
        ("hello-bulk", Item::Hello(hello_on(Lane::Bulk))),
        (
            "welcome",
            Item::Welcome(Welcome {
                protocol: 1,
                from: local(0xb2),
                origin: Vec::new(),
            }),
        ),
        ("ping", plain(FrameKind::Ping)),
        ("pong", plain(FrameKind::Pong)),
        ("parcel", plain(FrameKind::Parcel)),
    ];
    let (dialling, answering, member) = (3, 4, 5);
    let refusals = [
        (
            "refusal-cluster",
            Refusal::WrongCluster {
                dialling,
                answering,
            },
        ),
        (
            "refusal-member",
            Refusal::WrongMember {
                meant: 3,
                answering,
            },
        ),
        ("refusal-unknown", Refusal::UnknownMember { member }),
        ("refusal-removed", Refusal::RemovedMember { member }),
        ("refusal-same", Refusal::SameMember { member }),
        (
            "refusal-version",
            Refusal::Version {
                dialling,
                answering,
            },
        ),
        ("refusal-greeting", Refusal::Greeting("why".to_owned())),
        ("refusal-other", Refusal::Other("why".to_owned())),
    ];
    items.extend(refusals.map(|(name, refusal)| (name, Item::Refusal(refusal))));
    items.extend(bodies().into_iter().map(|body| {
        let message = Message {
            from: 0xa1,
            to: 0xb2,
            term: 9,
            body,
        };
        (name(&message.body), Item::Message(message))
    }));
    items
        .into_iter()
        .map(|(name, item)| (name.to_owned(), item))
        .collect()
}

fn encode(item: &Item) -> Vec<u8> {
    let mut output = Output::default();
    match item {
        Item::Hello(hello) => hello.push(&mut output),
        Item::Welcome(welcome) => welcome.push(&mut output),
        Item::Refusal(refusal) => refusal.push(&mut output),
        Item::Message(message) => Encoder::default().push_message(message, &mut output),
        Item::Plain(kind, content) => output.push_frame(*kind, content),
    }
    output.to_vec()
}

fn decode(bytes: &[u8], decoder: &mut Decoder) -> Item {
    let mut rest = bytes.strip_prefix(MAGIC).unwrap_or(bytes);
    let frame = FrameReader::new(1 << 20).next(&mut rest).unwrap();
    assert!(rest.is_empty());
    let Frame { kind, content } = frame.unwrap();
    match kind {
        FrameKind::Hello => Item::Hello(Hello::read(&content).unwrap()),
        FrameKind::Welcome => {
            Item::Welcome(Welcome::read(&content, &hello_on(Lane::Prompt)).unwrap())
        }
        FrameKind::Refusal => Item::Refusal(Refusal::read(&content).unwrap()),
        FrameKind::Message => Item::Message(decoder.decode(&content).unwrap()),
        kind => Item::Plain(kind, content),
    }
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}

fn bytes_of(hexadecimal: &str) -> Vec<u8> {
    let pairs = hexadecimal.as_bytes().chunks(2);
    pairs
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect()
}

#[test]
fn the_wire_format_matches_released_builds() {
    if let Some(file) = std::env::var_os("REEVE_RECORD") {
        let line =
            |(name, item): &(String, Item)| format!("{name} {}\n", hexadecimal(&encode(item)));
        std::fs::write(file, items().iter().map(line).collect::<String>()).unwrap();
        return;
    }

    let recorded: BTreeMap<&str, &str> = RECORDED
        .lines()
        .map(|line| line.split_once(' ').unwrap())
        .collect();
    let items = items();
    assert_eq!(
        recorded.len(),
        items.len(),
        "the recording must have one line per item"
    );
    for (name, item) in items {
        let theirs = recorded.get(&*name);
        let theirs = theirs.unwrap_or_else(|| panic!("the release does not know {name}"));
        assert_eq!(
            decode(&bytes_of(theirs), &mut Decoder::default()),
            item,
            "decode {name}"
        );
        assert_eq!(hexadecimal(&encode(&item)), *theirs, "encode {name}");
    }
}

#[test]
fn handshakes_with_an_origin_match_the_released_bytes() {
    let origin: Vec<u8> = (1..=40).collect();
    let hello = Hello {
        origin: origin.clone(),
        ..hello_on(Lane::Prompt)
    };
    let welcome = Welcome {
        protocol: 1,
        from: local(0xb2),
        origin,
    };
    let mut output = Output::default();
    hello.push(&mut output);
    welcome.push(&mut output);
    let recorded = include_str!("released/ad4777cb-origin").trim();
    assert_eq!(hexadecimal(&output.to_vec()), recorded);

    let bytes = bytes_of(recorded);
    let mut rest = bytes.strip_prefix(MAGIC).unwrap();
    let mut reader = FrameReader::new(1 << 20);
    let mut next = || reader.next(&mut rest).unwrap().unwrap().content;
    assert_eq!(Hello::read(&next()).unwrap(), hello);
    assert_eq!(Welcome::read(&next(), &hello).unwrap(), welcome);
}

/// The messages of follower commit, in the order of their recording.
fn follower_commit_bodies() -> [Body; 6] {
    let context = ReadContext {
        incarnation: 0x0a0b_0c0d_0e0f,
        number: 99,
    };
    let response = |report| Body::HeartbeatResponse {
        round: 57,
        commit: 58,
        matched: 59,
        report,
    };
    [
        Body::Heartbeat {
            round: 57,
            wants_report: true,
        },
        Body::Offer { index: 55 },
        response(Report::Declined),
        response(Report::Given),
        Body::ReadIndex {
            context,
            accepts_provisional: true,
        },
        Body::ReadIndexResponse {
            context,
            index: 60,
            is_provisional: true,
        },
    ]
}

#[test]
fn follower_commit_matches_the_released_bytes() {
    let recorded = include_str!("released/ad4777cb-follower-commit").lines();
    let bodies = follower_commit_bodies();
    assert_eq!(recorded.clone().count(), bodies.len());

    let mut decoder = Decoder::default();
    for (body, theirs) in bodies.into_iter().zip(recorded) {
        let item = Item::Message(Message {
            from: 0xa1,
            to: 0xb2,
            term: 9,
            body,
        });
        assert_eq!(hexadecimal(&encode(&item)), theirs, "{item:?}");
        assert_eq!(decode(&bytes_of(theirs), &mut decoder), item);
    }
}

/// Earlier releases computed checksums with `xxhash-rust`. XXH3 has a separate algorithm for each of several ranges of lengths, and
/// large payloads are hashed in parts.
#[test]
fn checksums_of_all_sizes_equal_those_of_the_releases() {
    let data: Bytes = (0..70_000_u64).map(|at| (at * at / 7) as u8).collect();
    for length in (0..=1100).chain(8100..=9300).chain([70_000]) {
        let mut output = Output::default();
        output.push_frame(FrameKind::Parcel, &data.slice(..length));
        let frame = output.to_vec();
        let seed = u64::from_le_bytes(frame[..8].try_into().unwrap());
        let expected = xxhash_rust::xxh3::xxh3_64_with_seed(&data[..length], seed);
        assert_eq!(frame[8..16], expected.to_le_bytes(), "{length} bytes");
    }
}
