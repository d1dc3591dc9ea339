//! What the flags say about automatic compaction.

use super::defaults::Config;
use super::number::parse_number;
use crate::duration::{mistake, parse_duration};
use reeve_node::AutoCompaction;
use std::time::Duration;

impl Config {
    /// The number of entries after which the Raft log is truncated even under load; `u64::MAX` for none.
    ///
    /// A checkpoint costs more than a snapshot does in etcd, and kubeadm passes the default `--snapshot-count` explicitly. So the
    /// count is strict only if the flags ask for a shorter log than the defaults do.
    pub(crate) fn strict_snapshot_count(&self) -> u64 {
        let default = Config::default();
        let keeps_fewer = self.given.contains("snapshot-count")
            && self.snapshot_catchup_entries < default.snapshot_catchup_entries;
        let is_strict = self.snapshot_count < default.snapshot_count || keeps_fewer;
        if is_strict && self.snapshot_count > 0 {
            self.snapshot_count
        } else {
            u64::MAX
        }
    }

    /// What `--auto-compaction-mode` and `--auto-compaction-retention` ask for; `None` for nothing. The errors are etcd's texts.
    pub fn auto_compaction(&self) -> Result<Option<AutoCompaction>, String> {
        let text = match &*self.auto_compaction_retention {
            "" => "0",
            text => text,
        };
        // Plain decimal numbers only, as etcd reads them here.
        let number = text.bytes().all(|byte| byte.is_ascii_digit());
        let number = number.then(|| text.trim_start_matches('0'));
        let number = match number {
            Some("") => Some(0),
            Some(digits) => {
                Some(parse_number::<u64>(digits).map_err(|reason| unreadable(&reason))?)
            }
            None => None,
        };
        match (&*self.auto_compaction_mode, number) {
            ("periodic" | "revision", Some(0)) => Ok(None),
            ("periodic", Some(hours)) => {
                let seconds = hours.checked_mul(3_600);
                let within = seconds.filter(|seconds| *seconds <= i64::MAX as u64 / 1_000_000_000);
                let seconds = within.ok_or_else(|| unreadable("too many hours"))?;
                Ok(Some(AutoCompaction::Periodic(Duration::from_secs(seconds))))
            }
            ("periodic", None) => {
                let age = parse_duration(text).map_err(|_| unreadable(&mistake(text)))?;
                Ok((!age.is_zero()).then_some(AutoCompaction::Periodic(age)))
            }
            ("revision", Some(revisions)) => Ok(Some(AutoCompaction::Revision(revisions))),
            // etcd takes a duration for its number of nanoseconds, and would never compact.
            ("revision", None) => Err(unreadable("mode 'revision' takes a number of revisions")),
            ("", _) => Err("undefined auto-compaction-mode".to_owned()),
            (mode, _) => Err(format!("unknown auto-compaction-mode {mode:?}")),
        }
    }
}

fn unreadable(reason: &str) -> String {
    format!("error parsing CompactionRetention: {reason}")
}
