//! The values of log fields.

use super::timestamp;
use crate::duration::format_duration;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// A value that can be logged as a JSON field.
pub trait LogValue {
    /// Appends the value as JSON.
    fn push_json(&self, into: &mut String);
}

/// Appends `text` as a JSON string.
pub(super) fn push_string(into: &mut String, text: &str) {
    use fmt::Write as _;
    into.push('"');
    for character in text.chars() {
        match character {
            '"' => into.push_str("\\\""),
            '\\' => into.push_str("\\\\"),
            '\n' => into.push_str("\\n"),
            '\r' => into.push_str("\\r"),
            '\t' => into.push_str("\\t"),
            // JSON allows the C1 controls, but a terminal that shows the log may obey them.
            control if control.is_control() => {
                // Writing to a string cannot fail.
                let _ = write!(into, "\\u{:04x}", control as u32);
            }
            other => into.push(other),
        }
    }
    into.push('"');
}

/// Logs any `Display` value, such as an error or address, as a string.
pub struct DisplayValue<T>(pub T);

impl<T: fmt::Display> LogValue for DisplayValue<T> {
    fn push_json(&self, into: &mut String) {
        push_string(into, &self.0.to_string());
    }
}

/// Logs a time in the format of the `ts` field.
pub struct TimeValue(pub SystemTime);

impl LogValue for TimeValue {
    fn push_json(&self, into: &mut String) {
        into.push('"');
        timestamp::push(into, self.0);
        into.push('"');
    }
}

impl LogValue for str {
    fn push_json(&self, into: &mut String) {
        push_string(into, self);
    }
}

impl LogValue for String {
    fn push_json(&self, into: &mut String) {
        push_string(into, self);
    }
}

impl LogValue for Path {
    fn push_json(&self, into: &mut String) {
        push_string(into, &self.to_string_lossy());
    }
}

impl LogValue for PathBuf {
    fn push_json(&self, into: &mut String) {
        self.as_path().push_json(into);
    }
}

impl LogValue for Duration {
    /// As Go prints durations: `1.5s`, `100ms`.
    fn push_json(&self, into: &mut String) {
        push_string(into, &format_duration(*self));
    }
}

impl<T: LogValue + ?Sized> LogValue for &T {
    fn push_json(&self, into: &mut String) {
        (**self).push_json(into);
    }
}

impl<T: LogValue> LogValue for [T] {
    fn push_json(&self, into: &mut String) {
        into.push('[');
        for (index, value) in self.iter().enumerate() {
            if index > 0 {
                into.push(',');
            }
            value.push_json(into);
        }
        into.push(']');
    }
}

impl<T: LogValue> LogValue for Vec<T> {
    fn push_json(&self, into: &mut String) {
        self.as_slice().push_json(into);
    }
}

macro_rules! plain {
    ($($type:ty),*) => {$(
        impl LogValue for $type {
            fn push_json(&self, into: &mut String) {
                into.push_str(&self.to_string());
            }
        }
    )*};
}

plain!(bool, u8, u16, u32, u64, usize, i32, i64, isize, f64);
