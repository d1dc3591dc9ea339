//! The values of the flags that have no field in [`Config`].

use super::defaults::Config;
use super::follower_commit::FollowerCommitPolicy;
use super::ignored::IgnoredPassword;
use super::origins::Origins;
use reeve_import::access::WiderAccess;
use std::collections::BTreeSet;

/// The home of every new setting. Programs construct [`Config`] with struct literals, so it cannot gain a field. These fields are
/// private and can change, and `Config` carries them inside its only opaque field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    /// `--detect-iops-limit`: WAL commits are spaced out on a volume that stalls at its IOPS limit.
    pub(crate) detect_iops_limit: bool,
    /// `--follower-commit`.
    pub(crate) follower_commit: FollowerCommitPolicy,
    /// `--leader-rank`: a leader hands over to a fit voter of a lower rank.
    pub(crate) leader_rank: u32,
    /// `--force-new-cluster-bump-amount`: the revisions that a forced cluster skips, instead of the default jump.
    pub(crate) bump_amount: Option<u64>,
    /// `--self-repair`: a corrupt or diverged member rebuilds itself from its peers.
    pub(crate) self_repair: bool,
    /// `--watch-progress-on-read`: a read of a watched prefix causes a progress notification.
    pub(crate) watch_progress_on_read: bool,
    /// `--accept-wider-access`: the cases in which a migration may give clients access that etcd refused.
    pub(crate) accepted_access: BTreeSet<WiderAccess>,
    /// `--initial-cluster` was derived from `--name` and the advertised peer URLs.
    pub(super) is_cluster_derived: bool,
    /// The advertised peer URL has the address of the host's default route.
    pub(super) is_peer_url_detected: bool,
    pub(super) ignored_password: Option<IgnoredPassword>,
    pub(super) origins: Origins,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            detect_iops_limit: true,
            follower_commit: FollowerCommitPolicy::default(),
            leader_rank: 0,
            bump_amount: None,
            self_repair: false,
            watch_progress_on_read: true,
            accepted_access: BTreeSet::new(),
            is_cluster_derived: false,
            is_peer_url_detected: false,
            ignored_password: None,
            origins: Origins::default(),
        }
    }
}

impl Config {
    pub(crate) fn settings(&self) -> &Settings {
        &self.feature_gates.settings
    }

    pub(crate) fn settings_mut(&mut self) -> &mut Settings {
        &mut self.feature_gates.settings
    }
}
