//! Sizes in bytes, as operators write them.

/// The text is not a size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a size: use a number of bytes, or a unit as in 500MB or 8GiB")]
pub struct InvalidSize(String);

/// Parses a number of bytes with an optional unit. `G` and `GB` are powers of 1,000, and `Gi` and `GiB` powers of 1,024.
///
/// # Errors
/// The text is not a size, or the size exceeds 64 bits.
pub fn parse_size(text: &str) -> Result<u64, InvalidSize> {
    // Without a unit, the dot in 1.024 may separate thousands.
    let size = if text.ends_with(char::is_alphabetic) {
        parse_size::parse_size(text).ok()
    } else {
        text.parse().ok()
    };
    size.ok_or_else(|| InvalidSize(text.to_owned()))
}

/// Formats a size without rounding, in the largest unit that divides it, so that [`parse_size`] reads it back.
#[must_use]
pub fn format_size(bytes: u64) -> String {
    const UNITS: [(u64, &str); 8] = [
        (1 << 40, "TiB"),
        (1_000_000_000_000, "TB"),
        (1 << 30, "GiB"),
        (1_000_000_000, "GB"),
        (1 << 20, "MiB"),
        (1_000_000, "MB"),
        (1 << 10, "KiB"),
        (1_000, "kB"),
    ];
    let divides = |(factor, _): &(u64, &str)| bytes >= *factor && bytes.is_multiple_of(*factor);
    let (factor, unit) = UNITS.into_iter().find(divides).unwrap_or((1, "B"));
    format!("{}{unit}", bytes / factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_with_decimal_and_binary_units() {
        for (text, bytes) in [
            ("0", 0),
            ("8GiB", 8 << 30),
            ("8Gi", 8 << 30),
            ("8 gb", 8_000_000_000),
            ("1.5MiB", 3 << 19),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
        for text in [
            "",
            "GiB",
            "-1GB",
            "1.024",
            "1,5GB",
            "8GiBs",
            "99999999999GB",
        ] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_formatted_size_reads_back() {
        for text in ["0B", "1025B", "8GiB", "8GB", "1536MiB", "200MB"] {
            assert_eq!(format_size(parse_size(text).unwrap()), text);
        }
    }
}
