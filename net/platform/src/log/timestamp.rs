//! Timestamps in the format of etcd's log.

use std::fmt::Write as _;
use std::time::{SystemTime, UNIX_EPOCH};
use time::OffsetDateTime;

/// Appends `2006-01-02T15:04:05.000000Z`, in UTC. Times outside the years 1970 to 9999 appear as the Unix epoch.
pub(super) fn push(into: &mut String, time: SystemTime) {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let utc = OffsetDateTime::from_unix_timestamp_nanos(since_epoch.as_nanos().cast_signed());
    let utc = utc.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = (utc.year(), u8::from(utc.month()), utc.day());
    let (hour, minute, second, micros) = utc.to_hms_micro();
    // Writing to a string cannot fail.
    let _ = write!(
        into,
        "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{micros:06}Z"
    );
}

/// The pattern of [`for_file`], with zeros for digits.
pub(super) const FILE_PATTERN: &str = "0000-00-00T00-00-00.000";

/// A timestamp for file names: millisecond precision and no colons.
pub(super) fn for_file(time: SystemTime) -> String {
    let mut text = String::new();
    push(&mut text, time);
    text.truncate(FILE_PATTERN.len());
    text.replace(':', "-")
}
