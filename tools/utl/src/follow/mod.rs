//! `migrate --from=URL`: live migration from a running etcd.
//!
//! The migration imports a snapshot, then watches all keys and writes each change into the new store at its etcd revision, until
//! the user cuts over. At that point it fetches what a watch does not deliver: leases, and users and roles if they have changed.
//! etcd and the copy must then have the same hash, at a revision that is still etcd's current one afterwards.
//!
//! The store is written directly rather than through a server, which would expire leases on its own and need a Raft round for each
//! revision. Until it is complete, it is in `member.migrating` in the data directory:
//!
//! ```text
//! reeve.lock         held during the migration
//! migration.json     the source cluster and the new member, see `record`
//! etcd.snapshot      a snapshot that has not been imported yet
//! snap/db            the store; its import is complete once the snapshot is gone
//! ```

mod changes;
mod copy;
mod cut_over;
mod record;
mod report;
mod source;
mod v2_keys;

use crate::initial_cluster::InitialCluster;
use crate::member_files::{disk, lock};
use crate::member_flags::{MemberFlags, Membership};
use crate::options::Migrate;
use crate::snapshot_file::SnapshotFile;
use changes::{Changes, WatchUpdate};
use copy::CopiedStore;
use cut_over::VerifiedState;
use record::MigrationRecord;
use reeve_datadir::NewDirectory;
use reeve_datadir::failure::Failure;
use reeve_datadir::names::{MEMBER_LOCK, MIGRATING};
use reeve_engine::disk::FileDisk;
use report::Report;
use source::{FollowError, Source};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The interval for progress reports and cut-over checks.
const TICK: Duration = Duration::from_secs(1);

/// The interval for checkpointing the copy and checking etcd's compaction revision.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// Why replication stopped.
#[derive(Debug)]
enum StopReason {
    /// The user sent a signal.
    Interrupted,
    /// etcd has compacted the next revision.
    Compacted,
    /// The cut-over verified that the copy equals etcd.
    Verified(VerifiedState),
}

/// Migrates the cluster at these endpoints.
pub(crate) fn follow(options: &Migrate, endpoints: Vec<String>) -> Result<String, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| Failure::Arguments(error.to_string()))?;
    runtime.block_on(migrate_live(options, endpoints))
}

async fn migrate_live(options: &Migrate, endpoints: Vec<String>) -> Result<String, Failure> {
    let connection = options.connection.settings()?;
    let source = Source::connect(&connection, &endpoints).await?;
    let mut report = Report::new();
    if !options.without_v2_keys && source.may_have_v2_keys().await.unwrap_or(true) {
        v2_keys::refuse_to_omit(&connection, &endpoints, &mut report).await?;
    }
    let staging = Staging::open(options, &source).await?;
    let mut disk = disk()?;

    // Only replication has something to save. While a snapshot is fetched or imported, the flag is set, so a signal ends the process.
    let is_stopped = crate::signals::stop_flag();
    let is_stopped = is_stopped.map_err(|error| Failure::Arguments(error.to_string()))?;
    let verified = loop {
        let mut copy = staging.copy(&mut disk, &source, &mut report).await?;
        is_stopped.store(false, Ordering::SeqCst);
        let replication = Replication {
            source: &source,
            copy: &mut copy,
            staging: &staging,
            report: &mut report,
            cuts_over: options.cut_over,
            is_stopped: Arc::clone(&is_stopped),
            last_save: Instant::now(),
        };
        match replication.run().await? {
            StopReason::Interrupted => return interrupted(options, &staging, copy.saved()),
            StopReason::Compacted => {
                let (revision, saved) = (copy.revision(), copy.saved());
                copy.discard_unsaved()?;
                if is_stopped.swap(true, Ordering::SeqCst) {
                    return interrupted(options, &staging, saved);
                }

                report.info(&format!(
                    "etcd has compacted the revisions after {revision}: another snapshot is needed"
                ));
                // The old copy is removed only after the new snapshot has arrived.
                staging.fetch_after(revision, &source, &mut report).await?;
            }
            StopReason::Verified(verified) => {
                copy.finish(&staging.initial_cluster)?;
                break verified;
            }
        }
    };
    staging.finish(&mut disk)?;
    Ok(format!(
        "{verified}\n{} is ready: stop etcd, and start reeve with --data-dir={}\n",
        staging.directory.member().display(),
        options.data_dir()?.display(),
    ))
}

/// The outcome of a migration that a signal has stopped, with the copy saved up to `revision`.
fn interrupted(options: &Migrate, staging: &Staging, revision: i64) -> Result<String, Failure> {
    let directory = staging.directory.staging().display();
    let state = format!("{directory} is complete up to revision {revision}");
    if options.cut_over {
        // Fail, so that a script does not go on to stop etcd.
        let what = format!("not cut over: {state}. Run the same command to resume");
        return Err(Failure::Source(what));
    }
    Ok(format!(
        "{state}. Run the same command to resume; with --cut-over it finishes once etcd receives no more writes\n"
    ))
}

