//! Tests that every message and handshake round-trips, no matter where the byte stream is split.

#![allow(clippy::unwrap_used, reason = "a test")]

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use reeve_peer::{
    Decoder, DialerStatus, Direction, Encoder, Frame, FrameKind, FrameReader, HANDSHAKE_BYTES,
    Hello, Lane, Local, MAGIC, Output, Refusal, Welcome, check_hello,
};
use reeve_raft::{
    Body, ConfigurationState, Entry, EntryKind, LogPoint, MAX_PLAUSIBLE, Message, ReadContext,
    Report, SnapshotPoint,
};

const LIMIT: usize = 1 << 22;

fn point() -> impl Strategy<Value = LogPoint> {
    (0..u64::MAX / 2, any::<u64>()).prop_map(|(index, term)| LogPoint { index, term })
}

/// Generates rounds and numbers of reads, which leave the highest bits to the flags.
fn counter() -> impl Strategy<Value = u64> {
    0..=MAX_PLAUSIBLE
}

fn report() -> impl Strategy<Value = Report> {
    prop_oneof![
        Just(Report::NotRequested),
        Just(Report::Declined),
        Just(Report::Given)
    ]
}

fn context() -> impl Strategy<Value = ReadContext> {
    (any::<u64>(), counter()).prop_map(|(incarnation, number)| ReadContext {
        incarnation,
        number,
    })
}

/// Generates payloads. Most are short, but some are long enough to take the zero-copy path.
fn data() -> impl Strategy<Value = Bytes> {
    prop_oneof![
        8 => vec(any::<u8>(), 0..400),
        1 => (any::<u8>(), 8_000..40_000_usize).prop_map(|(byte, length)| vec![byte; length]),
    ]
    .prop_map(Bytes::from)
}

fn entry_kind() -> impl Strategy<Value = EntryKind> {
    prop_oneof![
        Just(EntryKind::Command),
        Just(EntryKind::Empty),
        Just(EntryKind::Configuration)
    ]
}

fn append() -> impl Strategy<Value = Body> {
    let entries = vec((any::<u64>(), entry_kind(), data()), 0..20);
    (point(), entries, any::<u64>()).prop_map(|(previous, entries, commit)| {
        let entry = |(index, (term, kind, data))| Entry {
            term,
            index,
            kind,
            data,
        };
        let entries = (previous.index + 1..).zip(entries).map(entry);
        Body::Append {
            previous,
            entries: entries.collect(),
            commit,
        }
    })
}

fn snapshot() -> impl Strategy<Value = Body> {
    (point(), 1_u64..9, 0_u64..5).prop_map(|(point, voters, learners)| {
        let configuration =
            ConfigurationState::new(1..=voters, voters + 1..=voters + learners).unwrap();
        Body::Snapshot {
            point: SnapshotPoint {
                point,
                configuration,
            },
        }
    })
}

fn body() -> impl Strategy<Value = Body> {
    prop_oneof![
        1 => point().prop_map(|last| Body::PreVote { last }),
        1 => (any::<u64>(), any::<bool>()).prop_map(|(campaign_term, granted)| Body::PreVoteResponse {
            campaign_term,
            granted
        }),
        1 => (point(), any::<bool>()).prop_map(|(last, transfer)| Body::Vote { last, transfer }),
        1 => any::<bool>().prop_map(|granted| Body::VoteResponse { granted }),
        4 => append(),
        1 => any::<u64>().prop_map(|index| Body::AppendResponse { index }),
        1 => (any::<u64>(), point()).prop_map(|(previous, hint)| Body::AppendRejected { previous, hint }),
        1 => (counter(), any::<bool>()).prop_map(|(round, wants_report)| Body::Heartbeat { round, wants_report }),
        1 => (counter(), any::<u64>(), any::<u64>(), report()).prop_map(|(round, commit, matched, report)| Body::HeartbeatResponse {
            round,
            commit,
            matched,
            report
        }),
        1 => point().prop_map(|point| Body::Commit { point }),
        1 => snapshot(),
        1 => Just(Body::TimeoutNow),
        1 => (context(), any::<bool>())
            .prop_map(|(context, accepts_provisional)| Body::ReadIndex { context, accepts_provisional }),
        1 => (context(), any::<u64>(), any::<bool>())
            .prop_map(|(context, index, is_provisional)| Body::ReadIndexResponse { context, index, is_provisional }),
        2 => (any::<u64>(), entry_kind(), vec(data(), 0..20))
            .prop_map(|(id, kind, data)| Body::Propose { id, kind, data }),
        1 => any::<u64>().prop_map(|id| Body::ProposeRefused { id }),
        1 => Just(Body::NewerTerm),
    ]
}

fn message() -> impl Strategy<Value = Message> {
    (any::<u64>(), any::<u64>(), any::<u64>(), body()).prop_map(|(from, to, term, body)| Message {
        from,
        to,
        term,
        body,
    })
}

