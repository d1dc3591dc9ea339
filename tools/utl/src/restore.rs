//! `snapshot restore`: a data directory of a new cluster, with what a snapshot holds.

use crate::failure::Failure;
use crate::founders::Founders;
use crate::member_files::disk;
use crate::new_directory::NewDirectory;
use crate::new_store::NewStore;
use crate::options::{Restore, only};
use crate::snapshot_file::SnapshotFile;
use reeve_import::contents::take_over;
use reeve_import::etcd::EtcdMember;
use reeve_import::{export, layout};
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// What comes behind the history in a file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Later<'a> {
    /// The revision is raised by so much; if it is, all before it counts as compacted.
    Raised(i64),
    /// The WAL entries of this member that its database does not have yet.
    Replayed(&'a EtcdMember),
}

pub(crate) fn restore(options: &Restore) -> Result<String, Failure> {
    if (options.bump_revision > 0) != options.mark_compacted {
        let what = "--mark-compacted required if --bump-revision > 0, and only then";
        return Err(Failure::Arguments(what.to_owned()));
    }
    let bump = i64::try_from(options.bump_revision);
    let bump = bump.map_err(|_| Failure::Arguments("--bump-revision is too large".to_owned()))?;
    let founders = Founders::new(&options.membership)?;
    let path = only(&options.files, "snapshot restore")?;
    let data = options.data_dir.clone();
    let data = data.unwrap_or_else(|| PathBuf::from(format!("{}.etcd", options.membership.name)));
    let (later, wal) = (Later::Raised(bump), options.wal_dir.as_deref());
    if layout::is_page_file(path) {
        if !options.skip_hash_check {
            let what = "snapshot missing hash but --skip-hash-check=false: this is a copy of member/snap/db";
            return Err(Failure::at(path, what));
        }
        let places = NewDirectory::new(&data, wal, "restoring")?;
        return complete(&places, || {
            let file = convert(path, &places)?;
            fill(&places, &file, &founders, later)
        });
    }
    let file = SnapshotFile::open(path)?;
    if !options.skip_hash_check {
        file.check_hash()?;
    }
    make(&file, &founders, later, &data, wal)
}

/// Converts a copy of Reeve's `member/snap/db`, which is a page file, to a snapshot that is unlinked once it is open.
fn convert(pages: &Path, places: &NewDirectory) -> Result<SnapshotFile, Failure> {
    let path = places.draft().join("converted.snapshot");
    let revision = export::page_file_to_database(pages, &path)?;
    warn(&format!(
        "{} ends at its last checkpoint, revision {revision}. Unless the member was stopped cleanly, later writes are only in its \
         WAL: to keep them, copy the whole data directory and start it with --force-new-cluster",
        pages.display()
    ));
    let file = SnapshotFile::open(&path)?;
    std::fs::remove_file(&path).map_err(|error| Failure::at(&path, error))?;
    Ok(file)
}

fn warn(text: &str) {
    let _ = writeln!(
        std::io::stderr(),
        "Warning: {}",
        reeve_cli::escape_controls(text)
    );
}

/// Makes a data directory. Nothing of it is left if that fails.
pub(crate) fn make(
    file: &SnapshotFile,
    founders: &Founders,
    later: Later<'_>,
    data: &Path,
    wal: Option<&Path>,
) -> Result<String, Failure> {
    let places = NewDirectory::new(data, wal, "restoring")?;
    complete(&places, || fill(&places, file, founders, later))
}

/// Fills the directory and renames it into place, or removes it.
fn complete(
    places: &NewDirectory,
    fill: impl FnOnce() -> Result<String, Failure>,
) -> Result<String, Failure> {
    places.remove();
    let made = places.make().and_then(|()| fill());
    let told = made.and_then(|told| places.name().map(|()| told));
    if told.is_err() {
        places.remove();
    }
    told
}

fn fill(
    places: &NewDirectory,
    file: &SnapshotFile,
    founders: &Founders,
    later: Later<'_>,
) -> Result<String, Failure> {
    let identity = founders.identity();
    let mut disk = disk()?;
    let mut store = NewStore::create(&mut disk, &places.pages(), identity)?;
    let bump = match later {
        Later::Raised(bump) => bump,
        Later::Replayed(_) => 0,
    };
    let mut taken = take_over(file, &mut store, founders.members(), bump, &mut |_| {})?;
    let mut replayed = String::new();
    if let Later::Replayed(member) = later {
        let outcome = member.replay(&mut store)?;
        taken.revision = outcome.revision;
        outcome.warnings.iter().for_each(|warning| warn(warning));
        if outcome.requests > 0 {
            replayed = format!(" and {} requests of etcd's log", outcome.requests);
        }
    }
    store.finish(founders.members().applied())?;
    places.begin_log(&mut disk, founders)?;
    Ok(format!(
        "restored revision {} with {} changes{replayed} to {}: member {:x} of cluster {:x}\n",
        taken.revision,
        taken.changes,
        places.member().display(),
        identity.member_id,
        identity.cluster_id,
    ))
}
