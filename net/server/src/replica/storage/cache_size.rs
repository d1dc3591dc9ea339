//! Determines the process's memory limit and sizes the caches from it. The limit is the machine's RAM, or less if a cgroup or
//! RLIMIT_RSS (`ulimit -m`, `LimitRSS=`) sets a lower one. The kernel itself ignores RLIMIT_RSS.

use procfs_core::{FromRead as _, Meminfo, ProcessCGroups};
use rustix::process::{Resource, getrlimit};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The cgroup mount point.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// The share of memory, in eighths, for mapped clean pages, which the kernel can reclaim at any time. The rest is for dirty pages,
/// recent log entries and in-flight requests.
const CACHE_EIGHTHS: u64 = 3;

/// The minimum cache size: a tree's inner pages must fit even when memory is short.
const MIN_CACHE_BYTES: u64 = 32 << 20;

/// The cache size if the memory limit is unknown.
const UNKNOWN_CACHE_BYTES: u64 = 192 << 20;

/// A checkpoint starts when dirty pages reach the memory limit divided by this. A higher threshold means fewer page writes per
/// change. While a checkpoint is running, dirty pages can reach three times the threshold.
const DIRTY_DIVISOR: u64 = 16;

/// The bounds of the dirty-page threshold.
const DIRTY_BYTES: std::ops::RangeInclusive<u64> = 16 << 20..=1 << 30;

/// The dirty-page threshold if the memory limit is unknown.
const UNKNOWN_DIRTY_BYTES: u64 = 32 << 20;

/// WAL entries that are loaded for replay at startup may use the memory limit divided by this.
const RECOVERED_DIVISOR: u64 = 16;

/// The bounds on the memory for those WAL entries. The upper bound is enough for any replay.
const RECOVERED_BYTES: std::ops::RangeInclusive<u64> = 64 << 20..=320 << 20;

/// How many bytes of WAL entries a member loads into memory at startup.
pub(crate) fn recovered_bytes() -> u64 {
    let part = memory_limit().unwrap_or(0) / RECOVERED_DIVISOR;
    part.clamp(*RECOVERED_BYTES.start(), *RECOVERED_BYTES.end())
}

/// The approximate size of the cache of mapped and verified clean pages.
pub(super) fn page_cache_bytes() -> u64 {
    cache_share(memory_limit())
}

/// The size of dirty pages, in bytes, that triggers a checkpoint: `wanted` or, if that is 0, a share of memory.
pub(crate) fn dirty_page_bytes(wanted: u64) -> u64 {
    match wanted {
        0 => dirty_share(memory_limit()),
        bytes => bytes,
    }
}

/// The memory limit of this process in bytes; `None` if it is unknown.
pub(crate) fn memory_limit() -> Option<u64> {
    LimitFiles::default().memory_limit()
}

/// Like [`memory_limit`], but also `None` if a file that may hold a lower limit cannot be read at the moment.
pub(crate) fn certain_memory_limit() -> Option<u64> {
    let mut files = LimitFiles::default();
    files.memory_limit().filter(|_| !files.has_failed)
}

pub(crate) fn dirty_share(memory: Option<u64>) -> u64 {
    let part = memory.map_or(UNKNOWN_DIRTY_BYTES, |bytes| bytes / DIRTY_DIVISOR);
    part.clamp(*DIRTY_BYTES.start(), *DIRTY_BYTES.end())
}

pub(crate) fn cache_share(memory: Option<u64>) -> u64 {
    match memory {
        Some(bytes) => (bytes / 8 * CACHE_EIGHTHS).max(MIN_CACHE_BYTES),
        None => UNKNOWN_CACHE_BYTES,
    }
}

/// The number after `name` at the start of a line, as in the files of a cgroup.
fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Reads limits from `/proc` and from cgroups.
#[derive(Default)]
struct LimitFiles {
    /// A read has failed for a reason that may pass, such as the limit on open files.
    has_failed: bool,
}

impl LimitFiles {
    fn memory_limit(&mut self) -> Option<u64> {
        if let Some(host) = crate::runtime::simulation::host() {
            return Some(host.memory_limit());
        }
        let machine = self.machine_memory(Path::new("/proc/meminfo"));
        let groups = self.read(Path::new("/proc/self/cgroup"));
        let groups = self.cgroup_limits(&groups, Path::new(CGROUP_ROOT));
        let resident = getrlimit(Resource::Rss).current;
        machine.into_iter().chain(groups).chain(resident).min()
    }

