//! Formats quantities with their units.

/// Formats a latency given in microseconds, in a suitable unit.
#[must_use]
pub fn latency(micros: f64) -> String {
    match micros {
        m if m < 10.0 => format!("{m:.2} us"),
        m if m < 1_000.0 => format!("{m:.0} us"),
        m if m < 10_000.0 => format!("{:.2} ms", m / 1e3),
        m if m < 1_000_000.0 => format!("{:.1} ms", m / 1e3),
        m => format!("{:.2} s", m / 1e6),
    }
}

/// Formats CPU time per request, or a dash if it is unknown.
#[must_use]
pub(crate) fn cost(micros: f64) -> String {
    if micros > 0.0 {
        format!("{micros:.2} us")
    } else {
        "-".into()
    }
}

/// Formats the average number of busy cores, or a dash if nothing was measured.
#[must_use]
pub(crate) fn cores(cpu_seconds: f64, seconds: f64) -> String {
    if seconds > 0.0 {
        format!("{:.2}", cpu_seconds / seconds)
    } else {
        "-".into()
    }
}

/// Formats a byte count in a suitable unit.
#[must_use]
pub fn size(bytes: u64) -> String {
    let bytes = bytes as f64;
    match bytes {
        b if b < 1e3 => format!("{b:.0} B"),
        b if b < 1e6 => format!("{:.1} kB", b / 1e3),
        b if b < 1e9 => format!("{:.1} MB", b / 1e6),
        b => format!("{:.2} GB", b / 1e9),
    }
}
