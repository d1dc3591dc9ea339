//! What a comparison has found, as an alarm of the cluster: on all members, durable, and there until an operator ends it.
//!
//! Members that differ are named by an alarm each. That stops nobody: the one that is named has stopped itself, and the others
//! agree. Where no majority agrees, an alarm that names nobody stops all writing; the leader takes it back when a majority
//! has been found after all. The rules are the engine's ([`AlarmTable`](reeve_engine::alarms::AlarmTable)).

use super::{CHECK_TIMEOUT_TICKS, CheckResult, UNKNOWN_MEMBER};
use crate::node::{Node, Turn};
use reeve_engine::alarms::{Alarm, AlarmCause, AlarmTable, CORRUPT};
use reeve_engine::command::{ALARM_FORMAT, AlarmChange, Body, Header};
use reeve_engine::disk::Disk;
use reeve_raft::MemberId;

fn corrupt(member: MemberId) -> Alarm {
    let kind = CORRUPT;
    Alarm { kind, member }
}

impl<D: Disk> Node<D> {
    /// The alarms that are raised, as of the applied entries.
    #[must_use]
    pub fn alarms(&self) -> &AlarmTable {
        self.pipeline.applier().alarms()
    }

    /// An alarm that an operator has ended is not raised again for what was found before. One that names nobody is not raised
    /// again for the same members either, as long as this leader leads: the operator knows, and wants the cluster to go on.
    pub(super) fn note_ended_alarms(&mut self) {
        for alarm in self.pipeline.take_ended_alarms() {
            if alarm.kind != CORRUPT {
                continue;
            }
            self.corruption_checks.differing.remove(&alarm.member);
            if alarm.member == UNKNOWN_MEMBER
                && self.corruption_checks.result == CheckResult::Undecided
            {
                self.corruption_checks.result = CheckResult::Unknown;
                self.corruption_checks.accepted = std::mem::take(&mut self.corruption_checks.split);
            }
        }
    }

    /// Has the leader's findings made alarms. A proposal may be lost with leadership: who leads next knows whom the old leader
    /// has named, and proposes what is missing.
    pub(super) fn propose_alarms(&mut self, turn: &mut Turn) {
        let corruption_checks = &self.corruption_checks;
        let may_have_news = !corruption_checks.differing.is_empty()
            || corruption_checks.result != CheckResult::Unknown;
        if !may_have_news
            || corruption_checks.tick < corruption_checks.alarms_due
            || self.agreed_format() < ALARM_FORMAT
        {
            return;
        }
        let changes = self.missing_alarms();
        if changes.is_empty() {
            return;
        }
        self.corruption_checks.alarms_due = self.corruption_checks.tick + CHECK_TIMEOUT_TICKS;
        for change in changes {
            let body = Body::Alarm(change);
            let Ok(command) = self.encoder.encode(&Header::default(), &body) else {
                unreachable!("an alarm is not nested");
            };
            // If it is refused now, it is missing at a later look, too.
            if self.raft.propose(command).is_ok() {
                turn.work_left = true;
            }
        }
    }

    /// What has to be changed in the alarms so that they say what was found.
    fn missing_alarms(&self) -> Vec<AlarmChange> {
        let alarms = self.alarms();
        let cause = AlarmCause::Comparison;
        let change = |member, ends| {
            let alarm = corrupt(member);
            AlarmChange { alarm, cause, ends }
        };
        let mut changes: Vec<AlarmChange> = self
            .differing_members()
            .filter(|member| alarms.cause(corrupt(*member)).is_none())
            .map(|member| change(member, false))
            .collect();
        let is_clear = self.corruption_checks.result == CheckResult::Majority;
        if is_clear && alarms.cause(corrupt(UNKNOWN_MEMBER)) == Some(cause) {
            changes.push(change(UNKNOWN_MEMBER, true));
        }
        changes
    }
}
