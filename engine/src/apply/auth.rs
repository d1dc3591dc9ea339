//! Authorization of commands at apply time, and the commands that change users and roles.

use super::parsed::{ParsedCommand, parse_again};
use super::{Applied, Applier, Context};
use crate::auth::{AuthChange, Caller, Need, PermissionCheck};
use crate::btree::View;
use crate::command::{Body, Header};
use crate::pages::Outcome;
use crate::rows::{Budget, Step, Writer};
use bytes::Bytes;

type Needs<'a> = Vec<Need<'a>>;

self_cell::self_cell!(
    /// A command and the permissions that it requires.
    struct ParsedNeeds {
        owner: ParsedCommand,
        #[covariant]
        dependent: Needs,
    }

    impl {Debug}
);

/// The progress of one command's permission check, kept between slices (bounded steps).
#[derive(Debug, Default)]
pub(super) struct CommandAuthorization {
    check: PermissionCheck,
    /// Set only if the check takes several slices, because it costs allocations.
    parsed: Option<ParsedNeeds>,
}

impl CommandAuthorization {
    /// Runs one slice: as much of the work as `budget` allows. Refuses the command if the caller lacks a permission.
    pub(super) fn step(
        &mut self,
        command: &Bytes,
        applier: &mut Applier,
        view: &impl View,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        let mut check = |header: &Header<'_>, needs: &[Need<'_>]| {
            let caller = Caller {
                user: header.user,
                revision: header.auth_revision,
            };
            let cache = &mut applier.permission_cache;
            self.check
                .step(view, cache, &applier.auth, &caller, needs, budget)
        };
        if let Some(parsed) = &self.parsed {
            return parsed
                .with_dependent(|command, needs| check(&command.borrow_dependent().header, needs));
        }

        let parsed = parse_again(command);
        let step = check(&parsed.header, &Need::of(&parsed.body));
        if matches!(step, Ok(Step::Yield) | Err(_)) {
            self.parsed = Some(ParsedNeeds::new(ParsedCommand::of(command), |command| {
                Need::of(&command.borrow_dependent().body)
            }));
        }
        step
    }
}

impl<W: Writer> Context<'_, W> {
    pub(super) fn change_auth(
        &mut self,
        command: &[u8],
        change: &mut AuthChange,
        index: u64,
    ) -> Outcome<Step<Applied>> {
        let Body::Auth(command) = parse_again(command).body else {
            unreachable!("the command must change users or roles");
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
