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
            Some(character) if !character.starts_with('-') => {
                format!("unknown shorthand flag: '{character}' in -{character}")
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
            let reason = std::error::Error::source(error)?;
            let reason = match reason.downcast_ref::<ParseIntError>() {
                Some(reason) => not_a_number(&value, reason),
                None => reason.to_string(),
            };
            format!("invalid argument {value:?} for {flag:?} flag: {reason}")
        }
        _ => return None,
    })
}

fn is_missing(error: &clap::Error) -> bool {
    matches!(error.get(ContextKind::InvalidValue), Some(ContextValue::String(value)) if value.is_empty())
}

fn not_a_number(value: &str, reason: &ParseIntError) -> String {
    // A valid negative number is rejected only by an unsigned flag.
    let function = match value.parse::<i64>() {
        Ok(..0) => "ParseUint",
        _ => "ParseInt",
    };
    let reason = match reason.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
        _ => "invalid syntax",
    };
    format!("strconv.{function}: parsing {value:?}: {reason}")
}

/// Replaces clap's suggestions for an unknown command, which include hidden abbreviations and omit nested commands such as
/// `endpoint status`.
pub(crate) fn suggest_commands(error: &mut clap::Error) {
    let Some(word) = error.get(ContextKind::InvalidSubcommand) else {
        return;
    };
    let word = word.to_string();
    let program = <super::Options as clap::CommandFactory>::command();
    let (mut nested, mut names) = (Vec::new(), Vec::new());
    for command in program.get_subcommands() {
        names.push(command.get_name());
        names.extend(command.get_subcommands().map(clap::Command::get_name));
        if command.find_subcommand(&word).is_some() {
            nested.push(format!("{} {word}", command.get_name()));
        }
    }
    if word == "delete" {
        nested.push("del".to_owned());
    }
    let mut similar = match error.remove(ContextKind::SuggestedSubcommand) {
        Some(ContextValue::Strings(similar)) => similar,
        _ => Vec::new(),
    };
    similar.retain(|name| names.contains(&name.as_str()));
    let suggested = if nested.is_empty() { similar } else { nested };
    if !suggested.is_empty() {
        let suggested = ContextValue::Strings(suggested);
        error.insert(ContextKind::SuggestedSubcommand, suggested);
    }
}
