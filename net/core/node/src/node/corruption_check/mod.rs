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
//! Messages may be lost, duplicated or delayed. That is safe, because a member's digest at an index never changes.

mod alarm;
mod confirmation;
mod replies;
mod wire;

pub(super) use wire::{
    DigestRequest, DigestResponse, KIND_DIGEST_REQUEST, KIND_DIGEST_RESPONSE, KIND_LEGACY_REPORT,
    KIND_REPORT, Report,
};

use crate::node::{Node, Turn};
use crate::node_message::encode_node_message;
use crate::{NodeError, NodeMessage};
use confirmation::Confirmation;
use reeve_engine::command::ALARM_FORMAT;
use reeve_engine::disk::Disk;
use reeve_engine::mvcc::{Digest, State};
use reeve_raft::MemberId;
use replies::RecentReplies;
use std::collections::{BTreeMap, BTreeSet};

/// Ticks after which a check ends without the members that have not responded.
const CHECK_TIMEOUT_TICKS: u64 = 20;

/// Ticks after which unanswered requests are resent.
const RETRY_TICKS: u64 = 2;

/// The member ID that etcd uses when members differ and there is no majority.
const UNKNOWN_MEMBER: MemberId = 0;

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
    tick: u64,
    /// The tick of the next check.
    due_tick: u64,
    /// The check that this leader is running.
    check: Option<Check>,
    /// The result of the last check.
    result: CheckResult,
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

#[derive(Debug)]
struct Check {
    index: u64,
    start_tick: u64,
    /// The tick at which unanswered requests are resent.
    due_tick: u64,
    digests: BTreeMap<MemberId, Digest>,
    /// The members reported so far in this check.
    reported_members: BTreeSet<MemberId>,
}

/// The digest of a majority of voters, if there is one.
fn majority(digests: &BTreeMap<MemberId, Digest>, voters: &[MemberId]) -> Option<Digest> {
    let voter_digests = || voters.iter().filter_map(|voter| digests.get(voter));
    let has_majority = |digest: &&Digest| {
        voter_digests().filter(|other| other == digest).count() > voters.len() / 2
    };
    voter_digests().find(has_majority).copied()
}

/// Whether two digests are comparable and unequal.
fn digests_differ(one: Digest, other: Digest) -> bool {
    one.since == other.since && one.value != other.value
}

impl Check {
    /// The voters that differ from each other; empty unless a majority of voters has responded. Differences among learners or
    /// within a minority must not block the cluster.
    fn split(&self, voters: &[MemberId]) -> BTreeSet<MemberId> {
        let known = |voter: &MemberId| Some((*voter, *self.digests.get(voter)?));
        let answered: Vec<(MemberId, Digest)> = voters.iter().filter_map(known).collect();
        if answered.len() <= voters.len() / 2 {
            return BTreeSet::new();
        }
        let differs = |(_, one): &&(MemberId, Digest)| {
            let mut others = answered.iter();
            others.any(|(_, other)| digests_differ(*one, *other))
        };
        let differing = answered.iter().filter(differs);
        differing.map(|(voter, _)| *voter).collect()
    }

    /// The members that have this digest, and those that have a different one.
    fn partition_by_digest(&self, digest: Digest) -> (Vec<MemberId>, Vec<MemberId>) {
        let members_where = |wanted: fn(Digest, Digest) -> bool| {
            let members = self.digests.iter();
            let members = members.filter(|(_, other)| wanted(**other, digest));
            members.map(|(member, _)| *member).collect()
        };
        (
            members_where(|one, other| one == other),
            members_where(digests_differ),
        )
    }
}

impl CorruptionChecks {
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
}

