//! The states of single members, and the transitions between them.
//!
//! A member is deterministic, and has far fewer states than its cluster. So each of its transitions runs the real code only once, by
//! replaying the inputs that lead there, and the search of the cluster's states works on small numbers.

use std::collections::HashMap;
use std::rc::Rc;

use reeve_raft::{Body, Config, FollowerCommit, MemberId, Message};

use crate::support::{Host, configuration, data};

/// An index into [`Members::states`].
pub(crate) type StateId = u32;
/// An index into [`Members::messages`].
pub(crate) type MessageId = u16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Input {
    Deliver(MessageId),
    /// Makes the oldest pending write durable.
    Fsync,
    Propose,
    Read,
    Tick,
    Campaign,
    /// A crash that loses all pending writes, and a start.
    Restart,
}

/// What the checks need to know of a member's state.
pub(crate) struct MemberState {
    id: MemberId,
    /// The state before this one and the input that led here; `None` at the first start.
    origin: Option<(StateId, Input)>,
    pub(crate) is_leader: bool,
    pub(crate) has_pending_writes: bool,
    /// The terms of the committed entries.
    pub(crate) committed: Vec<u64>,
    /// The terms of the entries on disk.
    pub(crate) durable: Vec<u64>,
}

pub(crate) struct Transition {
    pub(crate) next: StateId,
    pub(crate) sent: Vec<MessageId>,
    pub(crate) read_index: Option<u64>,
}

pub(crate) struct Members {
    voters: Vec<MemberId>,
    config: Config,
    pub(crate) states: Vec<MemberState>,
    pub(crate) messages: Vec<Message>,
    state_ids: HashMap<String, StateId>,
    transitions: HashMap<(StateId, Input), Rc<Transition>>,
}

impl Members {
    pub(crate) fn new(voters: u64, config: Config) -> Self {
        Self {
            voters: (1..=voters).collect(),
            config,
            states: Vec::new(),
            messages: Vec::new(),
            state_ids: HashMap::new(),
            transitions: HashMap::new(),
        }
    }

    pub(crate) fn first_state(&mut self, id: MemberId) -> StateId {
        let mut host = self.start(id);
        self.intern_state(&mut host, None)
    }

    fn start(&self, id: MemberId) -> Host {
        let config = Config {
            id,
            ..self.config.clone()
        };
        let mut host = Host::new(config, configuration(&self.voters, &[]));
        host.set_follower_commit(FollowerCommit::Offer);
        host.drain();
        host
    }

    pub(crate) fn step(&mut self, state: StateId, input: Input) -> Rc<Transition> {
        if let Some(known) = self.transitions.get(&(state, input)) {
            return Rc::clone(known);
        }

        let mut host = self.replay(state);
        self.feed(&mut host, input);
        let drained = host.drain();
        let sent = drained.messages.into_iter();
        let transition = Rc::new(Transition {
            sent: sent.map(|message| self.intern_message(message)).collect(),
            next: self.intern_state(&mut host, Some((state, input))),
            read_index: drained.reads.first().map(|read| read.index),
        });
        self.transitions
            .insert((state, input), Rc::clone(&transition));
        transition
    }

    fn replay(&self, state: StateId) -> Host {
        let state = &self.states[state as usize];
        let Some((previous, input)) = state.origin else {
            return self.start(state.id);
        };
        let mut host = self.replay(previous);
        self.feed(&mut host, input);
        host.drain();
        host
    }

    fn feed(&self, host: &mut Host, input: Input) {
        match input {
            Input::Deliver(message) => {
                let message = self.messages[usize::from(message)].clone();
                host.step(message, None).unwrap();
            }
            Input::Fsync => host.flush(1),
            Input::Propose => {
                host.raft().propose(data("x")).unwrap();
            }
            Input::Read => host.raft().read_index(1).unwrap(),
            Input::Tick => host.raft().tick(),
            Input::Campaign if host.raft().leader().is_none() => host.raft().campaign(),
            // The voters would ignore any other campaign while they have a leader.
            Input::Campaign => {
                let request = Message {
                    from: host.raft().leader().unwrap(),
                    to: host.id(),
                    term: host.raft().term(),
                    body: Body::TimeoutNow,
                };
                host.step(request, None).unwrap();
            }
            Input::Restart => {
                host.crash(0, 0);
                host.restart(0);
            }
        }
    }

    fn intern_message(&mut self, message: Message) -> MessageId {
        let known = self.messages.iter().position(|known| *known == message);
        let index = known.unwrap_or_else(|| {
            self.messages.push(message);
            self.messages.len() - 1
        });
        index.try_into().unwrap()
    }

    fn intern_state(&mut self, host: &mut Host, origin: Option<(StateId, Input)>) -> StateId {
        let key = format!("{:?} {:?} {:?}", host.raft, host.disk, host.pending);
        *self.state_ids.entry(key).or_insert_with(|| {
            let raft = host.raft.as_ref().unwrap();
            let committed = (1..=raft.commit_index()).map(|index| raft.term_at(index).unwrap());
            self.states.push(MemberState {
                id: raft.id(),
                origin,
                is_leader: raft.is_leader(),
                has_pending_writes: !host.pending.is_empty(),
                committed: committed.collect(),
                durable: host.disk.entries.iter().map(|entry| entry.term).collect(),
            });
            (self.states.len() - 1).try_into().unwrap()
        })
    }
}
