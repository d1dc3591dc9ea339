//! Parses the command line with the syntax of Go's flag package: `-f`, `--f`, `--f=v`, `--f v`.

use super::flags::{self, Flag, Kind};
use super::suggestion;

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

/// Parses the arguments (without the program name). The error is Go's message, which is followed by the usage text.
pub(super) fn parse(arguments: &[String]) -> Result<CommandLine, String> {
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
            return Err(format!("bad flag syntax: {argument}"));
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
            let hint = suggestion::for_flag(name);
            return Err(format!("flag provided but not defined: -{name}{hint}"));
        };
        let switch = flag.kind.is_bool() || flag.name == "version";
        let value = match value {
            Some(value) => value,
            None if switch => "true".to_owned(),
            None => {
                let next = rest.next().cloned();
                next.ok_or_else(|| format!("flag needs an argument: -{name}"))?
            }
        };
        line.given.push(ParsedFlag { flag, value });
    }
    Ok(line)
}

/// Formats the error for an invalid flag value.
pub(super) fn refused(given: &ParsedFlag, reason: &str) -> String {
    let (name, value) = (given.flag.name, &given.value);
    if let Kind::Bool(_) = given.flag.kind.syntax() {
        return format!("invalid boolean value {value:?} for -{name}: {reason}");
    }
    format!("invalid value {value:?} for flag -{name}: {reason}")
}
