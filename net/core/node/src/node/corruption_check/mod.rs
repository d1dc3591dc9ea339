//! The periodic corruption check: detects members whose state has diverged, and fences them (makes them stop with an error).
//!
//! Every applied entry updates a running [`Digest`]. The leader periodically requests all members' digests at its applied index; a
//! lagging member responds when it reaches that index. The digest that a majority of voters has is considered correct. The leader
//! sends all members a report that lists the members with a different digest. A reported member does not trust the report: it
//! fences itself only after a majority of voters has sent it a different digest directly ([`confirmation`]). So only a quorum can
//! fence a member.
//!
//! An alarm records each reported member ([`alarm`]). If no digest has a majority, no member is fenced, but an alarm blocks writes
//! until it is clear which members are correct.
//!
//! Digests that start at different indexes count as different: the members' logs have different origins.
//!
//! Messages may be lost, duplicated or delayed. That is safe, because a member's digest at an index never changes.

mod alarm;
mod check;
mod confirmation;
mod replies;
mod wire;

pub(super) use wire::{
    DigestRequest, DigestResponse, KIND_DIGEST_REQUEST, KIND_DIGEST_RESPONSE, KIND_REPORT, Report,
};

use super::Turn;
use super::internal_commands::InternalCommands;
use super::time_marks::TimeMarks;
use crate::apply::Pipeline;
use crate::{NodeError, phrases};
use alarm::{UNKNOWN_MEMBER, missing_alarms};
use check::{CHECK_TIMEOUT_TICKS, Check, MISSED_CHECKS_LIMIT, MissedChecks, RETRY_TICKS, majority};
use confirmation::{Confirmation, Verdict};
use reeve_engine::alarms::CORRUPT;
use reeve_engine::command::{ALARM_FORMAT, Body};
use reeve_engine::mvcc::{Digest, State};
use reeve_raft::{MemberId, Raft};
use replies::RecentReplies;
use std::collections::{BTreeMap, BTreeSet};

/// The result of this leader's last check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CheckResult {
    /// No check has finished, or too few members responded.
    #[default]
    NoResult,
    /// A majority of voters has the same digest.
    Majority,
    /// Members differ, and no digest has a majority.
    NoMajority,
}

/// This member's state in the corruption checks.
#[derive(Debug, Default)]
pub(crate) struct CorruptionChecks {
    /// Ticks between checks; 0 disables them.
    interval_ticks: u64,
    tick: u64,
    /// The tick of the next check.
    due_tick: u64,
    /// The check that this leader is running.
    check: Option<Check>,
    /// The result of the last check.
    result: CheckResult,
    missed: MissedChecks,
    /// The voters that disagreed in a check without a majority digest.
    split: BTreeSet<MemberId>,
    /// Voters of an earlier `split` whose alarm an operator has disarmed.
    disarmed_split: BTreeSet<MemberId>,
    /// The index at which each requesting member wants this member's digest.
    pending_requests: BTreeMap<MemberId, u64>,
    /// The digests that this member has sent.
    recent_replies: RecentReplies,
    /// Members that differ from the majority.
    differing: BTreeSet<MemberId>,
    /// Set while this member verifies a report that it has diverged.
    confirmation: Option<Confirmation>,
    /// The tick from which missing alarms may be proposed again.
    alarms_due_tick: u64,
    /// Set once this member must stop.
    fence: Option<Fence>,
    /// Warnings to log.
    warnings: Vec<String>,
}

/// The evidence that this member has diverged.
#[derive(Clone, Copy, Debug)]
struct Fence {
    index: u64,
    /// The majority's digest.
    digest: Digest,
}

impl CorruptionChecks {
    pub(super) fn new(interval_ticks: u64) -> Self {
        CorruptionChecks {
            interval_ticks,
            ..CorruptionChecks::default()
        }
    }

    pub(crate) fn tick(&mut self) {
        self.tick += 1;
    }

    /// Discards all digests and reports after a snapshot has replaced this member's state.
    pub(crate) fn discard_digests(&mut self) {
        self.pending_requests.clear();
        self.recent_replies = RecentReplies::default();
        self.confirmation = None;
        self.differing.clear();
    }

