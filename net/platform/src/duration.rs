//! Parses and formats durations in Go's syntax (`1m30s`, `2.5ms`), which etcd uses in flags and logs.

use std::str::FromStr;
use std::time::Duration;

/// A duration flag in Go's syntax. Parse errors have the text of Go's `time.ParseDuration`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GoDuration(pub Duration);

impl FromStr for GoDuration {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = parse_duration(text).map(GoDuration);
        parsed.map_err(|_| describe_duration_error(text))
    }
}

/// Units in nanoseconds. `ms` must precede `m`, because the first matching prefix wins.
const UNITS: [(&str, u64); 8] = [
    ("h", 3_600_000_000_000),
    ("ms", 1_000_000),
    ("m", 60_000_000_000),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ns", 1),
    ("s", 1_000_000_000),
];

/// Parses `1h30m`, `1.5s`, `100ms` or `0`. Negative durations are rejected, because no flag needs them.
///
/// # Errors
/// `parse error`, the text of Go's `flag` package.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let parse_error = || "parse error".to_owned();
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    if rest.is_empty() {
        return Err(parse_error());
    }
    let mut total = 0_u64;
    while !rest.is_empty() {
        let end = rest.find(|character: char| character != '.' && !character.is_ascii_digit());
        let (number, after) = rest.split_at(end.ok_or_else(parse_error)?);
        let found = UNITS
            .iter()
            .find_map(|(unit, size)| after.strip_prefix(unit).map(|remaining| (*size, remaining)));
        let (size, remaining) = found.ok_or_else(parse_error)?;
        let part = scale(number, size).ok_or_else(parse_error)?;
        total = total
            .checked_add(part)
            .filter(|sum| *sum <= i64::MAX as u64)
            .ok_or_else(parse_error)?;
        rest = remaining;
    }
    Ok(Duration::from_nanos(total))
}

/// The error that Go's `time.ParseDuration` gives for a text that [`parse_duration`] rejects.
pub fn describe_duration_error(text: &str) -> String {
    let in_number = |character: char| character == '.' || character.is_ascii_digit();
    let mut rest = text.trim_start_matches(['+', '-']);
    while rest.starts_with(in_number) {
        let after = rest.trim_start_matches(in_number);
        let unit = &after[..after.find(in_number).unwrap_or(after.len())];
        if unit.is_empty() {
            return format!("time: missing unit in duration {text:?}");
        }
        if !UNITS.iter().any(|(known, _)| *known == unit) {
            return format!("time: unknown unit {unit:?} in duration {text:?}");
        }
        rest = &after[unit.len()..];
    }
    format!("time: invalid duration {text:?}")
}

/// Multiplies the decimal `number`, which may have a fractional part, by the unit's `size` in nanoseconds.
fn scale(number: &str, size: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
        return None;
    }
    let whole: u64 = if whole.is_empty() {
        0
    } else {
        whole.parse().ok()?
    };
    let mut part = 0_u128;
    let mut scale = u128::from(size);
    for digit in fraction.bytes().take(18) {
        part = part * 10 + u128::from(digit - b'0');
        scale *= 10;
    }
    // Convert the fractional digits to nanoseconds: part * size / 10^digits.
    let divisor = scale / u128::from(size);
    let part = part * u128::from(size) / divisor;
    whole
        .checked_mul(size)?
        .checked_add(u64::try_from(part).ok()?)
}

/// Formats a duration like Go's `time.Duration`.
pub fn format_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    if nanos == 0 {
        return "0s".to_owned();
    }
    if nanos < 1_000_000_000 {
        let (size, unit) = match nanos {
            ..1_000 => (1, "ns"),
            1_000..1_000_000 => (1_000, "µs"),
            _ => (1_000_000, "ms"),
        };
        return format!("{}{unit}", decimal(nanos, size));
    }
    let seconds = nanos / 1_000_000_000;
    let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
    let rest = decimal(
        nanos - (hours * 60 + minutes) * 60_000_000_000,
        1_000_000_000,
    );
    match (hours, minutes) {
        (0, 0) => format!("{rest}s"),
        (0, _) => format!("{minutes}m{rest}s"),
        _ => format!("{hours}h{minutes}m{rest}s"),
    }
}

/// Formats `value / size` as a decimal number without trailing zeros.
fn decimal(value: u128, size: u128) -> String {
    let digits = size.ilog10() as usize;
    let text = format!("{}.{:0digits$}", value / size, value % size);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_like_go() {
        let millis = |text: &str| text.parse().map(|GoDuration(time)| time.as_millis());
        assert_eq!(millis("1m30s"), Ok(90_000));
        assert_eq!(millis("2.5s"), Ok(2_500));
        assert_eq!(millis("300ms"), Ok(300));
        assert_eq!(millis("2h0m0s"), Ok(7_200_000));
        assert_eq!(millis("0"), Ok(0));
        for (text, error) in [
            ("", r#"time: invalid duration """#),
            ("s", r#"time: invalid duration "s""#),
            ("-1s", r#"time: invalid duration "-1s""#),
            ("5", r#"time: missing unit in duration "5""#),
            ("1s2", r#"time: missing unit in duration "1s2""#),
            ("1x", r#"time: unknown unit "x" in duration "1x""#),
        ] {
            assert_eq!(millis(text), Err(error.to_owned()));
        }
    }

    #[test]
    fn formats_like_go() {
        let format = |nanos| format_duration(Duration::from_nanos(nanos));
        assert_eq!(format(1_234_567), "1.234567ms");
        assert_eq!(format(1_500), "1.5µs");
        assert_eq!(format(2_000_000_000), "2s");
        assert_eq!(format(90_000_000_000), "1m30s");
    }
}
