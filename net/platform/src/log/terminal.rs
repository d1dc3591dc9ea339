//! Short lines for a person at a terminal.

use super::line::Level;
use super::timestamp;
use super::value::LogValue;
use std::fmt::Write as _;
use std::time::SystemTime;

/// An info line shows at most this many fields, because some list the whole configuration. Warnings and errors show all.
const MAX_INFO_FIELDS: usize = 4;

/// Formats one line, including the newline.
pub(super) fn format(
    level: Level,
    time: SystemTime,
    message: &str,
    fields: &[(&str, &dyn LogValue)],
) -> String {
    let mut stamp = String::new();
    timestamp::push(&mut stamp, time);
    let clock = stamp.split(['T', '.']).nth(1).unwrap_or_default();
    let mut line = format!("{clock}Z {:<5} {}", level.name(), message.trim_end());
    let limit = if level > Level::Info {
        fields.len()
    } else {
        MAX_INFO_FIELDS
    };
    for (name, value) in fields.iter().take(limit) {
        let mut json = String::new();
        value.push_json(&mut json);
        let text = json
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'));
        let text = text.unwrap_or(&json).replace("\\\"", "\"");
        let _ = write!(line, "  {name}={text}");
    }
    if fields.len() > limit {
        let _ = write!(line, "  (and {} more)", fields.len() - limit);
    }
    // Keys and user names come from clients, and must not control the terminal.
    line.replace(char::is_control, "\u{fffd}") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn only_info_lines_omit_fields_and_none_has_control_characters() {
        let time = SystemTime::UNIX_EPOCH + Duration::from_millis(3_723_500);
        let fields: [(&str, &dyn LogValue); 5] = [
            ("key", &"\"a\"\u{9b}2J"),
            ("b", &2_u8),
            ("c", &3_u8),
            ("d", &4_u8),
            ("e", &5_u8),
        ];
        assert_eq!(
            format(Level::Info, time, "put\x1b", &fields),
            "01:02:03Z info  put\u{fffd}  key=\"a\"\\u009b2J  b=2  c=3  d=4  (and 1 more)\n"
        );
        assert!(format(Level::Warn, time, "put", &fields).ends_with("  d=4  e=5\n"));
    }
}
