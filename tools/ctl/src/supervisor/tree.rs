//! Finds the descendants of this process. A subreaper keeps them all, even those that start a new session or lose their parent.

use rustix::process::{Pid, Signal, kill_process};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// The IDs of running processes, each after that of its parent.
pub(super) struct Descendants(Vec<i32>);

impl Descendants {
    /// Leaves out the processes in `unrelated` with their descendants. Finds nothing without a `/proc` of this PID namespace.
    pub(super) fn find(unrelated: &BTreeSet<i32>) -> Self {
        let own = std::process::id().cast_signed();
        let link = fs::read_link("/proc/self").unwrap_or_default();
        if link.as_os_str() != own.to_string().as_str() {
            return Descendants(Vec::new());
        }

        let mut children = BTreeMap::<i32, Vec<i32>>::new();
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        for id in entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok()) {
            let stat = fs::read(format!("/proc/{id}/stat")).unwrap_or_default();
            if let Some(parent) = parent_if_running(&String::from_utf8_lossy(&stat))
                && !unrelated.contains(&id)
            {
                children.entry(parent).or_default().push(id);
            }
        }

        let mut found = children.remove(&own).unwrap_or_default();
        let mut visited = 0;
        while let Some(&parent) = found.get(visited) {
            found.extend(children.remove(&parent).unwrap_or_default());
            visited += 1;
        }
        Descendants(found)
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

/// Reads the contents of `/proc/PID/stat`.
fn parent_if_running(stat: &str) -> Option<i32> {
    // The program's name is in parentheses, and can contain anything.
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    let (state, parent, threads) = (*fields.first()?, *fields.get(1)?, *fields.get(17)?);
    // A process whose first thread has exited also appears as a zombie.
    let has_exited = state == "Z" && threads == "1";
    parent.parse().ok().filter(|_| !has_exited)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_hide_a_process() {
        let stat = |name: &str, state: &str, threads: u32| {
            format!("9 ({name}) {state} 7 9 9 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0 5")
        };
        assert_eq!(parent_if_running(&stat("a) Z 1 (b", "S", 1)), Some(7));
        assert_eq!(parent_if_running(&stat("a", "Z", 2)), Some(7));
        assert_eq!(parent_if_running(&stat("a", "Z", 1)), None);
        assert_eq!(parent_if_running(""), None);
    }
}
