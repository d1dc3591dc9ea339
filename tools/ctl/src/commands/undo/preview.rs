//! Prints a plan.

use super::mistake::Mistake;
use super::plan::Plan;
use super::sample::sample;
use super::step::{Action, Skip, Step};
use super::trace::Later;
use crate::client::Client;
use crate::commands::authors::Authors;
use crate::go_text::readable;
use crate::options::Undo;
use crate::output::Text;
use crate::revisions::Revisions;
use reeve_backup::archive::format_time;
use reeve_cli::counted;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The number of harmless steps, and of keys skipped because of a lease, that a short preview lists.
const PREVIEW_KEYS: usize = 50;

/// Lists every value that a rewind destroys first, because any of them may be another client's work.
pub(super) async fn print_rewind(client: &Client, plan: &Plan, options: &Undo) {
    let (mut losses, creates): (Vec<&Step>, Vec<&Step>) = plan
        .steps
        .iter()
        .partition(|step| step.action() != Action::Create);
    losses.sort_by_key(|step| Reverse(step.previewed_revision));
    let mut authors = Authors::default();
    let revisions = losses.iter().map(|step| step.previewed_revision);
    authors.look_up(client, revisions).await;

    let mut text = Text::default();
    if !losses.is_empty() {
        text.line("These values will be overwritten or deleted, newest first:");
    }
    for step in &losses {
        let revision = step.previewed_revision;
        let author = authors.get(revision);
        text.line(format!(
            "{}, written in revision {revision}{author}",
            describe(step)
        ));
    }
    if !losses.is_empty() && !creates.is_empty() {
        text.line("These keys will be created:");
    }
    summarize(plan, &creates, options, &mut text);

    if let Some(newest) = losses.first() {
        let revision = newest.previewed_revision;
        text.line(format!(
            "This destroys {}, the newest from revision {revision}{}. To revert one mistake and keep later writes, use --revisions",
            counted(losses.len(), "value"),
            authors.get(revision)
        ));
    }
    text.print();
}

pub(super) async fn print_revert(client: &Client, plan: &Plan, mistake: Mistake, options: &Undo) {
    let (revisions, mut authors) = (mistake.revisions, mistake.authors);
    let later = plan.kept.iter().filter_map(|(_, later)| match later {
        Later::Put(revision) => Some(*revision),
        Later::Delete => None,
    });
    authors.look_up(client, revisions.iter().chain(later)).await;

    let mut text = Text::default();
    if revisions.is_empty() {
        text.line("These revisions changed none of the selected keys");
    } else {
        text.line(format!(
            "Reverting {}",
            describe_authors(&revisions, &authors)
        ));
    }
    for (key, later) in &plan.kept {
        let write = match *later {
            Later::Put(revision) => format!(
                "written again in revision {revision}{}",
                authors.get(revision)
            ),
            Later::Delete => "deleted later".to_owned(),
        };
        text.line(format!("  keep    {}: {write}", readable(key)));
    }
    let mut steps = Vec::from_iter(&plan.steps);
    steps.sort_by_key(|step| step.action() == Action::Create);
    summarize(plan, &steps, options, &mut text);

    if !plan.kept.is_empty() {
        let keys = counted(plan.kept.len(), "key");
        text.line(format!(
            "Keeping {keys} that a later write has changed again"
        ));
    }
    if let Some(gap) = mistake.gap {
        let (first, last) = gap.into_inner();
        text.line(format!(
            "Gap: neither the backup nor the cluster has the changes of revisions {first} to {last}. A key that another client deleted \
             then may come back, and a key that was written then may get an older value than it had before the reverted revisions"
        ));
    }
    text.print();
}

