//! The threads of the process, the closest equivalent of Go's goroutine profile.

use super::format::{Profile, SourceLocation};
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use std::fs;

/// A thread's name and scheduler state.
#[derive(Debug)]
pub(super) struct Thread {
    name: String,
    state: &'static str,
}

/// Lists the threads in `/proc/self/task`.
pub(super) fn all() -> Vec<Thread> {
    let tasks = fs::read_dir("/proc/self/task").into_iter().flatten();
    let thread = |task: std::io::Result<fs::DirEntry>| {
        let stat = Stat::from_file(task.ok()?.path().join("stat")).ok()?;
        Some(Thread {
            name: stat.comm,
            state: match stat.state {
                'R' => "running",
                'D' => "waiting for the disk",
                _ => "waiting",
            },
        })
    };
    tasks.filter_map(thread).collect()
}

pub(super) fn describe(threads: &[Thread]) -> String {
    let line = |thread: &Thread| format!("{} [{}]\n", thread.name, thread.state);
    let lines: String = threads.iter().map(line).collect();
    format!("threads: {}\n{lines}", threads.len())
}

/// The threads as a profile, in which each thread's name is its only stack frame.
pub(super) fn profile(threads: &[Thread]) -> Vec<u8> {
    let mut profile = Profile::new(&[("goroutine", "count")]);
    for thread in threads {
        let source = SourceLocation {
            function: thread.name.clone(),
            ..SourceLocation::default()
        };
        profile.add(&[vec![source]], vec![1], &thread.name);
    }
    profile.finish()
}
