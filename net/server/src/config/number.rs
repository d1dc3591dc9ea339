//! Parses integers as Go's flag package does.

use super::value::ValueError;
use std::num::IntErrorKind;

/// Accepts decimal, or the prefixes `0x`, `0b`, `0o` and a leading `0` for octal. Underscores may separate digits.
pub(super) fn parse_number<T: TryFrom<i128>>(text: &str) -> Result<T, ValueError> {
    let is_signed = T::try_from(-1).is_ok();
    let (is_negative, digits) = match text.as_bytes().first() {
        Some(b'-') if is_signed => (true, &text[1..]),
        Some(b'+') if is_signed => (false, &text[1..]),
        _ => (false, text),
    };
    let (radix, digits) = match digits.get(..2) {
        Some("0x" | "0X") => (16, &digits[2..]),
        Some("0o" | "0O") => (8, &digits[2..]),
        Some("0b" | "0B") => (2, &digits[2..]),
        Some(start) if start.starts_with('0') => (8, &digits[1..]),
        _ => (10, digits),
    };
    // An underscore may directly follow a prefix.
    let is_separated = (radix != 10 || !digits.starts_with('_'))
        && !digits.ends_with('_')
        && !digits.contains("__");
    if !is_separated || digits.starts_with(['+', '-']) {
        return Err(ValueError::Syntax);
    }
    let plain: String = digits.chars().filter(|letter| *letter != '_').collect();
    let parsed = i128::from_str_radix(&plain, radix).map_err(|error| match error.kind() {
        IntErrorKind::PosOverflow => ValueError::OutOfRange,
        _ => ValueError::Syntax,
    })?;
    let value = if is_negative { -parsed } else { parsed };
    T::try_from(value).map_err(|_| ValueError::OutOfRange)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_parsed_as_in_go() {
        for (text, value) in [
            ("0", 0),
            ("-0", 0),
            ("+12", 12),
            ("05670", 3000),
            ("0o17", 15),
            ("0x_ff", 255),
            ("0_7", 7),
            ("-0b101", -5),
            ("1_000_000", 1_000_000),
        ] {
            assert_eq!(parse_number::<i64>(text), Ok(value), "{text}");
        }
        for text in [
            "", "-", "_1", "1_", "1__0", "08", "0x", "0x-1", "1e3", "1.0", " 1", "++1", "0_",
        ] {
            let refused = Err(ValueError::Syntax);
            assert_eq!(parse_number::<i64>(text), refused, "{text}");
        }
        for text in ["+1", "-1"] {
            assert_eq!(parse_number::<u64>(text), Err(ValueError::Syntax), "{text}");
        }
        for text in [
            "9223372036854775808",
            "999999999999999999999999999999999999999999",
        ] {
            let refused = Err(ValueError::OutOfRange);
            assert_eq!(parse_number::<i64>(text), refused, "{text}");
        }
    }
}
