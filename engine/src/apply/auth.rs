//! Authorization of commands at apply time, and the commands that change users and roles.

use super::{Applied, Applier, Context};
use crate::auth::{AuthChange, Caller, Need, PermissionCheck};
use crate::btree::View;
use crate::command::{Body, Command};
use crate::pages::Outcome;
use crate::rows::{Budget, Step, Writer};

/// The progress of one command's permission check, kept between slices (bounded steps).
#[derive(Debug, Default)]
pub(super) struct CommandAuthorization {
    check: PermissionCheck,
}

impl CommandAuthorization {
    /// Runs one slice: as much of the work as `budget` allows. Refuses the command if the caller lacks a permission.
    pub(super) fn step(
        &mut self,
        command: &[u8],
        applier: &mut Applier,
        view: &impl View,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        let Ok(Command { header, body }) = Command::parse(command) else {
            unreachable!("a command that parsed once must parse again");
        };
        let caller = Caller {
            user: header.user,
            revision: header.auth_revision,
        };
        let (permission_cache, state) = (&mut applier.permission_cache, &applier.auth);
        let needs = Need::of(&body);
        self.check
            .step(view, permission_cache, state, &caller, &needs, budget)
    }
}

impl<W: Writer> Context<'_, W> {
    pub(super) fn change_auth(
        &mut self,
        command: &[u8],
        change: &mut AuthChange,
        index: u64,
    ) -> Outcome<Step<Applied>> {
        let Ok(Body::Auth(command)) = Command::parse(command).map(|parsed| parsed.body) else {
            unreachable!("a command that parsed once must parse again");
        };
        let state = self.applier.auth;
        let changed = match change.step(self.store, state, &command, self.budget)? {
            Step::Done(changed) => changed,
            Step::Refused(refusal) => return Ok(Step::Refused(refusal)),
            Step::Yield => return Ok(Step::Yield),
        };
        if let Some((key, row)) = &changed.row {
            let mixer = &mut self.applier.scratch.changed;
            mixer.bytes(key);
            mixer.bytes(row);
        }
        self.applier.auth = changed.state;
        Ok(Step::Done(Applied::Auth {
            revision: self.applier.state.revision,
            tokens: changed.tokens(&command, index),
        }))
    }
}
