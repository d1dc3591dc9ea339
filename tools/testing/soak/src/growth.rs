//! Detects unbounded growth in a series of samples.

/// The fluctuation of memory usage that does not count as growth.
pub(super) const MEMORY_SLACK_BYTES: u64 = 24 << 20;

/// The same for disk usage, which rises in steps of up to 64 MiB until history and the WAL have reached their steady size.
pub(super) const DISK_SLACK_BYTES: u64 = 128 << 20;

/// Detects growth: the minimum of the last quarter of `samples` is well above the maximum of the second quarter. If so, returns
/// that maximum and that minimum. The first quarter is ignored as warm-up.
pub(super) fn find(samples: &[u64], slack_bytes: u64) -> Option<(u64, u64)> {
    let quarter = samples.len() / 4;
    let before = *samples.get(quarter..2 * quarter)?.iter().max()?;
    let after = *samples.get(3 * quarter..)?.iter().min()?;
    (after > before + before / 5 + slack_bytes).then_some((before, after))
}

/// Spaces samples evenly by the work done, given pairs of a value and the responses since the previous sample. Warm-up takes a
/// certain amount of work, so in a run that starts slowly it would otherwise look like growth.
pub(super) fn by_work(samples: &[(u64, u64)]) -> Vec<u64> {
    let total: u64 = samples.iter().map(|(_, responses)| responses).sum();
    let (mut spaced, mut done) = (Vec::new(), 0);
    for &(value, responses) in samples {
        done += responses;
        let steps = done * samples.len() as u64 / total.max(1);
        spaced.resize(steps as usize, value);
    }
    spaced
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    #[test]
    fn warm_up_and_fluctuation_are_not_growth() {
        let fills: Vec<u64> = (0..100).map(|at| at.min(20) * 50 * MB).collect();
        assert_eq!(find(&fills, MEMORY_SLACK_BYTES), None);
        let sawtooth: Vec<u64> = (0..100).map(|at| (100 + at % 10 * 30) * MB).collect();
        assert_eq!(find(&sawtooth, MEMORY_SLACK_BYTES), None);
        assert_eq!(find(&[], MEMORY_SLACK_BYTES), None);
        assert_eq!(find(&[1, 900 * MB], MEMORY_SLACK_BYTES), None);
    }

    #[test]
    fn a_slow_warm_up_is_not_growth_but_a_leak_under_uneven_load_is() {
        let responses = |second: u64| if second < 60 { 100 } else { 1000 };
        let warm_up = |second: u64| if second < 65 { 100 * MB } else { 500 * MB };
        assert!(
            find(
                &(0..100).map(warm_up).collect::<Vec<_>>(),
                MEMORY_SLACK_BYTES
            )
            .is_some()
        );
        let samples: Vec<_> = (0..100).map(|at| (warm_up(at), responses(at))).collect();
        assert_eq!(find(&by_work(&samples), MEMORY_SLACK_BYTES), None);

        let leak = |second: u64| (0..=second).map(responses).sum::<u64>() * 10_000;
        let samples: Vec<_> = (0..100).map(|at| (leak(at), responses(at))).collect();
        assert!(find(&by_work(&samples), MEMORY_SLACK_BYTES).is_some());
    }

    #[test]
    fn one_step_in_disk_usage_is_not_growth() {
        let with_end = |end: u64| [341, 366, 383, end].map(|megabytes| megabytes * MB);
        assert_eq!(find(&with_end(468), DISK_SLACK_BYTES), None);
        assert!(find(&with_end(600), DISK_SLACK_BYTES).is_some());
    }

    #[test]
    fn a_leak_is_found() {
        let leak: Vec<u64> = (0..100).map(|at| (100 + 3 * at + at % 7) * MB).collect();
        let (before, after) = find(&leak, MEMORY_SLACK_BYTES).unwrap();
        assert!(after > before, "no growth from {before} to {after}");
    }
}
