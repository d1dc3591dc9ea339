//! Dispatches `backup`, and implements its subcommands.

use super::{Context, backup, continuous, current_member, undo};
use crate::failure::Failure;
use crate::options::{Adopt, Backup, BackupCheck, BackupCommand, Format};
use crate::output::{print, print_stderr};
use reeve_backup::archive::{
    Archive, Cluster, Defect, History, Position, ReadOptions, SnapshotBackup, Verified,
    describe_step, format_time,
};
use reeve_backup::{ClusterLabel, Job, Recipients};
use reeve_cli::{counted, escape_controls, human_bytes};
use serde_json::json;
use std::path::Path;

const SEVERAL_COPIES: &str = "several identities here may be this cluster's, because of a proxy or a cloned or rolled back disk: pass --cluster with the one that is still being backed up from it";

pub(super) async fn run(context: &Context, backup: Backup) -> Result<(), Failure> {
    let options = match (&backup.command, &backup.options) {
        (Some(BackupCommand::Status(check)), None) => return status(context, check).await,
        (Some(BackupCommand::Verify { check, work_dir }), None) => {
            return verify(check, &work_dir.clone().unwrap_or_else(std::env::temp_dir)).await;
        }
        (Some(BackupCommand::Adopt(options)), None) => return adopt(context, options).await,
        (None, Some(options)) => options,
        _ => {
            return Err(Failure::arguments(
                "backup needs either a destination or a subcommand",
            ));
        }
    };
    check_not_a_slip(&options.place)?;

    let recipients = Recipients::parse(&backup.encrypt_to);
    let job = Job {
        recipients: recipients.map_err(|error| Failure::arguments(error.to_string()))?,
        adoptions: backup.adopt.clone(),
        endpoints: context.globals.endpoints.clone(),
    };
    if backup.continuous && options.allow_stale {
        return Err(Failure::arguments(
            "--allow-stale does not apply to --continuous",
        ));
    }
    if backup.continuous {
        return continuous::run(context, &backup, options, job).await;
    }
    if backup.retention.is_some() || backup.flush_interval.is_some() {
        return Err(Failure::arguments(
            "--retention and --flush-interval need --continuous",
        ));
    }
    backup::run(context, options.clone(), &job).await
}

/// Refuses to create a directory whose name was probably meant as a subcommand.
fn check_not_a_slip(place: &str) -> Result<(), Failure> {
    if place.contains('/') || Path::new(place).is_dir() {
        return Ok(());
    }

    let is_similar = |name: &&str| strsim::osa_distance(name, place) == 1;
    let meant = match (place, BackupCommand::NAMES.into_iter().find(is_similar)) {
        ("list", _) => "reevectl backup status".to_owned(),
        ("restore", _) => "reeveutl snapshot restore".to_owned(),
        (_, Some(name)) => format!("reevectl backup {name}"),
        (_, None) => return Ok(()),
    };
    Err(Failure::arguments(format!(
        "unknown backup command {place:?}: did you mean `{meant}`? To back up into a new directory of that name, use ./{}",
        escape_controls(place)
    )))
}

/// A cluster with a daily or more frequent backup has one within the last day.
fn warn_if_in_service(cluster: &Cluster) {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    let age = now
        .as_secs()
        .saturating_sub(cluster.last_ms.unsigned_abs() / 1000);
    let age = match age {
        ..120 => counted(age, "second"),
        120..7200 => counted(age / 60, "minute"),
        7200..=86_400 => counted(age / 3600, "hour"),
        _ => return,
    };
    print_stderr(&format!(
        "Warning: cluster {:016x} was backed up {age} ago, so it may still be in service. `reevectl doctor` shows a running cluster's identity.",
        cluster.identity
    ));
}

async fn adopt(context: &Context, options: &Adopt) -> Result<(), Failure> {
    let read = ReadOptions {
        s3: options.s3.clone(),
        ..ReadOptions::default()
    };
    let archive = Archive::open(&options.place, &read).await?;
    let catalog = archive.list().await?;
    for cluster in &catalog.clusters {
        print(format!("Found {cluster}"));
    }
    let named = options.cluster.iter().chain(&options.replaces);
    for ClusterLabel(key) in named {
        let missing = || Failure::error(format!("cluster {key:016x} has no backup here"));
        catalog.cluster(*key).ok_or_else(missing)?;
    }
    let identity = if let Some(label) = options.cluster {
        label.0
    } else {
        let label = backup::label(context, &current_member::connect(context).await?).await?;
        match catalog.copies_of(label.0)[..] {
            [] => label.0,
            [only] => only.identity,
            _ => return Err(Failure::error(SEVERAL_COPIES)),
        }
    };
    let mut replaced = catalog.foreign_to(identity);
    if !options.replaces.is_empty() {
        replaced.retain(|old| options.replaces.iter().any(|own| own.0 == old.identity));
    }
    if replaced.is_empty() {
        print(format!("Cluster {identity:016x} has nothing to adopt."));
        return Ok(());
    }
    print(format!(
        "The backups of cluster {identity:016x} will replace, and in time delete, those of:"
    ));
    replaced.iter().for_each(|old| print(format!("  {old}")));
    if replaced.iter().any(|old| catalog.promotes(identity, old)) {
        let kind = catalog.cluster(identity).map_or("cluster", |_| "drill");
        print(format!(
            "The {kind} {identity:016x} will become the production cluster, whose backups restores and checks use."
        ));
    }

    replaced.iter().copied().for_each(warn_if_in_service);
    if !options.yes {
        undo::confirm()?;
    }
    archive.adopt(&catalog, identity, &replaced).await?;
    print("Adopted. A replaced cluster that is backed up again keeps its remaining files.");
    Ok(())
}

