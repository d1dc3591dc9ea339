//! Log levels and line formats.

use super::{
    timestamp,
    value::{self, LogValue},
};
use std::{str::FromStr, time::SystemTime};

/// The severity of a line. These are etcd's levels; `panic` and `fatal` mean that the process exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Details for debugging.
    Debug,
    /// Normal operation.
    Info,
    /// A condition that needs an operator's attention.
    Warn,
    /// A failure.
    Error,
    /// A violated invariant that terminates the process.
    Panic,
    /// A failure that terminates the process.
    Fatal,
}

impl Level {
    pub(super) fn name(self) -> &'static str {
        match self {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
            Level::Panic => "panic",
            Level::Fatal => "fatal",
        }
    }
}

impl FromStr for Level {
    type Err = String;

    fn from_str(text: &str) -> Result<Level, String> {
        // etcd accepts levels in upper or lower case.
        Ok(match &*text.to_ascii_lowercase() {
            "debug" => Level::Debug,
            "info" | "" => Level::Info,
            "warn" | "warning" => Level::Warn,
            "error" => Level::Error,
            "dpanic" | "panic" => Level::Panic,
            "fatal" => Level::Fatal,
            _ => return Err(format!("unrecognized level: {text:?}")),
        })
    }
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// One JSON object per line.
    #[default]
    Json,
    /// Tab-separated columns, for human readers.
    Console,
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Format, String> {
        match text {
            "json" | "" => Ok(Format::Json),
            "console" => Ok(Format::Console),
            other => Err(format!(
                "unknown log format: {other}, supported values json, console"
            )),
        }
    }
}

/// Formats one line, including the newline.
pub(super) fn format(
    format: Format,
    level: Level,
    time: SystemTime,
    caller: &str,
    message: &str,
    fields: &[(&str, &dyn LogValue)],
) -> String {
    let mut line = String::with_capacity(192);
    let caller = short_caller(caller);
    match format {
        Format::Json => {
            line.push_str("{\"level\":\"");
            line.push_str(level.name());
            line.push_str("\",\"ts\":\"");
            timestamp::push(&mut line, time);
            line.push_str("\",\"caller\":");
            value::push_string(&mut line, caller);
            line.push_str(",\"msg\":");
            value::push_string(&mut line, message);
            for field in fields {
                line.push(',');
                push_field(&mut line, field);
            }
            line.push('}');
        }
        Format::Console => {
            timestamp::push(&mut line, time);
            for column in [level.name(), caller, message] {
                line.push('\t');
                line.push_str(column);
            }
            if !fields.is_empty() {
                line.push_str("\t{");
                for (index, field) in fields.iter().enumerate() {
                    if index > 0 {
                        line.push_str(", ");
                    }
                    push_field(&mut line, field);
                }
                line.push('}');
            }
        }
    }
    line.push('\n');
    line
}

fn push_field(line: &mut String, (name, value): &(&str, &dyn LogValue)) {
    value::push_string(line, name);
    line.push(':');
    value.push_json(line);
}

/// Shortens a source path to its last directory and file name, like etcd's `caller` field.
fn short_caller(caller: &str) -> &str {
    let mut slashes = caller.rmatch_indices('/').skip(1);
    slashes.next().map_or(caller, |(at, _)| &caller[at + 1..])
}
