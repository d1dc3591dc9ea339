//! Formats byte sizes for messages and tables.

/// Formats a size in SI units. Values below 10 get one decimal place, as in `1.5 kB`.
#[must_use]
pub fn human_bytes(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    let (mut size, mut unit) = (bytes as f64, 0);
    while size >= 1000.0 && unit + 1 < UNITS.len() {
        size /= 1000.0;
        unit += 1;
    }
    let size = (size * 10.0).round() / 10.0;
    let unit = UNITS[unit];
    match size {
        size if bytes < 10 => format!("{size:.0} {unit}"),
        size if size < 10.0 => format!("{size:.1} {unit}"),
        size => format!("{size:.0} {unit}"),
    }
}
