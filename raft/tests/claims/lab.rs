//! A small cluster in which the test controls every message.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use reeve_raft::{
    Body, ChangeKind, Config, ConfigurationChange, Entry, EntryKind, HardState, LogPoint, MemberId,
    Message, Raft, Role,
};

use crate::support::{Drained, Host, configuration};

pub(crate) struct Lab {
    pub(crate) hosts: BTreeMap<MemberId, Host>,
    pub(crate) wire: VecDeque<Message>,
    pub(crate) cut: BTreeSet<MemberId>,
}

impl Lab {
    pub(crate) fn of(voters: &[MemberId]) -> Self {
        Self::with(voters, &[], &[], |_| {})
    }

    pub(crate) fn with(
        voters: &[MemberId],
        learners: &[MemberId],
        spares: &[MemberId],
        adjust: impl Fn(&mut Config),
    ) -> Self {
        let initial = configuration(voters, learners);
        let mut lab = Self {
            hosts: BTreeMap::new(),
            wire: VecDeque::new(),
            cut: BTreeSet::new(),
        };
        for &id in voters.iter().chain(learners).chain(spares) {
            let mut config = Config::new(id);
            adjust(&mut config);
            lab.hosts.insert(id, Host::new(config, initial.clone()));
            lab.drain_output(id);
        }
        lab
    }

    /// Restarts a member with a durable log whose entries have the given terms.
    pub(crate) fn restart_with_log(&mut self, id: MemberId, terms: &[u64], hard_state: HardState) {
        let host = self.host(id);
        host.crash(0, 0);
        host.disk.hard_state = hard_state;
        host.disk.entries = entries(LogPoint::default(), terms);
        host.restart(0);
        self.drain_output(id);
    }

    pub(crate) fn host(&mut self, id: MemberId) -> &mut Host {
        self.hosts.get_mut(&id).unwrap()
    }

    pub(crate) fn raft(&mut self, id: MemberId) -> &mut Raft {
        self.host(id).raft()
    }

    pub(crate) fn role(&self, id: MemberId) -> Role {
        self.hosts[&id].raft.as_ref().unwrap().role()
    }

    /// Terms of a member's log from index 1 on.
    pub(crate) fn log(&self, id: MemberId) -> Vec<u64> {
        let raft = self.hosts[&id].raft.as_ref().unwrap();
        (1..=raft.last_point().index)
            .map(|index| raft.term_at(index).unwrap())
            .collect()
    }

    /// Drains a member's output and puts its messages in flight (`wire`).
    pub(crate) fn drain_output(&mut self, id: MemberId) -> Drained {
        let drained = self.host(id).drain();
        let reachable = |message: &&Message| {
            !self.cut.contains(&message.from) && !self.cut.contains(&message.to)
        };
        self.wire
            .extend(drained.messages.iter().filter(reachable).cloned());
        drained
    }

    pub(crate) fn tick(&mut self, id: MemberId, count: u32) {
        for _ in 0..count {
            self.raft(id).tick();
            self.drain_output(id);
        }
    }

    pub(crate) fn flush(&mut self, id: MemberId) -> Drained {
        self.host(id).flush(usize::MAX);
        self.drain_output(id)
    }

    pub(crate) fn apply(&mut self, id: MemberId) -> Drained {
        self.host(id).apply(usize::MAX);
        self.drain_output(id)
    }

    /// Delivers a message, and returns the responses that need no fsync.
    pub(crate) fn inject(
        &mut self,
        from: MemberId,
        to: MemberId,
        term: u64,
        body: Body,
    ) -> Vec<Body> {
        self.host(to)
            .step(
                Message {
                    from,
                    to,
                    term,
                    body,
                },
                None,
            )
            .unwrap();
        bodies(&self.drain_output(to), from)
    }

    /// Like `inject`, followed by an fsync. Returns the responses from before and after the fsync.
    pub(crate) fn inject_and_fsync(
        &mut self,
        from: MemberId,
        to: MemberId,
        term: u64,
        body: Body,
    ) -> Vec<Body> {
        let mut responses = self.inject(from, to, term, body);
        responses.extend(bodies(&self.flush(to), from));
        responses
    }

    /// Removes and returns all messages on the wire from `from` to `to`.
    pub(crate) fn sent(&mut self, from: MemberId, to: MemberId) -> Vec<Body> {
        let (addressed, others): (Vec<_>, Vec<_>) = self
            .wire
            .drain(..)
            .partition(|message| (message.from, message.to) == (from, to));
        self.wire = others.into();
        addressed.into_iter().map(|message| message.body).collect()
    }

    pub(crate) fn deliver(&mut self, message: Message) {
        let id = message.to;
        if self.hosts.get(&id).is_some_and(Host::is_up) {
            self.host(id).step(message, None).unwrap();
            self.drain_output(id);
        }
    }

    /// Delivers the messages now on the wire, but not the responses to them.
    pub(crate) fn deliver_all(&mut self) {
        for message in std::mem::take(&mut self.wire) {
            self.deliver(message);
        }
    }

    /// Runs the cluster until it is idle.
    pub(crate) fn run(&mut self) {
        for _ in 0..10_000 {
            if let Some(message) = self.wire.pop_front() {
                self.deliver(message);
                continue;
            }
            let busy = self.hosts.values().find(|host| {
                host.is_up() && !(host.pending.is_empty() && host.to_apply.is_empty())
            });
            let Some(id) = busy.map(Host::id) else { return };
            self.flush(id);
            self.apply(id);
        }
        panic!("timed out");
    }

    /// Makes a member the leader of an idle cluster.
    pub(crate) fn elect(&mut self, id: MemberId) {
        self.raft(id).campaign();
        self.drain_output(id);
        self.run();
        assert_eq!(self.role(id), Role::Leader);
    }

    pub(crate) fn propose(&mut self, id: MemberId, text: &str) -> LogPoint {
        let point = self
            .raft(id)
            .propose(Bytes::copy_from_slice(text.as_bytes()))
            .unwrap();
        self.drain_output(id);
        point
    }
}

/// The messages to one member in a drained output.
pub(crate) fn bodies(drained: &Drained, to: MemberId) -> Vec<Body> {
    let addressed = drained.messages.iter().filter(|message| message.to == to);
    addressed.map(|message| message.body.clone()).collect()
}

/// Consecutive entries after `previous`, one for each of the given terms.
pub(crate) fn entries(previous: LogPoint, terms: &[u64]) -> Vec<Entry> {
    let entry = |(&term, index)| Entry {
        term,
        index,
        kind: EntryKind::Command,
        data: Bytes::from(format!("{index}/{term}")),
    };
    terms.iter().zip(previous.index + 1..).map(entry).collect()
}

pub(crate) fn at(index: u64, term: u64) -> LogPoint {
    LogPoint { index, term }
}

pub(crate) fn hard(term: u64, vote: Option<MemberId>) -> HardState {
    HardState {
        term,
        vote,
        commit: 0,
    }
}

/// An append message with one entry for each of the given terms.
pub(crate) fn append(previous: LogPoint, terms: &[u64], commit: u64) -> Body {
    Body::Append {
        previous,
        entries: entries(previous, terms).into(),
        commit,
    }
}

pub(crate) fn heartbeat(round: u64) -> Body {
    Body::Heartbeat {
        round,
        wants_report: false,
    }
}

pub(crate) fn vote(last: LogPoint) -> Body {
    Body::Vote {
        last,
        transfer: false,
    }
}

pub(crate) fn change(kind: ChangeKind, member: MemberId) -> ConfigurationChange {
    ConfigurationChange {
        kind,
        member,
        context: Bytes::new(),
    }
}
