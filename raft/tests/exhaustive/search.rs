//! Visits every state that a cluster can reach within a scenario, and checks each.

use std::collections::{HashSet, VecDeque};

use reeve_raft::{Config, MemberId};

use super::members::{Input, Members, MessageId, StateId};

/// Ticks within which a read must finish once the network delivers every new message.
const TICKS_TO_FINISH: usize = 4;

/// Inputs of members that may each happen once, in any order and at any time. Deliveries and fsyncs need not be listed.
pub(crate) type Events = [(MemberId, Input)];

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Cluster {
    members: Vec<StateId>,
    /// The messages in flight, sorted. Each may arrive at any time, or never.
    network: Vec<MessageId>,
    /// A bit for each of the scenario's events that has happened.
    happened: u32,
    /// The terms of the entries that any member has ever committed.
    committed: Vec<u64>,
    /// The member with a pending read, and the last index that was committed before the read began.
    read: Option<(MemberId, u64)>,
}

pub(crate) struct Search<'a> {
    members: Members,
    voters: u64,
    events: &'a Events,
}

impl<'a> Search<'a> {
    pub(crate) fn new(voters: u64, config: Config, events: &'a Events) -> Self {
        let members = Members::new(voters, config);
        Self {
            members,
            voters,
            events,
        }
    }

    /// Returns the number of states, or a violation and the shortest way to it. Member 1 leads at the start.
    pub(crate) fn run(mut self) -> Result<usize, String> {
        let start = self.elect()?;
        let mut seen = HashSet::from([start.clone()]);
        let mut queue = VecDeque::from([(start, None)]);
        let mut steps = Vec::new();

        while let Some((cluster, last_step)) = queue.pop_front() {
            for (id, input, event_bit) in self.choices(&cluster) {
                let mut next = cluster.clone();
                next.happened |= event_bit;
                let mut outcome = self.step(&mut next, id, input);
                if outcome.is_ok() && seen.contains(&next) {
                    continue;
                }

                steps.push((last_step, id, input));
                if input == Input::Read {
                    outcome = outcome.and_then(|()| self.check_read_finishes(next.clone()));
                }
                outcome.map_err(|violation| self.describe(&violation, &steps))?;
                seen.insert(next.clone());
                queue.push_back((next, Some(steps.len() - 1)));
            }
        }
        Ok(seen.len())
    }

    /// An idle cluster whose leader has learned that its followers take offers.
    fn elect(&mut self) -> Result<Cluster, String> {
        let members = (1..=self.voters).map(|id| self.members.first_state(id));
        let mut cluster = Cluster {
            members: members.collect(),
            ..Cluster::default()
        };
        for input in [Input::Campaign, Input::Tick] {
            self.step(&mut cluster, 1, input)?;
            while let Some(&(id, input, _)) = self.work(&cluster).first() {
                self.step(&mut cluster, id, input)?;
            }
        }
        Ok(cluster)
    }

    /// The deliveries and fsyncs that can happen next.
    fn work(&self, cluster: &Cluster) -> Vec<(MemberId, Input, u32)> {
        let deliveries = cluster.network.iter().map(|&message| {
            let to = self.members.messages[usize::from(message)].to;
            (to, Input::Deliver(message), 0)
        });
        let writers = (1..).zip(&cluster.members);
        let writers =
            writers.filter(|(_, state)| self.members.states[**state as usize].has_pending_writes);
        deliveries
            .chain(writers.map(|(id, _)| (id, Input::Fsync, 0)))
            .collect()
    }

    /// Everything that can happen next, with the bit of the event that it uses up.
    fn choices(&self, cluster: &Cluster) -> Vec<(MemberId, Input, u32)> {
        let mut choices = self.work(cluster);
        for (number, &(id, input)) in self.events.iter().enumerate() {
            let is_possible = match input {
                Input::Propose => self.is_leader(cluster, id),
                Input::Campaign => !self.is_leader(cluster, id),
                Input::Read => cluster.read.is_none(),
                _ => true,
            };
            if is_possible && cluster.happened & 1 << number == 0 {
                choices.push((id, input, 1 << number));
            }
        }
        choices
    }

