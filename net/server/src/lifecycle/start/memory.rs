//! Fits the process into its memory limit, and keeps its memory from being swapped out.

use crate::replica::storage::memory_limit;
use crate::runtime::budget::budget;
use crate::runtime::reactor::DEDICATED_FROM;
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Resource, getrlimit};
use rustix::thread::{CapabilitySet, capabilities};

/// By default, at most one reactor (event loop thread) is started per this many bytes of memory.
const BYTES_PER_REACTOR: u64 = 64 << 20;

/// Disables transparent huge pages, and makes the allocator release memory eagerly if there are more reactors than the memory limit
/// allows by default. Call it before any thread is started, including the logger's.
pub fn configure_allocator(reactors: usize) {
    // The logger has not started, so `fit_into_memory` reports a failure.
    let _ = crate::runtime::allocator::forbid_huge_pages();
    if reactors > default_reactors(reactors, memory_limit()) {
        crate::runtime::allocator::release_eagerly();
    }
}

/// Sizes the memory budget, and disables transparent huge pages. Call it before the reactors are started.
pub(crate) fn fit_into_memory() {
    if let Some(memory) = memory_limit() {
        budget().resize(memory);
    }
    if let Err(error) = crate::runtime::allocator::forbid_huge_pages() {
        crate::warn!("failed to disable transparent huge pages", "error" => error.to_string());
    }
}

/// The default number of reactors: one per core, but fewer if memory is short. The memory limit never reduces it below two.
///
/// A small host cannot spare a core for the sequencer, so it gets one more reactor. The kernel then gives that core to the sequencer
/// under writes, and to clients under reads.
pub(super) fn default_reactors(cores: usize, memory: Option<u64>) -> usize {
    let wanted = cores + usize::from((2..DEDICATED_FROM).contains(&cores));
    let max_for_memory = memory.and_then(|bytes| usize::try_from(bytes / BYTES_PER_REACTOR).ok());
    wanted.min(max_for_memory.unwrap_or(usize::MAX).max(2))
}

/// Locks all current and future memory, for `--memory-mlock`. The page file is unlocked again when it is mapped, because it may be
/// larger than RAM.
///
/// # Errors
/// The process is not allowed to lock that much memory.
pub(crate) fn lock_memory() -> Result<(), String> {
    if reeve_engine::seccomp::Optional::MemoryLock.is_fatal() {
        let reason = "--memory-mlock: the seccomp filter forbids it. Add @memlock to SystemCallFilter= in the systemd unit";
        return Err(reason.to_owned());
    }

    let is_privileged =
        capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::IPC_LOCK));
    if let Some(limit) = getrlimit(Resource::Memlock)
        .current
        .filter(|_| !is_privileged)
    {
        return Err(format!(
            "--memory-mlock: only {limit} bytes of memory may be locked. Raise the limit: ulimit -l unlimited, \
             LimitMEMLOCK=infinity in a systemd unit, or --ulimit memlock=-1 for a container"
        ));
    }
    // Without ONFAULT, address space that is only reserved would be populated too.
    mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT)
        .map_err(|error| format!("--memory-mlock: cannot lock memory: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_number_of_reactors_respects_the_memory_limit() {
        assert_eq!(default_reactors(64, Some(256 << 20)), 4);
        assert_eq!(default_reactors(64, Some(64 << 20)), 2);
        assert_eq!(default_reactors(1, Some(64 << 20)), 1);
        assert_eq!(default_reactors(64, Some(64 << 30)), 64);
        assert_eq!(default_reactors(64, None), 64);
    }

    #[test]
    fn a_small_host_gets_a_reactor_for_the_sequencer() {
        let reactors = [1, 2, 3, 4].map(|cores| default_reactors(cores, None));
        assert_eq!(reactors, [1, 3, 4, 4]);
        assert_eq!(default_reactors(2, Some(128 << 20)), 2);
    }
}
