//! Operator actions: transferring leadership, adding and removing members, replacing members with corrupt disks, and defragmenting.

use super::SimResult;
use super::finding;
use super::member::Member;
use super::options::{MILLISECOND, SECOND, TICK};
use super::world::{Event, World};
use reeve_node::MembersChanged;
use reeve_raft::{ChangeKind, ConfigurationChange, ConfigurationState, MemberId};

/// Maximum cluster size.
const MAX_MEMBERS: usize = 7;

impl World {
    /// All members that have not stopped permanently.
    pub(crate) fn member_ids(&self) -> Vec<MemberId> {
        let remaining = self.members.values().filter(|member| !member.is_gone());
        remaining.map(|member| member.id).collect()
    }

    /// The latest membership that any member has applied.
    pub(crate) fn configuration(&self) -> ConfigurationState {
        let last = self.configurations.last_key_value();
        last.map_or_else(
            || ConfigurationState::new(self.options.initial_members(), []).unwrap_or_default(),
            |(_, known)| known.clone(),
        )
    }

    /// A random member that believes it is the leader. It may already have been deposed.
    pub(crate) fn random_leader(&mut self) -> Option<MemberId> {
        let leads = |id: &MemberId| {
            let running = self.members[id].running.as_ref();
            running.is_some_and(|running| running.node.consensus().is_leader())
        };
        let leaders: Vec<MemberId> = self.member_ids().into_iter().filter(leads).collect();
        (!leaders.is_empty()).then(|| self.random.pick(&leaders))
    }

    pub(crate) fn transfer(&mut self, to: MemberId) -> SimResult {
        let Some(leader) = self.random_leader() else {
            return Ok(());
        };
        let member = self.members.get_mut(&leader);
        if let Some(running) = member.and_then(|member| member.running.as_mut()) {
            // The transfer has no effect if the target is already the leader or another transfer is in progress.
            if running.node.transfer_leadership(to).is_ok() {
                self.summary.count("leader moves");
            }
        }
        self.run_turn(leader)
    }

    /// Defragments a member, which shrinks its page file.
    pub(crate) fn defragment(&mut self, id: MemberId) -> SimResult {
        let member = self.members.get_mut(&id);
        if let Some(running) = member.and_then(|member| member.running.as_mut()) {
            running.node.defragment();
            self.summary.count("defragmentations");
        }
        self.run_turn(id)
    }

    /// Proposes a membership change, or sometimes two at once.
    pub(crate) fn change_members(&mut self) -> SimResult {
        let is_healthy = !self
            .configuration()
            .members()
            .any(|id| self.members[&id].is_gone());
        let can_grow = self.member_ids().len() + 1 < MAX_MEMBERS;
        if is_healthy
            && can_grow
            && self
                .random
                .chance(self.options.faults.double_change_permille)
        {
            for _ in 0..2 {
                let member = self.new_member();
                self.propose_change(ChangeKind::AddVoter, member)?;
            }
        } else if let Some((kind, member)) = self.choose_change() {
            self.propose_change(kind, member)?;
        }
        Ok(())
    }

    fn choose_change(&mut self) -> Option<(ChangeKind, MemberId)> {
        let now = self.configuration();
        let lost = now.members().find(|id| self.members[id].is_gone());
        let learners = now.learners().to_vec();
        let voters = now.voters().to_vec();
        // Remove a permanently stopped member before making any other change.
        if let Some(lost) = lost {
            return Some((ChangeKind::Remove, lost));
        }
        if !learners.is_empty() && self.random.chance(600) {
            return Some((ChangeKind::AddVoter, self.random.pick(&learners)));
        }
        if voters.len() < 3 || self.random.chance(500) {
            return (self.member_ids().len() < MAX_MEMBERS).then(|| {
                let kind = self
                    .random
                    .pick(&[ChangeKind::AddLearner, ChangeKind::AddVoter]);
                (kind, self.new_member())
            });
        }
        let all: Vec<MemberId> = now.members().collect();
        let member = self.random.pick(&all);
        (voters.len() > 3 || now.is_learner(member)).then_some((ChangeKind::Remove, member))
    }