    fn is_leader(&self, cluster: &Cluster, id: MemberId) -> bool {
        self.members.states[cluster.members[id as usize - 1] as usize].is_leader
    }

    fn step(&mut self, cluster: &mut Cluster, id: MemberId, input: Input) -> Result<(), String> {
        match input {
            Input::Deliver(message) => cluster.network.retain(|other| *other != message),
            Input::Read => cluster.read = Some((id, cluster.committed.len() as u64)),
            Input::Restart => cluster.read = cluster.read.filter(|(reader, _)| *reader != id),
            _ => {}
        }

        let state = &mut cluster.members[id as usize - 1];
        let transition = self.members.step(*state, input);
        *state = transition.next;
        cluster.network.extend(&transition.sent);
        cluster.network.sort_unstable();
        cluster.network.dedup();

        self.check_commit(cluster, transition.next)?;
        match (transition.read_index, cluster.read) {
            (Some(index), Some((_, floor))) if index < floor => Err(format!(
                "stale read at {index}, although {floor} was committed"
            )),
            (Some(index), _) if index > cluster.committed.len() as u64 => {
                Err(format!("uncommitted read index {index}"))
            }
            (Some(_), _) => {
                cluster.read = None;
                Ok(())
            }
            (None, _) => Ok(()),
        }
    }

    /// All members commit the same entries, and only those that are durable on a majority.
    fn check_commit(&self, cluster: &mut Cluster, state: StateId) -> Result<(), String> {
        let states = &self.members.states;
        let committed = &states[state as usize].committed;
        if cluster.committed.starts_with(committed) {
            return Ok(());
        }
        if !committed.starts_with(&cluster.committed) {
            let earlier = &cluster.committed;
            return Err(format!("conflicting commits {committed:?} and {earlier:?}"));
        }

        let holds = |state: &&StateId| states[**state as usize].durable.starts_with(committed);
        if cluster.members.iter().filter(holds).count() * 2 <= cluster.members.len() {
            return Err(format!("commit without a durable majority: {committed:?}"));
        }
        cluster.committed.clone_from(committed);
        Ok(())
    }

    /// Within one term, a read needs no fsync: it finishes even if all disks hang from its start on.
    fn check_read_finishes(&mut self, mut cluster: Cluster) -> Result<(), String> {
        let is_election = |(_, input): &(MemberId, Input)| *input == Input::Campaign;
        if self.events.iter().any(is_election) || !self.is_leader(&cluster, 1) {
            return Ok(());
        }

        for _ in 0..TICKS_TO_FINISH {
            while let Some(&message) = cluster.network.first() {
                let to = self.members.messages[usize::from(message)].to;
                self.step(&mut cluster, to, Input::Deliver(message))?;
            }
            let Some((reader, _)) = cluster.read else {
                return Ok(());
            };
            self.step(&mut cluster, 1, Input::Tick)?;
            if reader != 1 {
                self.step(&mut cluster, reader, Input::Tick)?;
            }
        }
        Err("blocked read".to_owned())
    }

    /// `steps` links each step to the one before it, and ends with the step that failed.
    fn describe(&self, violation: &str, steps: &[(Option<usize>, MemberId, Input)]) -> String {
        let earlier = |(previous, ..): &&(Option<usize>, _, _)| steps.get((*previous)?);
        let lines =
            std::iter::successors(steps.last(), earlier).map(|(_, id, input)| match input {
                Input::Deliver(message) => {
                    format!("{:?}", self.members.messages[*message as usize])
                }
                _ => format!("{id}: {input:?}"),
            });
        let mut lines: Vec<String> = lines.collect();
        lines.reverse();
        format!("{violation}, after\n{}", lines.join("\n"))
    }
}
