//! `undo`: reverts some revisions of a live cluster, or rewinds keys to an earlier state. Both are new writes.

mod admission;
mod apply;
mod backup;
mod collector;
mod command_line;
mod kubernetes;
mod lookup;
mod memory;
mod mistake;
mod object;
mod owners;
mod past;
mod plan;
mod preview;
mod replay;
mod revival;
mod sample;
mod scope;
mod state;
mod step;
mod time;
mod trace;
mod verify;

use super::Context;
use crate::client::{BULK_RETRY_TIMEOUT, Client};
use crate::failure::Failure;
use crate::options::{RevisionsArgument, Time, Undo};
use crate::output::{print, print_stderr};
use apply::Outcome;
use backup::Backup;
use command_line::{command, source_flags};
use kubernetes::Root;
use mistake::Mistake;
use past::Past;
use plan::Plan;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_backup::archive::{Target, describe_time};
use reeve_cli::counted;
use scope::Scope;
use std::io::Write as _;
use step::Skip;

/// A plan that has been printed.
struct Preview {
    plan: Plan,
    /// The revision with which the plan compares.
    revision: i64,
    /// The flags that make a new plan for the same goal, and those that continue this one.
    repeat_flags: Vec<String>,
    resume_flags: Vec<String>,
}

pub(super) async fn run(context: &Context, options: &Undo) -> Result<(), Failure> {
    let scope = Scope::new(options)?;
    if let Some(Time(time_ms)) = options.to_time {
        print(format!("--to-time is {}", describe_time(time_ms)));
    }
    let (client, _) = context.connect_retrying(BULK_RETRY_TIMEOUT).await?;

    let preview = match &options.revisions {
        Some(selected) => preview_revert(context, &client, &scope, selected, options).await?,
        None => preview_rewind(context, &client, &scope, options).await?,
    };
    if options.dry_run {
        return Ok(());
    }
    execute(&client, &scope, preview, options).await
}

async fn preview_rewind(
    context: &Context,
    client: &Client,
    scope: &Scope,
    options: &Undo,
) -> Result<Preview, Failure> {
    // Not every request of the search for a time is retried, so the cluster must be up before it begins.
    current_revision(client, scope).await?;
    let past = Past::load(context, client, scope, options).await?;
    let revision = match options.previewed_at {
        Some(revision) => revision,
        None => current_revision(client, scope).await?,
    };

    let target = format!("--to-revision={}", past.revision);
    let flags = source_flags(options, target, past.history.clone());
    let history = past.history.as_ref();
    let origin = history.map_or_else(String::new, |history| format!(" of history {history}"));
    print(format!(
        "Comparing revision {}{origin} with revision {revision}",
        past.revision
    ));

    let plan = Plan::rewind(client, scope, past, revision, options).await;
    let plan = plan.map_err(|failure| explain_compaction(failure, options, &flags))?;
    preview::print_rewind(client, &plan, options).await;
    Ok(Preview {
        plan,
        revision,
        resume_flags: [flags.clone(), vec![format!("--previewed-at={revision}")]].concat(),
        repeat_flags: flags,
    })
}

async fn preview_revert(
    context: &Context,
    client: &Client,
    scope: &Scope,
    argument: &RevisionsArgument,
    options: &Undo,
) -> Result<Preview, Failure> {
    let (selected, before) = (&argument.set, argument.set.first() - 1);
    let backup = match &options.from {
        Some(place) => {
            let source = (place.as_str(), Target::Revision(before.max(1)));
            Some(Backup::open(context, client, scope, source, options).await?)
        }
        None => None,
    };
    let revision = current_revision(client, scope).await?;
    if selected.last() > revision {
        return Err(Failure::error(format!(
            "revision {} does not exist yet: the current revision is {revision}",
            selected.last()
        )));
    }

    let mut mistake = match &backup {
        Some(backup) => Mistake::from_backup(client, scope, backup, selected, revision).await?,
        None => Mistake::from_cluster(client, scope, selected, revision).await?,
    };
    let may_be_foreign = backup.as_ref().is_some_and(|backup| backup.may_be_foreign);
    let before = (!may_be_foreign).then_some(before);
    let plan = Plan::revert(client, &mut mistake, before, revision, options).await?;
    preview::print_revert(client, &plan, mistake, options).await;

    // The writes of an interrupted revert are later writes too, so the same command continues it.
    let target = format!("--revisions={}", argument.text);
    let flags = source_flags(options, target, backup.and_then(|backup| backup.history));
    Ok(Preview {
        plan,
        revision,
        resume_flags: flags.clone(),
        repeat_flags: flags,
    })
}

