//! The commands that show and control the cluster's clients.

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use reeve_api::clientspb as pb;
use reeve_platform::duration::GoDuration;

#[derive(Debug, Subcommand)]
pub(crate) enum ClientCommand {
    /// Lists the connections of all members, the busiest first
    List(ListClients),
    /// Shows a client's requests in flight, watchers and leases
    #[command(group = one_client(&[]))]
    Show {
        #[command(flatten)]
        client: ClientName,
        /// Maximum number of connections
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100))]
        limit: u32,
    },
    /// Closes a client's connections; its leases stay
    #[command(group = one_client(&[]))]
    Close {
        #[command(flatten)]
        client: ClientName,
        /// Only count the connections and users
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Limits a client's requests or bytes per second on each member
    #[command(group = one_client(&[]))]
    Limit(LimitClient),
    /// Lifts a limit
    #[command(group = one_client(&["all"]))]
    Unlimit {
        #[command(flatten)]
        client: ClientName,
        /// Lift the limits of all clients
        #[arg(long)]
        all: bool,
        /// Also lift permanent limits
        #[arg(long)]
        permanent: bool,
    },
    /// Lists the limits in force
    Limits,
    /// Makes all members log a client's requests
    #[command(group = one_client(&[]))]
    Log {
        #[command(flatten)]
        client: ClientName,
        #[command(flatten)]
        duration: LogDuration,
    },
}

/// Requires exactly one name of a client, or one of the `alternatives`.
fn one_client(alternatives: &[&'static str]) -> ArgGroup {
    let group = ArgGroup::new("one_client").required(true);
    let group = group.args(["address", "name", "common_name"]);
    group.args(alternatives)
}

#[derive(Debug, Args)]
pub(crate) struct ClientName {
    /// The client's IP address, IP:PORT for one connection, or the path of a Unix socket
    #[arg(long)]
    address: Option<String>,
    /// The client's user name
    #[arg(long)]
    name: Option<String>,
    /// The common name of the client's certificate
    #[arg(long)]
    common_name: Option<String>,
}

impl ClientName {
    pub(crate) fn selector(&self) -> pb::Selector {
        pb::Selector {
            address: self.address.clone().unwrap_or_default(),
            user: self.name.clone().unwrap_or_default(),
            common_name: self.common_name.clone().unwrap_or_default(),
        }
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum ClientOrder {
    Load,
    Watchers,
    Lag,
}

#[derive(Debug, Args)]
pub(crate) struct ListClients {
    /// Order of the connections
    #[arg(long, value_enum, default_value = "load")]
    pub(crate) sort: ClientOrder,
    /// Only connections that watch this key
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) watching: Option<String>,
    /// Only connections that renew this lease
    #[arg(long, value_name = "ID")]
    pub(crate) lease: Option<String>,
    /// Maximum number of connections
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) limit: u32,
    /// Sampling interval
    #[arg(long, default_value = "1s")]
    pub(crate) interval: GoDuration,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("rate").args(["requests", "bytes"]).required(true).multiple(true))]
pub(crate) struct LimitClient {
    #[command(flatten)]
    pub(crate) client: ClientName,
    /// Requests per second; 0 stops the client
    #[arg(long)]
    pub(crate) requests: Option<u64>,
    /// Bytes of requests and responses per second, such as 500kB or 2MiB
    #[arg(long, value_name = "SIZE", value_parser = ByteRate::parse)]
    pub(crate) bytes: Option<ByteRate>,
    /// Duration of the limit, at most 168h
    #[arg(long = "for", default_value = "1h")]
    pub(crate) duration: GoDuration,
    /// Make the limit a setting of the cluster, which lasts until it is lifted
    #[arg(long, conflicts_with_all = ["duration", "address"])]
    pub(crate) permanent: bool,
}

#[derive(Debug, Args)]
pub(crate) struct LogDuration {
    /// Duration of the change, at most 168h; 0 ends an earlier change
    #[arg(long = "for", default_value = "10m")]
    pub(crate) duration: GoDuration,
}

#[derive(Debug, Args)]
pub(crate) struct LogLevel {
    /// The level; debug includes every client's requests
    #[arg(value_parser = ["debug", "info", "warn", "error"])]
    pub(crate) level: String,
    #[command(flatten)]
    pub(crate) duration: LogDuration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ByteRate(pub(crate) u64);

#[derive(Debug, PartialEq, Eq)]
struct InvalidSize;

impl std::fmt::Display for InvalidSize {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str("must be a whole number of bytes, or of kB, KiB, MB, MiB, GB or GiB")
    }
}

impl std::error::Error for InvalidSize {}

impl ByteRate {
    fn parse(text: &str) -> Result<Self, InvalidSize> {
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        let (number, unit) = text.split_at(digits);
        let factor = match unit.trim().to_ascii_lowercase().trim_end_matches('b') {
            "" => 1,
            "k" => 1_000,
            "ki" => 1 << 10,
            "m" => 1_000_000,
            "mi" => 1 << 20,
            "g" => 1_000_000_000,
            "gi" => 1 << 30,
            _ => return Err(InvalidSize),
        };
        let number: u64 = number.parse().map_err(|_| InvalidSize)?;
        number.checked_mul(factor).map(ByteRate).ok_or(InvalidSize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_whole_number_with_a_unit() {
        for (text, bytes) in [("0", 0), ("5B", 5), ("500kB", 500_000), ("2MiB", 2 << 20)] {
            assert_eq!(ByteRate::parse(text), Ok(ByteRate(bytes)));
        }
        for text in ["", "MB", "-1", "1.5MB", "1x", "99999999999GB"] {
            assert_eq!(ByteRate::parse(text), Err(InvalidSize), "{text}");
        }
    }
}