fn local() -> impl Strategy<Value = Local> {
    (
        any::<u64>(),
        any::<u64>(),
        any::<u64>(),
        any::<u32>(),
        "[a-z0-9.]{0,20}",
    )
        .prop_map(|(cluster, member, process, format, release)| Local {
            cluster,
            member,
            process,
            format,
            release,
        })
}

/// Reads `bytes` in chunks, cycling through the lengths in `cuts`.
fn read(bytes: &[u8], cuts: &[usize]) -> Vec<Frame> {
    let mut reader = FrameReader::new(LIMIT);
    let mut frames = Vec::new();
    let mut rest = bytes;
    let mut cuts = cuts.iter().cycle();
    while !rest.is_empty() {
        let cut = cuts
            .next()
            .map_or(rest.len(), |cut| *cut)
            .clamp(1, rest.len());
        let (mut piece, after) = rest.split_at(cut);
        rest = after;
        while let Some(frame) = reader.next(&mut piece).unwrap() {
            frames.push(frame);
        }
        assert!(piece.is_empty());
    }
    frames
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: reeve_tier::size(100, 400, 1600),
        rng_seed: proptest::test_runner::RngSeed::Fixed(reeve_tier::seed(1)),
        ..ProptestConfig::default()
    })]

    #[test]
    fn messages(messages in vec(message(), 1..6), cuts in vec(1..5_000_usize, 0..5)) {
        let (mut encoder, mut output) = (Encoder::default(), Output::default());
        for message in &messages {
            encoder.push_message(message, &mut output);
        }
        let bytes = output.to_vec();
        prop_assert_eq!(bytes.len(), output.len());
        let frames = read(&bytes, &cuts);
        prop_assert_eq!(frames.len(), messages.len());
        for (frame, message) in frames.iter().zip(&messages) {
            prop_assert_eq!(frame.kind, FrameKind::Message);
            prop_assert_eq!(&Decoder::default().decode(&frame.content).unwrap(), message);
        }
    }

    #[test]
    fn partial_writes_preserve_the_bytes(
        contents in vec(data(), 1..10),
        parts in vec(1..9_000_usize, 1..9),
    ) {
        let mut output = Output::default();
        let mut written = Vec::new();
        let mut parts = parts.into_iter().cycle();
        for content in &contents {
            output.push_frame(FrameKind::Parcel, content);
            let mut slices = [std::io::IoSlice::new(&[]); 3];
            let count = output.slices(&mut slices);
            let mut writable = parts.next().unwrap();
            let before = written.len();
            for slice in &slices[..count] {
                let now = writable.min(slice.len());
                written.extend_from_slice(&slice[..now]);
                writable -= now;
            }
            output.advance(written.len() - before);
        }
        written.extend_from_slice(&output.to_vec());
        let frames = read(&written, &[]);
        let arrived: Vec<Bytes> = frames.into_iter().map(|frame| frame.content).collect();
        prop_assert_eq!(arrived, contents);
    }

    #[test]
    fn handshakes(
        from in local(),
        acceptor in local(),
        prompt in any::<bool>(),
        direction in prop_oneof![Just(Direction::Forward), Just(Direction::Reverse)],
        origin in vec(any::<u8>(), 0..50),
        urls in vec("http://[a-z]{1,20}:[1-9][0-9]{3}", 0..9),
    ) {
        let lane = if prompt { Lane::Prompt } else { Lane::Bulk };
        let acceptor = Local { cluster: from.cluster, ..acceptor };
        let hello = Hello::new(&from, acceptor.member, lane).with_peer_urls(urls);
        let hello = Hello { direction, origin: origin.clone(), ..hello };
        let mut output = Output::default();
        hello.push(&mut output);
        let bytes = output.to_vec();
        prop_assert!(bytes.starts_with(MAGIC));
        let frames = read(&bytes[MAGIC.len()..], &[7]);
        prop_assert_eq!(Hello::read(&frames[0].content).unwrap(), hello.clone());
        prop_assume!(from.member != acceptor.member);
        let welcome = check_hello(&hello, &acceptor, DialerStatus::Member).unwrap();
        let welcome = Welcome { origin, ..welcome };
        let mut output = Output::default();
        welcome.push(&mut output);
        let frames = read(&output.to_vec(), &[]);
        prop_assert_eq!(Welcome::read(&frames[0].content, &hello).unwrap(), welcome);
    }
}

#[test]
fn only_the_leader_of_a_term_sends_offers_in_it() {
    let mut decoder = Decoder::default();
    let mut transmit = |from, term, body| {
        let mut output = Output::default();
        let message = Message {
            from,
            to: 9,
            term,
            body,
        };
        Encoder::default().push_message(&message, &mut output);
        let frames = read(&output.to_vec(), &[]);
        decoder.decode(&frames[0].content).unwrap().body
    };
    let (offer, response) = (Body::Offer { index: 5 }, Body::AppendResponse { index: 5 });
    let heartbeat = Body::Heartbeat {
        round: 0,
        wants_report: true,
    };

    assert_eq!(transmit(1, 2, response.clone()), response);
    transmit(1, 3, heartbeat);
    assert_eq!(transmit(1, 3, offer.clone()), offer);
    assert_eq!(transmit(2, 3, response.clone()), response);
    // The former leader now follows the recipient, on the same connection.
    assert_eq!(transmit(1, 4, response.clone()), response);
}

