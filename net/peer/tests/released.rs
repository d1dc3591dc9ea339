//! What released builds say, as bytes. Each line of a file in `released` is a name and the bytes that the release of that
//! commit sends: a greeting, an answer to one, or a message.
//!
//! This build has to read them as they were meant. And it has to say the same with the same bytes: then the release reads
//! this build, too. A field that is added to a table makes no difference as long as it is empty; where a newer build says
//! more to an older one, a test must show by what the older one is spared it.
//!
//! `REEVE_RECORD=FILE cargo test -p reeve-peer --test released`, in a work tree of the release, writes such a file.

#![allow(clippy::unwrap_used, reason = "a test")]

use bytes::Bytes;
use reeve_peer::{
    Encoder, Frame, FrameKind, FrameReader, Hello, Lane, Local, MAGIC, Output, Refusal, Welcome,
    decode_message,
};
use reeve_raft::{
    Body, ConfigurationState, Entry, EntryKind, LogPoint, Message, ReadContext, SnapshotPoint,
};
use std::collections::BTreeMap;
use std::fmt::Write as _;

const RELEASES: [(&str, &str); 2] = [
    ("694e89e", include_str!("released/694e89e")),
    ("c491ea5", include_str!("released/c491ea5")),
];

/// Something that members say to each other.
#[derive(Clone, Debug, PartialEq)]
enum Word {
    Hello(Hello),
    /// An answer to the first of the greetings.
    Welcome(Welcome),
    Refusal(Refusal),
    Message(Message),
    /// Ping, pong, and parcels: bytes that are not looked into here.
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

fn greeting(lane: Lane) -> Hello {
    let urls = ["http://10.0.0.1:2380", "https://m1.example.org:2380"];
    Hello::new(&local(0xa1), 0xb2, lane).with_peer_urls(urls.map(str::to_owned).to_vec())
}

/// The name under which a message is recorded. A body that is new here is one that no release before knows: give it a name, and
/// the test will say for which releases it has to be kept back.
fn name(body: &Body) -> &'static str {
    match body {
        Body::PreVote { .. } => "pre-vote",
        Body::PreVoteResponse { .. } => "pre-vote-response",
        Body::Vote { .. } => "vote",
        Body::VoteResponse { .. } => "vote-response",
        Body::Append { .. } => "append",
        Body::AppendResponse { .. } => "append-response",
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
        Body::Heartbeat { round: 57 },
        Body::HeartbeatResponse {
            round: 57,
            commit: 58,
            matched: 59,
        },
        Body::Commit { point },
        Body::Snapshot {
            point: SnapshotPoint {
                point,
                configuration: ConfigurationState::new([1, 2, 3], [4]).unwrap(),
            },
        },
        Body::TimeoutNow,
        Body::ReadIndex { context },
        Body::ReadIndexResponse { context, index: 60 },
        Body::Propose {
            id: 61,
            kind: EntryKind::Command,
            data: vec![Bytes::from_static(b"one"), Bytes::from_static(b"another")],
        },
        Body::ProposeRefused { id: 61 },
        Body::NewerTerm,
    ]
}

fn words() -> Vec<(String, Word)> {
    let plain = |kind| Word::Plain(kind, Bytes::from_static(b"content"));
    let mut words = vec![
        ("hello-prompt", Word::Hello(greeting(Lane::Prompt))),
        ("hello-bulk", Word::Hello(greeting(Lane::Bulk))),
        (
            "welcome",
            Word::Welcome(Welcome {
                protocol: 1,
                from: local(0xb2),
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
    words.extend(refusals.map(|(name, refusal)| (name, Word::Refusal(refusal))));
    words.extend(bodies().into_iter().map(|body| {
        let message = Message {
            from: 0xa1,
            to: 0xb2,
            term: 9,
            body,
        };
        (name(&message.body), Word::Message(message))
    }));
    words
        .into_iter()
        .map(|(name, word)| (name.to_owned(), word))
        .collect()
}

fn encode(word: &Word) -> Vec<u8> {
    let mut output = Output::default();
    match word {
        Word::Hello(hello) => hello.push(&mut output),
        Word::Welcome(welcome) => welcome.push(&mut output),
        Word::Refusal(refusal) => refusal.push(&mut output),
        Word::Message(message) => Encoder::default().push_message(message, &mut output),
        Word::Plain(kind, content) => output.push_frame(*kind, content),
    }
    output.to_vec()
}

fn decode(bytes: &[u8]) -> Word {
    let mut rest = bytes.strip_prefix(MAGIC).unwrap_or(bytes);
    let frame = FrameReader::new(1 << 20).next(&mut rest).unwrap();
    assert!(rest.is_empty());
    let Frame { kind, content } = frame.unwrap();
    match kind {
        FrameKind::Hello => Word::Hello(Hello::read(&content).unwrap()),
        FrameKind::Welcome => {
            Word::Welcome(Welcome::read(&content, &greeting(Lane::Prompt)).unwrap())
        }
        FrameKind::Refusal => Word::Refusal(Refusal::read(&content).unwrap()),
        FrameKind::Message => Word::Message(decode_message(&content).unwrap()),
        kind => Word::Plain(kind, content),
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
fn released_builds_are_understood_and_understand() {
    if let Some(file) = std::env::var_os("REEVE_RECORD") {
        let line =
            |(name, word): &(String, Word)| format!("{name} {}\n", hexadecimal(&encode(word)));
        std::fs::write(file, words().iter().map(line).collect::<String>()).unwrap();
        return;
    }
    for (release, recorded) in RELEASES {
        let recorded: BTreeMap<&str, &str> = recorded
            .lines()
            .map(|line| line.split_once(' ').unwrap())
            .collect();
        let words = words();
        assert_eq!(
            recorded.len(),
            words.len(),
            "{release} says all of this and nothing else"
        );
        for (name, word) in words {
            let theirs = recorded.get(&*name);
            let theirs = theirs.unwrap_or_else(|| panic!("{release} does not know {name}"));
            assert_eq!(decode(&bytes_of(theirs)), word, "{name} of {release}");
            assert_eq!(hexadecimal(&encode(&word)), *theirs, "{name} for {release}");
        }
    }
}
