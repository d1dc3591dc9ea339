//! How much memory this process may have: that of the machine, or less if its control group or a limit on its resident
//! memory (`ulimit -m`, `LimitRSS=`) says so. The kernel itself pays no heed to the latter.

use rustix::process::{Resource, getrlimit};
use std::fs;
use std::path::{Path, PathBuf};

/// Where the kernel tells about control groups.
const GROUPS: &str = "/sys/fs/cgroup";

/// The part of the memory that clean pages may stay mapped in. The kernel can take it back at any time; the rest is for
/// changed pages, the log's latest entries and the requests under way.
const CACHE_EIGHTHS: u64 = 3;

/// The smallest cache: a tree's inner pages have to fit even where memory is short.
const LEAST_CACHE_BYTES: u64 = 32 << 20;

/// Where nothing is known of the memory.
const UNKNOWN_CACHE_BYTES: u64 = 192 << 20;

/// The part of the memory that changed pages may take before a checkpoint begins: the more do, the fewer are written for
/// each change. Up to three times as many are kept while one is under way.
const CHANGED_PART: u64 = 16;

/// The bounds of that part.
const CHANGED_BYTES: std::ops::RangeInclusive<u64> = 16 << 20..=1 << 30;

/// That part if the memory limit is unknown.
const UNKNOWN_CHANGED_BYTES: u64 = 32 << 20;

/// The part of the memory that the end of the log may take at a start, until it has been applied.
const RECOVERED_PART: u64 = 16;

/// The bounds of that part. All that there ever is to apply again fits into the upper one.
const RECOVERED_BYTES: std::ops::RangeInclusive<u64> = 64 << 20..=320 << 20;

/// Bytes of entries of the log that a member takes into memory when it starts.
pub(crate) fn recovered_bytes() -> u64 {
    let part = memory_limit().unwrap_or(0) / RECOVERED_PART;
    part.clamp(*RECOVERED_BYTES.start(), *RECOVERED_BYTES.end())
}

/// Bytes of clean pages to keep mapped and checked, about.
pub(super) fn page_cache_bytes() -> u64 {
    share(memory_limit())
}

/// Bytes of changed pages after which a checkpoint begins: those asked for, or, for 0, what the memory allows.
pub(crate) fn changed_page_bytes(wanted: u64) -> u64 {
    match wanted {
        0 => changed_share(memory_limit()),
        bytes => bytes,
    }
}

/// The memory limit of this process in bytes; `None` if it is unknown.
pub(crate) fn memory_limit() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok();
    let machine = machine.as_deref().and_then(total_of_machine);
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let groups = limits_of_groups(&groups, Path::new(GROUPS));
    let resident = getrlimit(Resource::Rss).current;
    machine.into_iter().chain(groups).chain(resident).min()
}

fn changed_share(memory: Option<u64>) -> u64 {
    let part = memory.map_or(UNKNOWN_CHANGED_BYTES, |bytes| bytes / CHANGED_PART);
    part.clamp(*CHANGED_BYTES.start(), *CHANGED_BYTES.end())
}

fn share(memory: Option<u64>) -> u64 {
    match memory {
        Some(bytes) => (bytes / 8 * CACHE_EIGHTHS).max(LEAST_CACHE_BYTES),
        None => UNKNOWN_CACHE_BYTES,
    }
}

/// The line `MemTotal:  24736280 kB`.
fn total_of_machine(text: &str) -> Option<u64> {
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kilobytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    kilobytes.checked_mul(1024)
}

/// The limits of the groups that this process is in, and of those above them. `groups` has a line `number:controllers:path` for
/// each; the second version of control groups has the number 0 and no controllers.
fn limits_of_groups(groups: &str, root: &Path) -> Vec<u64> {
    let mut limits = Vec::new();
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':');
        let (Some(_), Some(controllers), Some(path)) =
            (fields.next(), fields.next(), fields.next())
        else {
            continue;
        };
        let (root, file) = match controllers {
            "" => (root.to_path_buf(), "memory.max"),
            named if named.split(',').any(|it| it == "memory") => {
                (root.join("memory"), "memory.limit_in_bytes")
            }
            _ => continue,
        };
        limits.extend(limits_up_to(&root, path, file));
    }
    limits
}

/// The limits from a group up to the root. A container may see its own group alone, at the root.
fn limits_up_to(root: &Path, path: &str, file: &str) -> Vec<u64> {
    let mut folder: PathBuf = root.join(path.trim_start_matches('/'));
    let mut limits = Vec::new();
    while folder.starts_with(root) {
        // "max" and what is not there are no limit.
        let text = fs::read_to_string(folder.join(file)).unwrap_or_default();
        limits.extend(text.trim().parse::<u64>());
        if !folder.pop() {
            break;
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_limit_counts() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("pod/one/memory.max", "max\n");
        write("pod/memory.max", "536870912\n");
        write("memory/old/memory.limit_in_bytes", "1073741824\n");
        write("cpu/old/memory.limit_in_bytes", "1\n");
        let of = |groups: &str| limits_of_groups(groups, root.path()).into_iter().min();
        assert_eq!(of("0::/pod/one\n"), Some(512 << 20));
        assert_eq!(of("4:cpu:/old\n3:hugetlb,memory:/old\n"), Some(1 << 30));
        // The path of the host, of which a container sees nothing.
        assert_eq!(of("3:memory:/host/path\n0::/elsewhere\n"), None);
        assert_eq!(of("nonsense\n\n:::\n"), None);
        assert_eq!(of("0::/../../etc\n"), None);
    }

    #[test]
    fn the_cache_is_a_part_of_the_memory() {
        let machine = total_of_machine("MemFree: 1 kB\nMemTotal:   1048576 kB\n");
        assert_eq!(machine, Some(1 << 30));
        assert_eq!(share(machine), 384 << 20);
        assert_eq!(share(Some(1 << 20)), LEAST_CACHE_BYTES);
        assert_eq!(share(None), UNKNOWN_CACHE_BYTES);
        assert_eq!(changed_share(Some(4 << 30)), 256 << 20);
        assert_eq!(changed_share(Some(64 << 30)), 1 << 30);
        assert_eq!(changed_share(None), 32 << 20);
        assert_eq!(total_of_machine("MemTotal: much kB"), None);
    }
}