async fn status(context: &Context, check: &BackupCheck) -> Result<(), Failure> {
    let display = context.display()?;
    if !matches!(display.format, Format::Simple | Format::Json) {
        return Err(display.unsupported());
    }
    let is_json = display.format == Format::Json;
    let archive = Archive::open(&check.place, &check.read).await?;
    let status = archive.status(check.max_age).await?;
    let mut previous_end_ms = None;
    for (history, cluster) in &status.histories {
        if is_json {
            print(history_json(history, cluster).to_string());
        } else {
            print_history(history, cluster, &mut previous_end_ms);
        }
    }
    if status.histories.is_empty() {
        for backup in &status.backups {
            print_backup(backup, is_json);
        }
    }
    print_defects("Warning", &status.warnings);
    print_defects("Error", &status.errors);
    if !status.errors.is_empty() {
        return Err(Failure::silent(1));
    }
    Ok(())
}

fn print_defects(level: &str, defects: &[Defect]) {
    for defect in defects {
        print_stderr(&escape_controls(&format!("{level}: {defect}")));
    }
}

fn print_backup(backup: &SnapshotBackup, is_json: bool) {
    let (file, revision, time) = (&backup.file, backup.revision, format_time(backup.time_ms));
    let cluster = format!("{:016x}", backup.identity);
    if is_json {
        let line = json!({"backup": file, "revision": revision, "time": time, "cluster": cluster});
        print(line.to_string());
    } else {
        print(format!(
            "Backup {file}: revision {revision} at {time} of cluster {cluster}"
        ));
    }
}

fn print_history(history: &History, cluster: &Cluster, previous_end_ms: &mut Option<i64>) {
    let ((files, bytes), ranges) = (history.size(), history.ranges());
    let (files, bytes) = (counted(files, "file"), human_bytes(bytes));
    print(format!("History {}: {files}, {bytes}", history.id));
    // A drill's times say nothing about the gaps in the original's backup.
    let previous_end_ms = if cluster.is_drill {
        print("  a drill: used only with --history, or in a destination of its own");
        &mut None
    } else {
        previous_end_ms
    };
    if let Some(predecessor) = predecessor(cluster) {
        let revision = cluster.succession.revision;
        print(format!(
            "  continues cluster {predecessor} from revision {revision}"
        ));
    }
    for step in history.clock_steps() {
        print(format!("  {}", describe_step(&step)));
    }
    if history.is_forked {
        print("  forked: the changes that two copies of the cluster both wrote are left out");
    }
    if ranges.is_empty() {
        print("  no snapshot: nothing can be restored");
    }
    for (first, last) in &ranges {
        let end_ms = previous_end_ms.replace(last.time_ms);
        if let Some(end_ms) = end_ms.filter(|end_ms| *end_ms < first.time_ms) {
            let (from, to) = (format_time(end_ms), format_time(first.time_ms));
            print(format!("  gap from {from} to {to}"));
        }
        print(format!("  restorable from {first} to {last}"));
    }
    if ranges
        .last()
        .is_some_and(|(_, last)| last.index < history.end.index)
    {
        print(format!(
            "  a file is missing: later files, up to {}, cannot be restored",
            history.end
        ));
    }
}

/// The identity, as it appears in the IDs of histories.
fn predecessor(cluster: &Cluster) -> Option<String> {
    let identity = cluster.succession.predecessors.first()?;
    Some(format!("{identity:016x}"))
}

fn history_json(history: &History, cluster: &Cluster) -> serde_json::Value {
    let point = |position: &Position| json!({"revision": position.revision, "time": format_time(position.time_ms)});
    let ranges = history.ranges().into_iter();
    let ranges: Vec<_> = ranges
        .map(|(first, last)| json!({"first": point(&first), "last": point(&last)}))
        .collect();
    let (files, bytes) = history.size();
    let is_complete = !ranges.is_empty() && history.missing_file_after().is_none();
    json!({
        "history": history.id.to_string(), "restorable": ranges, "complete": is_complete, "files": files, "bytes": bytes,
        "predecessor": predecessor(cluster), "drill": cluster.is_drill,
    })
}

async fn verify(check: &BackupCheck, work_directory: &Path) -> Result<(), Failure> {
    let archive = Archive::open(&check.place, &check.read).await?;
    // The rehearsal reports the other defects, in more detail.
    let mut status = archive.status(check.max_age).await?;
    let is_age = |defect: &Defect| {
        matches!(
            defect,
            Defect::Stale { .. } | Defect::InFuture(_) | Defect::SnapshotOverdue(_)
        )
    };
    status.warnings.retain(is_age);
    status.errors.retain(is_age);
    print_defects("Warning", &status.warnings);
    print_defects("Error", &status.errors);
    let mut problems = status.errors.len();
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
    archive.verify(work_directory, report).await?;
    if problems > 0 {
        return Err(Failure::error(format!(
            "verification found {}",
            counted(problems, "problem")
        )));
    }
    Ok(())
}
