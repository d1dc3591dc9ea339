//! The command line of `reeve local`.

use crate::lifecycle::embed::Cluster;
use std::path::PathBuf;

/// The prefixes of the server flags that the command sets itself, or that could open a port to other hosts.
const RESERVED_FLAGS: [&str; 9] = [
    "listen-",
    "advertise-",
    "initial-advertise-",
    "initial-cluster",
    "discovery",
    "name",
    "data-dir",
    "wal-dir",
    "config-file",
];

/// Run a temporary cluster on the loopback interface. Ctrl-C stops it and deletes its data.
#[derive(Debug, clap::Parser)]
#[command(name = "reeve local", bin_name = "reeve local")]
pub(super) struct Options {
    /// Number of members, from 1 to 9.
    #[arg(long, value_name = "N", default_value_t = 3)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=Cluster::MAX_MEMBERS as i64))]
    pub(super) members: u16,
    /// Create a CA and a certificate, and use TLS for clients and peers.
    #[arg(long)]
    pub(super) tls: bool,
    /// First of the consecutive ports; each member uses one for clients and the next for peers. 0 selects free ports.
    #[arg(long, default_value_t = 2379)]
    port: u16,
    /// Directory in which the cluster's temporary directory is created [default: $TMPDIR or /tmp].
    #[arg(long, value_name = "DIR")]
    pub(super) temp_dir: Option<PathBuf>,
    /// Server flags for every member, each written as --flag=value.
    #[arg(last = true, value_name = "FLAG")]
    flags: Vec<String>,
}

/// An invalid command line.
#[derive(Debug, thiserror::Error)]
pub(super) enum OptionError {
    #[error(
        "--port must be at most {highest}, because the cluster needs {ports} consecutive ports"
    )]
    Port { highest: u16, ports: u16 },
    #[error("{flag:?} is not a flag; write each server flag as --flag=value")]
    NotAFlag { flag: String },
    #[error(
        "--{name} cannot be set: `reeve local` chooses the members' names, addresses and directories"
    )]
    Reserved { name: String },
}

impl Options {
    pub(super) fn check(&self) -> Result<(), OptionError> {
        let ports = 2 * self.members;
        if self.port.checked_add(ports - 1).is_none() {
            let highest = u16::MAX - (ports - 1);
            return Err(OptionError::Port { highest, ports });
        }
        if let Some(flag) = self.flags.iter().find(|flag| !flag.starts_with('-')) {
            return Err(OptionError::NotAFlag { flag: flag.clone() });
        }
        let is_reserved = |name: &&str| RESERVED_FLAGS.iter().any(|start| name.starts_with(start));
        match self.member_flags().map(|(name, _)| name).find(is_reserved) {
            Some(name) => Err(OptionError::Reserved {
                name: name.to_owned(),
            }),
            None => Ok(()),
        }
    }

    /// The client URL and the peer URL of the member with this number, which counts from 1.
    pub(super) fn urls(&self, number: u16) -> (String, String) {
        let scheme = if self.tls { "https" } else { "http" };
        let url = |offset| match self.port {
            0 => format!("{scheme}://127.0.0.1:0"),
            first => format!("{scheme}://127.0.0.1:{}", first + 2 * (number - 1) + offset),
        };
        (url(0), url(1))
    }

    /// The names and values of the server flags.
    pub(super) fn member_flags(&self) -> impl Iterator<Item = (&str, &str)> {
        let flags = self.flags.iter().map(|flag| flag.trim_start_matches('-'));
        flags.map(|flag| flag.split_once('=').unwrap_or((flag, "true")))
    }
}
