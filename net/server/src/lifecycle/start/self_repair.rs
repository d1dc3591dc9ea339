//! `--self-repair`: a member whose data is corrupt or diverged rebuilds itself from the other members.
//!
//! The member first executes its own program again, because the failed store's threads, mappings and locks end only with the
//! process image. The new image runs `reeve rebuild`, and then serves as the new member.

use crate::config::Config;
use crate::lifecycle::bootstrap::{ClientOptions, RebuildError, rebuild_alone};
use crate::lifecycle::notify;
use crate::replica::storage::FatalError;
use crate::runtime::log;
use crate::runtime::reactor;
use reeve_datadir::files;
use reeve_datadir::names::{DUPLICATE, Layout, MEMBER, REMOVED};
use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The variable that asks the new process image to rebuild the member.
const IS_DUE: &str = "REEVE_REPAIR_IS_DUE";

/// The least time between two repairs. A member that fails again sooner probably has bad hardware, and every repair costs the leader
/// a snapshot and the member a copy of its old files.
const MIN_INTERVAL: Duration = Duration::from_secs(3600);

/// How long a repair waits for a quorum of the other members, and for its other conditions.
const RETRY_TIMEOUT: Duration = Duration::from_secs(900);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Replaces this process with one that repairs the member, whose data is corrupt. Returns if `--self-repair` is off or a repair is
/// not allowed.
pub fn restart_for_repair(config: &Config) {
    if !config.recovery.self_repair {
        return;
    }
    if config.data_directory().join(MEMBER).join(REMOVED).exists() {
        crate::error!(
            "not repairing this member, because it has been removed from its cluster; to rejoin, run reeve rebuild"
        );
        return;
    }
    let marker = duplicate_marker(config);
    if marker.exists() {
        crate::error!(
            "not repairing this member, because another process was serving as it; if this data directory is a copy, delete it, and otherwise run reeve rebuild",
            "marker" => marker.display().to_string(),
        );
        return;
    }
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let last = Layout::new(&config.data_directory(), None)
        .inspect()
        .last_rebuild();
    if last.is_some_and(|seconds| now.saturating_sub(Duration::from_secs(seconds)) < MIN_INTERVAL) {
        crate::error!(
            "not repairing this member, because it was rebuilt less than an hour ago; check its disk and memory"
        );
        return;
    }
    crate::warn!("restarting to rebuild this member from the other members");
    log::flush();
    let mut arguments = std::env::args_os();
    // This path still works after a package upgrade has replaced the program's file.
    let mut command = Command::new("/proc/self/exe");
    command.arg0(arguments.next().unwrap_or_default());
    let error = command.args(arguments).env(IS_DUE, "1").exec();
    crate::error!("failed to restart for the repair", "error" => error.to_string());
}

/// Rebuilds the member if [`restart_for_repair`] has started this process.
///
/// # Errors
/// The rebuild was not possible in time, or a stop signal arrived.
pub fn repair_if_due(config: &Config) -> Result<(), FatalError> {
    if !config.recovery.self_repair || std::env::var_os(IS_DUE).is_none() {
        return Ok(());
    }
    let environment: BTreeMap<String, String> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    let client =
        ClientOptions::extract(&mut Vec::new(), &environment).map_err(FatalError::other)?;
    notify::extend_timeout_until_ready();
    let config = config.clone();
    let outcome = reactor::run_interruptible(move || rebuild_in_time(&config, &client))?;
    let summary = outcome.map_err(FatalError::Stopped)?;
    let summary = summary
        .map_err(|reason| FatalError::NeedsRepair(format!("self-repair failed: {reason}")))?;
    crate::warn!("rebuilt this member", "done" => summary);
    Ok(())
}

fn rebuild_in_time(config: &Config, client: &ClientOptions) -> Result<String, RebuildError> {
    let mut deadline = Instant::now() + RETRY_TIMEOUT;
    let mut last_reason = String::new();
    loop {
        match rebuild_alone(config, client) {
            Err(error) if keeps_waiting(&error, &mut deadline, Instant::now()) => {
                let reason = error.to_string();
                if reason != last_reason {
                    crate::warn!("cannot rebuild this member yet; retrying", "error" => &reason);
                }
                last_reason = reason;
                std::thread::sleep(RETRY_INTERVAL);
            }
            Err(error @ RebuildError::InUse(..)) => {
                mark_as_duplicate(config);
                return Err(error);
            }
            outcome => return outcome,
        }
    }
}

/// The wait for a learner that is catching up does not count, because that time grows with the data.
fn keeps_waiting(error: &RebuildError, deadline: &mut Instant, now: Instant) -> bool {
    if matches!(error, RebuildError::LearnerCatchesUp { .. }) {
        *deadline = now + RETRY_TIMEOUT;
    }
    error.is_retryable() && now < *deadline
}

/// Without this file, a copy that its supervisor restarts again and again would remove the original during that member's next restart.
fn duplicate_marker(config: &Config) -> PathBuf {
    config.data_directory().join(MEMBER).join(DUPLICATE)
}

fn mark_as_duplicate(config: &Config) {
    let marker = duplicate_marker(config);
    if let Err(error) = files::create(&marker).and_then(|_| files::sync_parent(&marker)) {
        crate::error!(
            "failed to mark this data directory as a duplicate; do not start it again with --self-repair",
            "marker" => marker.display().to_string(),
            "error" => error.to_string(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_wait_for_a_learner_that_catches_up_has_no_deadline() {
        let learner = RebuildError::LearnerCatchesUp { member: 1 };
        let other = RebuildError::TooManyLearners {
            max_learners: 1,
            count: 1,
            learners: String::new(),
        };
        let mut deadline = Instant::now();
        let late = deadline + RETRY_TIMEOUT;
        assert!(!keeps_waiting(&other, &mut deadline, late));
        assert!(keeps_waiting(&learner, &mut deadline, late));
        assert!(keeps_waiting(&other, &mut deadline, late));
    }
}
