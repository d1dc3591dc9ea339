//! Converts the data directory of a stopped member back to etcd's format, in place.
//!
//! etcd's files are first written to a temporary directory. Renaming that directory to `member/reeve.rollback` commits the
//! rollback, and Reeve refuses to start from then on. `member/snap/db` is moved into place last, so etcd cannot start until all its
//! files are present. Running the command again completes an interrupted rollback.

use crate::etcd::messages::{ConfState, Metadata, WalSnapshot};
use crate::etcd::{v2, wal};
use crate::export::write_database;
use crate::failure::Failure;
use crate::files::{self, at, exists};
use crate::layout::{
    FIRST_ETCD_SEGMENT, IMPORT, Kind, Layout, ORIGIN, ROLLBACK, WAL, is_page_file, is_reeve_segment,
};
use crate::member_files::{
    FENCED as CORRUPTION_MARKER, LOG, MEMBER_LOCK, MemberFiles, PAGES, WAL_LOCK, disk,
};
use crate::new_store::NewStore;
use crate::restore_marker;
use crate::switch::Switch;
use crate::version::Version;
use reeve_engine::apply::Applier;
use reeve_engine::command::RangeRequest;
use reeve_engine::members::MemberTable;
use reeve_engine::mvcc::{Budget, RangeTask, Step};
use reeve_engine::wal::Replay;
use reeve_raft::EntryKind;
use std::path::Path;

/// The member ID of the NOSPACE alarm with which `reeveutl rollback --from` freezes a cluster. While that alarm is active, members
/// also refuse deletions, lease revocations and auth changes, because the saved snapshot would lack them.
#[doc(hidden)]
pub const FREEZE_MEMBER_ID: u64 = u64::MAX;

/// The line that both forms of the rollback print if the store has v2 keys.
#[doc(hidden)]
pub const EMPTY_V2_WARNING: &str = "warning: etcd's v2 API will be empty until you run `reeveutl rollback --copy-v2-keys`, which needs etcd 3.4 or 3.5\n";

/// Converts a data directory so that etcd can start on it. Returns a message for the operator.
pub fn roll_back(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    version: Option<Version>,
) -> Result<String, Failure> {
    let layout = Layout::new(data_dir, wal_dir);
    let _lock = layout.lock()?;
    let unchanged_message = format!(
        "{} has etcd's original files: start etcd\n",
        data_dir.display()
    );
    match layout.kind() {
        Kind::Etcd => files::remove(&layout.member.join(IMPORT)).map(|()| unchanged_message),
        Kind::Fenced => Switch::open(layout)?.unfence().map(|()| unchanged_message),
        Kind::RollingBack => install(&layout),
        Kind::Both => Err(Failure::at(
            data_dir,
            "it has the files of both etcd and Reeve: move away those that are out of date",
        )),
        Kind::Reeve => {
            let member = MemberFiles::lock(data_dir, wal_dir)?;
            let imported = std::fs::read_to_string(layout.imported_version()).ok();
            let version = version.or(imported.as_deref().and_then(Version::parse));
            let version = version.unwrap_or(Version::NEWEST);
            let draft = layout.member.join("reeve.rollback.new");
            files::remove(&draft)?;
            let exported = export(&member, &draft, version);
            if exported.is_err() {
                files::remove(&draft)?;
            }
            let (revision, needs_v2_copy) = exported?;
            files::rename(&draft, &layout.member.join(ROLLBACK))?;
            let installed = install(&layout)?;
            let bytes = layout.database().metadata().map_or(0, |found| found.len());
            let warning = if needs_v2_copy { EMPTY_V2_WARNING } else { "" };
            Ok(format!(
                "wrote revision {revision} for etcd {version}, whose --quota-backend-bytes must be more than {bytes}\n{warning}{installed}"
            ))
        }
    }
}

/// Writes etcd's database, snapshot file and WAL segment to a new directory. Returns the revision, and whether there are v2 keys.
fn export(member: &MemberFiles, draft: &Path, version: Version) -> Result<(i64, bool), Failure> {
    if exists(&draft.with_file_name(CORRUPTION_MARKER)) {
        return Err(Failure::at(
            &member.pages,
            "this member failed a corruption check: restore a snapshot instead",
        ));
    }
    let mut disk = disk()?;
    let mut wal = member.open_log(&mut disk)?.wal;
    let opened = member.open_pages(&mut disk, &wal)?;
    let [cluster, own_id] = opened.checkpoint.identity;
    let mut replay = Replay::new(opened.checkpoint.applied_index + 1);
    let mut store_disk = crate::member_files::disk()?;
    let mut store = NewStore::of(&mut store_disk, &member.pages, opened);
    store.keep_checkpoints();
    let mut applier = store.read(Applier::open)?;
    // With a single voter, every entry in the WAL counts as committed, so apply all entries after the checkpoint. The checkpoint on
    // disk is not changed.
    loop {
        let batch = replay.next_batch(&mut wal, &mut disk);
        let batch = batch.map_err(|error| Failure::at(&member.log, error))?;
        if batch.is_empty() {
            break;
        }
        for entry in batch {
            match EntryKind::from_byte(entry.kind) {
                Some(EntryKind::Empty) => applier.skip(entry.index, entry.term),
                Some(EntryKind::Command) => {
                    store.apply(&mut applier, (entry.index, entry.term), &entry.data)?;
                }
                _ => {
                    let what = "the WAL has a membership change after the last checkpoint: start Reeve, stop it with SIGTERM and run \
                                this command again";
                    return Err(Failure::at(&member.log, what));
                }
            }
        }
    }
    store.change(|store| applier.save(store))?;
    let members = store.read(MemberTable::load)?.members;
    let Some(record) = members.get(&own_id).filter(|_| members.len() == 1) else {
        let what = "cannot roll back one member of several in place, because their data may differ. Start Reeve again, stop the \
                    clients, save a snapshot with `reeveutl rollback --from`, and restore it on every member. Nothing was changed";
        return Err(Failure::at(&member.pages, what));
    };
    let state = applier.state();
    let snapshot = WalSnapshot {
        index: state.applied_index,
        term: state.applied_term,
        configuration: Some(ConfState {
            voters: vec![own_id],
            learners: Vec::new(),
        }),
    };
    let metadata = Metadata {
        member: own_id,
        cluster,
    };
    files::create_directory(draft)?;
    write_database(&mut store, &draft.join("db"), version)?;
    files::replace(
        &draft.join(v2::snap_name(&snapshot)),
        &v2::snap_file(&snapshot, record, version),
    )?;
    files::replace(
        &draft.join(FIRST_ETCD_SEGMENT),
        &wal::segment_after(&metadata, &snapshot),
    )?;
    wal.close(&mut disk);
    Ok((state.revision, has_v2_keys(&mut store)?))
}

