#![allow(unsafe_code)]
//! Finds the system calls for which a seccomp filter would kill the process.
//!
//! That is the default action of systemd's `SystemCallFilter=`. A process can neither read its filter nor catch the signal, so a
//! child process tries each call first. Without a filter, no child is started.

use libc::c_long;
use std::io;
use std::sync::atomic::{AtomicU8, Ordering};

/// A feature that Reeve can do without, and whose system calls a filter that suits etcd may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Optional {
    /// `mincore`, which `@system-service` omits.
    Mincore,
    /// io_uring, which is in `@aio` of newer systemd releases.
    IoUring,
    /// Lowering a thread's priority (`@resources`).
    Priority,
    /// Changing a file's owner (`@chown`, part of `@privileged`).
    Owner,
    /// Locking and unlocking memory (`@memlock`).
    MemoryLock,
    /// `faccessat2`, which older systemd releases do not know.
    EffectiveAccess,
    /// The timers of the CPU profiler (`@timer`).
    Profiler,
}

#[rustfmt::skip]
const OPTIONAL: [(Optional, &[c_long]); 7] = [
    (Optional::Mincore, &[libc::SYS_mincore]),
    (Optional::IoUring, &[libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register]),
    (Optional::Priority, &[libc::SYS_getpriority, libc::SYS_setpriority]),
    (Optional::Owner, &[libc::SYS_fchownat]),
    (Optional::MemoryLock, &[libc::SYS_mlockall, libc::SYS_munlock]),
    (Optional::EffectiveAccess, &[libc::SYS_faccessat2]),
    (Optional::Profiler, &[libc::SYS_setitimer, libc::SYS_timer_create, libc::SYS_timer_settime, libc::SYS_timer_delete]),
];

/// The calls without a fallback that a member first makes when it writes its store or serves, and that etcd can run without.
const REQUIRED: [(&str, c_long); 13] = [
    ("clock_nanosleep", libc::SYS_clock_nanosleep),
    ("fadvise64", libc::SYS_fadvise64),
    ("fstatfs", libc::SYS_fstatfs),
    ("inotify_add_watch", libc::SYS_inotify_add_watch),
    ("inotify_init1", libc::SYS_inotify_init1),
    ("pipe2", libc::SYS_pipe2),
    ("preadv2", libc::SYS_preadv2),
    ("pwritev2", libc::SYS_pwritev2),
    ("recvfrom", libc::SYS_recvfrom),
    ("sendto", libc::SYS_sendto),
    ("shutdown", libc::SYS_shutdown),
    ("statfs", libc::SYS_statfs),
    ("writev", libc::SYS_writev),
];

/// One bit for each [`Optional`] feature that would kill the process.
static FATAL: AtomicU8 = AtomicU8::new(0);

impl Optional {
    /// Whether using the feature would kill the process. This is false until the program has called [`probe`].
    #[must_use]
    pub fn is_fatal(self) -> bool {
        FATAL.load(Ordering::Relaxed) & self.bit() != 0
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// Tries the [`Optional`] features. Call it at the start of `main`, where a copy of the process is cheap.
pub fn probe() {
    let fatal = OPTIONAL.iter().filter(|(_, calls)| kills(calls));
    let bits = fatal.map(|(feature, _)| feature.bit()).sum();
    FATAL.store(bits, Ordering::Relaxed);
}

/// The names of the calls that a member needs later on, and that would kill it.
#[must_use]
pub fn fatal_required_calls() -> Vec<&'static str> {
    if !kills(&REQUIRED.map(|(_, call)| call)) {
        return Vec::new();
    }
    let fatal = REQUIRED.iter().filter(|(_, call)| kills(&[*call]));
    fatal.map(|(name, _)| *name).collect()
}

/// Whether the filter kills a process that makes these calls. A filter that refuses the child process with an error is assumed to
/// refuse other calls in the same way.
fn kills(calls: &[c_long]) -> bool {
    // SAFETY: this `prctl` has no further argument, and changes nothing.
    if unsafe { libc::prctl(libc::PR_GET_SECCOMP) } <= 0 {
        return false;
    }

    let (none, invalid): (c_long, c_long) = (0, -1);
    // SAFETY: without flags, `clone` is a `fork` that sends no SIGCHLD. The child has its own memory, takes no lock and never
    // returns. No call in the tables above accepts -1 as its descriptor, address or flags, so none has an effect.
    let child = unsafe {
        let child = libc::syscall(libc::SYS_clone, none, none, none, none, none);
        if child == 0 {
            // Otherwise SIGSYS would leave a core dump.
            libc::prctl(libc::PR_SET_DUMPABLE, none);
            for call in calls {
                libc::syscall(*call, invalid, invalid, invalid, invalid, invalid, invalid);
            }
            libc::_exit(0);
        }
        child as libc::pid_t
    };
    if child < 0 {
        return false;
    }

    let mut status = 0;
    // SAFETY: `status` is valid for writing.
    while unsafe { libc::waitpid(child, &raw mut status, libc::__WALL) } < 0 {
        if io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
            return false;
        }
    }
    libc::WIFSIGNALED(status) && libc::WTERMSIG(status) == libc::SIGSYS
}
