//! `snapshot restore`: creates a data directory for a new cluster from a snapshot.

use crate::database_file;
use crate::initial_cluster::InitialCluster;
use crate::interruption::RemovedOnSignal;
use crate::member_files::disk;
use crate::new_revision::NewRevision;
use crate::new_store::NewStore;
use crate::options::{Restore, single_argument};
use crate::page_file;
use crate::point_in_time;
use crate::snapshot_file::SnapshotFile;
use reeve_api::settingspb::{ClusterSettings, Retention, Switch};
use reeve_client::settings::summary;
use reeve_datadir::NewDirectory;
use reeve_datadir::failure::Failure;
use reeve_datadir::layout;
use reeve_datadir::names::RESTORING;
use reeve_engine::jump::JumpState;
use reeve_import::contents::{ImportSummary, import_database, import_without_bump};
use reeve_import::etcd::EtcdMember;
use reeve_import::{lineage, restored_term, settings};
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// The copy would drop the alarm, and could be made from the member that has lost data.
pub(crate) const CORRUPT_ALARM: &str =
    "etcd has a CORRUPT alarm: replace the corrupt member and disarm the alarm with etcd first";

/// What a new data directory holds.
struct Filled {
    /// The revision, and the number of changes.
    contents: String,
    /// The settings with which the cluster starts, and what happens to its revision.
    outlook: String,
    /// The command's output.
    report: String,
}

/// The step that runs after the file's history has been imported.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PostImport<'a> {
    /// Sets the revision, and continues the file's lineage and settings.
    Restore {
        revision: NewRevision,
        is_drill: bool,
        drops_settings: bool,
    },
    /// Replays the entries in this etcd member's WAL that are not yet in its database.
    ReplayWal(&'a EtcdMember),
}

pub(crate) fn restore(options: &Restore) -> Result<String, Failure> {
    let revision = NewRevision::from_flags(options)?;
    let mut membership = options.membership.clone();
    if options.backup.drill {
        // A member that was restored without the flag then has another cluster ID, and cannot join the drill.
        membership.initial_cluster_token.push_str("/drill");
    }
    let initial_cluster = InitialCluster::new(&membership)?;
    let path = single_argument(&options.files, "snapshot restore")?;
    let data = options.data_dir.clone();
    let data = data.unwrap_or_else(|| PathBuf::from(format!("{}.etcd", options.membership.name)));
    let (is_drill, wal) = (options.backup.drill, options.wal_dir.as_deref());
    let post_import = PostImport::Restore {
        revision,
        is_drill,
        drops_settings: options.drop_settings,
    };
    let needs_conversion = point_in_time::needs_conversion(path, &options.backup)?;
    if let Some(output) = &options.backup.output_snapshot {
        return point_in_time::write_snapshot(path, &options.backup, output);
    }
    let mut plain = None;
    if !needs_conversion && !layout::is_page_file(path) {
        let file = plain.insert(database_file::open(path)?);
        // A missing hash is reported at once. The others are verified during the import.
        if !options.skip_hash_check && !file.database.has_hash() {
            file.check_hash()?;
        }
    } else if !needs_conversion && !options.skip_hash_check {
        let what =
            "snapshot missing hash but --skip-hash-check=false: this is a copy of member/snap/db";
        return Err(Failure::at(path, what));
    }
    let unfinished = RemovedOnSignal::install()?;
    let rehearsal = options
        .backup
        .dry_run
        .then(|| point_in_time::removable_work_directory(&std::env::temp_dir(), &unfinished));
    let rehearsal = rehearsal.transpose()?;
    let directory = match &rehearsal {
        Some(work) => {
            // A dry run next to a running member is useful, so this is not an error.
            if let Err(refusal) = NewDirectory::new(&data, wal, RESTORING) {
                warn(&format!("the restore itself would fail: {refusal}"));
            }
            NewDirectory::new(work.path(), None, RESTORING)?
        }
        None => NewDirectory::new(&data, wal, RESTORING)?,
    };
    let filled = complete(&directory, &unfinished, || {
        let fill = |file: &SnapshotFile| fill(&directory, file, &initial_cluster, post_import);
        match &plain {
            Some(file) if options.skip_hash_check => fill(file),
            Some(file) => while_checking_hash(file, || fill(file)),
            None if needs_conversion => {
                let staging = directory.staging();
                fill(&point_in_time::convert(path, &options.backup, staging)?)
            }
            None => fill_from_pages(path, &directory, fill),
        }
    })?;
    Ok(match rehearsal {
        Some(_) => format!(
            "{}would restore {} to {}; nothing was written
",
            filled.outlook,
            filled.contents,
            data.display()
        ),
        None => filled.report,
    })
}

