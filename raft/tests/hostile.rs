//! Fuzzes a member with arbitrary messages. It must not panic or break its contract with the application. Agreement is not checked,
//! because Raft does not tolerate Byzantine members.

#![allow(clippy::unwrap_used, reason = "a test's failure is a panic")]

use bytes::Bytes;
use reeve_raft::{
    Body, ChangeKind, Config, ConfigurationChange, ConfigurationState, Entry, EntryKind, HardState,
    LogPoint, LogReadPurpose, MAX_PLAUSIBLE, MAX_TERM_LEAP, Message, Output, Raft, ReadContext,
    Recovered, Report, SnapshotPoint,
};
use reeve_tier::Random;

/// Usually a value close to `near`, sometimes a distant one.
fn number(random: &mut Random, near: u64) -> u64 {
    match random.below(20) {
        0 => random.next(),
        1 => u64::MAX - random.below(3),
        2 => MAX_PLAUSIBLE + random.below(3) - 1,
        3..6 => random.below(4),
        _ => (near + random.below(5)).saturating_sub(2),
    }
}

fn point(random: &mut Random, raft: &Raft) -> LogPoint {
    let index = number(random, raft.last_point().index);
    let term = match raft.term_at(index) {
        Some(term) if random.below(2) == 0 => term,
        _ => number(random, raft.term()),
    };
    LogPoint { index, term }
}

fn change(random: &mut Random) -> ConfigurationChange {
    let kinds = [
        ChangeKind::AddVoter,
        ChangeKind::AddLearner,
        ChangeKind::Remove,
        ChangeKind::Update,
    ];
    let kind = kinds[random.below(4) as usize];
    ConfigurationChange {
        kind,
        member: 1 + random.below(5),
        context: Bytes::new(),
    }
}

fn entry(random: &mut Random, raft: &Raft, index: u64) -> Entry {
    let term = number(random, raft.term());
    let (kind, data) = match random.below(6) {
        0 => (EntryKind::Empty, Bytes::new()),
        1 => (EntryKind::Configuration, change(random).to_bytes()),
        2 => (EntryKind::Configuration, Bytes::from_static(b"rubbish")),
        _ => (EntryKind::Command, Bytes::from_static(b"command")),
    };
    Entry {
        term,
        index,
        kind,
        data,
    }
}

fn append(random: &mut Random, raft: &Raft) -> Body {
    let previous = point(random, raft);
    let mut entries: Vec<Entry> = Vec::new();
    let mut before = previous;
    for _ in 0..random.below(5) {
        let index = before.index.wrapping_add(1);
        let mut entry = entry(random, raft, index);
        if random.below(10) > 0 {
            entry.term = entry.term.clamp(before.term, raft.term().max(before.term));
        }
        before = entry.point();
        entries.push(entry);
    }
    Body::Append {
        previous,
        entries: entries.into(),
        commit: number(random, raft.commit_index()),
    }
}

#[allow(clippy::too_many_lines, reason = "a row for each message")]
fn body(random: &mut Random, raft: &Raft) -> Body {
    let near = raft.last_point().index;
    let context = ReadContext {
        incarnation: random.below(2),
        number: number(random, 3),
    };
    let granted = random.below(2) == 0;
    match random.below(21) {
        0 => Body::PreVote {
            last: point(random, raft),
        },
        1 => Body::PreVoteResponse {
            campaign_term: number(random, raft.term() + 1),
            granted,
        },
        2 => Body::Vote {
            last: point(random, raft),
            transfer: granted,
        },
        3 => Body::VoteResponse { granted },
        4 => Body::AppendResponse {
            index: number(random, near),
        },
        5 => Body::AppendRejected {
            previous: number(random, near),
            hint: point(random, raft),
        },
        6 => Body::Heartbeat {
            round: number(random, 3),
            wants_report: granted,
        },
        7 => Body::HeartbeatResponse {
            round: number(random, 3),
            commit: number(random, raft.commit_index()),
            matched: number(random, near),
            report: [Report::NotRequested, Report::Declined, Report::Given]
                [random.below(3) as usize],
        },
        8 => Body::Commit {
            point: point(random, raft),
        },
        9 => {
            let voters = [1 + random.below(3), 4 + random.below(2)];
            let configuration = ConfigurationState::new(voters, []).unwrap();
            Body::Snapshot {
                point: SnapshotPoint {
                    point: point(random, raft),
                    configuration,
                },
            }
        }
        10 => Body::TimeoutNow,
        11 => Body::ReadIndex {
            context,
            accepts_provisional: granted,
        },
        12 => Body::ReadIndexResponse {
            context,
            index: number(random, near),
            is_provisional: granted,
        },
        13 => Body::Propose {
            id: random.next(),
            kind: [
                EntryKind::Command,
                EntryKind::Empty,
                EntryKind::Configuration,
            ][random.below(3) as usize],
            data: vec![change(random).to_bytes(); random.below(3) as usize],
        },
        14 => Body::ProposeRefused { id: random.next() },
        15 => Body::NewerTerm,
        16 => Body::Offer {
            index: number(random, near),
        },
        _ => append(random, raft),
    }
}

