//! The types that a setting can have, and how each is parsed.

use super::follower_commit::FollowerCommitPolicy;
use super::io::Io;
use super::number::parse_number;
use super::url::{Url, UrlError};
use reeve_import::access::WiderAccess;
use reeve_platform::duration::parse_duration;
use reeve_platform::log::{Format, Level};
use reeve_platform::size::parse_size;
use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// Why a value is invalid. The messages are those of Go's flag package and of etcd, without the flag's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ValueError {
    #[error("parse error")]
    Syntax,
    #[error("value out of range")]
    OutOfRange,
    #[error("must be at most {0}")]
    TooLarge(u64),
    #[error("invalid value")]
    UnknownWord,
    #[error("it must be {0}")]
    NotOneOf(&'static str),
    #[error("invalid value {0:?}")]
    UnknownStage(String),
    #[error("strconv.ParseUint: parsing {0:?}: invalid syntax")]
    StreamsSyntax(String),
    #[error("strconv.ParseUint: parsing {0:?}: value out of range")]
    StreamsOutOfRange(String),
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error("missing bool value for {0}")]
    GateWithoutValue(String),
    #[error(
        "invalid value of {name}={value}, err: strconv.ParseBool: parsing {value:?}: invalid syntax"
    )]
    GateSyntax { name: String, value: String },
    #[error("unrecognized feature gate: {0}")]
    UnknownGate(String),
    #[cfg(not(feature = "full"))]
    #[error("the console needs the feature `full` of reeve-net")]
    NoConsole,
    /// The message of another crate's parser.
    #[error("{0}")]
    Foreign(String),
}

/// How a value is written. This decides whether a flag needs an argument, and how a value in a file is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Text,
    Number,
    /// A list of URLs. An empty one changes nothing.
    Urls,
    /// True if the flag has no value.
    Bool,
    /// In a file, an integer in nanoseconds.
    Duration,
    /// The name of a mode, which can be `off`.
    Mode,
}

/// The type of a setting.
pub(super) trait Setting {
    const SYNTAX: Syntax;

    /// The value of a setting whose default is empty.
    fn empty() -> Self;

    /// Applies a value in the syntax of the command line.
    fn set(&mut self, text: &str) -> Result<(), ValueError>;
}

/// The value for the default `text` of a declaration.
pub(super) fn default_from<T: Setting>(text: &str) -> T {
    let mut value = T::empty();
    if !text.is_empty() {
        let result = value.set(text);
        debug_assert_eq!(result, Ok(()), "invalid default {text:?}");
    }
    value
}

/// Implements [`Setting`] for types in which each value replaces the previous one.
macro_rules! replaced {
    ($($Type:ty: $syntax:ident, $empty:expr, $parse:expr;)+) => {$(
        impl Setting for $Type {
            const SYNTAX: Syntax = Syntax::$syntax;

            fn empty() -> Self {
                $empty
            }

            fn set(&mut self, text: &str) -> Result<(), ValueError> {
                let parse: fn(&str) -> Result<Self, ValueError> = $parse;
                *self = parse(text)?;
                Ok(())
            }
        }
    )+};
}

replaced! {
    bool: Bool, false, parse_bool;
    u32: Number, 0, parse_number;
    u64: Number, 0, parse_number;
    i64: Number, 0, parse_number;
    usize: Number, 0, parse_number;
    Option<u64>: Number, None, optional_number;
    Duration: Duration, Duration::ZERO, |text| parse_duration(text).map_err(|_| ValueError::Syntax);
    String: Text, String::new(), |text| Ok(text.to_owned());
    PathBuf: Text, PathBuf::new(), |text| Ok(text.into());
    Vec<String>: Text, Vec::new(), |text| Ok(list(text));
    BTreeSet<String>: Text, BTreeSet::new(), |text| Ok(names(text));
    Vec<Url>: Urls, Vec::new(), |text| Ok(Url::parse_list(text)?);
    ClusterState: Text, ClusterState::New, cluster_state;
    FollowerCommitPolicy: Text, FollowerCommitPolicy::Auto, str::parse;
    Io: Text, Io::Auto, str::parse;
    Level: Text, Level::Info, |text| text.parse().map_err(foreign);
    Format: Text, Format::Json, |text| text.parse().map_err(foreign);
    BTreeSet<WiderAccess>: Text, BTreeSet::new(), |text| WiderAccess::parse_list(text).map_err(foreign);
}