    /// Creates a member with an unused ID.
    fn new_member(&mut self) -> MemberId {
        let id = self
            .members
            .last_key_value()
            .map_or(1, |(last, _)| last + 1);
        let member = Member::new(id, &self.options, &mut self.random);
        self.members.insert(id, member);
        id
    }

    fn propose_change(&mut self, kind: ChangeKind, member: MemberId) -> SimResult {
        let change = ConfigurationChange {
            kind,
            member,
            context: bytes::Bytes::new(),
        };
        let mut is_accepted = false;
        // Try the members in turn, because the first may be down or know no leader.
        for id in self.random_leader().into_iter().chain(self.member_ids()) {
            let known = self.members.get_mut(&id);
            let Some(running) = known.and_then(|member| member.running.as_mut()) else {
                continue;
            };
            if running.node.propose_members(&change).is_ok() {
                self.summary.count("membership changes proposed");
                is_accepted = true;
                if kind != ChangeKind::Remove {
                    self.added_members.push((self.now, member));
                }
                self.run_turn(id)?;
                break;
            }
        }
        let latest = self.random.pick(&[20 * MILLISECOND, SECOND]);
        let delay = self.random.between(MILLISECOND, latest);
        let added = self
            .members
            .get_mut(&member)
            .filter(|added| added.incarnation == 0);
        if let Some(added) = added {
            // If no member accepted the proposal, the new member is never started.
            added.has_left = !is_accepted;
            if is_accepted {
                self.schedule(0, Event::Tick(member));
                self.schedule(delay, Event::Restart(member));
            }
        }
        Ok(())
    }

    /// Handles an applied membership change: checks that all members agree on it, and schedules a removed member to stop.
    pub(crate) fn members_changed(&mut self, id: MemberId, changed: MembersChanged) -> SimResult {
        let Ok(state) = changed.outcome else {
            self.summary.count("membership changes refused");
            return Ok(());
        };
        let is_new = !self.configurations.contains_key(&changed.index);
        let known = self.configurations.entry(changed.index);
        let known = known.or_insert_with(|| state.clone());
        if *known != state {
            return Err(finding!(
                "at {} the members are {state:?} for {id}, but {known:?} for another",
                changed.index
            ));
        }
        if is_new {
            self.summary.count("membership changes");
            self.maybe_split(id);
        }
        if !state.contains(id) {
            let delay = self.random.between(0, 2 * SECOND);
            self.schedule(delay, Event::Leave(id));
        }
        Ok(())
    }

    /// Stops a removed member permanently.
    pub(crate) fn leave(&mut self, id: MemberId) {
        let now = self.now;
        if self.configuration().contains(id) {
            return;
        }
        if let Some(member) = self.members.get_mut(&id)
            && !member.has_left
        {
            if member.running.is_some() {
                member.kill(now);
            }
            member.has_left = true;
            self.summary.count("members that have left");
            self.disconnect(id);
        }
    }

    /// Removes permanently stopped members from the configuration, and stops running members that are not in it.
    pub(crate) fn reconcile_membership(&mut self) -> SimResult {
        if !self.faults_stopped {
            return Ok(());
        }
        let now = self.configuration();
        for id in self.member_ids() {
            if !now.contains(id) && self.is_settled() {
                self.leave(id);
            }
        }
        if let Some(lost) = now.members().find(|id| self.members[id].is_gone()) {
            self.propose_change(ChangeKind::Remove, lost)?;
        }
        self.schedule(10 * TICK, Event::ReconcileMembership);
        Ok(())
    }

    /// Whether the faults stopped long enough ago for every membership change to have propagated.
    fn is_settled(&self) -> bool {
        self.now > self.options.fault_phase + 5 * SECOND
    }
}