async fn execute(
    client: &Client,
    scope: &Scope,
    preview: Preview,
    options: &Undo,
) -> Result<(), Failure> {
    let plan = preview.plan;
    warn_of_live_leases(&plan);
    // The flags ask to skip keys because of their leases, so those are no failure.
    let is_failure =
        |(_, reason): &&(_, Skip)| !matches!(reason, Skip::LiveLease | Skip::EndedLease);
    let unsafe_steps = plan.skipped.iter().filter(is_failure).count();
    if plan.steps.is_empty() {
        return exit_status(unsafe_steps, 0);
    }

    if !options.yes {
        confirm()?;
    }
    let root = Root::new(&options.kubernetes_prefix);
    if let Some(refusal) = plan.precondition.check(client, &root).await? {
        return Err(Failure::error(format!(
            "{refusal}. Nothing was changed. To repeat this undo: {}",
            command(options, preview.repeat_flags)
        )));
    }
    print(format!(
        "If this is interrupted, resume it with: {}",
        command(options, preview.resume_flags)
    ));

    let (steps, mut outcome) = (plan.steps, Outcome::default());
    let (revision, expired) = (preview.revision, options.expired_leases);
    let result = match options.revisions {
        Some(_) => {
            revival::apply_revert(client, scope, steps, revision, expired, &mut outcome).await
        }
        None => apply::apply(client, steps, revision, expired, |_| false, &mut outcome).await,
    };
    report(&outcome, options);
    result?;

    verify::wait_for_controllers(&outcome.restored, options.verify_after.0).await;
    let lost = verify::count_lost(client, &outcome.restored).await?;
    exit_status(unsafe_steps + outcome.skipped.len(), lost)
}

fn report(outcome: &Outcome, options: &Undo) {
    print(format!(
        "Restored {}",
        counted(outcome.restored.len(), "key")
    ));
    if !outcome.revisions.is_empty() {
        let flag = format!("--revisions={}", outcome.revisions);
        print(format!(
            "To undo this undo: {}",
            command(options, vec![flag])
        ));
    }
    if outcome.is_unconfirmed {
        print_stderr(
            "Warning: a write had no response, and may have been applied too. `reevectl history PREFIX --prefix` lists it",
        );
    }
}

/// Without the revision of the preview, a key that was deleted since cannot be told from one that is still to be restored.
fn explain_compaction(failure: Failure, options: &Undo, source: &[String]) -> Failure {
    if !failure.text.contains("has been compacted") {
        return failure;
    }
    Failure::error(format!(
        "the revision of the preview has been compacted, so the changes since then are unknown. Nothing was changed. To compare with \
         the current state instead, run this and check its preview: {}",
        command(options, source.to_vec())
    ))
}

/// A script may not show the preview, which lists these keys.
fn warn_of_live_leases(plan: &Plan) {
    let reasons = plan.skipped.iter().map(|(_, reason)| reason);
    let count = reasons.filter(|reason| **reason == Skip::LiveLease).count();
    if count > 0 {
        print_stderr(&format!(
            "Warning: not restoring {} with a live lease, because --live-leases=restore is not set",
            counted(count, "key")
        ));
    }
}

fn exit_status(skipped: usize, lost: usize) -> Result<(), Failure> {
    let problems = [
        (skipped > 0).then(|| format!("left {} unchanged", counted(skipped, "key"))),
        (lost > 0).then(|| {
            format!(
                "another client deleted {} again",
                counted(lost, "restored key")
            )
        }),
    ];
    let problems: Vec<String> = problems.into_iter().flatten().collect();
    if problems.is_empty() {
        return Ok(());
    }
    Err(Failure::error(format!(
        "{}, as listed above",
        problems.join(" and ")
    )))
}

/// Reads a key of the scope, because the user may have no permission for others.
async fn current_revision(client: &Client, scope: &Scope) -> Result<i64, Failure> {
    Ok(current_header(client, scope).await?.revision)
}

async fn current_header(client: &Client, scope: &Scope) -> Result<pb::ResponseHeader, Failure> {
    let request = pb::RangeRequest {
        key: scope.first_key(),
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let response: pb::RangeResponse = client
        .call_with_retry(kv_methods::RANGE, &request, usize::MAX)
        .await?
        .read()?;
    Ok(response.header.unwrap_or_default())
}

pub(super) fn confirm() -> Result<(), Failure> {
    let mut out = std::io::stdout();
    let _ = write!(out, "Apply these changes? [y/N] ").and_then(|()| out.flush());
    let mut line = String::new();
    let read = std::io::stdin().read_line(&mut line);
    read.map_err(|error| Failure::input(error.to_string()))?;
    if matches!(line.trim().to_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    print_stderr("Nothing was changed. Pass --yes to apply the changes without being asked.");
    Err(Failure::silent(1))
}
