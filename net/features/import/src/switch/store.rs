//! Builds the page file in the staging directory.
//!
//! The page file is built in two parts. The first part takes time proportional to the database size, and includes only committed entries.
//! The second part applies the rest of this member's log or a peer's log, and takes time proportional to those entries.

use super::size::{GROWTH_FACTOR, check_quota, used_bytes};
use super::status::{Sizes, VoterHash};
use super::{Status, Switch, threaded_disk};
use crate::contents::import_database;
use crate::election::{Imported, Stage};
use crate::etcd::{Alarms, EtcdMember, Extent, LogSuffix, Replayed};
use crate::history::each_change;
use crate::new_store::NewStore;
use crate::origin::Origin;
use crate::volume::{find_shortage, stored_bytes};
use reeve_datadir::failure::Failure;
use reeve_datadir::files;
use reeve_datadir::names::PAGES;
use reeve_engine::btree::TreeId;
use reeve_engine::command::DOWNGRADE_FORMAT;
use reeve_engine::members::{AgreedVersion, remove_member, save_version};
use reeve_engine::mvcc::State;
use reeve_engine::origin::save_start;
use reeve_node::CLUSTER_VERSION;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

impl Switch {
    /// Imports etcd's database and the committed entries of its WAL, which leads to [`Imported::Committed`]. `progress` is called
    /// with the size of each record. After a failure, call [`Switch::abandon`].
    pub fn import(&mut self, progress: &mut dyn FnMut(u64)) -> Result<Replayed, Failure> {
        let source = self.prepare_import()?;
        let members = self.first_members(&self.status)?;
        let pages = self.staging().join(PAGES);
        let mut disk = threaded_disk(&pages)?;
        let mut store = NewStore::create(&mut disk, &pages, self.identity())?;
        import_database(&source.file, &mut store, &members, 0, progress)?;
        if self.status.members().len() > 1 {
            let (revisions, value) = (self.status.database_revisions(), store.hash(0)?.hash);
            self.status.hash = Some(VoterHash { revisions, value });
        }
        let alarms = Alarms::read(&source.file)?;
        let replayed = source.replay_part(0, source.commit, alarms, &mut store)?;
        self.check_alarms(&replayed)?;
        store.finish(members.applied())?;
        self.status.sizes = Some(Sizes {
            database_bytes: source.file.database.bytes(),
            imported_bytes: self.check_imported_size(&pages, self.v2_bytes)?,
        });
        self.status.alarms = replayed.alarms.clone();
        self.set_imported(Imported::Committed(source.commit))?;
        self.source = Some(source);
        Ok(replayed)
    }

    /// Checks the permissions and the free space, and creates the staging directory. Returns etcd's files.
    pub(super) fn prepare_import(&mut self) -> Result<EtcdMember, Failure> {
        // The first member must not report that it is ready if it could not be fenced later.
        if self.report().stage == Stage::Ready {
            self.layout.inspect().whole_import()?.check()?;
        }
        let source = self.read_source()?;
        self.discard()?;
        self.discard_import()?;
        self.check_space(&source)?;
        let staging = self.staging();
        files::create_data_directory(&staging).map_err(files::at(&staging))?;
        Ok(source)
    }

    /// Applies the rest of a Raft log to the import, which leads to [`Imported::Complete`]. The log is this member's own, unless
    /// `peer` has the status and the entries of another member. The directory must be fenced, and the import must be
    /// [`Imported::Committed`]. A failure or crash leads to [`Imported::Nothing`].
    pub fn complete(&mut self, peer: Option<(&Status, LogSuffix)>) -> Result<Replayed, Failure> {
        let (Imported::Committed(index), false) =
            (self.report().imported, self.report().stage == Stage::Ready)
        else {
            panic!("complete requires a fenced directory with an import");
        };
        // The page file is about to change, so it will no longer hold exactly the entries up to `index`.
        self.set_imported(Imported::Nothing)?;
        let mut source = match self.source.take() {
            Some(source) => source,
            None => self.read_source()?,
        };
        let (mut status, mut compared) = (self.status.clone(), None);
        if let Some((peer, suffix)) = peer {
            assert_eq!((suffix.after, suffix.end), (index, peer.report.position));
            source.overwrite_log(suffix);
            status = status.with_log_of(peer);
            compared = Some(peer).filter(|peer| peer.database.0 >= index);
        }
        let pages = self.staging().join(PAGES);
        let mut disk = threaded_disk(&pages)?;
        let mut store = NewStore::open(&mut disk, &pages)?;
        let replayed = self.replay_and_compare(&source, index, compared, &mut store)?;
        self.check_alarms(&replayed)?;
        self.finish_store(store, &status)?;
        // The rest of the log and the v2 keys have been added. With several members, a refusal now would extend the outage.
        if status.members().len() == 1 {
            self.check_imported_size(&pages, 0)?;
        }
        self.status = status;
        self.set_imported(Imported::Complete)?;
        Ok(replayed)
    }