    /// A file that is missing or hidden counts as empty.
    fn read(&mut self, path: &Path) -> String {
        fs::read_to_string(path).unwrap_or_else(|error| {
            let is_absent = matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied
            );
            self.has_failed |= !is_absent;
            String::new()
        })
    }

    /// The file comes first, because LXCFS shows a container's memory only there. systemd's `ProcSubset=pid` hides it.
    fn machine_memory(&mut self, meminfo: &Path) -> Option<u64> {
        if let Ok(meminfo) = Meminfo::from_read(self.read(meminfo).as_bytes()) {
            return Some(meminfo.mem_total);
        }
        let system = rustix::system::sysinfo();
        let bytes = u128::from(system.totalram) * u128::from(system.mem_unit);
        u64::try_from(bytes).ok().filter(|bytes| *bytes > 0)
    }

    /// The memory limits of this process's cgroups and their ancestors. `groups` is the text of `/proc/self/cgroup`, in which
    /// cgroup v2 has no controllers.
    fn cgroup_limits(&mut self, groups: &str, root: &Path) -> Vec<u64> {
        let mut limits = Vec::new();
        for group in ProcessCGroups::from_read(groups.as_bytes())
            .into_iter()
            .flatten()
        {
            let (controllers, path) = (&group.controllers, &group.pathname);
            if controllers.is_empty() {
                for folder in folders_up_to(root, path) {
                    // Above `memory.high` (systemd's `MemoryHigh=`), the kernel throttles the process instead of killing it.
                    for file in ["memory.max", "memory.high"] {
                        // "max" means no limit.
                        limits.extend(field(&self.read(&folder.join(file)), ""));
                    }
                }
            } else if controllers.iter().any(|name| name == "memory") {
                // The first cgroup that is visible also reports the limits of its ancestors, which may be hidden.
                let mut folders = folders_up_to(&root.join("memory"), path).into_iter();
                let own = folders.find_map(|folder| {
                    let limit = field(&self.read(&folder.join("memory.limit_in_bytes")), "")?;
                    Some((folder, limit))
                });
                if let Some((folder, limit)) = own {
                    let statistics = self.read(&folder.join("memory.stat"));
                    limits.push(limit);
                    limits.extend(field(&statistics, "hierarchical_memory_limit "));
                }
            }
        }
        limits
    }
}

/// The folders from a cgroup up to the root. A container may see only its own cgroup, mounted at the root.
fn folders_up_to(root: &Path, path: &str) -> Vec<PathBuf> {
    let own = root.join(path.trim_start_matches('/'));
    let folders = own
        .ancestors()
        .take_while(|folder| folder.starts_with(root));
    folders.map(Path::to_path_buf).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_cgroup_limit_applies() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("pod/one/memory.max", "max\n");
        write("pod/memory.max", "536870912\n");
        write("pod/one/memory.high", "max\n");
        write("pod/two/memory.high", "268435456\n");
        write("memory/old/memory.limit_in_bytes", "1073741824\n");
        write("cpu/old/memory.limit_in_bytes", "1\n");
        let of = |groups: &str| {
            let mut files = LimitFiles::default();
            let limits = files.cgroup_limits(groups, root.path());
            assert!(!files.has_failed);
            limits.into_iter().min()
        };
        assert_eq!(of("0::/pod/one\n"), Some(512 << 20));
        assert_eq!(of("0::/pod/two\n"), Some(256 << 20));
        assert_eq!(of("4:cpu:/old\n3:hugetlb,memory:/old\n"), Some(1 << 30));
        // A host path, which is not visible inside a container.
        assert_eq!(of("3:memory:/host/path\n0::/elsewhere\n"), None);
        assert_eq!(of("nonsense\n\n:::\n"), None);
        assert_eq!(of("0::/../../etc\n"), None);

        // A container without a limit of its own, in a pod that has one.
        write("memory/memory.limit_in_bytes", "9223372036854771712\n");
        write(
            "memory/memory.stat",
            "rss 1\nhierarchical_memory_limit 134217728\n",
        );
        assert_eq!(of("3:memory:/host/path\n"), Some(128 << 20));
    }

    #[test]
    fn the_machine_has_a_size_without_meminfo() {
        let mut files = LimitFiles::default();
        assert!(files.machine_memory(Path::new("/proc/absent")) >= Some(64 << 20));
        assert!(!files.has_failed);
    }

    #[test]
    fn caches_are_a_share_of_memory() {
        assert_eq!(cache_share(Some(1 << 30)), 384 << 20);
        assert_eq!(cache_share(Some(1 << 20)), MIN_CACHE_BYTES);
        assert_eq!(cache_share(None), UNKNOWN_CACHE_BYTES);
        assert_eq!(dirty_share(Some(4 << 30)), 256 << 20);
        assert_eq!(dirty_share(Some(64 << 30)), 1 << 30);
        assert_eq!(dirty_share(None), 32 << 20);
        assert_eq!(field("max\n", ""), None);
    }
}
