//! Commands that change cluster state: member attributes, the cluster version, downgrades and alarms.

use bytes::Bytes;

use super::{Applied, Context};
use crate::command::{AlarmChange, Body, Command, IDENTITY_FORMAT, TimeMark};
use crate::lineage::Lineage;
use crate::members;
use crate::origin::{START_HEADER, save_start};
use crate::pages::Outcome;
use crate::rows::{Refusal, Step, Writer};

impl<W: Writer> Context<'_, W> {
    /// Applies a command that sets member attributes, the cluster version or the downgrade target.
    pub(super) fn set_members(&mut self, command: &Bytes) -> Outcome<Step<Applied>> {
        // The command was already parsed successfully when the task was created.
        let parsed = Command::parse(command);
        let may_start = (parsed.as_ref()).is_ok_and(|parsed| parsed.header == START_HEADER);
        let applied = match parsed.map(|parsed| parsed.body) {
            Ok(Body::MemberAttributes(attributes)) => {
                members::set_attributes(self.store, &attributes)?.map(Applied::MemberAttributes)
            }
            Ok(Body::ClusterVersion(version)) => {
                if may_start && members::load_version(self.store)?.is_none() {
                    let term = self.applier.state.applied_term;
                    self.applier.origin.1 = save_start(self.store, term, command)?;
                }
                let agreed = members::set_version(self.store, &version)?;
                // Members of earlier releases ignore marks, so a mark changes the state only once none of them is left.
                if version.format >= IDENTITY_FORMAT {
                    self.set_identity(TimeMark::of(command).unwrap_or_default().identity)?;
                }
                Ok(Applied::ClusterVersion(agreed))
            }
            Ok(Body::Downgrade(downgrade)) => Ok(Applied::Downgrade(members::set_downgrade(
                self.store, &downgrade,
            )?)),
            _ => unreachable!("expected a member attributes, cluster version or downgrade command"),
        };
        Ok(match applied {
            Ok(applied) => Step::Done(applied),
            Err(refusal) => Step::Refused(refusal),
        })
    }

    /// Stores the cluster's identity, unless it is 0. Through the digest, it tells two restores of one snapshot apart. An identity
    /// that it replaces becomes the predecessor.
    fn set_identity(&mut self, identity: u64) -> Outcome<()> {
        if identity != 0 {
            if ![0, identity].contains(&self.applier.identity) {
                let lineage = Lineage::load(self.store)?.successor(self.applier.state.revision);
                lineage.save(self.store)?;
            }
            members::save_identity(self.store, identity)?;
            self.applier.identity = identity;
            let digest = &mut self.applier.scratch.changed;
            digest.numbers([identity.cast_signed()]);
        }
        Ok(())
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
