//! Parses the command line with the syntax of Go's flag package: `-f`, `--f`, `--f=v`, `--f v`.

use super::error::UsageError;
use super::flags::{self, Flag};
use super::value::ValueError;

/// A flag and its value.
#[derive(Clone)]
pub(super) struct ParsedFlag {
    pub(super) flag: &'static Flag,
    pub(super) value: String,
}

/// The parsed command line.
#[derive(Default)]
pub(super) struct CommandLine {
    pub(super) given: Vec<ParsedFlag>,
    pub(super) help: bool,
    /// The first argument that is not a flag.
    pub(super) positional: Option<String>,
}

/// Parses the arguments (without the program name).
pub(super) fn parse(arguments: &[String]) -> Result<CommandLine, UsageError> {
    let mut line = CommandLine::default();
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let Some(name) = argument.strip_prefix('-').filter(|name| !name.is_empty()) else {
            line.positional = Some(argument.clone());
            return Ok(line);
        };
        if name == "-" {
            line.positional = rest.next().cloned();
            return Ok(line);
        }
        let name = name.strip_prefix('-').unwrap_or(name);
        if name.starts_with(['-', '=']) {
            return Err(UsageError::Syntax(argument.clone()));
        }
        let (name, value) = match name.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (name, None),
        };
        let Some(flag) = flags::find(name) else {
            if name == "help" || name == "h" {
                line.help = true;
                return Ok(line);
            }
            return Err(UsageError::UnknownFlag {
                name: name.to_owned(),
            });
        };
        let switch = flag.kind.is_bool() || flag.name == "version";
        let value = match value {
            Some(value) => value,
            None if switch => "true".to_owned(),
            None => {
                let next = rest.next().cloned();
                next.ok_or(UsageError::NoValue(flag.name))?
            }
        };
        line.given.push(ParsedFlag { flag, value });
    }
    Ok(line)
}

/// The error for an invalid flag value.
pub(super) fn refused(given: &ParsedFlag, error: ValueError) -> UsageError {
    let (flag, value) = (given.flag.name, given.value.clone());
    if given.flag.kind.is_bool() {
        UsageError::Boolean { flag, value, error }
    } else {
        UsageError::Value { flag, value, error }
    }
}
