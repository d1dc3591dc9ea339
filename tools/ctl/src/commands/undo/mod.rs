//! `undo`: puts keys of a live cluster back to an earlier state, as new writes.

mod admission;
mod apply;
mod collector;
mod kubernetes;
mod object;
mod owners;
mod past;
mod plan;
mod preview;
mod replay;
mod scope;
mod step;
mod time;
mod verify;

use super::Context;
use crate::client::{BULK_RETRY_TIMEOUT, Client};
use crate::failure::Failure;
use crate::go_text::is_printable;
use crate::options::{ExpiredLeases, LiveLeases, Time, Undo};
use crate::output::{print, print_stderr};
use kubernetes::Root;
use past::Past;
use plan::Plan;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_backup::archive::describe_time;
use reeve_cli::counted;
use scope::Scope;
use std::io::Write as _;
use step::Skip;

pub(super) async fn run(context: &Context, options: &Undo) -> Result<(), Failure> {
    let scope = Scope::new(options)?;
    if let Some(Time(time_ms)) = options.to_time {
        print(format!("--to-time is {}", describe_time(time_ms)));
    }
    let (client, _) = context.connect_retrying(BULK_RETRY_TIMEOUT).await?;
    // Not every request of the search for a time is retried, so the cluster must be up before it begins.
    current_revision(&client, &scope).await?;
    let past = Past::load(context, &client, &scope, options).await?;
    let previewed_at = match options.previewed_at {
        Some(revision) => revision,
        None => current_revision(&client, &scope).await?,
    };
    let source = source_flags(options, &past);
    let origin = past
        .history
        .map_or_else(String::new, |history| format!(" of history {history}"));
    print(format!(
        "Comparing revision {}{origin} with revision {previewed_at}",
        past.revision
    ));
    let plan = Plan::new(&client, &scope, past, previewed_at, options).await;
    let plan = plan.map_err(|failure| explain_compaction(failure, options, &source))?;
    preview::print(&plan, options.dry_run);
    if options.dry_run {
        return Ok(());
    }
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
    if let Some(refusal) = plan.precondition.check(&client, &root).await? {
        return Err(Failure::error(format!(
            "{refusal}. Nothing was changed. To repeat this undo: {}",
            command(options, source)
        )));
    }
    let resume = [source, vec![format!("--previewed-at={previewed_at}")]].concat();
    print(format!(
        "If this is interrupted, resume it with: {}",
        command(options, resume)
    ));
    let mut outcome = apply::Outcome::default();
    let result = apply::apply(&client, plan.steps, options.expired_leases, &mut outcome).await;
    print(format!(
        "Restored {}",
        counted(outcome.restored.len(), "key")
    ));
    print(format!(
        "To undo this undo: {}",
        command(options, vec![format!("--to-revision={previewed_at}")])
    ));
    result?;
    verify::wait_for_controllers(&outcome.restored, options.verify_after.0).await;
    let revision = current_revision(&client, &scope).await?;
    let lost = verify::count_lost(&client, &scope, revision, &outcome.restored).await?;
    exit_status(unsafe_steps + outcome.skipped.len(), lost)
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

/// Release 0.2.0 restored these keys, and a script may not show the preview.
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

/// The flags that select the same earlier state again.
fn source_flags(options: &Undo, past: &Past) -> Vec<String> {
    let mut flags = vec![format!("--to-revision={}", past.revision)];
    let history = past.history.map(|history| history.to_string());
    let read = &options.read;
    for (flag, value) in [
        ("from", &options.from),
        ("history", &history),
        ("s3-endpoint", &read.s3.s3_endpoint),
        ("s3-region", &read.s3.s3_region),
    ] {
        flags.extend(value.iter().map(|value| format!("--{flag}={value}")));
    }
    flags.extend(
        read.identity
            .iter()
            .map(|path| format!("--identity={}", path.display())),
    );
    if options.expired_leases == ExpiredLeases::Detach {
        flags.push("--expired-leases=detach".to_owned());
    }
    flags
}

/// An `undo` command for the same keys. It has no connection flags, which may contain a password.
fn command(options: &Undo, mut words: Vec<String>) -> String {
    if let Some(name) = &options.kubernetes_namespace {
        words.push(format!("--kubernetes-namespace={name}"));
    }
    if options.kubernetes_prefix != "/registry" {
        words.push(format!("--kubernetes-prefix={}", options.kubernetes_prefix));
    }
    for (is_set, flag) in [
        (options.exact, "--exact"),
        (
            options.live_leases == LiveLeases::Restore,
            "--live-leases=restore",
        ),
        (
            options.ignore_garbage_collector,
            "--ignore-garbage-collector",
        ),
    ] {
        words.extend(is_set.then(|| flag.to_owned()));
    }
    let assumed = options.assume_encryption_key.iter();
    words.extend(assumed.map(|key| format!("--assume-encryption-key={key}")));
    if options
        .prefixes
        .iter()
        .any(|prefix| prefix.starts_with('-'))
    {
        words.push("--".to_owned());
    }
    let words: Vec<String> = words
        .iter()
        .chain(&options.prefixes)
        .map(|word| shell_quoted(word))
        .collect();
    format!("reevectl undo {}", words.join(" "))
}

fn shell_quoted(word: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:=@,+".contains(&byte);
    if !word.is_empty() && word.bytes().all(is_plain) {
        word.to_owned()
    } else if is_printable(word) {
        format!("'{}'", word.replace('\'', r"'\''"))
    } else {
        format!("$'{}'", word.as_bytes().escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_commands_are_safe_to_paste() {
        for (word, quoted) in [
            ("app/a-1", "app/a-1"),
            ("", "''"),
            ("$(id) it's", r"'$(id) it'\''s'"),
            ("a\n'\u{1b}", r"$'a\n\'\x1b'"),
        ] {
            assert_eq!(shell_quoted(word), quoted);
        }
    }
}
