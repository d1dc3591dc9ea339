//! The cut-over: fetches the state that a watch does not deliver (leases, users and roles), and compares the hashes of etcd and the
//! copy.

use super::Replication;
use super::source::{FollowError, is_compacted_error};
use crate::hash::hash;
use reeve_datadir::failure::Failure;
use reeve_engine::mvcc::KvHash;
use std::fmt::{self, Display, Formatter};

/// The message printed while the cut-over is not yet possible.
pub(super) const STILL_WRITING: &str = "etcd is still receiving writes or expiring leases, and later changes would be lost: stop its clients";

/// The state that was verified to be equal in etcd and the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct VerifiedState {
    revision: i64,
    hash: u32,
    leases: usize,
}

impl Display for VerifiedState {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let VerifiedState {
            revision,
            hash,
            leases,
        } = self;
        write!(
            f,
            "both sides have the hash {hash} at revision {revision}; leases restarted with their full TTL: {leases}"
        )
    }
}

impl Replication<'_, '_> {
    /// Completes the copy. Returns `None` if etcd was written to in the meantime.
    pub(super) async fn cut_over(&mut self) -> Result<Option<VerifiedState>, FollowError> {
        if self.source.has_corrupt_alarm().await? {
            return Err(Failure::Source(crate::restore::CORRUPT_ALARM.to_owned()).into());
        }
        let revision = self.copy.revision();
        self.sync_auth().await?;
        let mut listed = self.source.lease_ids().await?;
        listed.sort_unstable();
        let leases = self.source.leases(&listed).await?;
        self.copy.replace_leases(&leases)?;
        if !self.is_caught_up(&listed).await? {
            return Ok(None);
        }
        let Some(hash) = self.compare(revision).await? else {
            return Ok(None);
        };
        if !self.is_caught_up(&listed).await? {
            return Ok(None);
        }
        Ok(Some(VerifiedState {
            revision,
            hash,
            leases: leases.len(),
        }))
    }

    /// Returns the hash that etcd and the copy share at `revision`, or `None` if etcd has moved past that revision.
    async fn compare(&mut self, revision: i64) -> Result<Option<u32>, FollowError> {
        match self.source.hash(revision).await {
            Ok(etcd_hash) => {
                let local_hash = self.compact_and_hash(etcd_hash.compact_revision)?;
                if (local_hash.hash, local_hash.compact_revision)
                    == (etcd_hash.hash, etcd_hash.compact_revision)
                {
                    return Ok(Some(local_hash.hash));
                }
            }
            Err(status) if is_compacted_error(&status) => {}
            Err(status) => return Err(status.into()),
        }
        // If the latest revision is also the compaction revision, etcd returns a stale cached hash or an error.
        self.report
            .info("etcd's hash differs or is stale: comparing with a snapshot");
        let file = self.staging.fetch(self.source, self.report).await?;
        let etcd_hash = hash(&file.path, 0)?;
        self.staging.remove_snapshot()?;
        if etcd_hash.hash_revision != revision {
            return Ok(None);
        }
        let local_hash = self.compact_and_hash(etcd_hash.compact_revision)?;
        if (local_hash.hash, local_hash.compact_revision)
            == (etcd_hash.hash, etcd_hash.compact_revision)
        {
            return Ok(Some(local_hash.hash));
        }
        let what = format!(
            "the copy differs from etcd at revision {revision}: hash {} and {}, compacted revision {} and {}. Remove this directory \
             to start over, and please report this as a bug",
            local_hash.hash,
            etcd_hash.hash,
            local_hash.compact_revision,
            etcd_hash.compact_revision
        );
        Err(Failure::at(self.staging.directory.staging(), what).into())
    }

    /// Compacts the copy to etcd's compaction revision, and returns its hash.
    fn compact_and_hash(&mut self, compacted: i64) -> Result<KvHash, Failure> {
        self.copy.compact(compacted)?;
        self.copy.hash()
    }

    /// Fetches users and roles if they have changed. Password hashes are available only in a snapshot.
    async fn sync_auth(&mut self) -> Result<(), FollowError> {
        let is_unchanged = match self.source.auth_state().await? {
            Some(state) => state == self.copy.auth_state()?,
            // Without `AuthStatus`, changes cannot be detected, so assume a change unless neither etcd nor the copy has users or
            // roles.
            None => !self.copy.has_users_or_roles()? && !self.source.has_users_or_roles().await?,
        };
        if is_unchanged {
            return Ok(());
        }
        self.report.info("users and roles may have changed");
        let file = self.staging.fetch(self.source, self.report).await?;
        self.copy.replace_auth(&file)?;
        self.staging.remove_snapshot()?;
        Ok(())
    }

    /// Whether the copy has everything that etcd has. `leases` are the sorted IDs of the copied leases. A copied lease that has
    /// since expired in etcd is harmless.
    async fn is_caught_up(&mut self, leases: &[i64]) -> Result<bool, FollowError> {
        let (revision, head) = (self.copy.revision(), self.source.head().await?);
        let auth_matches = match self.source.auth_state().await? {
            Some(state) => state == self.copy.auth_state()?,
            None => true,
        };
        let listed = self.source.lease_ids().await?;
        let has_leases = listed.iter().all(|id| leases.binary_search(id).is_ok());
        let is_caught_up = head.revision <= revision && auth_matches && has_leases;
        if !is_caught_up {
            self.report.warn_throttled(STILL_WRITING);
        }
        Ok(is_caught_up)
    }
}
