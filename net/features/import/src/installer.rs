//! Recognizes the members of installers that would break after an import in place.

use std::path::Path;

/// The installer opens etcd's files itself.
#[derive(Debug, thiserror::Error)]
#[error(
    "k3s and RKE2 open etcd's files with their built-in etcd, and could not restart after an import. Keep etcd, or use Reeve as \
     their external datastore"
)]
pub struct BuiltInEtcd;

/// Fails for a data directory of k3s or RKE2. Both use `db/etcd` below their own directory, and store the member's name there.
pub fn check(data_dir: &Path) -> Result<(), BuiltInEtcd> {
    let is_theirs = |path: &Path| path.ends_with("db/etcd");
    let resolved = reeve_datadir::files::resolve(data_dir).unwrap_or_default();
    if (is_theirs(data_dir) || is_theirs(&resolved)) && data_dir.join("name").is_file() {
        return Err(BuiltInEtcd);
    }
    Ok(())
}
