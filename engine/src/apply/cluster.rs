//! Commands that change cluster state: member attributes, the cluster version, downgrades, settings and alarms.

use bytes::Bytes;

use super::{Applied, Applier, Context};
use crate::command::{
    AlarmChange, Body, Command, IDENTITY_FORMAT, LeaseCheckpoints, ReplaceSettings, TimeMark,
};
use crate::jump::{Jump, JumpState};
use crate::lineage::Lineage;
use crate::members;
use crate::mvcc::{Revision, save_bump};
use crate::origin::{START_HEADER, save_start};
use crate::pages::Outcome;
use crate::rows::{Refusal, Step, Writer};
use crate::settings::StoredSettings;

impl Applier {
    /// Stores the cluster's identity, unless it is 0. Through the digest, it tells two restores of one snapshot apart. An identity
    /// that it replaces becomes the predecessor.
    fn set_identity(&mut self, store: &mut impl Writer, identity: u64) -> Outcome<()> {
        if identity != 0 {
            if ![0, identity].contains(&self.identity) {
                let lineage = Lineage::load(store)?.successor(self.state.revision);
                lineage.save(store)?;
            }
            members::save_identity(store, identity)?;
            self.identity = identity;
            self.scratch.changed.numbers([identity.cast_signed()]);
        }
        Ok(())
    }

    fn replace_settings(
        &mut self,
        store: &mut impl Writer,
        change: ReplaceSettings<'_>,
    ) -> Outcome<Result<Applied, Refusal>> {
        if change.expected_hash != self.settings.hash() {
            return Ok(Err(Refusal::SettingsChanged));
        }

        let settings = StoredSettings::new(change.encoded);
        settings.save(store)?;
        self.scratch
            .changed
            .numbers([settings.hash().cast_signed()]);
        self.settings = settings;
        Ok(Ok(Applied::Settings))
    }

    /// As the effect of the next entry, raises the revision and marks all earlier ones as compacted. Unless `identity` is 0, it
    /// replaces an existing cluster identity.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError). The call can be retried.
    pub fn jump(&mut self, store: &mut impl Writer, jump: Jump, identity: u64) -> Outcome<()> {
        let raised = jump.target(self.state.revision);
        let jump_state = JumpState::AppliedAt(self.state.applied_index + 1);
        save_bump(store, Revision::new(raised, 0))?;
        jump_state.save(store)?;

        // The lineage gets the revision before the jump, because later ones in the old cluster's backups are not this cluster's.
        if self.identity != 0 {
            self.set_identity(store, identity)?;
        }
        (self.state.revision, self.state.compacted) = (raised, raised);
        self.jump_state = Some(jump_state);
        Ok(())
    }
}

impl<W: Writer> Context<'_, W> {
    /// Applies a command that sets member attributes, the cluster version, the downgrade target or the settings.
    pub(super) fn set_members(&mut self, command: &Bytes) -> Outcome<Step<Applied>> {
        // The command was already parsed successfully when the task was created.
        let parsed = Command::parse(command);
        let may_start = (parsed.as_ref()).is_ok_and(|parsed| parsed.header == START_HEADER);
        let applied = match parsed.map(|parsed| parsed.body) {
            Ok(Body::MemberAttributes(attributes)) => {
                members::set_attributes(self.store, &attributes)?.map(Applied::MemberAttributes)
            }
            Ok(
                Body::ClusterVersion(version)
                | Body::LeaseCheckpoints(LeaseCheckpoints {
                    cluster_version: version,
                    ..
                }),
            ) => {
                if may_start && members::load_version(self.store)?.is_none() {
                    let term = self.applier.state.applied_term;
                    self.applier.origin.1 = save_start(self.store, term, command)?;
                }
                let agreed = members::set_version(self.store, &version)?;
                // Members of earlier releases ignore marks, so a mark changes the state only once none of them is left.
                if version.format >= IDENTITY_FORMAT {
                    let identity = TimeMark::of(command).unwrap_or_default().identity;
                    self.applier.set_identity(self.store, identity)?;
                }
                // This comes last, because it must not be repeated.
                if version.jump_floor != 0 {
                    let jump = Jump::ToFloor(version.jump_floor);
                    self.applier.jump(self.store, jump, 0)?;
                    self.events.mark_gap();
                }
                Ok(Applied::ClusterVersion(agreed))
            }
            Ok(Body::Downgrade(downgrade)) => Ok(Applied::Downgrade(members::set_downgrade(
                self.store, &downgrade,
            )?)),
            Ok(Body::Settings(change)) => self.applier.replace_settings(self.store, change)?,
            _ => unreachable!("expected a command that changes the `members` tree"),
        };
        Ok(match applied {
            Ok(applied) => Step::Done(applied),
            Err(refusal) => Step::Refused(refusal),
        })
    }

    /// Raises or clears an alarm.
    pub(super) fn set_alarm(&mut self, change: AlarmChange) -> Outcome<Step<Applied>> {
        let AlarmChange {
            alarm,
            cause,
            ends: disarm,
        } = change;
        let alarms = &mut self.applier.alarms;
        if !disarm && !alarms.can_raise(alarm) {
            return Ok(Step::Refused(Refusal::NoSpace));
        }
        Ok(Step::Done(if disarm {
            let was_cleared = alarms.clear(self.store, alarm, cause)?;
            Applied::AlarmEnded(was_cleared.then_some(alarm))
        } else {
            alarms.raise(self.store, alarm, cause)?;
            Applied::AlarmRaised(alarm)
        }))
    }
}