/// An application that executes the output late and in parts.
struct Host {
    raft: Raft,
    output: Output,
    written: u64,
    to_apply: Vec<Entry>,
    installing: Option<(u64, u64)>,
}

impl Host {
    fn drain(&mut self, random: &mut Random) {
        self.raft.drain(&mut self.output);
        self.written = self.output.write.unwrap_or(self.written);
        if let Some(install) = self.output.install.take() {
            self.to_apply.clear();
            self.installing = Some((self.written, install.point.index));
        }
        self.to_apply.append(&mut self.output.committed);
        for read in self.output.log_reads.clone() {
            // Entries read back may be arbitrary too. Corruption must cause an error, not a panic.
            let entries = vec![entry(random, &self.raft, read.first)];
            if self.raft.entries_read(read.purpose, entries).is_err() {
                assert!(
                    self.raft.commit_index() >= read.first,
                    "only a mismatch in committed entries may be an error"
                );
                self.raft.entries_unavailable(read.purpose);
            }
        }
        for peer in self.output.snapshots_needed.clone() {
            self.raft.snapshot_failed(peer);
        }
    }

    fn persist(&mut self) {
        if self.written > 0 {
            self.raft.persisted(self.written);
        }
        if let Some((write, index)) = self.installing
            && write <= self.written
        {
            self.installing = None;
            self.raft.applied(index);
        }
    }

    fn apply(&mut self) {
        let Some(last) = self.to_apply.last().map(|entry| entry.index) else {
            return;
        };
        for entry in self.to_apply.drain(..) {
            if entry.kind == EntryKind::Configuration {
                let change = ConfigurationChange::from_bytes(&entry.data).ok();
                self.raft.apply_configuration(change.as_ref());
            }
        }
        self.raft.applied(last);
    }

    fn act(&mut self, random: &mut Random) {
        match random.below(24) {
            0..4 => self.raft.tick(),
            4 => drop(self.raft.propose(Bytes::from_static(b"mine"))),
            5 => drop(self.raft.propose_configuration(&change(random))),
            6 => drop(self.raft.read_index(1)),
            7 => drop(self.raft.transfer_leadership(1 + random.below(4))),
            8 => self.raft.campaign(),
            9 => drop(self.raft.compact(number(random, self.raft.applied_index()))),
            10 => self.raft.peer_unreachable(1 + random.below(4)),
            11 => self.raft.snapshot_finished(1 + random.below(4)),
            12 => self
                .raft
                .entries_unavailable(LogReadPurpose::Peer(1 + random.below(4))),
            13..17 => self.persist(),
            17..19 => self.apply(),
            _ => {
                // Mostly use the current term. If every message raised the term, the member would always be a follower.
                let near = self.raft.term() + random.below(2);
                let term = match random.below(40) {
                    0 => number(random, near),
                    1 => near,
                    _ => self.raft.term(),
                };
                let (from, to) = (random.below(5), if random.below(30) == 0 { 2 } else { 1 });
                let body = body(random, &self.raft);
                let before = self.raft.hard_state();
                if self
                    .raft
                    .step(Message {
                        from,
                        to,
                        term,
                        body,
                    })
                    .is_err()
                {
                    let now = self.raft.hard_state();
                    assert_eq!(
                        before.commit, now.commit,
                        "a rejected message changed the commit index"
                    );
                }
            }
        }
    }
}

/// Restarts the member from what it has written; `None` while it installs a snapshot.
fn restarted(host: &Host) -> Option<Result<Raft, reeve_raft::StartError>> {
    let raft = &host.raft;
    if host.installing.is_some() || raft.applied_index() < raft.start_point().index {
        return None;
    }
    let start = raft.start_point();
    let entry = |index| Entry {
        term: raft.term_at(index).unwrap(),
        index,
        kind: EntryKind::Command,
        data: Bytes::new(),
    };
    let recovered = Recovered {
        hard_state: raft.hard_state(),
        configuration: raft.configuration().clone(),
        start,
        terms: Vec::new(),
        entries: (start.index + 1..=raft.last_point().index)
            .map(entry)
            .collect(),
        applied: raft.applied_index(),
    };
    Some(Raft::new(Config::new(1), recovered))
}

