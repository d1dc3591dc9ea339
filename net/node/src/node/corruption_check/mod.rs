//! Whether the members have come to the same state, and what becomes of one that has not.
//!
//! Every applied entry goes into a running digest ([`Digest`]). At intervals the leader asks all members for theirs at an
//! entry that it has just applied; whoever has not come so far answers when it gets there. A digest that more than half of the
//! voters have is right. Whoever has another one is named to all members, and fences itself ([`confirmation`]): not because
//! it was told to, but once more than half of the voters have told it themselves that theirs is another one. So no single
//! member, and no fewer members than it takes to commit an entry, can stop one that agrees with the others.
//!
//! An alarm of the cluster remembers who was named ([`alarm`]). If no digest has such a majority, nobody can be named and nobody
//! is stopped; but as nobody can say which members are right, none of them writes until that is clear.
//!
//! Questions, replies and findings may be lost, repeated and late: what a digest at an entry is never changes.

mod alarm;
mod confirmation;
mod replies;
mod wire;

pub(super) use wire::{
    DigestRequest, DigestResponse, KIND_DIGEST_REQUEST, KIND_DIGEST_RESPONSE, KIND_LEGACY_REPORT,
    KIND_REPORT, Report,
};

use crate::node::{Node, Turn};
use crate::parcel::encode_parcel;
use crate::{NodeError, Parcel};
use confirmation::Confirmation;
use reeve_engine::command::ALARM_FORMAT;
use reeve_engine::disk::Disk;
use reeve_engine::mvcc::{Digest, State};
use reeve_raft::MemberId;
use replies::RecentReplies;
use std::collections::{BTreeMap, BTreeSet};

/// Ticks after which a member that has not answered is left out of a check.
const CHECK_TIMEOUT_TICKS: u64 = 20;

/// Ticks after which those are asked again who have not answered.
const RETRY_TICKS: u64 = 2;

/// Stands for members that differ where no majority says which of them is right (etcd's sign).
const UNKNOWN_MEMBER: MemberId = 0;

/// What this member, as the leader, has found last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CheckResult {
    /// It has not compared, or too few have answered.
    #[default]
    Unknown,
    /// More than half of the voters have the same digest.
    Majority,
    /// Members differ, and no digest has a majority.
    Undecided,
}

/// What is known of the states of the members.
#[derive(Debug, Default)]
pub(crate) struct CorruptionChecks {
    tick: u64,
    /// The tick of the next check.
    due: u64,
    /// The comparison that this leader makes.
    check: Option<Check>,
    /// What it has found last.
    result: CheckResult,
    /// The voters that it has found to differ from each other, without a majority.
    split: BTreeSet<MemberId>,
    /// Those of which an operator has said since that the cluster shall go on with them.
    accepted: BTreeSet<MemberId>,
    /// At which entry others want to know this member's digest.
    asked: BTreeMap<MemberId, u64>,
    /// What this member has answered.
    answers: RecentReplies,
    /// Members that differ from the majority.
    differing: BTreeSet<MemberId>,
    /// This member is said to differ, and asks the others whether that is so.
    confirmation: Option<Confirmation>,
    /// The tick from which on alarms that are missing are proposed (again).
    alarms_due: u64,
    /// This member must not go on.
    fence: Option<Fence>,
    /// Lines for the operator.
    warnings: Vec<String>,
}

/// Why a member must not go on.
#[derive(Clone, Copy, Debug)]
struct Fence {
    index: u64,
    /// That of the majority.
    digest: Digest,
}

#[derive(Debug)]
struct Check {
    index: u64,
    begun: u64,
    /// The tick from which on those are asked (again) who have not answered.
    due: u64,
    digests: BTreeMap<MemberId, Digest>,
    /// Whom it has named so far.
    named: BTreeSet<MemberId>,
}

