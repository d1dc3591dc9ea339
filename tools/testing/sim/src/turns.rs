//! Runs one turn (an iteration of the main loop) of a member, then checks and routes its output.

use super::options::{MICROSECOND, MILLISECOND};
use super::world::{Event, Fetch, World};
use super::{SimResult, finding};
use reeve_node::{PublishedRoot, Turn, phrases};
use reeve_raft::MemberId;
use reeve_sim_checks::decode_event;
use std::collections::BTreeMap;
use std::sync::Arc;

impl World {
    /// Runs a turn of the member, if it is active, and handles its output.
    pub(crate) fn run_turn(&mut self, id: MemberId) -> SimResult {
        let now = self.now;
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };
        if !member.is_active(now) {
            return Ok(());
        }
        let local_ms = member.local_ms(now);
        let Some(running) = &mut member.running else {
            return Ok(());
        };
        member.device.advance_to(now);
        let now_ms = local_ms;
        if let Err(error) = running.node.turn(now_ms, &mut running.turn) {
            return self.stopped(id, &error.to_string());
        }
        if member.disk_faults.must_crash.get() {
            // Crash before any output of this turn leaves the member.
            self.summary.count("crashes during disk I/O");
            self.crash(id);
            return Ok(());
        }
        running.follow_store();
        let mut turn = std::mem::take(&mut running.turn);
        let outcome = self.handle_turn(id, &mut turn);
        let running = self.members.get_mut(&id);
        if let Some(running) = running.and_then(|member| member.running.as_mut()) {
            running.turn = turn;
        }
        outcome
    }

    fn handle_turn(&mut self, id: MemberId, turn: &mut Turn) -> SimResult {
        self.check_turn(id, turn)?;
        for changed in turn.members.drain(..) {
            self.members_changed(id, changed)?;
        }
        for message in turn.messages.drain(..) {
            self.checks.sent(&message)?;
            self.transmit(message);
        }
        for node_message in turn.node_messages.drain(..) {
            self.transmit_node_message(id, node_message);
        }
        for is_background in [false, true] {
            self.fetch_pages(id, turn, is_background);
        }
        self.check_log_messages(id, turn)?;
        if turn.work_left {
            self.schedule(20 * MICROSECOND, Event::Work(id));
        } else if turn.work_later && self.deferred.insert(id) {
            self.schedule(MILLISECOND, Event::DeferredWork(id));
        }
        for answered in turn.results.drain(..) {
            self.respond_to_command(id, answered);
        }
        for number in turn.reads.drain(..) {
            self.respond_to_read(id, number)?;
        }
        for request in turn.refused.drain(..) {
            self.park(id, request.sequence);
        }
        for (number, reply) in turn.lease_responses.drain(..) {
            self.respond_to_lease_request(number, reply);
        }
        Ok(())
    }

    /// Counts a member's info messages and warnings. An unexpected warning fails the run.
    fn check_log_messages(&mut self, id: MemberId, turn: &mut Turn) -> SimResult {
        for report in turn.info_messages.drain(..) {
            if report.contains(phrases::SNAPSHOT_INSTALLED) {
                self.summary.count("snapshots installed");
            } else if report.contains(phrases::CATCH_UP_STALLED) {
                self.summary.count("receivers without progress");
            }
        }
        let disk_faults = &self.members[&id].disk_faults;
        let has_disk_fault = disk_faults.is_full(self.now) || disk_faults.has_failed.get();
        for warning in turn.warnings.drain(..) {
            if warning.contains(phrases::SLOW_DISK) {
                self.summary.count("transfers due to a slow disk");
            } else if warning.contains(phrases::NO_PROGRESS) {
                self.summary.count("leaders without progress");
            } else if warning.contains(phrases::DISK_FULL) && has_disk_fault {
                self.summary.count("full disk warnings");
            } else if warning.contains(phrases::APPLY_STALLED) && has_disk_fault {
                self.summary.count("members waiting for free space");
            } else if warning.contains(phrases::SNAPSHOT_NOT_STORED) && has_disk_fault {
                self.summary.count("snapshot write failures");
            } else if warning.contains(phrases::CATCH_UP_TOO_SLOW) {
                self.summary.count("receivers that were too slow");
            } else if warning.contains(phrases::NO_DIGEST) {
                self.summary.count("members that missed corruption checks");
            } else if warning.contains(phrases::AUTO_COMPACTION_FAILED) {
                // This is expected if the leader was isolated or has crashed.
                self.summary.count("compactions tried again");
            } else {
                return Err(finding!(
                    "member {id} logged an unexpected warning: {warning}"
                ));
            }
        }
        Ok(())
    }

    fn fetch_pages(&mut self, id: MemberId, turn: &mut Turn, is_background: bool) {
        let faults = if is_background {
            std::mem::take(&mut turn.background_faults)
        } else {
            std::mem::take(&mut turn.faults)
        };
        let member = &self.members[&id];
        let (incarnation, Some(running)) = (member.incarnation, &member.running) else {
            return;
        };
        if faults.is_empty() {
            return;
        }
        let fetch = Fetch {
            id,
            incarnation,
            space: Arc::clone(&running.space),
            faults,
            is_background,
        };
        let delay = self.random.between(50 * MICROSECOND, 3 * MILLISECOND);
        self.schedule(delay, Event::Pages(fetch));
    }

    fn check_turn(&mut self, id: MemberId, turn: &mut Turn) -> SimResult {
        let published: Vec<_> = turn.published.drain(..).collect();
        for published in &published {
            self.record_published(id, published)?;
            self.notify_watchers(id, published)?;
        }
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };
        let Some(running) = &member.running else {
            return Ok(());
        };
        let raft = running.node.consensus();
        self.checks.committed(raft, member.checked_index)?;
        member.checked_index = raft.commit_index();
        let state = running.node.state();
        if running.node.status().applied == state.applied_index {
            self.checks.state(id, state)?;
            if state.applied_index.is_multiple_of(16) && state.applied_index > member.hashed_index {
                member.hashed_index = state.applied_index;
                self.compare_store(id, state.applied_index)?;
            }
        }
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };
        let Some(running) = &member.running else {
            return Ok(());
        };
        let raft = running.node.consensus();
        self.summary.mix_into_trace(&[
            self.now,
            id,
            raft.term(),
            raft.commit_index(),
            raft.last_point().index,
            state.applied_index,
            member.device.operations(),
            turn.messages.len() as u64,
        ]);
        self.checks.memory(raft)?;
        if turn.leadership.take().is_some() {
            if self.checks.leader(raft)? {
                self.summary.count("leaders");
                self.elected_at.insert(id, self.now);
                self.maybe_depose(id);
            }
            self.schedule(0, Event::ProposeParked(id));
        }
        Ok(())
    }

    /// Records a member's published events. Checks that they have no gaps and match those of the other members.
    fn record_published(&mut self, id: MemberId, published: &PublishedRoot) -> SimResult {
        let Some(events) = &published.events else {
            // The member installed a snapshot. Other members have published the skipped revisions.
            return Ok(());
        };
        let mut batch: BTreeMap<i64, Vec<_>> = BTreeMap::new();
        for event in events.iter() {
            batch
                .entry(event.revision.main)
                .or_default()
                .push(decode_event(&event)?);
        }
        let (after, last) = (published.after_revision, published.revision);
        if !batch.keys().copied().eq(after + 1..=last) {
            let revisions = batch.keys();
            return Err(finding!(
                "member {id} published revisions ({after}, {last}], but its events have revisions {revisions:?}"
            ));
        }
        for (revision, events) in batch {
            self.ledger.record_or_compare(revision, events, self.now)?;
        }
        Ok(())
    }

    fn compare_store(&mut self, id: MemberId, applied: u64) -> SimResult {
        let Some(running) = &self.members[&id].running else {
            return Ok(());
        };
        let hash = running.hash();
        if let Some(hash) = self.unless_corrupt(id, hash)?
            && self.checks.hash(id, applied, hash)?
        {
            self.summary.count("stores compared");
        }
        Ok(())
    }
}