/// The new member's directory until the migration is complete.
#[derive(Debug)]
struct Staging {
    directory: NewDirectory,
    /// The ID of the source cluster.
    cluster: u64,
    initial_cluster: InitialCluster,
    _lock: std::fs::File,
}

impl Staging {
    /// Resumes an earlier attempt, or starts a new one.
    async fn open(options: &Migrate, source: &Source) -> Result<Self, Failure> {
        let wal = options.wal_dir.as_deref();
        let directory = NewDirectory::new(options.data_dir()?, wal, MIGRATING)?;
        let head = source.retry(async || Ok(source.head().await?)).await?;
        let earlier = MigrationRecord::read(directory.staging())?;
        let record = match &earlier {
            Some(record) => {
                let refused = |what: &str| {
                    let what = format!("{what}: remove this directory to start over");
                    Err(Failure::at(directory.staging(), what))
                };
                if record.cluster != head.cluster {
                    return refused("contains a partial copy of a different cluster");
                }
                if !options.membership.agrees_with(&record.membership) {
                    return refused("was started with different member flags");
                }
                record.clone()
            }
            None => MigrationRecord {
                cluster: head.cluster,
                membership: membership(&options.membership, source).await?,
            },
        };
        let initial_cluster = InitialCluster::new(&record.membership)?;
        if initial_cluster.members().applied().0 != 1 {
            let what = "the new cluster must start with this member only: omit --initial-cluster, and add the others once it is \
                        running (etcdctl member add)";
            return Err(Failure::Members(what.to_owned()));
        }
        directory.create()?;
        let in_use = "another migration into this directory is in progress";
        let lock = lock(directory.staging(), MEMBER_LOCK, in_use)?;
        if MigrationRecord::read(directory.staging())? != earlier {
            // Another migration ran between the first read and taking the lock.
            return Err(Failure::at(directory.staging(), in_use));
        }
        if earlier.is_none() {
            record.write(directory.staging())?;
        }
        Ok(Staging {
            directory,
            cluster: record.cluster,
            initial_cluster,
            _lock: lock,
        })
    }

    fn snapshot(&self) -> PathBuf {
        self.directory.staging().join("etcd.snapshot")
    }

    /// Fetches a snapshot, unless one is already on disk.
    async fn fetch(
        &self,
        source: &Source,
        report: &mut Report,
    ) -> Result<SnapshotFile, FollowError> {
        let path = self.snapshot();
        if !path.exists() {
            report.info("fetching a snapshot");
            // The snapshot's presence marks the import as incomplete, so it is durable before the import starts.
            source.snapshot(&path).await?;
        }
        let opened = SnapshotFile::open(&path);
        let checked = opened.and_then(|file| file.check_hash().map(|()| file));
        if checked.is_err() {
            // Otherwise the corrupt snapshot would fail the next attempt too.
            let _ = std::fs::remove_file(&path);
        }
        Ok(checked?)
    }

    /// Fetches a snapshot that can replace a copy at `revision`, and waits out outages.
    async fn fetch_after(
        &self,
        revision: i64,
        source: &Source,
        report: &mut Report,
    ) -> Result<SnapshotFile, Failure> {
        let attempt = async || {
            self.check_identity(source, revision).await?;
            self.fetch(source, report).await
        };
        source.retry(attempt).await
    }

    /// Fails if the endpoints belong to a different cluster, or if etcd's revision is lower than the copy's. The copy may then be
    /// the only remaining data.
    async fn check_identity(&self, source: &Source, revision: i64) -> Result<(), FollowError> {
        let head = source.head().await?;
        let what = if head.cluster != self.cluster {
            "the endpoints now belong to a different cluster than the one that was copied"
                .to_owned()
        } else if head.revision < revision {
            let etcd_revision = head.revision;
            format!(
                "etcd is at revision {etcd_revision} and was at {revision} before: it has lost data, or was restored"
            )
        } else {
            return Ok(());
        };
        let what = format!("{what}. The copy is unchanged; remove this directory to start over");
        Err(Failure::at(self.directory.staging(), what).into())
    }

    fn remove_snapshot(&self) -> Result<(), Failure> {
        let path = self.snapshot();
        std::fs::remove_file(&path).map_err(|error| Failure::at(&path, error))
    }

    /// Resumes the existing copy, or imports a new one.
    async fn copy<'a>(
        &self,
        disk: &'a mut FileDisk,
        source: &Source,
        report: &mut Report,
    ) -> Result<CopiedStore<'a>, Failure> {
        let pages = self.directory.pages();
        let has_copy = pages.exists() && !self.snapshot().exists();
        if has_copy && CopiedStore::is_imported(disk, &pages)? {
            let copy = CopiedStore::resume(disk, &pages)?;
            report.info(&format!("resuming from revision {}", copy.revision()));
            return Ok(copy);
        }
        let file = self.fetch_after(0, source, report).await?;
        let megabytes = file.database.bytes() >> 20;
        report.info(&format!("importing {megabytes} MiB"));
        let copy = CopiedStore::import(disk, &pages, &file, &self.initial_cluster)?;
        self.remove_snapshot()?;
        let revision = copy.revision();
        report.info(&format!(
            "imported up to revision {revision}; following etcd"
        ));
        Ok(copy)
    }

    /// Creates the member's WAL and renames the directory into place.
    fn finish(&self, disk: &mut FileDisk) -> Result<(), Failure> {
        let create = |path: &std::path::Path| self.initial_cluster.create_wal(disk, path, 0);
        self.directory.create_wal(create)?;
        self.directory.commit()?;
        // A leftover record is harmless, because the server ignores it.
        let _ = MigrationRecord::remove(self.directory.member());
        Ok(())
    }
}

