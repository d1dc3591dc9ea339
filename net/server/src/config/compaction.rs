//! The flags for automatic compaction and log truncation.

use super::error::InvalidConfig;
use super::load::{Notice, notice};
use super::number::parse_number;
use super::settings::Config;
use reeve_node::{AutoCompaction, LogRetention};
use reeve_platform::duration::parse_duration;
use reeve_platform::log::Level;
use std::time::Duration;

impl Config {
    /// The number of entries after which the Raft log is truncated even under load; `u64::MAX` for no such limit.
    ///
    /// Truncation needs a checkpoint, which costs more than a snapshot does in etcd, and kubeadm passes the default
    /// `--snapshot-count` explicitly. So the count is enforced only if the flags ask for a shorter log than the defaults do.
    pub(crate) fn strict_snapshot_count(&self) -> u64 {
        let default = Config::default();
        let keeps_fewer = self.given.contains("snapshot-count")
            && self.raft.snapshot_catchup_entries < default.raft.snapshot_catchup_entries;
        let is_strict = self.raft.snapshot_count < default.raft.snapshot_count || keeps_fewer;
        if is_strict && self.raft.snapshot_count > 0 {
            self.raft.snapshot_count
        } else {
            u64::MAX
        }
    }

    /// Whether `--snapshot-catchup-entries` is exact or an upper limit. It is exact if the flags ask for a specific log length.
    pub(crate) fn log_retention(&self) -> LogRetention {
        let is_default = !self.given.contains("snapshot-catchup-entries")
            && self.strict_snapshot_count() == u64::MAX;
        if is_default {
            LogRetention::OnDemand
        } else {
            LogRetention::Fixed
        }
    }

    /// The policy from `--auto-compaction-mode` and `--auto-compaction-retention`; `None` if it is disabled. The errors are etcd's.
    pub(crate) fn auto_compaction(&self) -> Result<Option<AutoCompaction>, InvalidConfig> {
        let text = match &*self.storage.auto_compaction_retention {
            "" => "0",
            text => text,
        };
        // As in etcd, only plain decimal numbers are accepted here.
        let number = text.bytes().all(|byte| byte.is_ascii_digit());
        let number = number.then(|| text.trim_start_matches('0'));
        let number = match number {
            Some("") => Some(0),
            Some(digits) => {
                Some(parse_number::<u64>(digits).map_err(InvalidConfig::RetentionNumber)?)
            }
            None => None,
        };
        match (&*self.storage.auto_compaction_mode, number) {
            ("periodic" | "revision", Some(0)) => Ok(None),
            ("periodic", Some(hours)) => {
                let seconds = hours.checked_mul(3_600);
                let within = seconds.filter(|seconds| *seconds <= i64::MAX as u64 / 1_000_000_000);
                let seconds = within.ok_or(InvalidConfig::LongRetention)?;
                Ok(Some(AutoCompaction::Periodic(Duration::from_secs(seconds))))
            }
            ("periodic", None) => {
                let age = retention_duration(text)?;
                Ok((!age.is_zero()).then_some(AutoCompaction::Periodic(age)))
            }
            ("revision", Some(revisions)) => Ok(Some(AutoCompaction::Revision(revisions))),
            // etcd uses the nanoseconds of a duration as the number of revisions.
            ("revision", None) => {
                let age = retention_duration(text)?;
                let revisions = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
                Ok((revisions > 0).then_some(AutoCompaction::Revision(revisions)))
            }
            ("", _) => Err(InvalidConfig::NoCompactionMode),
            (mode, _) => Err(InvalidConfig::UnknownCompactionMode(mode.to_owned())),
        }
    }

    /// Validates the policy, and warns about a duration in revision mode.
    pub(super) fn check_auto_compaction(
        &self,
        notices: &mut Vec<Notice>,
    ) -> Result<(), InvalidConfig> {
        let is_duration = self
            .storage
            .auto_compaction_retention
            .ends_with(['h', 'm', 's']);
        if let Some(AutoCompaction::Revision(revisions)) = self.auto_compaction()?
            && is_duration
        {
            let message = format!(
                "--auto-compaction-retention is a duration, but the mode is 'revision'; as in etcd, {revisions} revisions are kept. Set --auto-compaction-mode=periodic or a number of revisions"
            );
            notices.push(notice(Level::Warn, message, vec![]));
        }
        Ok(())
    }
}

fn retention_duration(text: &str) -> Result<Duration, InvalidConfig> {
    parse_duration(text).map_err(|_| InvalidConfig::RetentionDuration {
        text: text.to_owned(),
    })
}
