//! The process's CPU limit.

/// The number of cores the process may use, at least 1: the smaller of its CPU affinity and the quota (`cpu.max`) of its
/// control group, rounded down.
pub(crate) fn available_cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}
