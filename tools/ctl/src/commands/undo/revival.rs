//! Keeps a revert from bringing back a key that another client has created and deleted since the preview.
//!
//! A transaction cannot detect that, because the key is missing before and after. So a watch reports deletes while the plan is
//! written, and a key whose delete is reported too late is deleted again at the end.

use super::apply::{Outcome, apply};
use super::current_revision;
use super::lookup::read_keys;
use super::replay::Kinds;
use super::scope::Scope;
use super::step::{Action, Skip, Step};
use crate::client::Client;
use crate::failure::Failure;
use crate::options::ExpiredLeases;
use crate::output::print_stderr;
use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

/// As [`apply`], for a revert.
pub(super) async fn apply_revert(
    client: &Client,
    scope: &Scope,
    steps: Vec<Step>,
    previewed_at: i64,
    expired: ExpiredLeases,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let deletes = Deletes {
        client,
        scope,
        keys: RefCell::default(),
    };
    let began_at = deletes.read_after(previewed_at).await?;

    let revives = |step: &Step| deletes.is_revived_by(step);
    let applied = tokio::select! {
        biased;
        never = scope.follow_deletes(client, began_at + 1, |kv| deletes.note(kv)) => match never {},
        applied = apply(client, steps, previewed_at, expired, revives, outcome) => applied,
    };

    // This also follows an interruption, because a resumed undo would take a revived key for a restored one.
    let repaired = deletes.delete_revived(began_at, outcome).await;
    applied.and(repaired)
}

/// The keys that have been deleted since the preview.
struct Deletes<'a> {
    client: &'a Client,
    scope: &'a Scope,
    keys: RefCell<HashSet<Bytes>>,
}

impl Deletes<'_> {
    fn note(&self, kv: &KeyValue) {
        self.keys
            .borrow_mut()
            .insert(Bytes::copy_from_slice(&kv.key));
    }

    fn is_revived_by(&self, step: &Step) -> bool {
        step.action() == Action::Create && self.keys.borrow().contains(&step.key)
    }

    /// Reads the deletes up to the current revision, and returns that.
    async fn read_after(&self, revision: i64) -> Result<i64, Failure> {
        let current = current_revision(self.client, self.scope).await?;
        let note = |kv: &KeyValue| {
            self.note(kv);
            Ok(())
        };
        let later = revision + 1..=current;
        let read = self
            .scope
            .versions(self.client, later, Kinds::Deletes, note);
        if read.await?.is_some() {
            print_stderr(
                "Warning: the changes since the preview have been compacted, so a key that was created and deleted since then may come back",
            );
        }
        Ok(current)
    }

    async fn delete_revived(&self, began_at: i64, outcome: &mut Outcome) -> Result<(), Failure> {
        let mut actions = outcome.restored.iter().map(Step::action);
        if !actions.any(|action| action == Action::Create) {
            return Ok(());
        }
        let revision = self.read_after(began_at).await?;

        // If a key still has this undo's write, its delete came before that.
        let suspects = outcome
            .restored
            .iter()
            .filter(|step| self.is_revived_by(step));
        let suspects = Vec::from_iter(suspects.map(|step| (step.key.clone(), 0)));
        let mut revived = HashMap::new();
        let visit = |kv: KeyValue| {
            if outcome.revisions.contains(kv.mod_revision) {
                revived.insert(Bytes::copy_from_slice(&kv.key), kv.mod_revision);
            }
            Ok(())
        };
        read_keys(self.client, &suspects, visit).await?;

        let is_revived = |step: &mut Step| revived.contains_key(&step.key);
        let mut steps = Vec::new();
        for step in Vec::from_iter(outcome.restored.extract_if(.., is_revived)) {
            steps.push(Step {
                key: step.key.clone(),
                previewed_revision: revived[&step.key],
                needs_own_revision: step.needs_own_revision,
                ..Step::default()
            });
            outcome.skip(step, &Skip::Changed);
        }

        let (mut repair, expired) = (Outcome::default(), ExpiredLeases::Skip);
        let result = apply(
            self.client,
            steps,
            revision,
            expired,
            |_| false,
            &mut repair,
        )
        .await;
        (repair.revisions.iter()).for_each(|own| outcome.revisions.insert(own));
        outcome.is_unconfirmed |= repair.is_unconfirmed;
        result
    }
}