/// The digest that more than half of the voters have.
fn majority(digests: &BTreeMap<MemberId, Digest>, voters: &[MemberId]) -> Option<Digest> {
    let of_voters = || voters.iter().filter_map(|voter| digests.get(voter));
    let has_majority =
        |digest: &&Digest| of_voters().filter(|other| other == digest).count() > voters.len() / 2;
    of_voters().find(has_majority).copied()
}

/// Whether two digests can be compared and are not the same.
fn differ(one: Digest, other: Digest) -> bool {
    one.since == other.since && one.value != other.value
}

impl Check {
    /// The voters that differ from each other, if so many have answered that a majority would have shown itself if they
    /// agreed. What a learner says, or few of many, is no reason to doubt the rest.
    fn split(&self, voters: &[MemberId]) -> BTreeSet<MemberId> {
        let known = |voter: &MemberId| Some((*voter, *self.digests.get(voter)?));
        let answered: Vec<(MemberId, Digest)> = voters.iter().filter_map(known).collect();
        if answered.len() <= voters.len() / 2 {
            return BTreeSet::new();
        }
        let differs = |(_, one): &&(MemberId, Digest)| {
            let mut others = answered.iter();
            others.any(|(_, other)| differ(*one, *other))
        };
        let differing = answered.iter().filter(differs);
        differing.map(|(voter, _)| *voter).collect()
    }

    /// Who has this digest, and who has another one.
    fn sides(&self, digest: Digest) -> (Vec<MemberId>, Vec<MemberId>) {
        let which = |wanted: fn(Digest, Digest) -> bool| {
            let members = self.digests.iter();
            let members = members.filter(|(_, other)| wanted(**other, digest));
            members.map(|(member, _)| *member).collect()
        };
        (which(|one, other| one == other), which(differ))
    }
}

impl CorruptionChecks {
    pub(crate) fn tick(&mut self) {
        self.tick += 1;
    }

    /// This member's state was replaced by the leader's: what it has said of itself, and heard about itself and others, was
    /// about another one.
    pub(crate) fn forget(&mut self) {
        self.asked.clear();
        self.answers = RecentReplies::default();
        self.confirmation = None;
        self.differing.clear();
    }
}

