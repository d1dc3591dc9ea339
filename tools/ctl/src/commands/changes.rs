//! `history --prefix`: lists the recent changes under a prefix, with the revisions that `undo` reverts.

use super::authors::{Author, Authors, MAX_LOOKUP_REVISIONS};
use super::backup_source::{BackupSource, Coverage, cluster_choices, wanted_cluster};
use super::bursts::{Burst, Bursts, Counts};
use super::past_events::{PastEvents, Replayed};
use super::{Context, single_argument};
use crate::client::{BULK_RETRY_TIMEOUT, Client};
use crate::failure::Failure;
use crate::go_text::{printable_json, readable};
use crate::key_range::interval;
use crate::options::{Format, History};
use crate::output::{Text, print_stderr};
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_api::mvccpb::KeyValue;
use reeve_backup::ClusterLabel;
use reeve_backup::archive::{
    self, Archive, ArchiveError, BackupFile, SnapshotBackup, Target, format_time,
};
use reeve_cli::counted;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A longer cell does not widen the other rows.
const MAX_COLUMN_WIDTH: usize = 60;

pub(super) async fn run(context: &Context, options: &History) -> Result<(), Failure> {
    let prefix = single_argument(&options.args, "history needs one argument as prefix")?;
    let display = context.display()?;
    if !matches!(
        display.format,
        Format::Simple | Format::Table | Format::Json
    ) {
        return Err(display.unsupported());
    }

    let limit = match options.limit {
        0 => usize::MAX,
        limit => limit,
    };
    let opened = options.revisions.as_ref().map(|opened| opened.set.clone());
    let mut bursts = Bursts::new(limit, opened);
    match &options.from {
        Some(place) => read_backup(place, prefix, options, &mut bursts).await?,
        None => {
            let (client, _) = context.connect_retrying(BULK_RETRY_TIMEOUT).await?;
            read_cluster(&client, prefix, &mut bursts).await?;
        }
    }

    let (bursts, omitted) = bursts.finish();
    if display.format == Format::Json {
        let mut text = Text::default();
        bursts.iter().for_each(|burst| text.line(json_line(burst)));
        text.print();
    } else {
        table(&bursts).print();
    }

    if omitted > 0 {
        let lines = counted(omitted, "earlier line");
        print_stderr(&format!("... and {lines} (--limit=0 lists all)"));
    }
    let may_be_mixed = |burst: &Burst| {
        burst.first.user.is_none() && burst.revisions.first() < burst.revisions.last()
    };
    if bursts.iter().any(may_be_mixed) {
        print_stderr(
            "Where the user is unknown, a line may combine the writes of several users. --revisions=SET lists each of its revisions.",
        );
    }
    Ok(())
}

