//! Configuration changes and leadership transfer.

use bytes::Bytes;

use super::{Raft, Transfer};
use crate::MemberId;
use crate::configuration::{ConfigurationChange, ConfigurationState};
use crate::entry::{EntryKind, LogPoint};
use crate::error::{ConfigurationError, ProposeError, TransferError};
use crate::message::Body;
use crate::output::Role;
use crate::planted::PlantedBug;
use crate::progress::Progress;
use crate::quorum;

impl Raft {
    /// Appends a configuration change on the leader. Each member validates the change when it applies it, and the change then takes
    /// effect; an invalid change has no effect on any member. Validating at apply time lets a proposer on any member learn why its
    /// change was rejected.
    ///
    /// # Errors
    /// [`ProposeError`]; in particular while an earlier change is unapplied here, and before an entry of the leader's own term is
    /// committed.
    pub fn propose_configuration(
        &mut self,
        change: &ConfigurationChange,
    ) -> Result<LogPoint, ProposeError> {
        let data = change.to_bytes();
        self.check_proposal(data.len() as u64 + crate::ENTRY_OVERHEAD)?;
        if !self.planted(PlantedBug::TwoConfigurationChanges) {
            if let Some(index) = self.apply.last_configuration() {
                return Err(ProposeError::ConfigurationPending { index });
            }
            if !self.is_term_committed() {
                return Err(ProposeError::TermNotCommitted);
            }
        }
        if change.member == 0 {
            return Err(ConfigurationError::ZeroId.into());
        }
        Ok(self.append(EntryKind::Configuration, data))
    }

    pub(super) fn propose_encoded_change(&mut self, data: Bytes) -> Result<LogPoint, ProposeError> {
        let change = ConfigurationChange::from_bytes(&data)?;
        self.propose_configuration(&change)
    }

    /// Applies or rejects a committed configuration change (etcd's `ApplyConfChange`). Call it once per entry, in order, before
    /// [`applied`](Self::applied) includes the entry. Pass `None` if the application rejects the change, which it must do
    /// identically on all members. Returns the new configuration.
    pub fn apply_configuration(
        &mut self,
        change: Option<&ConfigurationChange>,
    ) -> &ConfigurationState {
        self.apply.resolved_configurations += 1;
        // An invalid change has no effect on any member, because all validate it against the same state.
        if let Some(next) = change.and_then(|change| self.configuration.with(change).ok())
            && next != self.configuration
        {
            self.configuration = next;
            self.configuration_changed();
        }
        &self.configuration
    }

    fn configuration_changed(&mut self) {
        if self.role != Role::Leader {
            return;
        }
        if !self.configuration.is_voter(self.config.id) {
            self.leading.leaving = Some(self.hard.commit);
        }
        let (own_id, next) = (self.config.id, self.log.last_index() + 1);
        let configuration = &self.configuration;
        self.leading
            .progress
            .retain(|&member, _| configuration.contains(member));
        for member in configuration.members().filter(|&member| member != own_id) {
            // A new peer starts as active, so that it has time to respond before the next quorum check.
            self.leading.progress.entry(member).or_insert_with(|| {
                let mut progress = Progress::new(next);
                progress.active = true;
                progress
            });
        }
        if self
            .leading
            .transfer
            .is_some_and(|transfer| !configuration.is_voter(transfer.to))
        {
            self.leading.transfer = None;
        }
        self.advance_commit();
        self.confirm_rounds();
    }

    /// Whether this leader's own removal is in its log or applied. From then on it appends nothing, so any member that has the
    /// removal entry has the leader's whole log and can win its vote. Otherwise the remaining members of an even-sized cluster
    /// might need that vote and never get it.
    pub(super) fn is_leaving(&self) -> bool {
        let own_id = Some(self.config.id);
        let mut pending = self.apply.configurations.iter();
        self.leading.leaving.is_some() || pending.any(|change| change.removed_member == own_id)
    }

    /// A removed leader steps down once a majority of the remaining voters knows that the removal is committed. The thesis (section
    /// 4.2.2) does not wait for that, but in this implementation a configuration takes effect only when it is applied.
    pub(super) fn finish_leaving(&mut self) {
        let Some(index) = self.leading.leaving else {
            return;
        };
        let scratch = &mut self.leading.scratch;
        let progress = &self.leading.progress;
        let voters = self.configuration.voters().iter();
        scratch.clear();
        scratch.extend(voters.map(|voter| progress.get(voter).map_or(0, |peer| peer.known_commit)));
        if quorum::quorum_value(scratch) < index {
            return;
        }
        self.step_down(self.best_successor());
    }

    /// Transfers leadership to a voter. Proposals are rejected while the target catches up; the target then starts an election. The
    /// transfer is abandoned after one election timeout.
    ///
    /// # Errors
    /// [`TransferError`].
    pub fn transfer_leadership(&mut self, to: MemberId) -> Result<(), TransferError> {
        if self.role != Role::Leader {
            return Err(TransferError::NotLeader {
                leader: self.leader,
            });
        }
        if to == self.config.id {
            return Err(TransferError::AlreadyLeader { to });
        }
        if !self.configuration.is_voter(to) {
            return Err(TransferError::NotVoter { to });
        }
        if self
            .leading
            .transfer
            .is_none_or(|transfer| transfer.to != to)
        {
            self.leading.transfer = Some(Transfer {
                to,
                elapsed: 0,
                timeout_now_sent: false,
            });
            self.continue_transfer();
        }
        Ok(())
    }

    /// Sends `TimeoutNow` to the target once it has the whole log.
    pub(super) fn continue_transfer(&mut self) {
        let Some(transfer) = &mut self.leading.transfer else {
            return;
        };
        let last = self.log.last_index();
        let ready = self
            .leading
            .progress
            .get(&transfer.to)
            .is_some_and(|target| target.matched == last);
        if ready && !transfer.timeout_now_sent {
            transfer.timeout_now_sent = true;
            let to = transfer.to;
            self.send(to, Body::TimeoutNow);
        }
    }
}
