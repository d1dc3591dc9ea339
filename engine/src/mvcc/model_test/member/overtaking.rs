//! Applies commands to a test member while an earlier delete continues in the background.

use super::{Member, Response, blocking_read, reply};
use crate::apply::{ApplyTask, BackgroundDelete};
use crate::mvcc::{Digest, Events, ResponseMode};
use crate::pages::{Outcome, PageAccessError};
use crate::rows::{Budget, Step};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The background delete of a member, and the results of its commands by index.
#[derive(Default)]
pub(in super::super) struct Overtaking {
    pub(in super::super) delete: Option<BackgroundDelete>,
    pub(in super::super) responses: BTreeMap<u64, Response>,
    pub(in super::super) digests: BTreeMap<u64, Digest>,
    /// The number of commands that have overtaken a delete.
    pub(in super::super) count: u64,
}

impl Overtaking {
    /// Applies a command as far as is needed to publish it, and publishes it.
    pub(in super::super) fn execute(&mut self, member: &mut Member, command: &Bytes) {
        while let Some(delete) = &self.delete
            && !blocking_read(member.store.space(), || {
                delete.admits(&member.applier, &member.store, command)
            })
        {
            self.continue_delete(member);
        }
        self.count += u64::from(self.delete.is_some());
        member.index += 1;
        member.events.clear();
        let mut task = ApplyTask::new(member.index, 1, command, ResponseMode::Wanted).unwrap();
        task.yield_after_deleting(1 + member.random.below(3) as u32);
        let mut current = Some(task);
        while let Some(task) = &mut current {
            let budget = &mut member.random_budget();
            let step = task.step(
                &mut member.applier,
                &mut member.store,
                budget,
                &mut member.events,
            );
            let response = match member.resolve(step) {
                Some(Step::Done(applied)) => Ok(reply(&applied)),
                Some(Step::Refused(refusal)) => Err(refusal),
                _ => {
                    match BackgroundDelete::begin(
                        &mut current,
                        &mut member.applier,
                        &mut member.store,
                    ) {
                        None => self.continue_delete(member),
                        begun => self.delete = begun,
                    }
                    continue;
                }
            };
            self.responses.insert(member.index, response);
            break;
        }
        self.continue_delete(member);
        self.publish(member);
    }

    /// Finishes the background delete, and publishes the result.
    pub(in super::super) fn finish(&mut self, member: &mut Member) {
        while self.delete.is_some() {
            self.continue_delete(member);
        }
        self.publish(member);
    }

    fn continue_delete(&mut self, member: &mut Member) {
        let Some(delete) = &mut self.delete else {
            return;
        };
        let (budget, events) = (&mut member.random_budget(), &mut Events::new());
        let step = delete.step(
            &mut member.applier,
            &mut member.store,
            budget,
            events,
            |index, digest| {
                assert_eq!(self.digests.insert(index, digest), None);
            },
        );
        if let Some(applied) = member.resolve(step).flatten() {
            self.responses.insert(delete.index(), Ok(reply(&applied)));
            self.delete = None;
        }
    }

    fn publish(&mut self, member: &mut Member) {
        loop {
            let saved = member.applier.save(&mut member.store);
            if member.resolve(saved).is_some() {
                break;
            }
        }
        member.store.publish();
        if self.delete.is_none() {
            self.digests.insert(member.index, member.state().digest);
            member.compact_some();
            member.migrate_some();
            if let Some(file) = &mut member.file {
                file.write_out(&mut member.store, member.index);
            }
        }
    }
}

impl Member {
    fn random_budget(&mut self) -> Budget {
        Budget::new(1 + self.random.below(u64::from(self.conditions.budget)) as u32)
    }

    /// Provides the pages or space that a step lacked, and then returns `None`.
    fn resolve<T>(&mut self, mut outcome: Outcome<T>) -> Option<T> {
        if let Some(file) = &mut self.file {
            outcome = file.resolve_page_error(&mut self.store, outcome);
        }
        match outcome {
            Err(PageAccessError::NeedPages(_)) => None,
            outcome => Some(outcome.unwrap()),
        }
    }
}