    /// Records that another voter has the same data, for the peers to see.
    pub fn record_match(&mut self) {
        self.status.is_compared = true;
    }

    /// Records that two voters have different data, for the peers to see. A fenced member keeps the record across restarts.
    pub fn record_dispute(&mut self, voters: (u64, u64)) -> Result<(), Failure> {
        let is_new = self.status.dispute.replace(voters).is_none();
        if is_new && self.report().stage != Stage::Ready {
            self.save()?;
        }
        Ok(())
    }

    /// Withdraws the record of [`Switch::record_dispute`].
    pub fn end_dispute(&mut self) -> Result<(), Failure> {
        if self.status.dispute.take().is_some() && self.report().stage != Stage::Ready {
            self.save()?;
        }
        Ok(())
    }

    /// Removes the page file, for example because no peer has the entries that follow it.
    pub fn discard_import(&mut self) -> Result<(), Failure> {
        assert_ne!(self.report().imported, Imported::Complete);
        self.set_imported(Imported::Nothing)?;
        files::remove(&self.staging().join(PAGES))
    }

    /// Whether there is enough free space for a snapshot of the data, going by the size of etcd's database. Reads no records.
    #[must_use]
    pub(super) fn has_space_for_snapshot(&self) -> bool {
        let bytes = self.database_bytes().saturating_mul(GROWTH_FACTOR);
        self.check_free_space(bytes, 0).is_ok()
    }

    /// Whether a snapshot of the data will fit on the disk and below the quota, going by the imports of these peers and by how much
    /// larger etcd's database is here. Reads no records.
    #[must_use]
    pub fn is_expected_to_fit(&self, peers: &[Status]) -> bool {
        // etcd extends its file 16 MiB ahead of the pages that it uses, which would hide the growth.
        let source = self.source.as_ref();
        let database_bytes =
            source.map_or(self.database_bytes(), |source| source.file.database.bytes());
        let extrapolate = |sizes: Sizes| {
            let growth = database_bytes.saturating_sub(sizes.database_bytes);
            let growth = growth.saturating_mul(GROWTH_FACTOR);
            sizes.imported_bytes.saturating_add(growth)
        };
        let estimates = peers.iter().filter_map(|peer| peer.sizes).map(extrapolate);
        let bytes = estimates.max();
        let bytes = bytes.unwrap_or(database_bytes.saturating_mul(GROWTH_FACTOR));
        let bytes = bytes.saturating_add(self.v2_bytes);
        // A store that is built from a snapshot can be somewhat larger than the sender's.
        let on_disk = bytes.saturating_add(bytes / 4);
        check_quota(bytes, self.quota_bytes).is_ok() && self.check_free_space(on_disk, 0).is_ok()
    }

    /// Fails unless a server on the closed page file `pages` would have the quota and the disk space to accept writes once
    /// `later_bytes` have been added. Returns the bytes in use.
    fn check_imported_size(&self, pages: &Path, later_bytes: u64) -> Result<u64, Failure> {
        let imported_bytes = used_bytes(pages)?;
        let within_quota = check_quota(imported_bytes + later_bytes, self.quota_bytes);
        within_quota.map_err(|error| Failure::at(&self.layout.member, error))?;
        let file = pages.metadata().map_err(files::at(pages))?;
        // A rehearsal may import to another volume.
        let member = self.layout.member.metadata();
        let is_on_volume = member.is_ok_and(|member| member.dev() == file.dev());
        let allocated = u64::from(is_on_volume) * file.blocks() * 512;
        self.check_free_space(imported_bytes + later_bytes, allocated)?;
        Ok(imported_bytes)
    }

    fn read_source(&self) -> Result<EtcdMember, Failure> {
        match &self.scratch {
            Some(scratch) => scratch.read(&self.layout),
            None => EtcdMember::read(&self.layout, &self.etcd_database(), Extent::Whole),
        }
    }