    pub(super) fn differing_members(&self) -> impl Iterator<Item = MemberId> + '_ {
        let has_no_majority = self.result == CheckResult::NoMajority;
        let unknown = has_no_majority.then_some(UNKNOWN_MEMBER);
        let listed = self.differing.iter().copied();
        unknown.into_iter().chain(listed)
    }

    /// Fails if this member is fenced.
    pub(crate) fn check_fence(&self, member: MemberId) -> Result<(), NodeError> {
        let Some(Fence { index, digest }) = self.fence else {
            return Ok(());
        };
        Err(NodeError::Differs {
            member,
            index,
            majority: digest.value,
        })
    }

    /// Responds to digest requests, and starts or continues a check.
    pub(super) fn run(
        &mut self,
        raft: &mut Raft,
        marks: &mut TimeMarks,
        pipeline: &mut Pipeline,
        turn: &mut Turn,
    ) {
        self.serve_digest_requests(pipeline, turn);
        self.handle_disarmed_alarms(pipeline);
        turn.warnings.append(&mut self.warnings);
        if !self.differing.is_empty() {
            let members = raft.configuration();
            self.differing.retain(|member| members.contains(*member));
        }
        if !raft.is_leader() {
            self.check = None;
            self.result = CheckResult::NoResult;
            self.disarmed_split.clear();
            self.advance_confirmation(raft, turn);
            return;
        }
        // A leader needs no separate confirmation, because its own check gets the digests directly from all members.
        self.confirmation = None;
        if self.check.is_some() {
            self.evaluate_check(raft, turn);
        } else if self.interval_ticks > 0 && self.tick >= self.due_tick {
            self.due_tick = self.tick + self.interval_ticks;
            self.start_check(raft, pipeline, turn);
        }
        self.propose_alarms(raft, marks, pipeline, turn);
    }

    fn serve_digest_requests(&mut self, pipeline: &Pipeline, turn: &mut Turn) {
        if self.pending_requests.is_empty() {
            return;
        }
        let applied = pipeline.applier().state().applied_index;
        let ready = |index: &u64| *index <= applied;
        let mut pending_requests = std::mem::take(&mut self.pending_requests);
        for (from, index) in pending_requests.extract_if(.., |_, index| ready(index)) {
            // If the index is too old, there is no response. The next check uses a newer index.
            if let Some(digest) = self.own_digest(index, pipeline) {
                let reply = DigestResponse { index, digest };
                turn.send(from, KIND_DIGEST_RESPONSE, &reply.encode());
                self.recent_replies.note(reply);
            }
        }
        self.pending_requests = pending_requests;
    }

    /// This member's digest at `index`, if it was sent before or is recent.
    fn own_digest(&self, index: u64, pipeline: &Pipeline) -> Option<Digest> {
        let sent = self.recent_replies.at(index);
        sent.or_else(|| pipeline.digest_at(index))
    }

    /// Requests the digests of all other members at the applied index.
    fn start_check(&mut self, raft: &Raft, pipeline: &Pipeline, turn: &mut Turn) {
        let own = raft.id();
        let State {
            applied_index: index,
            digest,
            ..
        } = pipeline.applier().state();
        if other_members(raft).next().is_none() {
            // A single member is its own majority.
            self.result = CheckResult::Majority;
            return;
        }
        for member in other_members(raft) {
            turn.send(
                member,
                KIND_DIGEST_REQUEST,
                &DigestRequest { index }.encode(),
            );
        }
        self.recent_replies.note(DigestResponse { index, digest });
        self.check = Some(Check {
            index,
            start_tick: self.tick,
            due_tick: self.tick + RETRY_TICKS,
            digests: BTreeMap::from([(own, digest)]),
            reported_members: BTreeSet::new(),
        });
    }

    /// Evaluates the responses received so far, and resends unanswered requests.
    fn evaluate_check(&mut self, raft: &Raft, turn: &mut Turn) {
        let Some(mut check) = self.check.take() else {
            return;
        };
        let configuration = raft.configuration();
        let all_have_responded = configuration
            .members()
            .all(|member| check.digests.contains_key(&member));
        let is_over = all_have_responded || self.tick - check.start_tick >= CHECK_TIMEOUT_TICKS;
        let voters = configuration.voters();
        match majority(&check.digests, voters) {
            Some(digest) => {
                self.result = CheckResult::Majority;
                self.disarmed_split.clear();
                self.report_differing(&mut check, digest, raft, turn);
            }
            None if is_over => {
                let split = check.split(voters);
                self.note_split(&check, split, turn);
            }
            None => {}
        }
        self.missed.observe(raft.peers());
        if is_over {
            for member in self.missed.count(&check) {
                turn.warn(format!(
                    "member {member:x} {} in {MISSED_CHECKS_LIMIT} consecutive corruption checks. If it is not lagging, compare its \
                     data with `reevectl endpoint hashkv --cluster`",
                    phrases::NO_DIGEST
                ));
            }
            let is_conclusive =
                self.result != CheckResult::NoMajority && check.reported_members.is_empty();
            if !is_conclusive {
                // Check again soon: an unresponsive member may come back, and a report may have been lost.
                let recheck_tick = self.tick + CHECK_TIMEOUT_TICKS;
                self.due_tick = self.due_tick.min(recheck_tick);
            }
            return;
        }
        if self.tick >= check.due_tick {
            check.due_tick = self.tick + RETRY_TICKS;
            let index = check.index;
            let request = DigestRequest { index }.encode();
            for member in other_members(raft).filter(|member| !check.digests.contains_key(member)) {
                turn.send(member, KIND_DIGEST_REQUEST, &request);
            }
        }
        self.check = Some(check);
    }

    /// Records voters that differ without a majority.
    fn note_split(&mut self, check: &Check, split: BTreeSet<MemberId>, turn: &mut Turn) {
        if split.is_subset(&self.disarmed_split) {
            return;
        }
        self.split = split;
        let previous = std::mem::replace(&mut self.result, CheckResult::NoMajority);
        // Log the disagreement only once, although every check finds it again.
        if previous != CheckResult::NoMajority {
            turn.warn(format!(
                "members differ from each other at entry {}, and no digest has a majority, so the correct state is \
                 unknown: {}",
                check.index,
                format_digests(&check.digests)
            ));
        }
    }

    /// Reports the members whose digest differs from the majority's.
    fn report_differing(
        &mut self,
        check: &mut Check,
        digest: Digest,
        raft: &Raft,
        turn: &mut Turn,
    ) {
        let (agreeing, differing) = check.partition_by_digest(digest);
        // Report again in every check, because a report may not reach the diverged member.
        let is_reported = differing
            .iter()
            .all(|member| check.reported_members.contains(member));
        if is_reported {
            return;
        }
        check.reported_members.extend(differing.iter().copied());
        let report = Report {
            index: check.index,
            digest,
            agreeing,
            differing,
        };
        broadcast_report(&report, raft, turn);
        let own = raft.id();
        self.note_differing(raft, own, &report);
        if report.differing.contains(&own) {
            // The leader has received the digests directly, so it needs no confirmation.
            let index = report.index;
            self.fence = Some(Fence { index, digest });
        }
        turn.work_left = true;
    }

    /// When an alarm is disarmed, clears the check result that raised it, so that it is not raised again. If an operator has
    /// disarmed the alarm with ID 0, this leader does not raise it again for the same set of members, because the operator has
    /// chosen to continue with them.
    fn handle_disarmed_alarms(&mut self, pipeline: &mut Pipeline) {
        for alarm in pipeline.take_disarmed_alarms() {
            if alarm.kind != CORRUPT {
                continue;
            }
            self.differing.remove(&alarm.member);
            if alarm.member == UNKNOWN_MEMBER && self.result == CheckResult::NoMajority {
                self.result = CheckResult::NoResult;
                self.disarmed_split = std::mem::take(&mut self.split);
            }
        }
    }

    /// Proposes alarms for the leader's results. If a proposal is lost in a leader change, the next leader also knows which
    /// members were reported as diverged, and proposes the missing alarms.
    fn propose_alarms(
        &mut self,
        raft: &mut Raft,
        marks: &mut TimeMarks,
        pipeline: &Pipeline,
        turn: &mut Turn,
    ) {
        let has_results = !self.differing.is_empty() || self.result != CheckResult::NoResult;
        if !has_results
            || self.tick < self.alarms_due_tick
            || pipeline.agreed_format() < ALARM_FORMAT
        {
            return;
        }
        let is_clear = self.result == CheckResult::Majority;
        let changes = missing_alarms(
            pipeline.applier().alarms(),
            self.differing_members(),
            is_clear,
        );
        if changes.is_empty() {
            return;
        }
        self.alarms_due_tick = self.tick + CHECK_TIMEOUT_TICKS;
        for change in changes {
            let body = Body::Alarm(change);
            let command = InternalCommands::default().encode(&body);
            // If the proposal is rejected, the alarm is still missing later and is proposed again.
            if marks.propose(raft, command).is_ok() {
                turn.work_left = true;
            }
        }
    }

    /// Continues the confirmation of a report about this member, and fences it if the report is true.
    fn advance_confirmation(&mut self, raft: &Raft, turn: &mut Turn) {
        let Some(confirmation) = &mut self.confirmation else {
            return;
        };
        match confirmation.advance(raft.configuration().voters(), self.tick, turn) {
            Verdict::Pending => return,
            Verdict::Diverged(index, digest) => self.fence = Some(Fence { index, digest }),
            Verdict::Unconfirmed => {}
        }
        self.confirmation = None;
    }

    /// Queues another member's digest request.
    pub(crate) fn handle_digest_request(
        &mut self,
        raft: &Raft,
        from: MemberId,
        request: &DigestRequest,
    ) {
        if raft.configuration().contains(from) {
            self.pending_requests.insert(from, request.index);
        }
    }

    /// Records another member's digest.
    pub(crate) fn handle_digest_response(
        &mut self,
        raft: &Raft,
        from: MemberId,
        reply: &DigestResponse,
    ) {
        if !raft.configuration().contains(from) {
            return;
        }
        if let Some(check) = &mut self.check
            && check.index == reply.index
        {
            check.digests.insert(from, reply.digest);
        }
        if let Some(confirmation) = &mut self.confirmation {
            confirmation.handle_digest_response(from, reply);
        }
    }

    /// Handles a report of diverged members.
    pub(crate) fn handle_report(
        &mut self,
        raft: &Raft,
        pipeline: &Pipeline,
        from: MemberId,
        report: &Report,
    ) {
        // Accept reports only from the leader, and only if the agreeing members that they list are a majority.
        if raft.leader() != Some(from) || !self.lists_valid_majority(report, raft, pipeline) {
            return;
        }
        self.note_differing(raft, from, report);
        // A new report does not replace a running confirmation. Otherwise, with frequent checks, no confirmation would ever finish.
        if report.differing.contains(&raft.id()) && self.confirmation.is_none() {
            let own = self.own_digest(report.index, pipeline);
            self.confirmation =
                own.and_then(|own| Confirmation::begin(from, report, (raft.id(), own), self.tick));
        }
    }

    /// Whether a report is consistent and its agreeing members are a majority of the voters that this member knows.
    fn lists_valid_majority(&self, report: &Report, raft: &Raft, pipeline: &Pipeline) -> bool {
        let (own, agreeing) = (raft.id(), &report.agreeing);
        let voters = raft.configuration().voters();
        let listed = voters.iter().filter(|voter| agreeing.contains(voter));
        let contradicts = agreeing
            .iter()
            .any(|member| report.differing.contains(member));
        let known = self.own_digest(report.index, pipeline);
        let misstates_own_digest =
            agreeing.contains(&own) && known.is_some_and(|known| known != report.digest);
        listed.count() > voters.len() / 2 && !contradicts && !misstates_own_digest
    }

    /// Records and logs other members that a report lists as diverged.
    fn note_differing(&mut self, raft: &Raft, from: MemberId, report: &Report) {
        let own = raft.id();
        let members = raft.configuration();
        for member in &report.differing {
            let is_other = *member != own && members.contains(*member);
            if is_other && self.differing.insert(*member) {
                self.warnings.push(format!(
                    "member {member:x} differs from the majority of the members at entry {}, as reported by member {from:x}: it \
                     must be rebuilt",
                    report.index
                ));
            }
        }
    }
}

fn broadcast_report(report: &Report, raft: &Raft, turn: &mut Turn) {
    let body = report.encode();
    for member in other_members(raft) {
        turn.send(member, KIND_REPORT, &body);
    }
}

fn other_members(raft: &Raft) -> impl Iterator<Item = MemberId> + '_ {
    (raft.configuration().members()).filter(|member| *member != raft.id())
}

fn format_digests(digests: &BTreeMap<MemberId, Digest>) -> String {
    let one = |(member, digest): (&MemberId, &Digest)| format!("{member:x}: {:016x}", digest.value);
    digests.iter().map(one).collect::<Vec<_>>().join(", ")
}
