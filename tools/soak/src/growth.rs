//! Detects unbounded growth in a series of samples.

/// Fluctuation that does not count as growth.
const SLACK_BYTES: u64 = 24 << 20;

/// Detects growth: the minimum of the last quarter of `samples` is well above the maximum of the second quarter. If so, returns
/// that maximum and that minimum. The first quarter is ignored as warm-up.
pub(super) fn find(samples: &[u64]) -> Option<(u64, u64)> {
    let quarter = samples.len() / 4;
    let before = *samples.get(quarter..2 * quarter)?.iter().max()?;
    let after = *samples.get(3 * quarter..)?.iter().min()?;
    (after > before + before / 5 + SLACK_BYTES).then_some((before, after))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    #[test]
    fn warm_up_and_fluctuation_are_not_growth() {
        let fills: Vec<u64> = (0..100).map(|at| at.min(20) * 50 * MB).collect();
        assert_eq!(find(&fills), None);
        let saw: Vec<u64> = (0..100).map(|at| (100 + at % 10 * 30) * MB).collect();
        assert_eq!(find(&saw), None);
        assert_eq!(find(&[]), None);
        assert_eq!(find(&[1, 900 * MB]), None);
    }

    #[test]
    fn a_leak_is_found() {
        let leak: Vec<u64> = (0..100).map(|at| (100 + 3 * at + at % 7) * MB).collect();
        let (before, after) = find(&leak).unwrap();
        assert!(after > before, "{after}, {before}");
    }
}