/// The new member's identity from the flags, or else that of etcd's only member.
async fn membership(flags: &MemberFlags, source: &Source) -> Result<Membership, Failure> {
    let members = source.retry(async || Ok(source.members().await?)).await?;
    if members.iter().all(|member| member.peer_ur_ls.is_empty()) {
        let what = "the endpoint reports no peer URLs, as a gRPC proxy does: specify the new member with --name and \
                    --initial-advertise-peer-urls";
        let resolved = flags.resolve(None);
        return resolved.ok_or_else(|| Failure::Arguments(what.to_owned()));
    }

    let resolved = match &members[..] {
        [member] => flags.resolve(Some((&member.name, &member.peer_ur_ls))),
        _ => flags.resolve(None),
    };
    resolved.ok_or_else(|| {
        let what = "etcd has several members, but the new cluster starts with one: specify it with --name and \
                    --initial-advertise-peer-urls. Add the others once it is running (etcdctl member add)";
        Failure::Arguments(what.to_owned())
    })
}

/// Replicates etcd's changes into the copy.
struct Replication<'a, 'd> {
    source: &'a Source,
    copy: &'a mut CopiedStore<'d>,
    staging: &'a Staging,
    report: &'a mut Report,
    cuts_over: bool,
    is_stopped: Arc<AtomicBool>,
    /// When the copy was last saved.
    last_save: Instant,
}

impl Replication<'_, '_> {
    async fn run(mut self) -> Result<StopReason, Failure> {
        let (source, is_stopped) = (self.source, Arc::clone(&self.is_stopped));
        tokio::select! {
            end = source.retry(async || self.follow().await) => end,
            () = stop(&is_stopped) => {
                self.copy.save()?;
                Ok(StopReason::Interrupted)
            }
        }
    }

    async fn follow(&mut self) -> Result<StopReason, FollowError> {
        self.staging
            .check_identity(self.source, self.copy.revision())
            .await?;
        if self.source.is_compacted(self.copy.revision()).await? {
            return Ok(StopReason::Compacted);
        }
        let mut changes = Changes::from(self.source, self.copy.revision() + 1).await?;
        self.copy.begin_watch();
        let (mut last_check, mut last) = (Instant::now(), 0);
        loop {
            // The timeout expires when etcd is idle.
            let update = tokio::time::timeout(TICK, changes.next()).await;
            let is_idle = update.is_err();
            if let Ok(update) = update
                && !self.apply(update?)?
            {
                return Ok(StopReason::Compacted);
            }
            // A partial revision cannot be saved, and the rest of it is about to arrive.
            if last_check.elapsed() < TICK || (self.copy.has_partial_revision() && !is_idle) {
                continue;
            }
            let head = self.source.head().await?.revision;
            self.report.progress(self.copy.revision(), head);
            self.save_if_due().await?;
            let is_near = self.cuts_over && last > 0 && self.copy.revision() >= last;
            if is_near && head > last {
                self.report.warn_throttled(cut_over::STILL_WRITING);
            } else if is_near
                && self.copy.revision() >= head
                && let Some(verified) = self.cut_over().await?
            {
                return Ok(StopReason::Verified(verified));
            }
            (last_check, last) = (Instant::now(), head);
        }
    }

    /// Applies a watch response. Returns false if revisions are missing.
    fn apply(&mut self, update: WatchUpdate) -> Result<bool, Failure> {
        let WatchUpdate::Changes {
            events,
            ends_revision,
        } = update
        else {
            return Ok(false);
        };
        for event in &events {
            if !self.copy.apply(event)? {
                return Ok(false);
            }
        }
        // An empty response does not complete a revision of which an earlier watch delivered only a part.
        if ends_revision && !events.is_empty() {
            self.copy.close()?;
        }
        self.copy.publish();
        Ok(true)
    }

    /// Periodically compacts the copy to etcd's compaction revision, and saves it.
    async fn save_if_due(&mut self) -> Result<(), FollowError> {
        if self.last_save.elapsed() < SAVE_INTERVAL || self.copy.has_partial_revision() {
            return Ok(());
        }
        let (before, revision) = (self.copy.compacted(), self.copy.revision());
        let compacted = self.source.compacted(before, revision).await?;
        self.copy.compact(compacted)?;
        self.copy.save()?;
        self.last_save = Instant::now();
        Ok(())
    }
}

async fn stop(is_stopped: &AtomicBool) {
    while !is_stopped.load(Ordering::Relaxed) {
        tokio::time::sleep(TICK / 10).await;
    }
}