#[cfg(feature = "full")]
replaced! {
    reeve_console::Mode: Text, reeve_console::Mode::Off, |text| text.parse().map_err(foreign);
}

fn foreign(error: impl fmt::Display) -> ValueError {
    ValueError::Foreign(error.to_string())
}

/// Go's `strconv.ParseBool`.
pub(crate) fn parse_bool(text: &str) -> Result<bool, ValueError> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(ValueError::Syntax),
    }
}

/// Parses a number of bytes, which can have a unit as in `8GiB`.
pub(super) fn size<T: TryFrom<i128>>(text: &str) -> Result<T, ValueError> {
    parse_number(text).or_else(|error| {
        let has_unit = text.ends_with(char::is_alphabetic);
        let bytes = parse_size(text).ok().filter(|_| has_unit).ok_or(error)?;
        T::try_from(i128::from(bytes)).map_err(|_| ValueError::OutOfRange)
    })
}

fn optional_number(text: &str) -> Result<Option<u64>, ValueError> {
    (!text.is_empty()).then(|| parse_number(text)).transpose()
}

/// Splits a comma-separated list.
fn list(text: &str) -> Vec<String> {
    let names = text.split(',').map(str::trim);
    names
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Parses a comma-separated list into a set. As in etcd, an empty list has one empty name, and so matches no real name.
fn names(text: &str) -> BTreeSet<String> {
    text.split(',').map(|name| name.trim().to_owned()).collect()
}

/// Splits a comma-separated list, then sorts and deduplicates it as etcd does.
pub(super) fn sorted_list(text: &str) -> Result<Vec<String>, ValueError> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    Ok(names(text).into_iter().collect())
}

/// Parses CORS origins: URLs without a path, or `*` for all.
pub(super) fn origins(text: &str) -> Result<BTreeSet<String>, ValueError> {
    if text == "*" {
        return Ok(names(text));
    }
    let urls = Url::parse_list(text)?;
    Ok(urls.iter().map(Url::to_string).collect())
}

/// Parses `--max-concurrent-streams`, whose errors in etcd differ from those of other numbers.
pub(super) fn max_streams(text: &str) -> Result<u32, ValueError> {
    parse_number(text).map_err(|error| match error {
        ValueError::OutOfRange => ValueError::StreamsOutOfRange(text.to_owned()),
        _ => ValueError::StreamsSyntax(text.to_owned()),
    })
}

/// Several bumps of this size keep the revision below 2^53, up to which JavaScript's numbers are exact.
const MAX_BUMP_AMOUNT: u64 = 10_u64.pow(15);

pub(super) fn bump_amount(text: &str) -> Result<Option<u64>, ValueError> {
    match optional_number(text)? {
        Some(amount) if amount > MAX_BUMP_AMOUNT => Err(ValueError::TooLarge(MAX_BUMP_AMOUNT)),
        amount => Ok(amount),
    }
}

pub(super) fn discovery_fallback(text: &str) -> Result<String, ValueError> {
    match text {
        "exit" | "proxy" => Ok(text.to_owned()),
        _ => Err(ValueError::UnknownWord),
    }
}

#[cfg(not(feature = "full"))]
pub(super) fn no_console(text: &str) -> Result<String, ValueError> {
    match text {
        "off" => Ok(text.to_owned()),
        _ => Err(ValueError::NoConsole),
    }
}

/// The stages of etcd's v2 deprecation.
const V2_DEPRECATION_STAGES: [&str; 5] = [
    "gone",
    "not-yet",
    "write-only",
    "write-only-drop-data",
    "write-only-skip-check",
];

pub(super) fn check_v2_deprecation(text: &str) -> Result<(), ValueError> {
    let mut stages = text.split(',');
    match stages.find(|stage| !V2_DEPRECATION_STAGES.contains(stage)) {
        Some(unknown) => Err(ValueError::UnknownStage(unknown.to_owned())),
        None => Ok(()),
    }
}

/// Whether this member bootstraps a new cluster or joins an existing one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterState {
    /// The members in `--initial-cluster` form a new cluster.
    #[default]
    New,
    /// This member joins an existing cluster.
    Existing,
}

impl fmt::Display for ClusterState {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            ClusterState::New => "new",
            ClusterState::Existing => "existing",
        })
    }
}

fn cluster_state(text: &str) -> Result<ClusterState, ValueError> {
    match text {
        "new" => Ok(ClusterState::New),
        "existing" => Ok(ClusterState::Existing),
        _ => Err(ValueError::UnknownWord),
    }
}
