//! Boolean flags in Go's syntax: `--flag`, `--flag=true` or `--flag=false`.

use clap::{Arg, ArgAction, Command};

/// Makes every boolean flag of a command and its subcommands accept an optional value, as the flags of etcd's tools do.
///
/// `requires` and `conflicts_with` ignore an omitted flag, but apply to `--flag=false`, because clap checks only for presence.
#[must_use]
pub fn with_go_booleans(command: Command) -> Command {
    command
        .mut_args(with_optional_value)
        .mut_subcommands(with_go_booleans)
}

fn with_optional_value(arg: Arg) -> Arg {
    if !matches!(arg.get_action(), ArgAction::SetTrue) {
        return arg;
    }
    let is_on = arg
        .get_default_values()
        .first()
        .is_some_and(|value| value == "true");
    arg.action(ArgAction::Set)
        .num_args(0..=1)
        // Otherwise the flag would consume a positional argument that follows it.
        .require_equals(true)
        .default_missing_value("true")
        .default_value(if is_on { "true" } else { "false" })
        .hide_default_value(!is_on)
        .value_name("true|false")
        .value_parser(parse_bool)
}

/// Parses a boolean like Go's `strconv.ParseBool`.
fn parse_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(format!(
            "strconv.ParseBool: parsing {text:?}: invalid syntax"
        )),
    }
}
