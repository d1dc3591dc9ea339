//! Parses integers as `protojson` does: from JSON numbers or strings, which may have a fraction or an exponent as long as the value
//! is integral.

use super::{scan::Scanner, token::Token};
use std::str::FromStr;

/// No 64-bit integer has more digits than this.
const MAX_DIGITS: usize = 20;

/// The integer value of a token; `None` if it is not a number, not integral, or out of range.
pub(super) fn integer<T: FromStr>(token: &Token<'_>) -> Option<T> {
    match token {
        Token::Number(text) => to_plain_digits(text)?.parse().ok(),
        Token::Text(text) if is_number(text) => to_plain_digits(text)?.parse().ok(),
        _ => None,
    }
}

/// Whether the text is exactly one JSON number.
fn is_number(text: &str) -> bool {
    let mut scanner = Scanner::new();
    let starts_like_number = text.starts_with(|first: char| first == '-' || first.is_ascii_digit());
    let continues_number = |byte| scanner.step(byte) == Ok(super::Progress::Within);
    starts_like_number && text.bytes().all(continues_number) && scanner.is_complete_number()
}

/// Rewrites a JSON number as plain digits; `None` if it is not integral or is too long.
fn to_plain_digits(text: &str) -> Option<String> {
    let (sign, text) = match text.strip_prefix('-') {
        Some(rest) => ("-", rest),
        None => ("", text),
    };
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().ok()?),
        None => (text, 0),
    };
    let (digits, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = match digits {
        "0" => "",
        digits => digits,
    };
    let fraction = fraction.trim_end_matches('0');
    if digits.is_empty() && fraction.is_empty() {
        return Some("0".to_owned());
    }
    let shift = usize::try_from(exponent.unsigned_abs()).ok()?;
    if exponent < 0 {
        let kept = digits.len().checked_sub(shift)?;
        let (kept, dropped) = digits.split_at_checked(kept)?;
        let is_whole = fraction.is_empty() && dropped.bytes().all(|digit| digit == b'0');
        return is_whole.then(|| format!("{sign}{kept}"));
    }
    if fraction.len() > shift || digits.len().saturating_add(shift) > MAX_DIGITS {
        return None;
    }
    let zeros = "0".repeat(shift - fraction.len());
    Some(format!("{sign}{digits}{fraction}{zeros}"))
}
