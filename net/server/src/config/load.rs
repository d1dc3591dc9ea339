//! Loads the configuration, either from flags, the environment and the defaults, or from a configuration file alone.

use super::{
    error::{ConfigError, InvalidConfig},
    file,
    flags::{self, Flag},
    help,
    ignored::{self, Cause, Ignored},
    origins::Source,
    parse::{self, CommandLine, ParsedFlag},
    retired,
    settings::Config,
    suggestion,
    table::SECTIONS,
    validate,
    value::parse_bool,
};
use reeve_platform::log::{self, Level, LogValue};
use std::collections::BTreeMap;

/// A message to log once logging is set up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The log level.
    pub level: Level,
    /// The log message.
    pub message: String,
    /// Names and values of its fields.
    pub fields: Vec<(&'static str, String)>,
}

impl Notice {
    /// Writes the notice to the log.
    pub fn log(&self) {
        let fields = self.fields.iter();
        let fields = fields.map(|(name, value)| (*name, value as &dyn LogValue));
        let caller = concat!(file!(), ":", line!());
        log::write(
            self.level,
            caller,
            &self.message,
            &fields.collect::<Vec<_>>(),
        );
    }
}

/// A valid configuration, with the notices from loading it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loaded {
    /// The configuration.
    pub config: Config,
    /// The messages to log.
    pub notices: Vec<Notice>,
}

/// What the command line asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Run a server.
    Run(Box<Loaded>),
    /// Print to stderr and then to stdout, and exit with code 0.
    Print {
        /// The text for stderr.
        stderr: String,
        /// The text for stdout.
        stdout: String,
    },
}

/// Loads the configuration from the arguments (without the program name) and the environment.
pub fn load(
    arguments: &[String],
    environment: &BTreeMap<String, String>,
) -> Result<Outcome, ConfigError> {
    // An invalid flag is reported even next to `--help` or a configuration file.
    let line = parse::parse(arguments)?;
    let mut config = Config::default();
    let mut notices = Vec::new();
    apply_flags(&mut config, &line.given, &mut notices)?;
    if let Some(outcome) = handle_special_flags(&line)? {
        return Ok(outcome);
    }

    // A configuration file replaces all flags and variables, and so also their notices.
    let file = value_of(&line, "config-file")
        .or_else(|| environment.get("ETCD_CONFIG_FILE").cloned())
        .filter(|path| !path.is_empty());
    let is_from_file = file.is_some();
    let mut ignored = ignored_settings(&line, environment, is_from_file);
    if let Some(path) = file {
        notices.clear();
        config = file::read(&path, &mut notices, &mut ignored)?;
        let message = "loaded server configuration, other configuration command line flags and environment variables will be ignored if provided";
        notices.push(notice(Level::Info, message, vec![("path", path)]));
    } else {
        apply_environment(&mut config, &line.given, environment, &mut notices)?;
    }

    // An ignored setting is compared with what was set, so this precedes the values that are derived.
    config.ignored_password = ignored::root_password(environment);
    ignored::check(&config, ignored, &mut notices).map_err(InvalidConfig::from)?;

    // The validation comes last, so that it also covers the derived and the replaced values.
    retired::complete(&mut config, &mut notices);
    validate::complete(&mut config, is_from_file, &mut notices);
    validate::replace_out_of_range(&mut config, &mut notices);
    validate::check(&config, &mut notices)?;
    Ok(Outcome::Run(Box::new(Loaded { config, notices })))
}

fn apply_flags(
    config: &mut Config,
    line: &[ParsedFlag],
    notices: &mut Vec<Notice>,
) -> Result<(), ConfigError> {
    for given in line {
        let refused = |error| match given.flag.name {
            // etcd validates this flag only after parsing all flags.
            "log-format" => ConfigError::Invalid(InvalidConfig::LogFormat(error)),
            _ => ConfigError::Usage(parse::refused(given, error)),
        };
        let name = format!("--{}", given.flag.name);
        let value = unquoted(given.flag, &name, &given.value, notices);
        given.flag.set(config, value).map_err(refused)?;

        config.origins.record(Source::Flag, given.flag.name, value);
    }
    Ok(())
}

/// The flags and variables that are not applied: all of them next to a configuration file, and otherwise the unknown variables.
fn ignored_settings(
    line: &CommandLine,
    environment: &BTreeMap<String, String>,
    is_from_file: bool,
) -> Vec<Ignored> {
    let flags = line.given.iter();
    let flags = flags.map(|given| (format!("--{}", given.flag.name), &given.value, true));
    let variables = environment.iter().filter_map(|(name, value)| {
        let flag = name.strip_prefix("ETCD_")?.to_lowercase().replace('_', "-");
        let is_known = flags::find(&flag).is_some_and(|flag| variable_name(flag.name) == *name);
        Some((name.clone(), value, is_known))
    });
    let ignored = flags
        .chain(variables)
        .filter(|(_, _, is_known)| is_from_file || !is_known);
    let ignored = ignored.map(|(name, value, is_known)| Ignored {
        name,
        value: value.clone(),
        cause: if is_known {
            Cause::ConfigFile
        } else {
            Cause::Unknown
        },
    });
    ignored.collect()
}

/// Handles `--help`, `--version` and positional arguments.
fn handle_special_flags(line: &CommandLine) -> Result<Option<Outcome>, ConfigError> {
    if line.help {
        let (stderr, stdout) = (help::USAGE.to_owned(), help::flags());
        return Ok(Some(Outcome::Print { stderr, stdout }));
    }
    if let Some(argument) = &line.positional {
        let argument = argument.clone();
        return Err(InvalidConfig::Positional { argument }.into());
    }
    let version = value_of(line, "version");
    if version.is_some_and(|value| parse_bool(&value) == Ok(true)) {
        let (stderr, stdout) = (String::new(), help::version());
        return Ok(Some(Outcome::Print { stderr, stdout }));
    }
    Ok(None)
}