impl<D: Disk> Node<D> {
    /// The members known to differ from the majority; normally empty. ID 0 means that members differ and there is no majority. This
    /// is in-memory state; the replicated result is in [`alarms`](Self::alarms).
    pub fn differing_members(&self) -> impl Iterator<Item = MemberId> + '_ {
        let has_no_majority = self.corruption_checks.result == CheckResult::NoMajority;
        let unknown = has_no_majority.then_some(UNKNOWN_MEMBER);
        let listed = self.corruption_checks.differing.iter().copied();
        unknown.into_iter().chain(listed)
    }

    /// Fails if this member is fenced.
    pub(crate) fn check_fence(&self) -> Result<(), NodeError> {
        let Some(Fence { index, digest }) = self.corruption_checks.fence else {
            return Ok(());
        };
        Err(NodeError::Differs {
            member: self.options.member_id,
            index,
            majority: digest.value,
        })
    }

    /// Responds to digest requests, and starts or continues a check.
    pub(crate) fn check_corruption(&mut self, turn: &mut Turn) {
        self.serve_digest_requests(turn);
        self.handle_disarmed_alarms();
        turn.warnings_mut()
            .append(&mut self.corruption_checks.warnings);
        let corruption_checks = &mut self.corruption_checks;
        if !corruption_checks.differing.is_empty() {
            let members = self.raft.configuration();
            corruption_checks
                .differing
                .retain(|member| members.contains(*member));
        }
        if !self.raft.is_leader() {
            corruption_checks.check = None;
            corruption_checks.result = CheckResult::NoResult;
            corruption_checks.disarmed_split.clear();
            self.advance_confirmation(turn);
            return;
        }
        // A leader needs no separate confirmation, because its own check gets the digests directly from all members.
        corruption_checks.confirmation = None;
        if corruption_checks.check.is_some() {
            self.evaluate_check(turn);
        } else if self.options.comparison_ticks > 0
            && corruption_checks.tick >= corruption_checks.due_tick
        {
            corruption_checks.due_tick = corruption_checks.tick + self.options.comparison_ticks;
            self.start_check(turn);
        }
        self.propose_alarms(turn);
    }

    fn serve_digest_requests(&mut self, turn: &mut Turn) {
        if self.corruption_checks.pending_requests.is_empty() {
            return;
        }
        let applied = self.pipeline.applier().state().applied_index;
        let ready = |index: &u64| *index <= applied;
        let mut pending_requests = std::mem::take(&mut self.corruption_checks.pending_requests);
        for (from, index) in pending_requests.extract_if(.., |_, index| ready(index)) {
            // If the index is too old, there is no response. The next check uses a newer index.
            if let Some(digest) = self.own_digest(index) {
                let reply = DigestResponse { index, digest };
                turn.node_messages_mut().push(node_message(
                    from,
                    KIND_DIGEST_RESPONSE,
                    &reply.encode(),
                ));
                self.corruption_checks.recent_replies.note(reply);
            }
        }
        self.corruption_checks.pending_requests = pending_requests;
    }

    /// This member's digest at `index`, if it was sent before or is recent.
    fn own_digest(&self, index: u64) -> Option<Digest> {
        let sent = self.corruption_checks.recent_replies.at(index);
        sent.or_else(|| self.pipeline.digest_at(index))
    }

    /// Requests the digests of all other members at the applied index.
    fn start_check(&mut self, turn: &mut Turn) {
        let own = self.options.member_id;
        let State {
            applied_index: index,
            digest,
            ..
        } = self.pipeline.applier().state();
        let request = DigestRequest { index }.encode();
        let before = turn.node_messages().len();
        turn.node_messages_mut().extend(
            self.other_members()
                .map(|member| node_message(member, KIND_DIGEST_REQUEST, &request)),
        );
        if turn.node_messages().len() == before {
            // A single member is its own majority.
            self.corruption_checks.result = CheckResult::Majority;
            return;
        }
        self.corruption_checks
            .recent_replies
            .note(DigestResponse { index, digest });
        self.corruption_checks.check = Some(Check {
            index,
            start_tick: self.corruption_checks.tick,
            due_tick: self.corruption_checks.tick + RETRY_TICKS,
            digests: BTreeMap::from([(own, digest)]),
            reported_members: BTreeSet::new(),
        });
    }

    fn other_members(&self) -> impl Iterator<Item = MemberId> + '_ {
        let own = self.options.member_id;
        let members = self.raft.configuration().members();
        members.filter(move |member| *member != own)
    }

    /// Evaluates the responses received so far, and resends unanswered requests.
    fn evaluate_check(&mut self, turn: &mut Turn) {
        let Some(mut check) = self.corruption_checks.check.take() else {
            return;
        };
        let configuration = self.raft.configuration();
        let all_have_responded = configuration
            .members()
            .all(|member| check.digests.contains_key(&member));
        let is_over = all_have_responded
            || self.corruption_checks.tick - check.start_tick >= CHECK_TIMEOUT_TICKS;
        let voters = configuration.voters();
        match majority(&check.digests, voters) {
            Some(digest) => {
                self.corruption_checks.result = CheckResult::Majority;
                self.corruption_checks.disarmed_split.clear();
                self.report_differing(&mut check, digest, turn);
            }
            None if is_over => {
                let split = check.split(voters);
                self.note_split(&check, split, turn);
            }
            None => {}
        }
        if is_over {
            let is_conclusive = self.corruption_checks.result != CheckResult::NoMajority
                && check.reported_members.is_empty();
            if !is_conclusive {
                // Check again soon: an unresponsive member may come back, and a report may have been lost.
                let recheck_tick = self.corruption_checks.tick + CHECK_TIMEOUT_TICKS;
                self.corruption_checks.due_tick = self.corruption_checks.due_tick.min(recheck_tick);
            }
            return;
        }
        if self.corruption_checks.tick >= check.due_tick {
            check.due_tick = self.corruption_checks.tick + RETRY_TICKS;
            let index = check.index;
            let request = DigestRequest { index }.encode();
            let unresponsive = self
                .other_members()
                .filter(|member| !check.digests.contains_key(member));
            turn.node_messages_mut().extend(
                unresponsive.map(|member| node_message(member, KIND_DIGEST_REQUEST, &request)),
            );
        }
        self.corruption_checks.check = Some(check);
    }

    /// Records voters that differ without a majority.
    fn note_split(&mut self, check: &Check, split: BTreeSet<MemberId>, turn: &mut Turn) {
        let corruption_checks = &mut self.corruption_checks;
        if split.is_subset(&corruption_checks.disarmed_split) {
            return;
        }
        corruption_checks.split = split;
        let previous = std::mem::replace(&mut corruption_checks.result, CheckResult::NoMajority);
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
    fn report_differing(&mut self, check: &mut Check, digest: Digest, turn: &mut Turn) {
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
            agreeing: Some(agreeing),
            differing,
        };
        self.broadcast_report(&report, turn);
        let own = self.options.member_id;
        self.note_differing(own, &report);
        if report.differing.contains(&own) {
            // The leader has received the digests directly, so it needs no confirmation.
            let index = report.index;
            self.corruption_checks.fence = Some(Fence { index, digest });
        }
        turn.work_left = true;
    }

    /// Sends a report to all other members, each in the encoding that it supports.
    fn broadcast_report(&self, report: &Report, turn: &mut Turn) {
        let (encoded_report, legacy_report) = (report.encode(), report.encode_legacy());
        let records = &self.member_records().members;
        let others = self.other_members().map(|member| {
            let format = records.get(&member).map_or(0, |record| record.format);
            if format >= ALARM_FORMAT {
                node_message(member, KIND_REPORT, &encoded_report)
            } else {
                node_message(member, KIND_LEGACY_REPORT, &legacy_report)
            }
        });
        turn.node_messages_mut().extend(others);
    }

    /// Queues another member's digest request.
    pub(crate) fn handle_digest_request(&mut self, from: MemberId, request: &DigestRequest) {
        if self.raft.configuration().contains(from) {
            self.corruption_checks
                .pending_requests
                .insert(from, request.index);
        }
    }

    /// Records another member's digest.
    pub(crate) fn handle_digest_response(&mut self, from: MemberId, reply: &DigestResponse) {
        if !self.raft.configuration().contains(from) {
            return;
        }
        if let Some(check) = &mut self.corruption_checks.check
            && check.index == reply.index
        {
            check.digests.insert(from, reply.digest);
        }
        if let Some(confirmation) = &mut self.corruption_checks.confirmation {
            confirmation.handle_digest_response(from, reply);
        }
    }

    /// Handles a report of diverged members.
    pub(crate) fn handle_report(&mut self, from: MemberId, report: &Report) {
        // Accept reports only from the leader, and only if the agreeing members that they list are a majority.
        if self.raft.leader() != Some(from) || !self.lists_valid_majority(report) {
            return;
        }
        self.note_differing(from, report);
        if report.differing.contains(&self.options.member_id) {
            self.begin_confirmation(from, report);
        }
    }

    /// Whether a report is consistent and its agreeing members are a majority of the voters that this member knows. A legacy report
    /// does not list the agreeing members and always passes.
    fn lists_valid_majority(&self, report: &Report) -> bool {
        let Some(agreeing) = &report.agreeing else {
            return true;
        };
        let own = self.options.member_id;
        let voters = self.raft.configuration().voters();
        let listed = voters.iter().filter(|voter| agreeing.contains(voter));
        let contradicts = agreeing
            .iter()
            .any(|member| report.differing.contains(member));
        let known = self.own_digest(report.index);
        let misstates_own_digest =
            agreeing.contains(&own) && known.is_some_and(|known| known != report.digest);
        listed.count() > voters.len() / 2 && !contradicts && !misstates_own_digest
    }

    /// Records and logs other members that a report lists as diverged.
    fn note_differing(&mut self, from: MemberId, report: &Report) {
        let own = self.options.member_id;
        let members = self.raft.configuration();
        for member in &report.differing {
            let is_other = *member != own && members.contains(*member);
            if is_other && self.corruption_checks.differing.insert(*member) {
                self.corruption_checks.warnings.push(format!(
                    "member {member:x} differs from the majority of the members at entry {}, as reported by member {from:x}: it \
                     must be rebuilt",
                    report.index
                ));
            }
        }
    }
}

fn node_message(to: MemberId, kind: u8, body: &[u8]) -> NodeMessage {
    NodeMessage {
        to,
        bulk: false,
        bytes: encode_node_message(kind, body),
    }
}

fn format_digests(digests: &BTreeMap<MemberId, Digest>) -> String {
    let one = |(member, digest): (&MemberId, &Digest)| format!("{member:x}: {:016x}", digest.value);
    digests.iter().map(one).collect::<Vec<_>>().join(", ")
}