/// Verifies the hash of `file` on another thread, because that can take as long as `import`. A wrong hash is the error that is
/// reported, as it explains any failure of `import`.
fn while_checking_hash<T>(
    file: &SnapshotFile,
    import: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    std::thread::scope(|scope| {
        let Ok(check) = std::thread::Builder::new().spawn_scoped(scope, || file.check_hash())
        else {
            return file.check_hash().and_then(|()| import());
        };
        let imported = import();
        let checked = check.join();
        checked.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        imported
    })
}

/// Fills the directory from Reeve's `member/snap/db`, which is a page file.
fn fill_from_pages(
    pages: &Path,
    directory: &NewDirectory,
    fill: impl FnOnce(&SnapshotFile) -> Result<Filled, Failure>,
) -> Result<Filled, Failure> {
    let converted = page_file::convert_with_wal(pages, directory.staging())?;
    converted.warning.iter().for_each(|warning| warn(warning));

    let mut filled = fill(&converted.file)?;
    filled.report.insert_str(0, &converted.report);
    Ok(filled)
}

fn warn(text: &str) {
    let _ = writeln!(
        std::io::stderr(),
        "Warning: {}",
        reeve_cli::escape_controls(text)
    );
}

/// Creates a data directory, and removes it again on failure.
pub(crate) fn create_data_directory(
    file: &SnapshotFile,
    initial_cluster: &InitialCluster,
    post_import: PostImport<'_>,
    data: &Path,
    wal: Option<&Path>,
) -> Result<String, Failure> {
    let directory = NewDirectory::new(data, wal, RESTORING)?;
    let fill = || fill(&directory, file, initial_cluster, post_import);
    Ok(complete(&directory, &RemovedOnSignal::install()?, fill)?.report)
}

/// Fills the directory and renames it into place, or removes it.
fn complete(
    directory: &NewDirectory,
    unfinished: &RemovedOnSignal,
    fill: impl FnOnce() -> Result<Filled, Failure>,
) -> Result<Filled, Failure> {
    directory.remove()?;
    let new_data_dir = directory.member().parent().filter(|data| !data.exists());
    let created = unfinished.uninterrupted(|paths| {
        paths.extend(directory.staging_directories());
        directory.create()
    });
    let commit = |filled| {
        unfinished
            .uninterrupted(|_| directory.commit())
            .map(|()| filled)
    };
    let outcome = created.and_then(|()| fill()).and_then(commit);
    if outcome.is_err() {
        // The next attempt removes what is left.
        let _ = directory.remove();
        // A script may take the existence of the data directory for a finished restore.
        let _ = new_data_dir.map(std::fs::remove_dir);
    }
    outcome
}

fn import(
    file: &SnapshotFile,
    store: &mut NewStore<'_>,
    initial_cluster: &InitialCluster,
    revision: NewRevision,
) -> Result<ImportSummary, Failure> {
    let (members, progress) = (initial_cluster.members(), &mut |_| {});
    let imported = match revision {
        NewRevision::JumpedInsteadOfBump => import_without_bump(file, store, members, progress)?,
        NewRevision::Bumped(amount) => import_database(file, store, members, amount, progress)?,
        NewRevision::Jumped | NewRevision::Kept => {
            import_database(file, store, members, 0, progress)?
        }
    };

    if revision.jumps() {
        store.change(|store| JumpState::Due.save(store))?;
    }
    Ok(imported)
}

