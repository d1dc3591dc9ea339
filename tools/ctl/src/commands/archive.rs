//! Dispatches `backup`, and implements `backup status` and `backup verify`.

use super::{Context, backup, continuous};
use crate::failure::Failure;
use crate::options::{Backup, BackupCommand, Format};
use crate::output::{print, print_stderr};
use reeve_backup::Recipients;
use reeve_backup::archive::{Archive, History, Position, ReadOptions, Verified, format_time};
use reeve_cli::{counted, human_bytes};
use serde_json::json;
use std::path::Path;

pub(super) async fn run(context: &Context, backup: Backup) -> Result<(), Failure> {
    let options = match (&backup.command, &backup.options) {
        (Some(BackupCommand::Status { place, read }), None) => {
            return status(context, place, read).await;
        }
        (
            Some(BackupCommand::Verify {
                place,
                read,
                work_dir,
            }),
            None,
        ) => {
            let work_directory = work_dir.clone().unwrap_or_else(std::env::temp_dir);
            return verify(place, read, &work_directory).await;
        }
        (None, Some(options)) => options,
        _ => {
            return Err(Failure::arguments(
                "backup needs either a destination or a subcommand",
            ));
        }
    };
    let recipients = Recipients::parse(&backup.encrypt_to);
    let recipients = recipients.map_err(|error| Failure::arguments(error.to_string()))?;
    if backup.continuous {
        return continuous::run(context, &backup, options, recipients).await;
    }
    if backup.retention.is_some() || backup.flush_interval.is_some() {
        return Err(Failure::arguments(
            "--retention and --flush-interval need --continuous",
        ));
    }
    backup::run(context, options.clone(), &recipients).await
}

async fn status(context: &Context, place: &str, read: &ReadOptions) -> Result<(), Failure> {
    let display = context.display()?;
    if !matches!(display.format, Format::Simple | Format::Json) {
        return Err(display.unsupported());
    }
    let catalog = Archive::open(place, read).await?.catalog().await?;
    let mut previous_end = None;
    for history in catalog.matching(read.history.as_deref())? {
        if display.format == Format::Json {
            print(history_json(history).to_string());
            continue;
        }
        let ((files, bytes), ranges) = (history.size(), history.ranges());
        print(format!(
            "History {}: {}, {}",
            history.id,
            counted(files, "file"),
            human_bytes(bytes)
        ));
        if ranges.is_empty() {
            print("  no snapshot: nothing can be restored");
        }
        for (first, last) in &ranges {
            if let Some(end_ms) = previous_end
                .replace(last.time_ms)
                .filter(|end_ms| *end_ms < first.time_ms)
            {
                print(format!(
                    "  gap from {} to {}",
                    format_time(end_ms),
                    format_time(first.time_ms)
                ));
            }
            print(format!("  restorable from {first} to {last}"));
        }
        if ranges.last().is_some_and(|(_, last)| *last != history.end) {
            print(format!(
                "  a file is missing: later files, up to {}, cannot be restored",
                history.end
            ));
        }
    }
    Ok(())
}

fn history_json(history: &History) -> serde_json::Value {
    let point = |position: &Position| json!({"revision": position.revision, "time": format_time(position.time_ms)});
    let ranges = history.ranges().into_iter();
    let ranges: Vec<_> = ranges
        .map(|(first, last)| json!({"first": point(&first), "last": point(&last)}))
        .collect();
    let (files, bytes) = history.size();
    json!({"history": history.id.to_string(), "restorable": ranges, "files": files, "bytes": bytes})
}

async fn verify(place: &str, read: &ReadOptions, work_directory: &Path) -> Result<(), Failure> {
    let mut problems = 0;
    let report = |result| match result {
        Ok(Verified::Range {
            first,
            last,
            changes,
            keys,
        }) => {
            let (changes, keys) = (counted(changes, "change"), counted(keys, "key"));
            print(format!(
                "ok: {first} to {last}: {changes}, {keys} at the end"
            ));
        }
        Ok(Verified::Backup { file, revision }) => {
            print(format!("ok: {file}: revision {revision}"))
        }
        Err(error) => {
            problems += 1;
            print_stderr(&format!("Error: {}", Failure::from(error).text));
        }
    };
    Archive::open(place, read)
        .await?
        .verify(work_directory, report)
        .await?;
    if problems > 0 {
        return Err(Failure::error(format!(
            "verification found {}",
            counted(problems, "problem")
        )));
    }
    Ok(())
}
