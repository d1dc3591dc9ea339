//! Wall-clock time in nanoseconds since the Unix epoch, the unit in which etcd's v2 requests carry expiration times.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub(crate) const SECOND: i64 = 1_000_000_000;

pub(crate) fn now() -> i64 {
    i64::try_from(OffsetDateTime::now_utc().unix_timestamp_nanos()).unwrap_or(i64::MAX)
}

/// The time `seconds` after `start`.
pub(crate) fn after(start: i64, seconds: u32) -> i64 {
    start.saturating_add(i64::from(seconds) * SECOND)
}

/// Seconds from `now` to `end`, rounded up; 0 once `end` has passed.
pub(crate) fn seconds_until(end: i64, now: i64) -> u32 {
    let nanoseconds = u64::try_from(end.saturating_sub(now)).unwrap_or(0);
    u32::try_from(nanoseconds.div_ceil(SECOND.unsigned_abs())).unwrap_or(u32::MAX)
}

pub(crate) fn format(time: i64) -> String {
    // Every i64 is a time between the years 1677 and 2262, which RFC 3339 can represent.
    let time = OffsetDateTime::from_unix_timestamp_nanos(time.into()).ok();
    let text = time.and_then(|time| time.format(&Rfc3339).ok());
    text.unwrap_or_default()
}

/// Parses RFC 3339. Times outside the range of an i64 saturate.
pub(crate) fn parse(text: &str) -> Option<i64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    let nanoseconds = time.unix_timestamp_nanos();
    i64::try_from(nanoseconds.clamp(i64::MIN.into(), i64::MAX.into())).ok()
}