/// The initial state of one of three voters: either new, or with a log of which only the terms are loaded and nothing is known to
/// be committed.
fn initial_state(seed: u64) -> Recovered {
    let fresh = Recovered::fresh(ConfigurationState::new([1, 2, 3], [4]).unwrap());
    if !seed.is_multiple_of(7) {
        return fresh;
    }
    Recovered {
        hard_state: HardState {
            term: 3,
            ..HardState::default()
        },
        terms: vec![
            LogPoint { index: 1, term: 1 },
            LogPoint { index: 4, term: 2 },
        ],
        entries: vec![Entry {
            term: 3,
            index: 9,
            kind: EntryKind::Command,
            data: Bytes::new(),
        }],
        ..fresh
    }
}

#[test]
fn a_message_with_a_term_too_far_ahead_is_rejected() {
    let fresh = || Raft::new(Config::new(1), initial_state(1)).unwrap();
    let mut random = Random::new(1);
    for _ in 0..1000 {
        let mut raft = fresh();
        let body = body(&mut random, &raft);
        for term in [MAX_TERM_LEAP + 1, MAX_PLAUSIBLE] {
            let message = Message {
                from: 2,
                to: 1,
                term,
                body: body.clone(),
            };
            assert!(raft.step(message).is_err(), "{body:?} in term {term}");
            assert_eq!(raft.hard_state(), HardState::default());
        }
    }
    // A member that was away for a long time still accepts the newer term.
    let mut raft = fresh();
    let heartbeat = Message {
        from: 2,
        to: 1,
        term: MAX_TERM_LEAP,
        body: Body::Heartbeat {
            round: 1,
            wants_report: false,
        },
    };
    assert!(raft.step(heartbeat).is_ok());
    assert_eq!(raft.term(), MAX_TERM_LEAP);
}

#[test]
fn a_member_at_the_maximum_term_does_not_campaign() {
    let mut at_max_term = initial_state(1);
    at_max_term.hard_state.term = MAX_PLAUSIBLE;
    let config = Config {
        pre_vote: false,
        ..Config::new(1)
    };
    let mut raft = Raft::new(config, at_max_term).unwrap();
    for _ in 0..100 {
        raft.tick();
        raft.campaign();
        raft.drain(&mut Output::default());
    }
    assert_eq!(raft.term(), MAX_PLAUSIBLE);
}

#[test]
fn an_out_of_range_read_index_is_rejected() {
    let mut raft = Raft::new(Config::new(1), initial_state(1)).unwrap();
    let message = Message {
        from: 2,
        to: 1,
        term: 1,
        body: Body::ReadIndexResponse {
            context: ReadContext {
                incarnation: 0,
                number: 1,
            },
            index: MAX_PLAUSIBLE + 1,
            is_provisional: false,
        },
    };
    assert!(raft.step(message).is_err());
}

#[test]
fn a_configuration_entry_that_is_read_back_as_a_command_is_an_error() {
    let entry = |kind| Entry {
        term: 1,
        index: 1,
        kind,
        data: Bytes::new(),
    };
    let mut recovered = initial_state(1);
    recovered.hard_state.term = 1;
    recovered.hard_state.commit = 1;
    recovered.entries = vec![entry(EntryKind::Configuration)];
    let mut raft = Raft::new(Config::new(1), recovered).unwrap();

    let mut read_back = |kind| raft.entries_read(LogReadPurpose::Apply, vec![entry(kind)]);
    assert!(read_back(EntryKind::Command).is_err());
    assert!(read_back(EntryKind::Configuration).is_ok());
}

#[test]
fn no_message_causes_a_panic() {
    let (mut led, mut committed, mut installed, mut removed) = (0, 0, 0, 0);
    let seeds = reeve_tier::seeds(0, reeve_tier::size(750, 3000, 3000));
    for &seed in &seeds {
        let mut random = Random::new(seed);
        let config = Config {
            pre_vote: seed % 2 == 0,
            memory_bytes: if seed % 5 == 0 { 0 } else { 1 << 20 },
            max_append_bytes: 100,
            inflight_bytes: 200,
            ..Config::new(1)
        };
        let raft = Raft::new(config, initial_state(seed)).unwrap();
        let mut host = Host {
            raft,
            output: Output::default(),
            written: 0,
            to_apply: Vec::new(),
            installing: None,
        };
        for _ in 0..400 {
            host.act(&mut random);
            if random.below(3) > 0 {
                host.drain(&mut random);
            }
            led += u64::from(host.raft.is_leader());
            installed += u64::from(host.installing.is_some());
        }
        if let Some(start) = restarted(&host) {
            assert!(start.is_ok(), "seed {seed}: {start:?}");
        }
        committed += host.raft.commit_index().min(1000);
        removed += u64::from(!host.raft.configuration().is_voter(1));
    }
    // Check that the runs make real progress.
    let floor = seeds.len() as u64;
    assert!(
        led > floor && committed > floor && installed > floor && removed > floor / 20,
        "low coverage: led {led}, committed {committed}, installed {installed}, removed {removed}"
    );
}
