//! The commands that show and change the quotas of prefixes.

use clap::{ArgGroup, Subcommand};
use reeve_platform::size::parse_size;
use std::ffi::OsString;

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Shows the limits and the usage of the prefixes that you may read or write
    List,
    /// Limits a prefix's current keys and values, and keeps a limit that is not named (requires the root role)
    #[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
    Set {
        /// Key prefix, such as /teams/a/
        prefix: OsString,
        /// Maximum size, such as 100MB, or off; a key counts as its name, its uncompressed value and 128 bytes
        #[arg(long, group = "limits", value_name = "SIZE", value_parser = byte_limit)]
        bytes: Option<u64>,
        /// Maximum number of keys, or off
        #[arg(long, group = "limits", value_name = "COUNT", value_parser = key_limit)]
        keys: Option<u64>,
    },
    /// Removes a prefix's quota, and keeps its keys (requires the root role)
    Remove {
        /// The prefix, exactly as it was set
        prefix: OsString,
    },
}

/// The API reads 0 as no limit, but a user who writes it may mean to forbid all writes.
fn limit(text: &str, parsed: Option<u64>) -> Option<u64> {
    match text {
        "off" => Some(0),
        _ => parsed.filter(|limit| *limit > 0),
    }
}

fn byte_limit(text: &str) -> Result<u64, &'static str> {
    limit(text, parse_size(text).ok()).ok_or("use a size above 0, such as 100MB or 1GiB, or off")
}

fn key_limit(text: &str) -> Result<u64, &'static str> {
    limit(text, text.parse().ok()).ok_or("use a number above 0, or off")
}
