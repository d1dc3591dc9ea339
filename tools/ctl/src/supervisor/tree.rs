//! Finds the descendants of this process. A subreaper keeps them all, even those that start a new session or lose their parent.

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;

/// The IDs of running processes, each after that of its parent.
pub(super) struct Descendants(Vec<i32>);

impl Descendants {
    /// Leaves out the processes in `excluded` with their descendants. Finds nothing without a `/proc` of this PID namespace.
    pub(super) fn find(excluded: &BTreeSet<i32>) -> Self {
        if !has_own_proc() {
            return Descendants(Vec::new());
        }

        let mut children = BTreeMap::<i32, Vec<i32>>::new();
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        for id in entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok()) {
            if let Ok(stat) = Stat::from_file(format!("/proc/{id}/stat"))
                && is_running(&stat)
                && !excluded.contains(&id)
            {
                children.entry(stat.ppid).or_default().push(id);
            }
        }

        let own = std::process::id().cast_signed();
        let mut found = children.remove(&own).unwrap_or_default();
        let mut visited = 0;
        while let Some(&parent) = found.get(visited) {
            found.extend(children.remove(&parent).unwrap_or_default());
            visited += 1;
        }
        Descendants(found)
    }

    /// Keeps those that act on this signal if it is sent to our process group. A shell's background jobs ignore SIGINT.
    pub(super) fn reached_by_group(mut self, signal: i32) -> Self {
        let group = process_group("self");
        self.0.retain(|id| {
            Stat::from_file(format!("/proc/{id}/stat")).is_ok_and(|stat| {
                Some(stat.pgrp) == group && stat.sigignore & (1 << (signal - 1)) == 0
            })
        });
        self
    }

    pub(super) fn ids(self) -> BTreeSet<i32> {
        self.0.into_iter().collect()
    }

    /// Signals the parents first, so that a shell does not answer the end of one program by starting the next. Returns whether
    /// there was any process.
    pub(super) fn signal(&self, signal: Signal) -> bool {
        for id in self.0.iter().copied().filter_map(Pid::from_raw) {
            // The process may have exited, or belong to another user.
            let _ = kill_process(id, signal);
        }
        !self.0.is_empty()
    }
}

/// The ID is 0 for a group outside this PID namespace, which `getpgid` of `rustix` cannot represent.
fn process_group(process: impl Display) -> Option<i32> {
    Some(Stat::from_file(format!("/proc/{process}/stat")).ok()?.pgrp)
}

/// Whether a descendant has started a process group of its own, as `setsid` and `timeout` do.
pub(super) fn has_left_group(id: Pid) -> bool {
    has_own_proc() && process_group(id.as_raw_pid()) != process_group("self")
}

fn has_own_proc() -> bool {
    let link = fs::read_link("/proc/self").unwrap_or_default();
    link.as_os_str() == std::process::id().to_string().as_str()
}

/// A process whose first thread has exited also appears as a zombie.
fn is_running(stat: &Stat) -> bool {
    stat.state != 'Z' || stat.num_threads != 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_name_nor_an_exited_first_thread_hides_a_process() {
        let parent_if_running = |name: &str, state: &str, threads: u32| {
            let rest = " 0".repeat(32);
            let line =
                format!("9 ({name}) {state} 7 9 9 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads}{rest}");
            let stat = Stat::from_read(line.as_bytes()).unwrap();
            is_running(&stat).then_some(stat.ppid)
        };
        assert_eq!(parent_if_running("a) Z 1 (b", "S", 1), Some(7));
        assert_eq!(parent_if_running("a", "Z", 2), Some(7));
        assert_eq!(parent_if_running("a", "Z", 1), None);
    }
}