fn value_of(line: &CommandLine, name: &str) -> Option<String> {
    let given = line
        .given
        .iter()
        .rev()
        .find(|given| given.flag.name == name)?;
    Some(given.value.clone())
}

pub(super) fn notice(
    level: Level,
    message: impl Into<String>,
    fields: Vec<(&'static str, String)>,
) -> Notice {
    Notice {
        level,
        message: message.into(),
        fields,
    }
}

/// Strips surrounding whitespace and quotes from a value. Quotes reach the server if no shell has processed the value, as with a
/// container's environment file.
fn unquoted<'a>(flag: &Flag, name: &str, value: &'a str, notices: &mut Vec<Notice>) -> &'a str {
    if SECRET_FLAGS.contains(&flag.name) {
        return value;
    }
    let mut unquoted = value.trim();
    for quote in ['"', '\''] {
        let inner = unquoted
            .strip_prefix(quote)
            .and_then(|rest| rest.strip_suffix(quote));
        if let Some(inner) = inner.filter(|inner| !inner.contains(quote)) {
            unquoted = inner.trim();
            break;
        }
    }
    if unquoted != value {
        let message = "ignoring whitespace and quotes around a value";
        let fields = vec![("name", name.to_owned()), ("value", unquoted.to_owned())];
        notices.push(notice(Level::Warn, message, fields));
    }
    unquoted
}

/// Flags whose values may hold a password.
const SECRET_FLAGS: [&str; 2] = ["discovery-password", "discovery-user"];

/// A flag's value with any password removed, for logging.
fn redacted<'a>(flag: &str, value: &'a str) -> &'a str {
    match value.split_once(':') {
        Some((name, _)) if flag == "discovery-user" => name,
        _ if flag == "discovery-password" => "***",
        _ => value,
    }
}

/// The arguments with passwords removed, for logging.
#[must_use]
pub fn without_secrets(arguments: &[String]) -> Vec<String> {
    let secret = |argument: &str| {
        let name = argument.strip_prefix('-')?;
        let name = name.strip_prefix('-').unwrap_or(name);
        SECRET_FLAGS.into_iter().find(|secret| *secret == name)
    };
    let mut out = Vec::with_capacity(arguments.len());
    let mut before: Option<&str> = None;
    for argument in arguments {
        let flag = before.take();
        out.push(match (flag, argument.split_once('=')) {
            (Some(flag), _) => redacted(flag, argument).to_owned(),
            (None, Some((name, value))) if secret(name).is_some() => {
                format!("{name}={}", redacted(secret(name).unwrap_or(name), value))
            }
            (None, _) => {
                before = secret(argument);
                argument.clone()
            }
        });
    }
    out
}

/// The environment variable for a flag: `max-txn-ops` becomes `ETCD_MAX_TXN_OPS`.
pub(super) fn variable_name(flag: &str) -> String {
    format!("ETCD_{}", flag.to_uppercase().replace('-', "_"))
}

/// The warning for a variable that belongs to no flag. Its value is not logged, because it may be another program's secret.
fn unrecognized(name: &str) -> Notice {
    let mut fields = vec![("environment-variable", name.to_owned())];
    if let Some(flag) = suggestion::similar_flag(name.trim_start_matches("ETCD_"))
        && variable_name(flag) != name
    {
        fields.push(("hint", format!("did you mean {}?", variable_name(flag))));
    }
    notice(Level::Warn, "unrecognized environment variable", fields)
}

/// Applies the environment to flags that are not on the command line.
fn apply_environment(
    config: &mut Config,
    line: &[ParsedFlag],
    environment: &BTreeMap<String, String>,
    notices: &mut Vec<Notice>,
) -> Result<(), ConfigError> {
    let flags = SECTIONS.iter().flat_map(|(_, flags)| *flags);
    let by_variable: BTreeMap<String, &Flag> =
        flags.map(|flag| (variable_name(flag.name), flag)).collect();
    let mut conflict = None;
    for (name, value) in environment
        .iter()
        .filter(|(name, _)| name.starts_with("ETCD_"))
    {
        let Some(flag) = by_variable.get(name).filter(|flag| flag.name != "version") else {
            notices.push(unrecognized(name));
            continue;
        };
        if line.iter().any(|given| given.flag.name == flag.name) {
            conflict = conflict.or_else(|| Some(name.clone()));
        } else if !value.is_empty() {
            let value = unquoted(flag, name, value, notices);
            // The empty flag allows no host, whereas the empty variable is unset.
            if value.is_empty() && flag.name == "host-whitelist" {
                continue;
            }
            let refused = |error| InvalidConfig::Variable {
                name: name.clone(),
                value: value.to_owned(),
                error,
            };
            let result = flag.set(config, value);
            if result.is_err() {
                retired::tolerate(flag, result, notices).map_err(refused)?;
                continue;
            }
            config.origins.record(Source::Variable, flag.name, value);
            let fields = vec![
                ("variable-name", name.clone()),
                ("variable-value", redacted(flag.name, value).to_owned()),
            ];
            let message = "recognized and used environment variable";
            notices.push(notice(Level::Info, message, fields));
        }
    }
    conflict.map_or(Ok(()), |name| Err(ConfigError::Conflict(name)))
}
