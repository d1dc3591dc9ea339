//! The proxies' flags, which are compatible with etcd's.

use clap::error::{ContextKind, ErrorKind};
use clap::{ArgAction, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use reeve_platform::duration::GoDuration;

/// Proxies for Reeve and etcd clusters
#[derive(Debug, Parser)]
#[command(name = "reeve")]
pub(crate) struct Options {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// TCP proxy that forwards connections to cluster members
    #[command(subcommand)]
    Gateway(GatewayCommand),
    /// gRPC proxy that caches reads and coalesces watches and lease renewals
    #[command(subcommand)]
    GrpcProxy(GrpcProxyCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum GatewayCommand {
    /// Start the gateway
    Start(Gateway),
}

#[derive(Debug, Subcommand)]
pub(crate) enum GrpcProxyCommand {
    /// Start the gRPC proxy
    Start(Box<GrpcProxy>),
}

/// Flags that locate the cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct Members {
    /// Comma-separated cluster endpoints
    #[arg(long, value_delimiter = ',', value_parser = reeve_cli::list_item, default_value = "127.0.0.1:2379")]
    pub(crate) endpoints: Vec<String>,
    /// DNS domain whose SRV records list the endpoints
    #[arg(long, default_value = "")]
    pub(crate) discovery_srv: String,
    /// Suffix of the SRV service name
    #[arg(long, default_value = "")]
    pub(crate) discovery_srv_name: String,
    /// Accept SRV records for non-TLS endpoints
    #[arg(long)]
    pub(crate) insecure_discovery: bool,
}

/// Flags of `gateway start`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Gateway {
    /// Listen address
    #[arg(long, default_value = "127.0.0.1:23790")]
    pub(crate) listen_addr: String,
    #[command(flatten)]
    pub(crate) members: Members,
    /// Delay before retrying a failed endpoint
    #[arg(long, default_value = "1m0s")]
    pub(crate) retry_delay: GoDuration,
    /// Refused, because the gateway verifies no certificates
    #[arg(long, default_value = "")]
    pub(crate) trusted_ca_file: String,
    #[arg(hide = true)]
    pub(crate) words: Vec<String>,
}

/// Flags of `grpc-proxy start`.
#[derive(Clone, Debug, Args)]
pub(crate) struct GrpcProxy {
    /// Listen address
    #[arg(long, default_value = "127.0.0.1:23790")]
    pub(crate) listen_addr: String,
    /// Additional URL that serves /metrics and /health
    #[arg(long, default_value = "")]
    pub(crate) metrics_addr: String,
    #[command(flatten)]
    pub(crate) members: Members,
    /// Interval for refreshing the endpoints from the member list (0 to disable)
    #[arg(long, default_value = "0s")]
    pub(crate) endpoints_auto_sync_interval: GoDuration,
    /// Idle time after which a server connection is pinged (0 to disable) [default: 30s]
    #[arg(long)]
    pub(crate) dial_keepalive_time: Option<GoDuration>,
    /// Time to wait for a ping response
    #[arg(long, default_value = "20s")]
    pub(crate) dial_keepalive_timeout: GoDuration,
    /// Send keepalive pings even when there are no active requests
    #[arg(long)]
    pub(crate) permit_without_stream: bool,
    /// Address to register (must be reachable by clients)
    #[arg(long, default_value = "127.0.0.1:23790")]
    pub(crate) advertise_client_url: String,
    /// Key prefix under which proxies register (must be the same on all proxies)
    #[arg(long, default_value = "")]
    pub(crate) resolver_prefix: String,
    /// TTL of the proxy's registration, in seconds
    #[arg(long, default_value_t = 0)]
    pub(crate) resolver_ttl: i64,
    /// Prefix added to all keys
    #[arg(long, default_value = "")]
    pub(crate) namespace: String,
    /// Ignored; accepted for compatibility with etcd
    #[arg(long)]
    pub(crate) enable_pprof: bool,
    /// Directory for generated certificates
    #[arg(long, default_value = "default.proxy")]
    pub(crate) data_dir: String,
    /// Maximum size of a request sent to a server, in bytes
    #[arg(long, default_value_t = 3 << 19)]
    pub(crate) max_send_bytes: i64,
    /// Maximum size of a response from a server, in bytes
    #[arg(long, default_value_t = i64::from(i32::MAX))]
    pub(crate) max_recv_bytes: i64,
    /// Ignored; accepted for compatibility with etcd
    #[arg(long, default_value = "5s")]
    pub(crate) grpc_keepalive_min_time: GoDuration,
    /// Idle time after which a client connection is pinged (0 to disable)
    #[arg(long, default_value = "2h0m0s")]
    pub(crate) grpc_keepalive_interval: GoDuration,
    /// Time to wait for a ping response
    #[arg(long, default_value = "20s")]
    pub(crate) grpc_keepalive_timeout: GoDuration,
    /// Client certificate for connections to the cluster
    #[arg(long, default_value = "")]
    pub(crate) cert: String,
    /// Private key for --cert
    #[arg(long, default_value = "")]
    pub(crate) key: String,
    /// CA bundle used to verify the cluster's certificates
    #[arg(long, default_value = "")]
    pub(crate) cacert: String,
    /// Skip TLS verification of the cluster (for testing only)
    #[arg(long)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// Server certificate for client connections
    #[arg(long, default_value = "")]
    pub(crate) cert_file: String,
    /// Private key for --cert-file
    #[arg(long, default_value = "")]
    pub(crate) key_file: String,
    /// CA bundle used to verify clients; makes client certificates mandatory
    #[arg(long, default_value = "")]
    pub(crate) trusted_ca_file: String,
    /// Comma-separated TLS 1.2 cipher suites for client connections
    #[arg(long, value_delimiter = ',', value_parser = reeve_cli::list_item)]
    pub(crate) listen_cipher_suites: Vec<String>,
    /// Use a generated self-signed certificate for client connections
    #[arg(long)]
    pub(crate) auto_tls: bool,
    /// Client certificate revocation list (CRL)
    #[arg(long, default_value = "")]
    pub(crate) client_crl_file: String,
    /// Comma-separated other origins whose web pages may send requests; * allows all
    #[arg(long, value_delimiter = ',', value_parser = reeve_cli::list_item)]
    pub(crate) cors: Vec<String>,
    /// Comma-separated additional host names by which browsers may reach a plaintext port; * allows all
    #[arg(long, alias = "host-whitelist", value_delimiter = ',', value_parser = reeve_cli::list_item)]
    pub(crate) browser_hosts: Vec<String>,
    /// Validity of a generated certificate, in years
    #[arg(long, default_value_t = 1)]
    pub(crate) self_signed_cert_validity: u32,
    /// Minimum TLS version for client connections: TLS1.2 or TLS1.3
    #[arg(long, default_value = "TLS1.2")]
    pub(crate) tls_min_version: String,
    /// Maximum TLS version for client connections: TLS1.2 or TLS1.3
    #[arg(long, default_value = "")]
    pub(crate) tls_max_version: String,
    /// Ensure that serializable reads never return an older revision than an earlier read
    #[arg(long)]
    pub(crate) experimental_serializable_ordering: bool,
    /// Not supported
    #[arg(long, default_value = "")]
    pub(crate) experimental_leasing_prefix: String,
    /// Log each request
    #[arg(long)]
    pub(crate) experimental_enable_grpc_logging: bool,
    /// Enable debug logging
    #[arg(long)]
    pub(crate) debug: bool,
    /// Maximum number of concurrent streams per client connection
    #[arg(long, default_value_t = u32::MAX)]
    pub(crate) max_concurrent_streams: u32,
    #[arg(hide = true)]
    pub(crate) words: Vec<String>,
}

impl GrpcProxy {
    /// Validates the flags, using etcd's messages where it has them.
    pub(crate) fn check(&self) -> Result<(), String> {
        let (prefix, ttl) = (&self.resolver_prefix, self.resolver_ttl);
        if !prefix.is_empty() && ttl < 1 {
            return Err(format!("invalid resolver-ttl {ttl}"));
        }
        if prefix.is_empty() && ttl > 0 {
            return Err(format!("invalid resolver-prefix {prefix:?}"));
        }
        if !prefix.is_empty() && self.advertise_client_url.is_empty() {
            return Err("invalid advertise-client-url \"\"".to_owned());
        }
        if self.auto_tls && self.self_signed_cert_validity == 0 {
            return Err("selfSignedCertValidity is invalid,it should be greater than 0".to_owned());
        }
        if !self.experimental_leasing_prefix.is_empty() {
            let text = "--experimental-leasing-prefix is not supported: serializable reads are cached without it";
            return Err(text.to_owned());
        }
        Ok(())
    }
}

/// Applies Go's flag conventions: a boolean is `--flag` or `--flag=false`, a value may start with a dash, and the last occurrence
/// of a flag wins.
fn with_go_conventions(command: clap::Command) -> clap::Command {
    reeve_cli::with_go_booleans(with_go_values(command))
}

fn with_go_values(command: clap::Command) -> clap::Command {
    let command = command
        .args_override_self(true)
        .mut_args(|arg| match arg.get_action() {
            ArgAction::Set | ArgAction::Append if !arg.is_positional() => {
                let is_unset = arg
                    .get_default_values()
                    .iter()
                    .all(|value| value.is_empty());
                arg.allow_hyphen_values(true).hide_default_value(is_unset)
            }
            _ => arg,
        });
    command.mut_subcommands(with_go_values)
}

/// Parses a command line, including the program name.
pub(crate) fn read(args: &[String]) -> Result<Options, clap::Error> {
    let program = with_go_conventions(Options::command());
    let mut args = args.to_vec();
    // Like Go's cobra, also accept the flags of `start` before the word `start`.
    if let Some(index) = find_start(&program, &args) {
        args[2..=index].rotate_right(1);
    }
    Options::from_arg_matches(&program.try_get_matches_from(args)?)
}

/// The index of the subcommand `start`, if only flags and their values precede it.
fn find_start(program: &clap::Command, args: &[String]) -> Option<usize> {
    let start = program
        .find_subcommand(args.get(1)?)?
        .find_subcommand("start")?;
    let mut index = 2;
    while let Some(name) = args.get(index)?.strip_prefix("--") {
        let mut flags = start.get_arguments();
        let takes_next =
            flags.any(|flag| flag.get_long() == Some(name) && !flag.is_require_equals_set());
        index += 1 + usize::from(takes_next);
    }
    (args[index] == "start").then_some(index)
}

/// Formats a usage error as one line in etcd's wording. Returns `None` if help was requested.
pub(crate) fn usage_error(error: &clap::Error) -> Option<String> {
    let part = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let argument = part(ContextKind::InvalidArg);
    let flag = argument.split([' ', '=', '[']).next().unwrap_or_default();
    let value = part(ContextKind::InvalidValue);
    let why = std::error::Error::source(error).map(ToString::to_string);
    let reason = match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => return None,
        ErrorKind::UnknownArgument => format!("unknown flag: {flag}"),
        ErrorKind::InvalidSubcommand => {
            format!(
                "unknown command {:?}: expected start",
                part(ContextKind::InvalidSubcommand)
            )
        }
        ErrorKind::InvalidValue if value.is_empty() => format!("flag needs an argument: {flag}"),
        _ => match why {
            Some(why) => format!("invalid argument {value:?} for {flag:?} flag: {why}"),
            None => error.kind().to_string(),
        },
    };
    Some(reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_words(args: &str) -> Result<Options, clap::Error> {
        let args: Vec<String> = args.split(' ').map(str::to_owned).collect();
        read(&args)
    }

    fn grpc_proxy(flags: &str) -> GrpcProxy {
        match read_words(&format!("reeve grpc-proxy start --debug=false{flags}")) {
            Ok(Options {
                command: Command::GrpcProxy(GrpcProxyCommand::Start(options)),
            }) => *options,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn accepts_etcds_flags() {
        let Command::Gateway(GatewayCommand::Start(options)) =
            read_words("reeve gateway start --endpoints=a:1,b:2 --retry-delay 5s")
                .unwrap()
                .command
        else {
            panic!("parsed as the wrong subcommand");
        };
        assert_eq!(options.members.endpoints, ["a:1", "b:2"]);
        assert_eq!(options.retry_delay.0.as_secs(), 5);
        let options = grpc_proxy(" --insecure-skip-tls-verify --namespace ns/");
        assert!(!options.debug && options.insecure_skip_tls_verify);
        assert_eq!(
            (&*options.namespace, options.max_send_bytes),
            ("ns/", 1_572_864)
        );
        let options = grpc_proxy(
            " --debug=1 --debug=T extra --namespace a --endpoints=a:1 --endpoints b:2 --namespace=-b",
        );
        assert!(options.debug && options.namespace == "-b" && options.words == ["extra"]);
        assert_eq!(options.members.endpoints, ["a:1", "b:2"]);
    }

    #[test]
    fn proxies_page_lists_all_flags() {
        use std::fmt::Write as _;
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../docs/reference/proxies.md"
        );
        let page = std::fs::read_to_string(path).unwrap();
        let mut expected = format!("{}-->\n", page.split_once("-->\n").unwrap().0);
        for proxy in Options::command().get_subcommands() {
            let header = "| Flag | Default | Description |\n| --- | --- | --- |";
            writeln!(
                expected,
                "\n## reeve {} start\n\n{header}",
                proxy.get_name()
            )
            .unwrap();
            for flag in proxy.find_subcommand("start").unwrap().get_arguments() {
                let (Some(name), Some(help)) = (flag.get_long(), flag.get_help()) else {
                    continue;
                };
                let default = flag
                    .get_default_values()
                    .iter()
                    .find(|value| !value.is_empty());
                let default = default.map(|value| format!("`{}`", value.display()));
                let default = default.unwrap_or_default();
                writeln!(expected, "| `--{name}` | {default} | {help} |").unwrap();
            }
        }
        if std::env::var_os("REEVE_WRITE_DOCS").is_some() {
            return std::fs::write(path, expected).unwrap();
        }
        assert!(page == expected, "docs/reference/proxies.md is out of date");
    }

    #[test]
    fn flags_may_precede_start() {
        for (before, after) in [
            (
                "gateway --endpoints=a:1 --retry-delay 5s start",
                "gateway start --endpoints=a:1 --retry-delay 5s",
            ),
            (
                "grpc-proxy --namespace start --debug start --endpoints a:1",
                "grpc-proxy start --namespace start --debug --endpoints a:1",
            ),
        ] {
            let read = |args| format!("{:?}", read_words(&format!("reeve {args}")).unwrap());
            assert_eq!(read(before), read(after));
        }
    }

    #[test]
    fn usage_errors_are_one_line() {
        for (args, reason) in [
            ("gateway start --nonsense=5", "unknown flag: --nonsense"),
            (
                "gateway start --listen-addr",
                "flag needs an argument: --listen-addr",
            ),
            ("gateway strat", "unknown command \"strat\": expected start"),
            (
                "grpc-proxy start --resolver-ttl=x",
                "invalid argument \"x\" for \"--resolver-ttl\" flag: invalid digit found in string",
            ),
            (
                "grpc-proxy start --debug=maybe",
                "invalid argument \"maybe\" for \"--debug\" flag: strconv.ParseBool: parsing \"maybe\": invalid syntax",
            ),
            (
                "gateway start --retry-delay=5",
                "invalid argument \"5\" for \"--retry-delay\" flag: time: missing unit in duration \"5\"",
            ),
        ] {
            let error = read_words(&format!("reeve {args}")).unwrap_err();
            assert_eq!(usage_error(&error).as_deref(), Some(reason));
        }
        for args in ["gateway", "grpc-proxy start --help"] {
            let error = read_words(&format!("reeve {args}")).unwrap_err();
            assert_eq!(usage_error(&error), None);
        }
    }

    #[test]
    fn invalid_flag_combinations_are_rejected() {
        for (flags, text) in [
            (" --resolver-prefix=p", "invalid resolver-ttl 0"),
            (" --resolver-ttl=5", "invalid resolver-prefix \"\""),
            (
                " --resolver-ttl=5 --resolver-prefix=p --advertise-client-url=",
                "invalid advertise-client-url \"\"",
            ),
            (
                " --auto-tls --self-signed-cert-validity=0",
                "selfSignedCertValidity is invalid,it should be greater than 0",
            ),
        ] {
            assert_eq!(grpc_proxy(flags).check().unwrap_err(), text);
        }
        let leasing = grpc_proxy(" --experimental-leasing-prefix=l").check();
        assert!(leasing.unwrap_err().contains("not supported"));
        assert_eq!(grpc_proxy("").check(), Ok(()));
    }
}
