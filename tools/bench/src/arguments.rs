//! Accepts the command lines of etcd's `benchmark`, which put flags before the subcommand and use keys of 8 bytes.

use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, FromArgMatches};

use super::error::{BenchError, BenchResult};
use super::keys::KeySpace;
use super::options::{Cli, Command, RunOptions, Workload};
use super::thresholds::Thresholds;

/// The default of `--key-prefix`.
pub(crate) const KEY_PREFIX: &str = "bench/";

/// Moves the flags that precede the subcommand behind it. `arguments` begins with the program's name.
pub(crate) fn subcommand_first(
    command: &clap::Command,
    mut arguments: Vec<OsString>,
) -> Vec<OsString> {
    let takes_next_word = |word: &str| {
        let mut flags =
            (command.get_subcommands().chain([command])).flat_map(clap::Command::get_arguments);
        let flag = word
            .strip_prefix("--")
            .and_then(|name| flags.find(|flag| flag.get_long() == Some(name)));
        flag.is_some_and(|flag| flag.get_action().takes_values() && !flag.is_require_equals_set())
    };
    let mut index = 1;
    while let Some(word) = arguments.get(index).and_then(|word| word.to_str()) {
        if !word.starts_with('-') {
            if command.find_subcommand(word).is_some() {
                arguments[1..=index].rotate_right(1);
            }
            break;
        }
        index += 1 + usize::from(takes_next_word(word));
    }
    arguments
}

/// The parsed subcommand. The default key prefix is shortened if the keys are too small for it.
pub(crate) fn command_of(matches: &ArgMatches) -> Result<Command, clap::Error> {
    let mut command = Cli::from_arg_matches(matches)?.command;
    if let (Command::Run(workload), Some((_, flags))) = (&mut command, matches.subcommand())
        && flags.value_source("key_prefix") == Some(ValueSource::DefaultValue)
    {
        let data = &mut workload.run_options_mut().data;
        let fits = |prefix: &&str| {
            KeySpace::new(prefix, data.key_size.clone(), data.key_space_size).is_ok()
        };
        let prefix = [KEY_PREFIX, "b/"].into_iter().find(fits);
        prefix
            .unwrap_or(KEY_PREFIX)
            .clone_into(&mut data.key_prefix);
    }
    Ok(command)
}

/// Parses a workload and its options.
pub(crate) fn workload<'a>(words: impl IntoIterator<Item = &'a str>) -> BenchResult<Workload> {
    workload_with_thresholds(words).map(|(workload, _)| workload)
}

pub(crate) fn workload_with_thresholds<'a>(
    words: impl IntoIterator<Item = &'a str>,
) -> BenchResult<(Workload, Thresholds)> {
    let command = reeve_cli::with_go_booleans(Thresholds::add_to_workloads(Cli::command()));
    let arguments = ["reeve-bench"].into_iter().chain(words);
    let arguments = subcommand_first(&command, arguments.map(OsString::from).collect());
    let parsed = command
        .try_get_matches_from(arguments)
        .and_then(|matches| Ok((command_of(&matches)?, Thresholds::of_workload(&matches)?)))
        .map_err(|error| BenchError::Options(format!("the workload to compare: {error}")))?;
    match parsed {
        (Command::Run(workload), thresholds) => Ok((*workload, thresholds)),
        _ => Err(BenchError::Options(
            "only a workload can be compared".into(),
        )),
    }
}

/// The options of a workload without any flags.
pub(crate) fn default_run_options() -> BenchResult<RunOptions> {
    Ok(workload(["put"])?.run_options().clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_may_precede_the_workload() {
        for line in [
            "--conns=7 --target-leader --user=put range get",
            "--conns 7 --user put --target-leader range get",
            "-q --target-leader --conns 7 range get --user put",
        ] {
            let Workload::Range { range, run, .. } = workload(line.split(' ')).unwrap() else {
                panic!("{line} is not a range");
            };
            assert_eq!((&*range.from, run.conns), ("get", 7), "{line}");
            assert_eq!(run.target.user.as_deref(), Some("put"), "{line}");
            assert!(run.target.target_leader, "{line}");
        }
        for line in ["--conns", "--conns=1", "--conns put", "--unknown put"] {
            assert!(workload(line.split(' ')).is_err(), "{line}");
        }
    }

    #[test]
    fn only_the_default_prefix_is_shortened() {
        for (line, prefix) in [
            ("put", "bench/"),
            ("put --key-size=11", "bench/"),
            ("put --key-size=8", "b/"),
            ("put --key-size=8 --key-space-size=1", "bench/"),
            ("put --key-size=8 --key-prefix=bench/", "bench/"),
        ] {
            let workload = workload(line.split(' ')).unwrap();
            assert_eq!(workload.run_options().data.key_prefix, prefix, "{line}");
        }
    }
}
