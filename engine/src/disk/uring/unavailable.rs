//! Reasons why io_uring is unavailable, with messages that suggest a fix.

use std::{fs, io};

/// The first Linux version whose io_uring has all required operations.
const URING_LINUX_VERSION: &str = "5.15";

/// io_uring is missing, forbidden or out of resources.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UringUnavailable {
    /// The system call does not exist, or a sandbox hides it.
    #[error(
        "io_uring is not available: the kernel or the sandbox does not support it. \
         Run on Linux {URING_LINUX_VERSION} or later; in a container, allow the system calls io_uring_setup, \
         io_uring_enter and io_uring_register in its seccomp profile"
    )]
    Missing,
    /// The administrator has disabled io_uring.
    #[error(
        "io_uring is disabled on this machine: the sysctl kernel.io_uring_disabled is {setting}. \
         Set it to 0{}",
        if *setting == 1 { ", or run as a member of the group kernel.io_uring_group" } else { "" }
    )]
    SwitchedOff {
        /// The sysctl's value: 1 for unprivileged processes, 2 for all.
        setting: u8,
    },
    /// A seccomp profile or security module forbids it.
    #[error(
        "io_uring is forbidden to this process, most likely by a seccomp profile. \
         Allow the system calls io_uring_setup, io_uring_enter and io_uring_register in it (Docker: \
         --security-opt seccomp=<profile>; Kubernetes: securityContext.seccompProfile; systemd: SystemCallFilter=)"
    )]
    Forbidden,
    /// The limit on locked memory is too small for the ring. Some kernels charge it with the rings of all of the user's processes.
    #[error(
        "io_uring cannot be set up within the limit on locked memory, which all processes of the user share. \
         Raise it with ulimit -l, or with LimitMEMLOCK= in the service's unit"
    )]
    LockedMemory,
    /// The process or the system is out of file descriptors.
    #[error(
        "io_uring cannot be set up: no file descriptor is free. Raise the limit: ulimit -n 65536"
    )]
    NoDescriptor,
    /// The kernel's io_uring lacks required operations.
    #[error(
        "this kernel's io_uring is too old: it lacks {missing}. Run on Linux {URING_LINUX_VERSION} or later"
    )]
    TooOld {
        /// The missing operations.
        missing: String,
    },
    /// Any other error.
    #[error("io_uring cannot be set up: {}", io::Error::from_raw_os_error(*errno))]
    Other {
        /// The OS error number.
        errno: i32,
    },
}

impl UringUnavailable {
    /// Whether io_uring is missing or forbidden on this machine. Returns false if only a resource limit is too low.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        !matches!(self, Self::LockedMemory | Self::NoDescriptor)
    }

    /// Diagnoses the error number from setting up a ring.
    #[must_use]
    pub(crate) fn from_errno(errno: i32) -> Self {
        let setting = fs::read_to_string("/proc/sys/kernel/io_uring_disabled")
            .ok()
            .and_then(|text| text.trim().parse().ok())
            .unwrap_or(0);
        Self::explain(errno, setting)
    }

    fn explain(errno: i32, setting: u8) -> Self {
        match errno {
            libc::ENOSYS => Self::Missing,
            libc::EPERM | libc::EACCES if setting > 0 => Self::SwitchedOff { setting },
            libc::EPERM | libc::EACCES => Self::Forbidden,
            libc::ENOMEM => Self::LockedMemory,
            libc::EMFILE | libc::ENFILE => Self::NoDescriptor,
            errno => Self::Other { errno },
        }
    }
}

#[cfg(test)]
mod unavailable_test {
    use super::*;

    /// The oldest Linux version that Reeve supports.
    const MINIMUM_LINUX_VERSION: &str = "5.10";

    #[test]
    fn the_documents_name_the_same_kernel() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let named = format!("Linux {MINIMUM_LINUX_VERSION} or newer");
        for document in ["README.md", "docs/operating/install.md"] {
            let text = fs::read_to_string(root.join(document)).unwrap();
            assert!(
                text.contains(&named),
                "{document} states a different version"
            );
        }
    }

    #[test]
    fn each_cause_is_named_with_its_remedy() {
        let cases = [
            (libc::ENOSYS, 0, "seccomp profile"),
            (libc::EPERM, 0, "--security-opt"),
            (libc::EPERM, 1, "kernel.io_uring_group"),
            (libc::EPERM, 2, "kernel.io_uring_disabled is 2"),
            (libc::ENOMEM, 0, "ulimit -l"),
            (libc::EMFILE, 0, "ulimit -n"),
            (libc::EINVAL, 0, "Invalid argument"),
        ];
        for (errno, setting, expected) in cases {
            let text = UringUnavailable::explain(errno, setting).to_string();
            assert!(text.contains(expected), "{errno}: {text}");
        }
    }
}
