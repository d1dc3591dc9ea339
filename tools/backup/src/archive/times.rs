//! Times as people type and read them. Inside the archive, a time is a number of milliseconds since the Unix epoch.

use crate::schedule::parse_period;
use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use reeve_api::journalpb::ClockChange;

/// Parses an RFC 3339 time, a local date and time, a local time of day, or a duration before now.
pub fn parse_time(text: &str) -> Result<i64, String> {
    parse_time_at(text, Timestamp::now(), local_zone())
}

fn unknown_zone(name: &str) -> String {
    format!(
        "time zone {name:?} is unknown, or this system has no zone files: pass a UTC offset instead, as in 2026-12-30T14:32:00+01:00"
    )
}

/// The system's time zone, which is UTC if none is set. One that is set but cannot be loaded is an error.
fn local_zone() -> Result<TimeZone, String> {
    TimeZone::try_system().or_else(|_| {
        let link = || Some(std::fs::read_link("/etc/localtime").ok()?.into_os_string());
        let name = std::env::var_os("TZ").or_else(link).unwrap_or_default();
        match name.to_string_lossy() {
            name if name.is_empty()
                || name.trim_start_matches(':').rsplit('/').next() == Some("UTC") =>
            {
                Ok(TimeZone::UTC)
            }
            name => Err(unknown_zone(&name)),
        }
    })
}

fn parse_time_at(
    text: &str,
    now: Timestamp,
    zone: Result<TimeZone, String>,
) -> Result<i64, String> {
    let text = text.trim();
    if text == "now" {
        return Ok(now.as_millisecond());
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(time.as_millisecond());
    }
    if let Some(elapsed_ms) = parse_elapsed(text) {
        return Ok(now.as_millisecond().saturating_sub(elapsed_ms));
    }
    // The parsers of local times would ignore a zone in brackets.
    let (text, zone) = match (text.strip_suffix("UTC"), text.split_once('[')) {
        (_, Some((text, name))) => {
            let name = name.strip_suffix(']').unwrap_or(name);
            (text, TimeZone::get(name).map_err(|_| unknown_zone(name))?)
        }
        (Some(text), None) => (text, TimeZone::UTC),
        (None, None) => (text, zone?),
    };
    let text = text.trim_end();
    // They would also ignore an offset that contradicts the zone.
    let has_offset = text.parse::<Timestamp>().is_ok();
    let local = text.parse::<DateTime>().ok().filter(|_| !has_offset);
    let local = local.or_else(|| latest_time_of_day(text, zone.to_datetime(now)));
    let local = local.ok_or(
        "expected a time such as 2026-12-30T14:32:00Z, \"2026-12-30 14:32\" or 14:32 (local time), or 10m (ago)",
    )?;
    let time = zone.to_ambiguous_timestamp(local).unambiguous();
    let time = time.map_err(
        |_| "a clock change skips or repeats this local time: add a UTC offset, such as +01:00",
    )?;
    Ok(time.as_millisecond())
}

fn parse_elapsed(text: &str) -> Option<i64> {
    let text = text.strip_suffix("ago").unwrap_or(text).trim_end();
    // The duration parser would read `14:32:00` as hours, minutes and seconds.
    if text.contains(':') {
        return None;
    }
    let duration = text
        .parse::<SignedDuration>()
        .map(SignedDuration::unsigned_abs);
    let duration = duration.ok().or_else(|| parse_period(text).ok())?;
    i64::try_from(duration.as_millis()).ok()
}

/// The most recent occurrence of a time of day.
fn latest_time_of_day(text: &str, now: DateTime) -> Option<DateTime> {
    let (hour, rest) = text.split_once(':')?;
    // The parser of times of day would ignore an offset.
    if rest.contains(['+', '-']) {
        return None;
    }
    let time: Time = format!("{hour:0>2}:{rest}").parse().ok()?;
    let today = now.date().to_datetime(time);
    if today <= now {
        Some(today)
    } else {
        today.yesterday().ok()
    }
}

/// RFC 3339 in UTC, with milliseconds.
pub fn format_time(time_ms: i64) -> String {
    match Timestamp::from_millisecond(time_ms) {
        Ok(time) => format!("{time:.3}"),
        Err(_) => format!("{time_ms} ms after the epoch"),
    }
}

/// A change of the cluster's clock, as a clause.
pub fn describe_step(step: &ClockChange) -> String {
    let (from, to) = (format_time(step.from_ms), format_time(step.to_ms));
    format!("the clock stepped from {from} to {to}")
}

/// The time in UTC and in the local time zone, so that the user can check how an argument was read.
pub fn describe_time(time_ms: i64) -> String {
    let Ok(time) = Timestamp::from_millisecond(time_ms) else {
        return format_time(time_ms);
    };
    let Ok(zone) = local_zone() else {
        return format_time(time_ms);
    };
    let local = zone.to_datetime(time);
    format!(
        "{time:.3} ({} local time)",
        local.strftime("%Y-%m-%d %H:%M:%S")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<String, String> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = "2026-12-30T14:10:00Z".parse().unwrap();
        parse_time_at(text, now, Ok(zone)).map(format_time)
    }

    #[test]
    fn times_are_read_as_people_type_them() {
        for (text, expected) in [
            ("2026-12-30T13:32:05.25Z", "2026-12-30T13:32:05.250Z"),
            ("2026-12-30 14:32:00+02:00", "2026-12-30T12:32:00.000Z"),
            ("2026-07-01 14:32", "2026-07-01T12:32:00.000Z"),
            ("2026-12-30 14:32 UTC", "2026-12-30T14:32:00.000Z"),
            ("14:32:10", "2026-12-30T13:32:10.000Z"),
            ("9:05", "2026-12-30T08:05:00.000Z"),
            ("23:50", "2026-12-29T22:50:00.000Z"),
            ("10m", "2026-12-30T14:00:00.000Z"),
            ("10 minutes ago", "2026-12-30T14:00:00.000Z"),
            ("1h30m ago", "2026-12-30T12:40:00.000Z"),
            ("2d", "2026-12-28T14:10:00.000Z"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_named_zone_is_used_or_refused() {
        assert_eq!(read("12:30[UTC]").unwrap(), "2026-12-30T12:30:00.000Z");
        for text in ["18:30[Asia/Tokyo]", "2026-12-30 18:30[Asia/Tokyo]"] {
            let expected =
                TimeZone::get("Asia/Tokyo").map(|_| "2026-12-30T09:30:00.000Z".to_owned());
            assert_eq!(read(text).ok(), expected.ok(), "{text}");
        }
        assert!(
            read("18:30[Asia/Nowhere]")
                .unwrap_err()
                .contains("is unknown")
        );
    }

    #[test]
    fn unclear_times_are_refused() {
        for text in [
            "",
            "10",
            "1432",
            "25:00",
            "14:32+05:00",
            "2026-12-30 14:30+09:00 UTC",
            "yesterday",
            "2026-02-30 10:00",
        ] {
            assert!(read(text).unwrap_err().starts_with("expected"), "{text}");
        }
        for text in ["2026-03-29 02:30", "2026-10-25 02:30"] {
            assert!(read(text).unwrap_err().contains("clock change"), "{text}");
        }
    }
}
