//! Reorders arguments, because etcd's tools also accept a command's flags before its name, as in `--consistency s get key`.

use clap::{Arg, Command};
use std::ffi::OsString;

/// Moves the command names to the front if one of their flags precedes them.
#[must_use]
pub fn reordered(program: &Command, args: Vec<OsString>) -> Vec<OsString> {
    let mut reordered = args.clone();
    let mut is_needed = false;
    let mut command = program;
    // Skip the program name.
    let mut index = 1;
    while let Some((offset, has_unknown)) = first_name(program, command, reordered.get(index..)) {
        let name = reordered.remove(index + offset);
        let found = find_subcommand(command, &name.to_string_lossy());
        reordered.insert(
            if found.is_some() {
                index
            } else {
                index + offset
            },
            name,
        );
        let Some(next) = found else { break };
        is_needed |= has_unknown;
        command = next;
        index += 1;
    }
    if is_needed { reordered } else { args }
}

/// The subcommand with this name, or else the only one whose name starts with it.
fn find_subcommand<'a>(command: &'a Command, name: &str) -> Option<&'a Command> {
    let subcommands = command.get_subcommands();
    let mut longer = subcommands.filter(|found| found.get_name().starts_with(name));
    let only = longer.next().filter(|_| longer.next().is_none());
    command.find_subcommand(name).or(only)
}

/// The index of the first argument that is neither a flag nor a flag's value, and whether an unknown flag precedes it. As in Go's
/// cobra, an unknown flag is assumed to take a value.
fn first_name(
    program: &Command,
    command: &Command,
    args: Option<&[OsString]>,
) -> Option<(usize, bool)> {
    let (args, mut index, mut has_unknown) = (args?, 0, false);
    loop {
        let word = args.get(index)?.to_string_lossy();
        let Some(flag) = word.strip_prefix('-') else {
            return Some((index, has_unknown));
        };
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (flag, None),
        };
        let matches_name = |arg: &&Arg| match name.strip_prefix('-') {
            Some(long) => arg.get_long() == Some(long),
            None => arg.get_short() == name.chars().next(),
        };
        if matches!(name, "-" | "-help" | "h") {
            return None;
        }
        let mut known = program.get_arguments().chain(command.get_arguments());
        let known = known.find(matches_name);
        has_unknown |= known.is_none();
        let is_alone = value.is_some()
            || known.is_some_and(Arg::is_require_equals_set)
            || !name.starts_with('-') && name.len() > 1;
        index += if is_alone { 1 } else { 2 };
    }
}
