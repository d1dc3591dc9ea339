//! Compares the size of imported data with the space quota, for the server and `reeveutl migrate --check`.

use super::threaded_disk;
use crate::new_store::NewStore;
use reeve_datadir::failure::Failure;
use std::path::Path;

/// The size of a store relative to etcd's database if the keys are long and the values are small. Most stores are smaller.
pub(super) const GROWTH_FACTOR: u64 = 2;

/// The imported data would raise the NOSPACE alarm.
#[derive(Debug, thiserror::Error)]
#[error(
    "the imported data exceeds the space quota, so writes would fail: it takes {used} bytes, and the quota is {quota}. Set \
     --quota-backend-bytes={} or more on every member, or delete keys and compact in etcd",
    .used.saturating_mul(2)
)]
pub struct OverQuota {
    used: u64,
    quota: u64,
}

/// Fails if `used` bytes leave no space for writes. A quota of 0 is no limit.
pub fn check_quota(used: u64, quota: u64) -> Result<(), OverQuota> {
    if quota != 0 && used >= quota {
        return Err(OverQuota { used, quota });
    }
    Ok(())
}

/// Whether `used` bytes are at least 80 % of the quota.
#[must_use]
pub fn is_near_quota(used: u64, quota: u64) -> bool {
    quota != 0 && used >= quota / 5 * 4
}

/// The bytes in use that a server finds in the closed page file `pages`.
pub fn used_bytes(pages: &Path) -> Result<u64, Failure> {
    let mut disk = threaded_disk(pages)?;
    let mut store = NewStore::open(&mut disk, pages)?;
    let used = store.read(|store| Ok(store.used_bytes()))?;
    store.close()?;
    Ok(used)
}
