//! Usage errors in etcdctl's wording.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::num::{IntErrorKind, ParseIntError};

/// etcdctl's message for a usage error, if it has one.
pub(crate) fn usage_error(error: &clap::Error) -> Option<String> {
    let part = |kind| error.get(kind).map(ToString::to_string);
    let argument = part(ContextKind::InvalidArg).unwrap_or_default();
    let flag = argument.split([' ', '[', '=']).next().unwrap_or_default();
    Some(match error.kind() {
        ErrorKind::UnknownArgument => match flag.strip_prefix('-') {
            Some(letter) if !letter.starts_with('-') => {
                format!("unknown shorthand flag: '{letter}' in -{letter}")
            }
            _ => format!("unknown flag: {flag}"),
        },
        ErrorKind::InvalidSubcommand => {
            let command = part(ContextKind::InvalidSubcommand)?;
            format!("unknown command {command:?} for \"etcdctl\"")
        }
        ErrorKind::InvalidValue if is_missing(error) => format!("flag needs an argument: {flag}"),
        ErrorKind::ValueValidation | ErrorKind::InvalidValue => {
            let value = part(ContextKind::InvalidValue)?;
            let why = std::error::Error::source(error)?;
            let why = match why.downcast_ref::<ParseIntError>() {
                Some(why) => not_a_number(&value, why),
                None => why.to_string(),
            };
            format!("invalid argument {value:?} for {flag:?} flag: {why}")
        }
        _ => return None,
    })
}

fn is_missing(error: &clap::Error) -> bool {
    matches!(error.get(ContextKind::InvalidValue), Some(ContextValue::String(value)) if value.is_empty())
}

fn not_a_number(value: &str, why: &ParseIntError) -> String {
    // A valid negative number is rejected only by an unsigned flag.
    let function = match value.parse::<i64>() {
        Ok(..0) => "ParseUint",
        _ => "ParseInt",
    };
    let why = match why.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
        _ => "invalid syntax",
    };
    format!("strconv.{function}: parsing {value:?}: {why}")
}
