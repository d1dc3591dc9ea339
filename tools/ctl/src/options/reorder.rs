//! Reorders arguments, because etcdctl also accepts a command's flags before its name, as in `--consistency s get key`.

use clap::{Arg, Command};
use std::ffi::OsString;

/// Moves the command names to the front if one of their flags precedes them.
pub(super) fn reordered(program: &Command, args: Vec<OsString>) -> Vec<OsString> {
    let mut reordered = args.clone();
    let mut is_needed = false;
    let mut command = program;
    // Skip the program name.
    let mut index = 1;
    while let Some((offset, has_unknown)) = first_name(program, command, reordered.get(index..)) {
        let name = reordered.remove(index + offset);
        let found = command.find_subcommand(&name);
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;

    fn arrange(line: &str) -> String {
        let args = line.split(' ').map(OsString::from).collect();
        let args = reordered(&super::super::program(), args);
        args.join(OsStr::new(" ")).into_string().unwrap()
    }

    #[test]
    fn flags_may_precede_their_command() {
        for (line, expected) in [
            ("r --consistency s get a", "r get --consistency s a"),
            (
                "r --hex --rev=3 get a -w json",
                "r get --hex --rev=3 a -w json",
            ),
            (
                "r -w json --consistency s member list",
                "r member list -w json --consistency s",
            ),
            (
                "r member --learner=true add m",
                "r member add --learner=true m",
            ),
        ] {
            assert_eq!(arrange(line), expected);
        }
        for line in [
            "r -w json --hex get a --rev 3",
            "r --user root get a",
            "r put -- --consistency get",
            "r --nonsense",
            "r --help get",
            "r",
        ] {
            assert_eq!(arrange(line), line);
        }
    }
}
