//! Converts the data of a stopped member back to etcd's format, in place or into a separate database file.

use crate::etcd::messages::{ConfState, Metadata, WalSnapshot};
use crate::etcd::{v2, wal};
use crate::export::write_database;
use crate::member_files::{MemberFiles, disk};
use crate::new_store::NewStore;
use crate::switch::Switch;
use crate::version::Version;
use crate::wal_replay::{load_members, replay};
use reeve_datadir::failure::Failure;
use reeve_datadir::files::{self, exists};
use reeve_datadir::layout::Kind;
use reeve_datadir::names::{DATABASE, FENCED, FIRST_ETCD_SEGMENT, Layout, ROLLBACK_DRAFT};
use reeve_engine::command::RangeRequest;
use reeve_engine::members::{MemberRecord, MemberTable};
use reeve_engine::mvcc::{Budget, RangeTask, Step};
use reeve_engine::wal::Identity;
use std::path::Path;

/// The member ID of the NOSPACE alarm with which `reeveutl rollback --from` freezes a cluster. While that alarm is active, members
/// also refuse deletions, lease revocations and auth changes, because the saved snapshot would lack them.
pub const FREEZE_MEMBER_ID: u64 = u64::MAX;

/// The line that both forms of the rollback print if the store has v2 keys.
pub const EMPTY_V2_WARNING: &str = "warning: etcd's v2 API will be empty until you run `reeveutl rollback --copy-v2-keys`, which needs etcd 3.4 or 3.5\n";

/// Converts a data directory so that etcd can start on it. Returns a message for the operator.
pub fn roll_back(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    version: Option<Version>,
) -> Result<String, Failure> {
    let layout = Layout::new(data_dir, wal_dir);
    let _lock = layout.lock()?;
    let state = layout.inspect();
    let (plan, mut text) = (state.roll_back()?, String::new());
    let kept = match state.kind() {
        Kind::Fenced => Switch::open(layout)?.unfence().map(|()| Vec::new())?,
        Kind::Reeve => {
            let member = MemberFiles::lock(data_dir, wal_dir)?;
            plan.check()?;
            let draft = layout.member.join(ROLLBACK_DRAFT);
            files::remove(&draft)?;
            let exported = write_draft(&layout, &member, version);
            text = exported.inspect_err(|_| drop(files::remove(&draft)))?;
            layout.inspect().roll_back()?.run_and_list_kept()?
        }
        _ => plan.check().and_then(|()| plan.run_and_list_kept())?,
    };
    Ok(match kept.last().map(|path| path.display()) {
        Some(kept) => {
            format!("{text}start etcd with the same flags. Reeve's files are kept in {kept}\n")
        }
        None => format!(
            "{} has etcd's original files: start etcd\n",
            data_dir.display()
        ),
    })
}

/// What an etcd database that was written from a member's files holds.
#[derive(Debug)]
pub struct Exported {
    /// The etcd version that the file is for.
    pub version: Version,
    /// The revision of the keys.
    pub revision: i64,
    /// The members in the latest configuration of the Raft log.
    pub members: Vec<MemberRecord>,
    /// The term and index of the last Raft entry.
    pub last_entry: (u64, u64),
    /// The number of entries at the end of the log that the member did not know to be committed.
    pub unconfirmed_entries: u64,
    /// Whether there are v2 keys.
    pub has_v2_keys: bool,
    identity: Identity,
}

/// Writes all that a stopped member has to a new etcd database. The member can still start afterwards.
pub fn export_member(
    layout: &Layout,
    version: Option<Version>,
    database: &Path,
) -> Result<Exported, Failure> {
    if matches!(layout.kind(), Kind::Etcd | Kind::Fenced) {
        let what = "this member has not switched to Reeve, and has none of the writes since the switch. Use the directory of a \
                    member that has, or see \"Members are lost\" in docs/operating/migration-failures.md";
        return Err(Failure::at(layout.member(), what));
    }
    let data_dir = layout.member.parent().unwrap_or(&layout.member);
    let member = MemberFiles::lock(data_dir, layout.wal_dir.as_deref())?;
    export(layout, &member, version, database, false)
}