#[test]
fn refusals_round_trip_and_name_the_mismatch() {
    let acceptor = Local {
        cluster: 7,
        member: 1,
        process: 11,
        format: 1,
        release: "0.1".to_owned(),
    };
    let dialer = Local {
        member: 2,
        process: 22,
        ..acceptor.clone()
    };
    let valid = Hello::new(&dialer, 1, Lane::Bulk);
    assert!(check_hello(&valid, &acceptor, DialerStatus::Member).is_ok());
    let mut other_cluster = valid.clone();
    other_cluster.from.cluster = 0xabc;
    let mut later = valid.clone();
    (later.protocol_oldest, later.protocol_newest) = (8, 9);
    let mut own_id = valid.clone();
    own_id.from.member = 1;
    let elsewhere = Hello {
        to: 5,
        ..valid.clone()
    };
    let cases = [
        (
            &other_cluster,
            DialerStatus::Member,
            "cluster ID mismatch: the dialling member is of cluster abc",
        ),
        (
            &later,
            DialerStatus::Member,
            "the newest of the dialling member is 9",
        ),
        (&own_id, DialerStatus::Member, "the same member runs twice"),
        (
            &elsewhere,
            DialerStatus::Member,
            "member 5 was dialled, but member 1 listens",
        ),
        (
            &valid,
            DialerStatus::Unknown,
            "member 2 is not in the cluster",
        ),
        (
            &valid,
            DialerStatus::Removed,
            "member 2 has been permanently removed",
        ),
        (
            &valid,
            DialerStatus::Doubled,
            "another process is connected as member 2",
        ),
    ];
    for (hello, status, text) in cases {
        let refusal = check_hello(hello, &acceptor, status).unwrap_err();
        assert!(refusal.to_string().contains(text), "{refusal}");
        let mut output = Output::default();
        refusal.push(&mut output);
        let frames = read(&output.to_vec(), &[]);
        assert_eq!(frames[0].kind, FrameKind::Refusal);
        assert_eq!(Refusal::read(&frames[0].content).unwrap(), refusal);
    }
}

#[test]
fn peer_urls_are_sent_up_to_the_size_limit() {
    let from = Local {
        cluster: 7,
        member: 1,
        process: 11,
        format: 1,
        release: "r".repeat(200),
    };
    let urls: Vec<String> = (0..100)
        .map(|number| format!("https://host-{number}.example:2380"))
        .collect();
    let hello = Hello::new(&from, 2, Lane::Prompt).with_peer_urls(urls.clone());
    let mut output = Output::default();
    hello.push(&mut output);
    let frames = read(&output.to_vec()[MAGIC.len()..], &[]);
    let content = &frames[0].content;
    assert!(
        content.len() <= HANDSHAKE_BYTES,
        "handshake too large: {} bytes",
        content.len()
    );
    let received = Hello::read(content).unwrap().peer_urls;
    assert!(
        received.len() > 10 && urls.starts_with(&received),
        "{received:?}"
    );
}

#[test]
fn a_later_build_with_a_common_version_is_accepted() {
    let acceptor = Local {
        cluster: 7,
        member: 1,
        process: 11,
        format: 1,
        release: String::new(),
    };
    let mut from = acceptor.clone();
    from.member = 2;
    from.format = 2;
    let mut hello = Hello::new(&from, 1, Lane::Prompt);
    hello.protocol_newest = 9;
    assert_eq!(
        check_hello(&hello, &acceptor, DialerStatus::Member)
            .unwrap()
            .protocol,
        1
    );
}

#[test]
fn only_releases_before_0_8_0_are_refused() {
    let check = |release: &str| {
        let peer = Local {
            cluster: 1,
            member: 2,
            process: 3,
            format: 1,
            release: release.to_owned(),
        };
        peer.check_release()
    };
    for release in ["0.8.0", "0.8.1", "0.10.0", "0.70.0", "1.0.0"] {
        assert_eq!(check(release), Ok(()));
    }

    for release in ["0.1.0", "0.6.0", "0.7.0", "0.7.1"] {
        let refusal = check(release).unwrap_err();
        let text = refusal.to_string();
        assert!(text.contains(release) && text.ends_with("through 0.8.0"));

        // The peer logs the text that it receives, so the length limit must not cut it.
        let mut output = Output::default();
        refusal.push(&mut output);
        let frames = read(&output.to_vec(), &[]);
        assert_eq!(Refusal::read(&frames[0].content), Ok(Refusal::Other(text)));
    }
}
