//! `undo`: puts keys of a live cluster back to an earlier state, as new writes.

mod apply;
mod kubernetes;
mod past;
mod plan;
mod scope;

use super::Context;
use crate::client::Client;
use crate::failure::Failure;
use crate::go_text::{is_printable, readable};
use crate::options::{ExpiredLeases, Time, Undo};
use crate::output::{Text, print, print_stderr};
use past::Past;
use plan::{Action, Plan};
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_backup::archive::describe_time;
use reeve_cli::counted;
use scope::Scope;
use std::io::Write as _;

/// The number of keys that a preview lists.
const PREVIEW_KEYS: usize = 50;

pub(super) async fn run(context: &Context, options: &Undo) -> Result<(), Failure> {
    let scope = Scope::new(options)?;
    if let Some(Time(time_ms)) = options.to_time {
        print(format!("--to-time is {}", describe_time(time_ms)));
    }
    let (client, _) = context.connect().await?;
    let past = Past::load(context, &client, &scope, options).await?;
    let previewed_at = match options.previewed_at {
        Some(revision) => revision,
        None => current_revision(&client, &scope).await?,
    };
    let resume = resume_command(options, &past, previewed_at);
    let origin = past
        .history
        .map_or_else(String::new, |history| format!(" of history {history}"));
    print(format!(
        "Comparing revision {}{origin} with revision {previewed_at}",
        past.revision
    ));
    let plan = Plan::new(&client, &scope, past, previewed_at, options.expired_leases).await?;
    preview(&plan, options);
    if plan.steps.is_empty() || options.dry_run {
        return Ok(());
    }
    if !options.yes {
        confirm()?;
    }
    print(format!("If this is interrupted, resume it with: {resume}"));
    let mut outcome = apply::Outcome::default();
    let result = apply::apply(&client, plan, options.expired_leases, &mut outcome).await;
    print(format!("Restored {}", counted(outcome.restored, "key")));
    print(format!(
        "To undo this undo: {}",
        command(options, vec![format!("--to-revision={previewed_at}")])
    ));
    result?;
    if outcome.skipped > 0 {
        let skipped = counted(outcome.skipped, "key");
        return Err(Failure::error(format!(
            "left {skipped} unchanged, as listed above"
        )));
    }
    Ok(())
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
    let response: pb::RangeResponse = client.call(kv_methods::RANGE, &request).await?.read()?;
    Ok(response.header.unwrap_or_default())
}

fn preview(plan: &Plan, options: &Undo) {
    let limit = if options.dry_run {
        usize::MAX
    } else {
        PREVIEW_KEYS
    };
    let mut text = Text::default();
    let steps = plan
        .steps
        .iter()
        .map(|step| (step.action().name(), &step.key));
    for (action, key) in steps
        .chain(plan.skipped.iter().map(|key| ("skip", key)))
        .take(limit)
    {
        text.line(format!("  {action:<6}  {}", readable(key)));
    }
    let unlisted = (plan.steps.len() + plan.skipped.len()).saturating_sub(limit);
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
    if !plan.skipped.is_empty() {
        let keys = counted(plan.skipped.len(), "key");
        text.line(format!("Skipping {keys} whose lease has ended. --expired-leases=detach restores such keys without a lease"));
    }
    if plan.detached > 0 {
        let keys = counted(plan.detached, "key");
        text.line(format!(
            "Restoring {keys} without a lease, because the lease has ended. Such keys never expire"
        ));
    }
    text.print();
}

fn confirm() -> Result<(), Failure> {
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

fn resume_command(options: &Undo, past: &Past, previewed_at: i64) -> String {
    let mut flags = vec![
        format!("--to-revision={}", past.revision),
        format!("--previewed-at={previewed_at}"),
    ];
    let history = past.history.map(|history| history.to_string());
    let read = &options.read;
    for (flag, value) in [
        ("from", &options.from),
        ("history", &history),
        ("s3-endpoint", &read.s3_endpoint),
        ("s3-region", &read.s3_region),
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
    command(options, flags)
}

/// An `undo` command for the same keys. It has no connection flags, which may contain a password.
fn command(options: &Undo, mut words: Vec<String>) -> String {
    if let Some(name) = &options.kubernetes_namespace {
        words.push(format!("--kubernetes-namespace={name}"));
        if options.kubernetes_prefix != "/registry" {
            words.push(format!("--kubernetes-prefix={}", options.kubernetes_prefix));
        }
    }
    if options.exact {
        words.push("--exact".to_owned());
    }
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