/// Writes etcd's database, snapshot file and WAL segment to the draft directory. Returns a message for the operator.
fn write_draft(
    layout: &Layout,
    member: &MemberFiles,
    version: Option<Version>,
) -> Result<String, Failure> {
    let draft = layout.member.join(ROLLBACK_DRAFT);
    files::create_directory(&draft)?;
    let database = draft.join(DATABASE);
    let exported = export(layout, member, version, &database, true)?;
    let Exported {
        version,
        revision,
        identity,
        ..
    } = exported;
    let snapshot = WalSnapshot {
        index: exported.last_entry.1,
        term: exported.last_entry.0,
        configuration: Some(ConfState {
            voters: vec![identity.member_id],
            learners: Vec::new(),
        }),
    };
    let metadata = Metadata {
        member: identity.member_id,
        cluster: identity.cluster_id,
    };
    let content = v2::snap_file(&snapshot, &exported.members[0], version);
    files::replace(&draft.join(v2::snap_name(&snapshot)), &content)?;
    let content = wal::segment_after(&metadata, &snapshot);
    files::replace(&draft.join(FIRST_ETCD_SEGMENT), &content)?;
    // etcd could not open the files of a rollback that root has run.
    for name in files::names(&draft)? {
        files::copy_owner(&layout.member, &draft.join(name));
    }
    files::copy_owner(&layout.member, &draft);
    let bytes = database.metadata().map_or(0, |found| found.len());
    let warning = if exported.has_v2_keys {
        EMPTY_V2_WARNING
    } else {
        ""
    };
    Ok(format!(
        "wrote revision {revision} for etcd {version}, whose --quota-backend-bytes must be more than {bytes}\n{warning}"
    ))
}

/// Applies the whole WAL, because any of its entries may have been acknowledged. The checkpoint on disk is not changed. Only a
/// single member can be converted in place, and it is then the only one in the result.
fn export(
    layout: &Layout,
    member: &MemberFiles,
    version: Option<Version>,
    database: &Path,
    is_in_place: bool,
) -> Result<Exported, Failure> {
    let refuse = |what: &str| Err(Failure::at(&member.pages, what));
    if exists(&layout.member.join(FENCED)) {
        return refuse(
            "this member failed a corruption check: use another member, or restore a snapshot",
        );
    }
    let (mut wal_disk, mut store_disk) = (disk()?, disk()?);
    let mut wal = member.open_log(&mut wal_disk)?.wal;
    let opened = member.open_pages(&mut store_disk, &wal)?;
    let (identity, applied) = (wal.identity(), opened.checkpoint.applied_index);
    let mut store = NewStore::of(&mut store_disk, &member.pages, opened);
    store.keep_checkpoints();
    let latest = load_members(&mut store, (&mut wal, &mut wal_disk), &member.log)?;
    if latest.is_empty() {
        return refuse("this member has not received the cluster's data: use another member");
    }
    if is_in_place && !matches!(&latest[..], [only] if only.id == identity.member_id) {
        return refuse(
            "cannot roll back one member of several in place, because their data may differ. Save a snapshot with `reeveutl rollback \
             --from` or, without a quorum, by adding --output-snapshot, and restore it on every member. Nothing was changed",
        );
    }
    let last = wal.last_index();
    let (applier, has_membership_change) =
        replay(&mut store, (&mut wal, &mut wal_disk), last, &member.log)?;
    if is_in_place && has_membership_change {
        return refuse(
            "the WAL has a membership change after the last checkpoint: start Reeve, stop it with SIGTERM and run this command again",
        );
    }
    let (state, committed) = (applier.state(), wal.hard_state().commit.max(applied));
    wal.close(&mut wal_disk);
    let imported = std::fs::read_to_string(layout.imported_version()).ok();
    let version = version.or(imported.as_deref().and_then(Version::parse));
    let version = version.unwrap_or(Version::NEWEST);
    write_database(&mut store, database, version)?;
    let mut members = store.read(MemberTable::load)?.members;
    let named = |record: MemberRecord| members.remove(&record.id).unwrap_or(record);
    Ok(Exported {
        version,
        revision: state.revision,
        members: latest.into_iter().map(named).collect(),
        last_entry: (state.applied_term, state.applied_index),
        unconfirmed_entries: state.applied_index.saturating_sub(committed),
        has_v2_keys: has_v2_keys(&mut store)?,
        identity,
    })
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
