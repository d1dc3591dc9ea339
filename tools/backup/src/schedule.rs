//! The backup schedule.

use std::time::Duration;

/// The maximum sleep, so that changes of the system clock are noticed.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

/// Parses a duration such as `6h` or `7d`.
pub fn parse_period(text: &str) -> Result<Duration, String> {
    let refused = || {
        format!("invalid duration {text:?}: expected a number followed by s, m, h or d, such as 6h")
    };
    let unit = text.chars().next_back().ok_or_else(refused)?;
    let seconds = match unit {
        's' => 1,
        'm' => 60,
        'h' => 3600,
        'd' => 86_400,
        _ => return Err(refused()),
    };
    let number = text.strip_suffix(unit).unwrap_or_default();
    let number: u32 = number.parse().map_err(|_| refused())?;
    match u64::from(number) * seconds {
        0 => Err(refused()),
        seconds => Ok(Duration::from_secs(seconds)),
    }
}

/// How long to sleep before checking again; `None` if a backup is due.
pub(crate) fn until_due(latest_ms: Option<i64>, every: Duration, now_ms: i64) -> Option<Duration> {
    let elapsed = u64::try_from(now_ms - latest_ms?).map(Duration::from_millis);
    // A backup dated in the future comes from a wrong clock, so a new one is due.
    let delay = every.checked_sub(elapsed.ok()?)?;
    (!delay.is_zero()).then(|| delay.min(POLL_INTERVAL))
}

/// The exponential backoff after this many consecutive failures.
pub(crate) fn retry_delay(failures: u32, every: Duration) -> Duration {
    let delay = Duration::from_secs(5) * 2_u32.pow(failures.min(10));
    delay.min(every).min(Duration::from_secs(3600))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_need_a_unit() {
        assert_eq!(parse_period("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_period("1d"), Ok(Duration::from_secs(86_400)));
        for text in ["", "5", "h", "0h", "1.5h", "-1h", "1hh", "5é"] {
            assert!(
                parse_period(text).unwrap_err().contains("such as 6h"),
                "{text}"
            );
        }
    }

    #[test]
    fn a_backup_is_due_when_the_latest_is_old() {
        let now = 1_000_000_000;
        let ago = |seconds: i64| Some(now - seconds * 1000);
        let hour = Duration::from_secs(3600);
        assert_eq!(until_due(None, hour, now), None);
        assert_eq!(until_due(ago(3600), hour, now), None);
        assert_eq!(
            until_due(ago(3590), hour, now),
            Some(Duration::from_secs(10))
        );
        assert_eq!(until_due(ago(0), hour, now), Some(POLL_INTERVAL));
        assert_eq!(until_due(ago(-500), hour, now), None);
    }

    #[test]
    fn backoff_is_capped_by_the_interval() {
        let delays = |every| {
            [1, 2, 20].map(|failures| retry_delay(failures, Duration::from_secs(every)).as_secs())
        };
        assert_eq!(delays(86_400), [10, 20, 3600]);
        assert_eq!(delays(15), [10, 15, 15]);
    }
}