async fn read_cluster(client: &Client, prefix: &str, bursts: &mut Bursts) -> Result<(), Failure> {
    let (key, range_end) = interval(prefix, true, false);
    let request = pb::RangeRequest {
        key: key.clone(),
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let response = client.call_with_retry(kv_methods::RANGE, &request, usize::MAX);
    let header = response.await?.read::<pb::RangeResponse>()?.header;
    let current = header.unwrap_or_default().revision;

    let watch = |start_revision| {
        let request = pb::WatchCreateRequest {
            key: key.clone(),
            range_end: range_end.clone(),
            start_revision,
            ..pb::WatchCreateRequest::default()
        };
        PastEvents::new(client, request, current)
    };
    let (mut past, mut pending) = (watch(1), Pending::new());
    loop {
        match past.next().await? {
            Replayed::Events(events) => {
                let versions = events.iter().filter_map(|event| event.kv.as_ref());
                versions.for_each(|kv| count(&mut pending, kv));
            }
            Replayed::Compacted(revision) => {
                print_stderr(&format!(
                    "The changes up to revision {revision} have been compacted. --from reads a backup."
                ));
                if revision >= current {
                    break;
                }
                past = watch(revision + 1);
            }
            Replayed::CaughtUp => break,
            Replayed::Silent(reason) => {
                print_stderr(&format!("Warning: {reason}"));
                break;
            }
        }
        if pending.len() >= MAX_LOOKUP_REVISIONS {
            attribute(client, std::mem::take(&mut pending), bursts).await;
        }
    }

    attribute(client, pending, bursts).await;
    Ok(())
}

/// The revisions whose authors are yet to be looked up.
type Pending = BTreeMap<i64, Counts>;

fn count(pending: &mut Pending, kv: &KeyValue) {
    pending.entry(kv.mod_revision).or_default().add(kv);
}

async fn attribute(client: &Client, pending: Pending, bursts: &mut Bursts) {
    let mut authors = Authors::default();
    authors.look_up(client, pending.keys().copied()).await;
    for (revision, counts) in pending {
        bursts.add(revision, authors.get(revision), &counts);
    }
}

async fn read_backup(
    place: &str,
    prefix: &str,
    options: &History,
    bursts: &mut Bursts,
) -> Result<(), Failure> {
    let end = end_of_wanted_history(place, options).await;
    let wanted = (end.unwrap_or(Target::Latest), Coverage::HasTarget);
    match BackupSource::open(place, &options.read, wanted, 0).await? {
        BackupSource::Continuous(archive, history) => {
            read_archive(&archive, &history, prefix, bursts).await
        }
        BackupSource::File(file) => {
            let mut pending = Pending::new();
            read_snapshot(&file, prefix, file.revision, &mut pending)?;
            add_without_authors(&pending, bursts);
            Ok(())
        }
        BackupSource::Snapshots(archive, mut backups) => {
            let only = ClusterLabel(backups[0].identity);
            let only = Some(only).filter(|only| backups.iter().all(|own| own.is_of(*only)));
            let cluster = wanted_cluster(&options.read).or(only);
            let choices = cluster_choices(&backups);
            backups.retain(|own| cluster.is_some_and(|cluster| own.is_of(cluster)));
            if backups.is_empty() {
                let text = format!("select the backups of one cluster with {choices}");
                return Err(Failure::error(text));
            }
            read_snapshots(&archive, backups, prefix, bursts).await
        }
    }
}

/// The history that `--history` names may be from before a restore, and then lacks the latest state. Opening it reports any error.
async fn end_of_wanted_history(place: &str, options: &History) -> Option<Target> {
    let wanted = options.read.history.as_deref()?;
    let archive = Archive::open(place, &options.read).await.ok()?;
    let catalog = archive.catalog().await.ok()?;
    let histories = catalog.matching(Some(wanted)).ok()?;
    let last = histories.iter().map(|history| history.end.revision).max();
    last.map(Target::Revision)
}

/// Reads all histories of the cluster to which `latest` belongs.
async fn read_archive(
    archive: &Archive,
    latest: &archive::History,
    prefix: &str,
    bursts: &mut Bursts,
) -> Result<(), Failure> {
    let catalog = archive.catalog().await?;
    let mut last_revision = None;
    for history in catalog.histories_of(latest.cluster_key()) {
        let Some(mut reader) = archive.changes_since(history, 0, Target::Latest) else {
            continue;
        };
        while let Some(changes) = reader.next().await? {
            for change in changes.iter().filter(|change| !change.events.is_empty()) {
                let revision = change.entry.revision;
                match last_revision {
                    // Two archivers that start together each begin a history of the same changes.
                    Some(last) if revision <= last => continue,
                    Some(last) if revision > last + 1 => print_stderr(&format!(
                        "Warning: the backup lacks the changes between revisions {last} and {revision}"
                    )),
                    _ => {}
                }
                last_revision = Some(revision);

                let mut counts = Counts::default();
                let versions = change.events.iter().filter_map(|event| event.kv.as_ref());
                versions
                    .filter(|kv| kv.key.starts_with(prefix.as_bytes()))
                    .for_each(|kv| counts.add(kv));
                if counts.keys.is_some() {
                    bursts.add(revision, Author::of(&change.entry), &counts);
                }
            }
        }
    }

    print_stderr(&format!("The backup ends with {}.", latest.end));
    let histories = catalog.histories.iter();
    let mut others = BTreeMap::from_iter(histories.map(|other| (other.cluster_key(), other)));
    others.remove(&latest.cluster_key());
    for other in others.values() {
        print_stderr(&format!(
            "It also has another cluster, or this one before or after a restore, up to {}: pass --history={}",
            other.end, other.id
        ));
    }
    Ok(())
}

/// A snapshot lacks the changes that were compacted before it. So this goes back through the earlier ones, until the list is full.
async fn read_snapshots(
    archive: &Archive,
    mut backups: Vec<SnapshotBackup>,
    prefix: &str,
    bursts: &mut Bursts,
) -> Result<(), Failure> {
    backups.sort_by_key(|backup| backup.revision);
    backups.dedup_by_key(|backup| backup.revision);
    let mut last_unread = backups.last().map_or(0, |backup| backup.revision);
    let mut pending = Pending::new();
    loop {
        // Of the backups that reach a revision, the oldest goes back furthest.
        backups.truncate(backups.partition_point(|backup| backup.revision < last_unread) + 1);
        let Some(backup) = backups.pop() else {
            break;
        };
        let file = match archive.fetch_backup(&backup).await {
            Err(error) if !pending.is_empty() => {
                print_stderr(&format!("Warning: {}", Failure::from(error).text));
                break;
            }
            file => file?,
        };

        if file.revision < last_unread {
            print_stderr(&format!(
                "Warning: no backup has the changes of revisions {} to {last_unread}",
                file.revision + 1
            ));
        }
        read_snapshot(&file, prefix, last_unread, &mut pending)?;
        last_unread = last_unread.min(file.compacted);

        let mut so_far = bursts.empty();
        add_without_authors(&pending, &mut so_far);
        let (_, omitted) = so_far.finish();
        if omitted > 0 || last_unread <= 1 {
            break;
        }
    }

    add_without_authors(&pending, bursts);
    Ok(())
}

/// Counts the snapshot's changes up to the revision `last`.
fn read_snapshot(
    file: &BackupFile,
    prefix: &str,
    last: i64,
    pending: &mut Pending,
) -> Result<(), Failure> {
    let revisions = file.compacted + 1..=last;
    let visit = |kv: KeyValue| {
        if revisions.contains(&kv.mod_revision) && kv.key.starts_with(prefix.as_bytes()) {
            count(pending, &kv);
        }
    };
    let visited = file.snapshot.each_version(visit);
    visited.map_err(ArchiveError::from)?;

    print_stderr(&format!(
        "{} has the changes after revision {} and up to revision {}, without times and users.",
        readable(file.file.as_bytes()),
        file.compacted,
        file.revision
    ));
    Ok(())
}

fn add_without_authors(pending: &Pending, bursts: &mut Bursts) {
    for (revision, counts) in pending {
        bursts.add(*revision, Author::default(), counts);
    }
}

fn describe_counts(counts: &Counts) -> String {
    let parts = [
        (counts.created, "created"),
        (counts.updated, "updated"),
        (counts.deleted, "deleted"),
    ];
    let parts = parts.iter().filter(|(count, _)| *count > 0);
    Vec::from_iter(parts.map(|(count, verb)| format!("{count} {verb}"))).join(", ")
}

/// The revisions come last and are never cut, because a set can be long and is only of use if it is complete.
fn table(bursts: &[Burst]) -> Text {
    let unknown = || "unknown".to_owned();
    let row = |burst: &Burst| {
        let keys = match &burst.counts.keys {
            Some((lowest, highest)) if lowest == highest => readable(lowest),
            Some((lowest, highest)) => format!("{} .. {}", readable(lowest), readable(highest)),
            None => String::new(),
        };
        [
            burst.last_time_ms.map_or_else(unknown, format_time),
            burst.first.user.as_deref().map_or_else(unknown, readable),
            describe_counts(&burst.counts),
            keys,
            burst.revisions.to_string(),
        ]
    };
    let mut rows = vec![["TIME", "USER", "CHANGES", "KEYS", "REVISIONS"].map(str::to_owned)];
    rows.extend(bursts.iter().map(row));

    let [time_width, user_width, changes_width, keys_width] = [0, 1, 2, 3].map(|column| {
        let widths = rows.iter().map(|row| row[column].chars().count());
        widths.max().unwrap_or(0).min(MAX_COLUMN_WIDTH)
    });
    let mut text = Text::default();
    for [time, user, changes, keys, revisions] in &rows {
        text.line(format!(
            "{time:<time_width$}  {user:<user_width$}  {changes:<changes_width$}  {keys:<keys_width$}  {revisions}"
        ));
    }
    text
}

fn json_line(burst: &Burst) -> String {
    let (counts, keys) = (&burst.counts, burst.counts.keys.as_ref());
    let line: Value = json!({
        "revisions": burst.revisions.to_string(),
        "first_time": burst.first.time_ms.map(format_time),
        "time": burst.last_time_ms.map(format_time),
        "user": burst.first.user.as_deref().map(readable),
        "created": counts.created, "updated": counts.updated, "deleted": counts.deleted,
        "lowest_key": keys.map(|(lowest, _)| readable(lowest)),
        "highest_key": keys.map(|(_, highest)| readable(highest)),
    });
    printable_json(&line)
}