/// Gives the store the snapshot's settings, and returns the lines that report them.
fn restore_settings(
    file: &SnapshotFile,
    store: &mut NewStore<'_>,
    post_import: PostImport<'_>,
) -> Result<String, Failure> {
    let PostImport::Restore {
        is_drill,
        drops_settings,
        ..
    } = post_import
    else {
        return Ok(String::new());
    };
    let saved = settings::read(file)?;
    let none = ClusterSettings::default();

    let (mut kept, dropped) = if drops_settings {
        (none.clone(), saved)
    } else {
        (saved, none.clone())
    };
    if is_drill {
        // A drill exists to be inspected. These stay set, because they may override flags that compact more.
        kept.retention = kept.retention.map(|_| Retention::default());
        kept.compact_by_space = kept.compact_by_space.map(|_| Switch::default());
    }
    settings::write(store, &kept)?;

    let lines = [
        ("restored", &kept, " (--drop-settings omits them)"),
        ("dropped", &dropped, ""),
    ];
    let lines = lines
        .into_iter()
        .filter(|(_, settings, _)| **settings != none);
    Ok(lines
        .map(|(verb, settings, hint)| format!("{verb} settings: {}{hint}\n", summary(settings)))
        .collect())
}

fn fill(
    directory: &NewDirectory,
    file: &SnapshotFile,
    initial_cluster: &InitialCluster,
    post_import: PostImport<'_>,
) -> Result<Filled, Failure> {
    let identity = initial_cluster.identity();
    let mut disk = disk()?;
    let mut store = NewStore::create(&mut disk, &directory.pages(), identity)?;
    let (revision, min_term) = match post_import {
        PostImport::Restore { revision, .. } => (revision, restored_term()),
        PostImport::ReplayWal(_) => (NewRevision::Kept, 0),
    };
    let mut outlook = restore_settings(file, &mut store, post_import)?;
    let mut imported = import(file, &mut store, initial_cluster, revision)?;
    if let PostImport::Restore { is_drill, .. } = post_import {
        outlook += &revision.describe(imported.revision);
        let mut source = lineage::read(file)?;
        if source.is_drill && !is_drill {
            warn("the backup is of a drill, but without --drill the restored cluster is not one");
        }
        source.is_drill = is_drill;
        lineage::inherit(&mut store, file, source)?;
    }
    let mut replayed = String::new();
    if let PostImport::ReplayWal(member) = post_import {
        let outcome = member.replay(&mut store)?;
        if outcome.is_corrupt {
            return Err(Failure::Source(CORRUPT_ALARM.to_owned()));
        }
        imported.revision = outcome.revision;
        outcome.warnings.iter().for_each(|warning| warn(warning));
        if outcome.requests > 0 {
            let requests = reeve_cli::counted(outcome.requests, "request");
            replayed = format!(" and {requests} from etcd's WAL");
        }
    }
    store.finish(initial_cluster.members().applied())?;
    directory.create_wal(|path| initial_cluster.create_wal(&mut disk, path, min_term))?;
    // The start of each line matches etcdutl's output.
    let added = initial_cluster.records().iter().map(|member| {
        let urls = member.peer_urls.join(",");
        format!("added member {:x}: {}={urls}\n", member.id, member.name)
    });
    let added: String = added.collect();
    let changes = reeve_cli::counted(imported.changes, "change");
    let contents = format!("revision {} with {changes}{replayed}", imported.revision);
    let report = format!(
        "{added}{outlook}restored {contents} to {}: member {:x} of cluster {:x}
",
        directory.member().display(),
        identity.member_id,
        identity.cluster_id,
    );
    Ok(Filled {
        contents,
        outlook,
        report,
    })
}
