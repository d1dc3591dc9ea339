//! `snapshot restore`: creates a data directory for a new cluster from a snapshot.

use crate::database_file;
use crate::failure::Failure;
use crate::initial_cluster::InitialCluster;
use crate::member_files::disk;
use crate::new_directory::NewDirectory;
use crate::new_store::NewStore;
use crate::options::{Restore, single_argument};
use crate::point_in_time;
use crate::snapshot_file::SnapshotFile;
use reeve_import::contents::import_database;
use reeve_import::etcd::EtcdMember;
use reeve_import::layout;
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// The step that runs after the file's history has been imported.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PostImport<'a> {
    /// Raises the revision by this amount. If it is not zero, all earlier revisions count as compacted.
    BumpRevision(i64),
    /// Replays the entries in this etcd member's WAL that are not yet in its database.
    ReplayWal(&'a EtcdMember),
}

pub(crate) fn restore(options: &Restore) -> Result<String, Failure> {
    if (options.bump_revision > 0) != options.mark_compacted {
        let what =
            "--mark-compacted required if --bump-revision > 0; the two flags must be used together";
        return Err(Failure::Arguments(what.to_owned()));
    }
    let bump = i64::try_from(options.bump_revision);
    let bump = bump.map_err(|_| Failure::Arguments("--bump-revision is too large".to_owned()))?;
    let initial_cluster = InitialCluster::new(&options.membership)?;
    let path = single_argument(&options.files, "snapshot restore")?;
    let data = options.data_dir.clone();
    let data = data.unwrap_or_else(|| PathBuf::from(format!("{}.etcd", options.membership.name)));
    let (post_import, wal) = (PostImport::BumpRevision(bump), options.wal_dir.as_deref());
    if point_in_time::needs_conversion(path, &options.backup)? {
        if let Some(output) = &options.backup.output_snapshot {
            return point_in_time::write_snapshot(path, &options.backup, output);
        }
        let directory = NewDirectory::new(&data, wal, "restoring")?;
        return complete(&directory, || {
            let file = point_in_time::convert(path, &options.backup, directory.staging())?;
            fill(&directory, &file, &initial_cluster, post_import)
        });
    }
    if layout::is_page_file(path) {
        if !options.skip_hash_check {
            let what = "snapshot missing hash but --skip-hash-check=false: this is a copy of member/snap/db";
            return Err(Failure::at(path, what));
        }
        let directory = NewDirectory::new(&data, wal, "restoring")?;
        return complete(&directory, || {
            let file = convert(path, &directory)?;
            fill(&directory, &file, &initial_cluster, post_import)
        });
    }
    let file = database_file::open(path)?;
    if !options.skip_hash_check {
        file.check_hash()?;
    }
    create_data_directory(&file, &initial_cluster, post_import, &data, wal)
}

/// Opens a copy of Reeve's `member/snap/db`, which is a page file, as a snapshot.
fn convert(pages: &Path, directory: &NewDirectory) -> Result<SnapshotFile, Failure> {
    let (file, revision) = database_file::convert(pages, directory.staging())?;
    warn(&format!(
        "{} ends at its last checkpoint, revision {revision}. Unless the member was stopped cleanly, later writes are only in its \
         WAL: to keep them, copy the whole data directory and start it with --force-new-cluster",
        pages.display()
    ));
    Ok(file)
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
    let directory = NewDirectory::new(data, wal, "restoring")?;
    complete(&directory, || {
        fill(&directory, file, initial_cluster, post_import)
    })
}

/// Fills the directory and renames it into place, or removes it.
fn complete(
    directory: &NewDirectory,
    fill: impl FnOnce() -> Result<String, Failure>,
) -> Result<String, Failure> {
    directory.remove();
    let created = directory.create().and_then(|()| fill());
    let outcome = created.and_then(|outcome| directory.commit().map(|()| outcome));
    if outcome.is_err() {
        directory.remove();
    }
    outcome
}

fn fill(
    directory: &NewDirectory,
    file: &SnapshotFile,
    initial_cluster: &InitialCluster,
    post_import: PostImport<'_>,
) -> Result<String, Failure> {
    let identity = initial_cluster.identity();
    let mut disk = disk()?;
    let mut store = NewStore::create(&mut disk, &directory.pages(), identity)?;
    let bump = match post_import {
        PostImport::BumpRevision(bump) => bump,
        PostImport::ReplayWal(_) => 0,
    };
    let mut imported = import_database(
        file,
        &mut store,
        initial_cluster.members(),
        bump,
        &mut |_| {},
    )?;
    let mut replayed = String::new();
    if let PostImport::ReplayWal(member) = post_import {
        let outcome = member.replay(&mut store)?;
        imported.revision = outcome.revision;
        outcome.warnings.iter().for_each(|warning| warn(warning));
        if outcome.requests > 0 {
            let requests = reeve_cli::counted(outcome.requests, "request");
            replayed = format!(" and {requests} from etcd's WAL");
        }
    }
    store.finish(initial_cluster.members().applied())?;
    directory.create_initial_wal(&mut disk, initial_cluster)?;
    // The start of each line matches etcdutl's output.
    let added = initial_cluster.records().iter().map(|member| {
        let urls = member.peer_urls.join(",");
        format!("added member {:x}: {}={urls}\n", member.id, member.name)
    });
    let added: String = added.collect();
    Ok(format!(
        "{added}restored revision {} with {}{replayed} to {}: member {:x} of cluster {:x}\n",
        imported.revision,
        reeve_cli::counted(imported.changes, "change"),
        directory.member().display(),
        identity.member_id,
        identity.cluster_id,
    ))
}