    /// Applies the entries after `index`. The replay must reach the revision of `peer`'s etcd database at that database's index.
    /// Otherwise one of the two members has diverged, or the replay has treated a request differently from etcd, as the permission
    /// checks of another etcd version can. Either member's data could then lack an acknowledged write.
    fn replay_and_compare(
        &mut self,
        source: &EtcdMember,
        index: u64,
        peer: Option<&Status>,
        store: &mut NewStore<'_>,
    ) -> Result<Replayed, Failure> {
        let alarms = self.status.alarms.clone();
        let Some(peer) = peer else {
            return source.replay_after(index, alarms, store);
        };
        let (applied, expected) = peer.database;
        let first_part = source.replay_part(index, applied, alarms, store)?;
        if first_part.revision != expected {
            self.record_dispute((self.report().member, peer.report.member))?;
            let what = format!(
                "the replay reached revision {} at index {applied}, but etcd reached revision {expected}",
                first_part.revision
            );
            return Err(Failure::at(&self.layout.member, what));
        }
        let mut replayed = source.replay_after(applied, first_part.alarms, store)?;
        replayed.requests += first_part.requests;
        Ok(replayed)
    }

    /// Writes the membership and the log position in `status` to the store, and closes it.
    fn finish_store(&self, mut store: NewStore<'_>, status: &Status) -> Result<(), Failure> {
        let members = self.first_members(status)?;
        store.clear(TreeId::Members)?;
        store.change(|store| members.write(store))?;
        for removed in &status.removed {
            store.change(|store| remove_member(store, *removed))?;
        }
        // Without a cluster version, authentication would fail until the last member has been migrated. Every Reeve release that
        // can import supports this format.
        let version = AgreedVersion {
            format: DOWNGRADE_FORMAT,
            text: CLUSTER_VERSION.to_owned(),
        };
        store.change(|store| save_version(store, &version))?;
        // The log will have no entry that sets the first version. Only the seed's store is used, so any unique value will do.
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        store.change(|store| save_start(store, status.term, &now.to_le_bytes()))?;
        let mut state = store.read(State::load)?;
        (state.applied_index, state.applied_term) = members.applied();
        state.digest.since = state.applied_index;
        store.change(|store| state.save(store))?;
        store.finish(members.applied())
    }

    /// Adds the result of the election to the seed's complete page file. Idempotent.
    pub(super) fn write_origin(&self) -> Result<(), Failure> {
        let origin = Origin {
            position: self.report().position,
            supporters: self.status.supporters.clone(),
        };
        let pages = self.staging().join(PAGES);
        let mut disk = threaded_disk(&pages)?;
        let mut store = NewStore::open(&mut disk, &pages)?;
        store.change(|store| origin.save(store))?;
        store.finish(self.first_members(&self.status)?.applied())
    }

    fn check_alarms(&self, replayed: &Replayed) -> Result<(), Failure> {
        if replayed.is_corrupt {
            let what = "etcd has a CORRUPT alarm: replace the corrupt member and disarm the alarm with etcd first";
            return Err(Failure::at(&self.layout.member, what));
        }
        Ok(())
    }

    /// Fails unless there is enough free space for a second copy of etcd's data.
    pub(super) fn check_space(&self, source: &EtcdMember) -> Result<(), Failure> {
        let check = |bytes| self.check_free_space(bytes, 0);
        if check(source.file.database.bytes().saturating_mul(3)).is_ok() {
            return Ok(());
        }
        // Much of etcd's file may be free pages, so estimate the space from the actual records. Each record includes its key, which
        // the store keeps a second time in its index, and a third time if the key has a lease.
        let mut bytes = 0;
        each_change(&source.file, |_, record, pair| {
            let indexed = pair.key.len() * (1 + usize::from(pair.lease != 0));
            bytes += stored_bytes(record.len() + indexed);
            Ok(())
        })?;
        check(bytes)
    }

    fn check_free_space(&self, store_bytes: u64, allocated: u64) -> Result<(), Failure> {
        let needs_copy = self.report().stage == Stage::Ready && !self.layout.can_link_database();
        let copy_bytes = if needs_copy { self.database_bytes() } else { 0 };
        let found = find_shortage(
            &self.layout,
            (store_bytes.saturating_add(copy_bytes), allocated),
            self.max_request_bytes,
        );
        found.map_or(Ok(()), |(directory, needed, free)| {
            let what = format!(
                "not enough disk space: the import needs about {needed} MiB in addition to etcd's files, and {free} MiB are free"
            );
            Err(Failure::at(&directory, what))
        })
    }
}
