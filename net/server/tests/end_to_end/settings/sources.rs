//! Loads settings in process, from each of the three sources.

use std::collections::BTreeMap;

use reeve_net::config::{self, Config, Loaded, Outcome};
use reeve_net::log::Level;

#[derive(Clone, Copy, Debug)]
pub enum Source {
    Flags,
    Variables,
    File,
}

pub const SOURCES: [Source; 3] = [Source::Flags, Source::Variables, Source::File];

impl Source {
    /// Loads pairs of a flag name and a value in command-line syntax.
    pub fn load(self, settings: &[(&str, &str)]) -> Result<Loaded, String> {
        let lines = |line: fn(&str, &str) -> String| -> Vec<String> {
            let lines = settings.iter().map(|(name, value)| line(name, value));
            lines.collect()
        };
        match self {
            Source::Flags => load(&lines(|name, value| format!("--{name}={value}")), &[]),
            Source::Variables => {
                let variables = lines(|name, value| {
                    format!("ETCD_{}={value}", name.to_uppercase().replace('-', "_"))
                });
                load(&[], &variables)
            }
            Source::File => load_file(&lines(file_line).join("\n")),
        }
    }
}

/// A file has durations in nanoseconds.
fn file_line(name: &str, value: &str) -> String {
    match reeve_platform::duration::parse_duration(value) {
        Ok(duration) => format!("{name}: {}", duration.as_nanos()),
        Err(_) => format!("{name}: {value}"),
    }
}

/// Loads a command line and `NAME=value` variables.
pub fn load(arguments: &[String], variables: &[String]) -> Result<Loaded, String> {
    let pairs = variables.iter().filter_map(|line| line.split_once('='));
    let environment: BTreeMap<String, String> = pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    match config::load(arguments, &environment) {
        Ok(Outcome::Run(loaded)) => Ok(*loaded),
        Ok(Outcome::Print { .. }) => Err("prints and exits".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

pub fn load_file(text: &str) -> Result<Loaded, String> {
    let file = tempfile::NamedTempFile::new().expect("failed to create a temp file");
    std::fs::write(&file, text).expect("failed to write the file");
    load(&[format!("--config-file={}", file.path().display())], &[])
}

/// The warnings with their fields, except the one about the default name.
pub fn warnings(loaded: &Loaded) -> Vec<String> {
    let notices = loaded.notices.iter();
    notices
        .filter(|notice| notice.level >= Level::Warn && !notice.message.contains("default name"))
        .map(|notice| format!("{} {:?}", notice.message, notice.fields))
        .collect()
}

/// The configuration without the record of which names were used.
pub fn values(loaded: &Loaded) -> Config {
    let mut config = loaded.config.clone();
    config.given.clear();
    config
}