impl<D: Disk> Node<D> {
    /// Members whose state this member knows to differ from that of the majority; 0 among them stands for members that differ
    /// without a majority on either side. Empty while all is well. It is in memory alone: what the cluster has agreed on is
    /// among the [`alarms`](Self::alarms).
    pub fn differing_members(&self) -> impl Iterator<Item = MemberId> + '_ {
        let is_undecided = self.corruption_checks.result == CheckResult::Undecided;
        let unknown = is_undecided.then_some(UNKNOWN_MEMBER);
        let named = self.corruption_checks.differing.iter().copied();
        unknown.into_iter().chain(named)
    }

    /// Ends a member that differs from the others.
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

    /// Answers questions, and asks them if it is time to.
    pub(crate) fn check_corruption(&mut self, turn: &mut Turn) {
        self.answer_digest_requests(turn);
        self.note_ended_alarms();
        turn.notices.append(&mut self.corruption_checks.warnings);
        let corruption_checks = &mut self.corruption_checks;
        if !corruption_checks.differing.is_empty() {
            let members = self.raft.configuration();
            corruption_checks
                .differing
                .retain(|member| members.contains(*member));
        }
        if !self.raft.is_leader() {
            corruption_checks.check = None;
            corruption_checks.result = CheckResult::Unknown;
            corruption_checks.accepted.clear();
            self.advance_confirmation(turn);
            return;
        }
        // A leader asks all the others by itself.
        corruption_checks.confirmation = None;
        if corruption_checks.check.is_some() {
            self.evaluate_check(turn);
        } else if self.options.comparison_ticks > 0
            && corruption_checks.tick >= corruption_checks.due
        {
            corruption_checks.due = corruption_checks.tick + self.options.comparison_ticks;
            self.start_check(turn);
        }
        self.propose_alarms(turn);
    }

    fn answer_digest_requests(&mut self, turn: &mut Turn) {
        if self.corruption_checks.asked.is_empty() {
            return;
        }
        let applied = self.pipeline.applier().state().applied_index;
        let ready = |index: &u64| *index <= applied;
        let mut asked = std::mem::take(&mut self.corruption_checks.asked);
        for (from, index) in asked.extract_if(.., |_, index| ready(index)) {
            // One that was applied long ago is asked for in vain: the next question will be about a later one.
            if let Some(digest) = self.own_digest(index) {
                let reply = DigestResponse { index, digest };
                turn.parcels
                    .push(parcel(from, KIND_DIGEST_RESPONSE, &reply.encode()));
                self.corruption_checks.answers.note(reply);
            }
        }
        self.corruption_checks.asked = asked;
    }

    /// The own digest at an entry, as it was told or as it is remembered.
    fn own_digest(&self, index: u64) -> Option<Digest> {
        let sent = self.corruption_checks.answers.at(index);
        sent.or_else(|| self.pipeline.digest_at(index))
    }

    /// Begins a check.
    fn start_check(&mut self, turn: &mut Turn) {
        let own = self.options.member_id;
        let State {
            applied_index: index,
            digest,
            ..
        } = self.pipeline.applier().state();
        let request = DigestRequest { index }.encode();
        let before = turn.parcels.len();
        turn.parcels.extend(
            self.other_members()
                .map(|member| parcel(member, KIND_DIGEST_REQUEST, &request)),
        );
        if turn.parcels.len() == before {
            // Whoever is alone agrees with itself.
            self.corruption_checks.result = CheckResult::Majority;
            return;
        }
        self.corruption_checks
            .answers
            .note(DigestResponse { index, digest });
        self.corruption_checks.check = Some(Check {
            index,
            begun: self.corruption_checks.tick,
            due: self.corruption_checks.tick + RETRY_TICKS,
            digests: BTreeMap::from([(own, digest)]),
            named: BTreeSet::new(),
        });
    }

    fn other_members(&self) -> impl Iterator<Item = MemberId> + '_ {
        let own = self.options.member_id;
        let members = self.raft.configuration().members();
        members.filter(move |member| *member != own)
    }

    /// Looks what the members have answered so far.
    fn evaluate_check(&mut self, turn: &mut Turn) {
        let Some(mut check) = self.corruption_checks.check.take() else {
            return;
        };
        let configuration = self.raft.configuration();
        let all_have_answered = configuration
            .members()
            .all(|member| check.digests.contains_key(&member));
        let is_over =
            all_have_answered || self.corruption_checks.tick - check.begun >= CHECK_TIMEOUT_TICKS;
        let voters = configuration.voters();
        match majority(&check.digests, voters) {
            Some(digest) => {
                self.corruption_checks.result = CheckResult::Majority;
                self.corruption_checks.accepted.clear();
                self.report_differing(&mut check, digest, turn);
            }
            None if is_over => {
                let split = check.split(voters);
                self.note_split(&check, split, turn);
            }
            None => {}
        }
        if is_over {
            let is_settled =
                self.corruption_checks.result != CheckResult::Undecided && check.named.is_empty();
            if !is_settled {
                // Whoever was silent may answer soon, and what was found may have been lost on its way.
                let soon = self.corruption_checks.tick + CHECK_TIMEOUT_TICKS;
                self.corruption_checks.due = self.corruption_checks.due.min(soon);
            }
            return;
        }
        if self.corruption_checks.tick >= check.due {
            check.due = self.corruption_checks.tick + RETRY_TICKS;
            let index = check.index;
            let request = DigestRequest { index }.encode();
            let silent = self
                .other_members()
                .filter(|member| !check.digests.contains_key(member));
            turn.parcels
                .extend(silent.map(|member| parcel(member, KIND_DIGEST_REQUEST, &request)));
        }
        self.corruption_checks.check = Some(check);
    }

    /// Takes note of voters that differ without a majority.
    fn note_split(&mut self, check: &Check, split: BTreeSet<MemberId>, turn: &mut Turn) {
        let corruption_checks = &mut self.corruption_checks;
        if split.is_subset(&corruption_checks.accepted) {
            return;
        }
        corruption_checks.split = split;
        let was = std::mem::replace(&mut corruption_checks.result, CheckResult::Undecided);
        // Told once, though it is found again and again.
        if was != CheckResult::Undecided {
            turn.notices.push(format!(
                "members differ from each other at entry {}, and no digest has a majority, so the correct state is \
                 unknown: {}",
                check.index,
                format_digests(&check.digests)
            ));
        }
    }

    /// Names the members that have another digest than the majority.
    fn report_differing(&mut self, check: &mut Check, digest: Digest, turn: &mut Turn) {
        let (agreeing, differing) = check.sides(digest);
        // Once in each check, not once for ever: a finding may be lost on its way to the one that it is about.
        let is_reported = differing.iter().all(|member| check.named.contains(member));
        if is_reported {
            return;
        }
        check.named.extend(differing.iter().copied());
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
            // It has asked them itself.
            let index = report.index;
            self.corruption_checks.fence = Some(Fence { index, digest });
        }
        turn.work_left = true;
    }

    /// Tells all members, each in the words that it understands.
    fn broadcast_report(&self, report: &Report, turn: &mut Turn) {
        let (with_names, verdict) = (report.encode(), report.encode_legacy());
        let records = &self.member_records().members;
        let others = self.other_members().map(|member| {
            let format = records.get(&member).map_or(0, |record| record.format);
            if format >= ALARM_FORMAT {
                parcel(member, KIND_REPORT, &with_names)
            } else {
                parcel(member, KIND_LEGACY_REPORT, &verdict)
            }
        });
        turn.parcels.extend(others);
    }

    /// Takes a question of another member.
    pub(crate) fn handle_digest_request(&mut self, from: MemberId, request: &DigestRequest) {
        if self.raft.configuration().contains(from) {
            self.corruption_checks.asked.insert(from, request.index);
        }
    }

    /// Takes the digest of another member.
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

    /// Takes what the leader has found.
    pub(crate) fn handle_report(&mut self, from: MemberId, report: &Report) {
        // Only a leader compares; and it must name a majority, if it names anybody.
        if self.raft.leader() != Some(from) || !self.names_majority(report) {
            return;
        }
        self.note_differing(from, report);
        if report.differing.contains(&self.options.member_id) {
            self.begin_confirmation(from, report);
        }
    }

    /// Whether those who agree, by this finding, are more than half of the voters, as this member knows them. A verdict does
    /// not say.
    fn names_majority(&self, report: &Report) -> bool {
        let Some(agreeing) = &report.agreeing else {
            return true;
        };
        let own = self.options.member_id;
        let voters = self.raft.configuration().voters();
        let named = voters.iter().filter(|voter| agreeing.contains(voter));
        let contradicts = agreeing
            .iter()
            .any(|member| report.differing.contains(member));
        let known = self.own_digest(report.index);
        let is_misled =
            agreeing.contains(&own) && known.is_some_and(|known| known != report.digest);
        named.count() > voters.len() / 2 && !contradicts && !is_misled
    }

    /// Takes note of others that differ.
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

fn parcel(to: MemberId, kind: u8, body: &[u8]) -> Parcel {
    Parcel {
        to,
        bulk: false,
        bytes: encode_parcel(kind, body),
    }
}

fn format_digests(digests: &BTreeMap<MemberId, Digest>) -> String {
    let one = |(member, digest): (&MemberId, &Digest)| format!("{member:x}: {:016x}", digest.value);
    digests.iter().map(one).collect::<Vec<_>>().join(", ")
}