fn has_v2_keys(store: &mut NewStore<'_>) -> Result<bool, Failure> {
    let end = format!("{}0", reeve_v2::PREFIX.trim_end_matches('/'));
    let request = RangeRequest {
        key: reeve_v2::PREFIX.as_bytes(),
        range_end: end.as_bytes(),
        limit: 1,
        keys_only: true,
        ..RangeRequest::default()
    };
    let mut task = RangeTask::new(request).without_total();
    let mut is_found = false;
    loop {
        let budget = &mut Budget::unlimited();
        let step = store.read(|view| task.step(view, budget, &mut |_| is_found = true))?;
        if !matches!(step, Step::Yield) {
            return Ok(is_found);
        }
    }
}

/// Swaps Reeve's files with the etcd files in `member/reeve.rollback`. Every step is idempotent.
fn install(layout: &Layout) -> Result<String, Failure> {
    let staging = layout.member.join(ROLLBACK);
    let database = staging.join("db");
    // Once etcd's database is in place, etcd may have run.
    let is_installed = layout.pages() == layout.database()
        && exists(&layout.database())
        && !is_page_file(&layout.database());
    if is_installed {
        files::remove(&database)?;
    } else if exists(&database) {
        move_reeve_files(layout, &staging)?;
        let segment = staging.join(FIRST_ETCD_SEGMENT);
        let bytes = std::fs::read(&segment).map_err(at(&segment))?;
        files::create_directory(&layout.etcd_wal())?;
        files::replace(&layout.etcd_wal().join(FIRST_ETCD_SEGMENT), &bytes)?;
        // `member/snap` may be on another file system.
        for name in files::names(&staging)? {
            if name.ends_with(".snap") {
                files::link_or_copy(&staging.join(&name), &layout.snap().join(&name))?;
                files::remove(&staging.join(name))?;
            }
        }
        if files::can_rename_between(&staging, &layout.snap()) {
            files::rename(&database, &layout.database())?;
        } else {
            files::link_or_copy(&database, &layout.database())?;
            files::remove(&database)?;
        }
    }
    files::remove(&staging.join(FIRST_ETCD_SEGMENT))?;
    let originals = files::keep_as(&staging, "reeve-original")?;
    Ok(format!(
        "start etcd with the same flags. Reeve's files are kept in {}\n",
        originals.display()
    ))
}

/// Moves Reeve's files to `staging`, and leaves the fence in place of the page file.
fn move_reeve_files(layout: &Layout, staging: &Path) -> Result<(), Failure> {
    layout.remove_downgrade_links()?;
    if is_page_file(&layout.database()) && layout.pages() == layout.database() {
        files::link_or_copy(&layout.database(), &staging.join(PAGES))?;
    }
    // `snap/db` must exist at all times, or etcd would create a new database.
    layout.fence()?;
    let (old_wal, wal) = (layout.member.join(LOG), layout.member.join(WAL));
    if old_wal.is_file() {
        files::remove(&old_wal)?;
    }
    // `wal` may be a symbolic link to `reeve-wal`, which must then stay.
    let has_old_wal = old_wal.is_dir() && !files::is_same_file(&old_wal, &wal);
    let is_data = |name: &str| {
        (name == LOG && has_old_wal)
            || (name.starts_with("reeve.") && ![ROLLBACK, MEMBER_LOCK].contains(&name))
    };
    files::move_entries(&layout.member, staging, is_data)?;
    files::remove(&layout.snap().join(ORIGIN))?;
    restore_marker::remove(layout)?;
    files::remove(&wal.join(FIRST_ETCD_SEGMENT))?;
    let wal = layout.etcd_wal();
    if layout.wal_dir.is_none() && !has_old_wal && files::can_rename_between(&wal, staging) {
        files::move_entries(&wal, &staging.join(LOG), is_reeve_segment)?;
    } else {
        files::keep_inside(&wal, "reeve", is_reeve_segment)?;
    }
    files::remove(&wal.join(WAL_LOCK))
}