fn describe_authors(revisions: &Revisions, authors: &Authors) -> String {
    let mut text = counted(revisions.iter().count(), "revision");
    let time = |revision| authors.get(revision).time_ms.map(format_time);
    match (time(revisions.first()), time(revisions.last())) {
        (Some(first), Some(last)) if first == last => text += &format!(" of {first}"),
        (Some(first), Some(last)) => text += &format!(" from {first} to {last}"),
        _ => {}
    }

    let users: BTreeSet<_> = revisions
        .iter()
        .map(|revision| authors.get(revision).user)
        .collect();
    let name = |user: &Option<bytes::Bytes>| match user {
        Some(user) => readable(user),
        None if revisions.first() == revisions.last() => "an unknown user".to_owned(),
        None => "unknown users, who may be several".to_owned(),
    };
    let names = Vec::from_iter(users.iter().rev().map(name));
    format!("{text}, written by {}", names.join(" and "))
}

fn describe(step: &Step) -> String {
    let line = format!("  {:<6}  {}", step.action().name(), readable(&step.key));
    match step.action() {
        Action::Create => line,
        Action::Change | Action::Delete => format!("{line}: now {}", step.replaced),
    }
}

/// Lists `steps` and the skipped keys, and counts the whole plan.
fn summarize(plan: &Plan, steps: &[&Step], options: &Undo, text: &mut Text) {
    let limit = if options.dry_run {
        usize::MAX
    } else {
        PREVIEW_KEYS
    };
    for step in sample(steps, limit) {
        text.line(describe(step));
    }
    let (leased, harmful): (Vec<_>, Vec<_>) = plan
        .skipped
        .iter()
        .partition(|(_, reason)| matches!(reason, Skip::LiveLease | Skip::EndedLease));
    for (key, reason) in harmful.iter().chain(leased.iter().take(limit)) {
        text.line(format!("  skip    {}: {reason}", readable(key)));
    }
    let unlisted = steps.len().saturating_sub(limit) + leased.len().saturating_sub(limit);
    if unlisted > 0 {
        text.line(format!("  ... and {unlisted} more (--dry-run lists all)"));
    }
    let count = |action| {
        plan.steps
            .iter()
            .filter(|step| step.action() == action)
            .count()
    };
    let [create, change, delete] = [Action::Create, Action::Change, Action::Delete].map(count);
    text.line(format!(
        "{create} to create, {change} to change, {delete} to delete, {} unchanged",
        plan.unchanged
    ));
    explain(plan, text);
    if let Some(requirement) = plan.precondition.describe() {
        text.line(requirement);
    }
}

/// Counts the keys that are skipped or detached, for each reason and with its remedy.
fn explain(plan: &Plan, text: &mut Text) {
    let skipped = |is_reason: fn(&Skip) -> bool| {
        let reasons = plan.skipped.iter().map(|(_, reason)| reason);
        reasons.filter(|reason| is_reason(reason)).count()
    };
    let detached = plan.steps.iter().filter(|step| step.is_detached).count();
    for (verb, count, reason) in [
        (
            "Skipping",
            skipped(|reason| *reason == Skip::LiveLease),
            "with a live lease, which a client may hold as a lock. --live-leases=restore restores such keys",
        ),
        (
            "Skipping",
            skipped(|reason| *reason == Skip::EndedLease),
            "whose lease has ended. --expired-leases=detach restores such keys without a lease",
        ),
        (
            "Skipping",
            skipped(|reason| matches!(reason, Skip::MissingOwner(_) | Skip::HasDependent(_))),
            "because of missing owners. Select the owners and their dependents together",
        ),
        (
            "Skipping",
            skipped(|reason| matches!(reason, Skip::UnknownKey(_))),
            "whose encryption key no current object of the same resource uses. One unreadable object breaks all lists of its resource. \
             If the EncryptionConfiguration of every kube-apiserver still has the key, pass --assume-encryption-key=KEY",
        ),
        (
            "Skipping",
            skipped(|reason| matches!(reason, Skip::AddressTaken(..))),
            "because another Service has the address. Create such a Service through the API, or delete the other one and undo again",
        ),
        (
            "Restoring",
            detached,
            "without a lease, because the lease has ended. Such keys never expire",
        ),
    ] {
        if count > 0 {
            text.line(format!("{verb} {} {reason}", counted(count, "key")));
        }
    }
}
