//! Parses integer flags like Go's `strconv.ParseInt` with base 0: `0x1f`, `0o17`, `017`, `0b11` and `1_000`.

use std::any::TypeId;
use std::num::ParseIntError;

/// Makes a flag of type `i64` accept Go's integer syntax. Those are the flags shared with etcdctl: revisions, limits and TTLs.
pub(super) fn with_go_conventions(flag: clap::Arg) -> clap::Arg {
    if flag.get_value_parser().type_id() == TypeId::of::<i64>() {
        flag.value_parser(parse)
    } else {
        flag
    }
}

fn parse(text: &str) -> Result<i64, ParseIntError> {
    let (sign, unsigned) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', ..] => (8, unsigned),
        _ => (10, unsigned),
    };
    if unsigned.split('_').any(str::is_empty) || digits.contains(['+', '-']) {
        // The text is not a valid decimal number either, so parsing it as one produces the error to return.
        return text.parse();
    }
    i64::from_str_radix(&format!("{sign}{}", digits.replace('_', "")), radix)
}
