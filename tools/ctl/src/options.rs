//! The command line, which is compatible with etcdctl's.

mod added;
mod arguments;
mod client_admin;
mod examples;
mod integer;
mod offline;
mod quota;
mod recovery;
#[cfg(test)]
mod reorder_test;
mod setting;
mod usage;

pub(crate) use client_admin::{ClientCommand, ClientOrder, LimitClient, ListClients, LogLevel};
pub(crate) use offline::Restore;
pub(crate) use quota::QuotaCommand;
pub(crate) use recovery::{
    Adopt, Audit, Backup, BackupCheck, BackupCommand, ExpiredLeases, History, LiveLeases,
    RevisionsArgument, Time, Undo,
};
pub(crate) use setting::SettingCommand;
pub(crate) use usage::{suggest_commands, usage_error};

pub(crate) use added::{
    Console, Copy, Doctor, Du, Export, Grouping, Import, Replace, SurplusKeys, Top,
};
pub(crate) use arguments::{
    AlarmCommand, AuthCommand, Check, CheckCommand, Command, Delete, DowngradeCommand,
    EndpointCommand, Get, LeaseCommand, Lock, MemberCommand, Mirror, Put, RoleCommand,
    SnapshotCommand, UserCommand, Watch,
};

use crate::failure::Failure;
use clap::{ArgAction, Args, CommandFactory, FromArgMatches, Parser, ValueEnum};
use reeve_cli::client;
use reeve_platform::duration::GoDuration;
use std::cell::OnceCell;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::rc::Rc;

/// Command-line client for Reeve and etcd clusters.
#[derive(Debug, Parser)]
#[command(
    name = "reevectl",
    infer_subcommands = true,
    disable_help_subcommand = true
)]
pub(crate) struct Options {
    #[command(flatten)]
    pub(crate) globals: Globals,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Simple,
    Fields,
    Json,
    Protobuf,
    Table,
}

/// The default of `--command-timeout`.
const COMMAND_TIMEOUT: GoDuration = GoDuration(std::time::Duration::from_secs(5));

/// The flags that apply to every command.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Globals {
    /// gRPC endpoints
    #[arg(
        long,
        global = true,
        value_delimiter = ',',
        value_parser = reeve_cli::list_item,
        default_value = "127.0.0.1:2379"
    )]
    pub(crate) endpoints: Vec<String>,
    /// Set the output format (fields, json, protobuf, simple, table)
    #[arg(short, long, global = true, default_value = "simple")]
    pub(crate) write_out: String,
    /// Print byte strings as hex encoded strings
    #[arg(long, global = true)]
    pub(crate) hex: bool,
    /// Print the effective global options to stderr
    #[arg(long, global = true)]
    pub(crate) debug: bool,
    /// Dial timeout for client connections
    #[arg(long, global = true, default_value = "2s")]
    pub(crate) dial_timeout: GoDuration,
    /// Timeout for short-running commands, excluding the dial timeout [default: 5s]
    #[arg(long, global = true)]
    pub(crate) command_timeout: Option<GoDuration>,
    /// Keepalive time for client connections
    #[arg(long, global = true, default_value = "2s")]
    pub(crate) keepalive_time: GoDuration,
    /// Keepalive timeout for client connections
    #[arg(long, global = true, default_value = "6s")]
    pub(crate) keepalive_timeout: GoDuration,
    /// Client-side request send limit in bytes (2 MiB if 0)
    #[arg(long, global = true, default_value_t = 0)]
    pub(crate) max_request_bytes: usize,
    /// Client-side response receive limit in bytes (2 GiB if 0)
    #[arg(long, global = true, default_value_t = 0)]
    pub(crate) max_recv_bytes: usize,
    /// Disable transport security for client connections
    #[arg(long, global = true, default_value = "true")]
    pub(crate) insecure_transport: bool,
    /// Skip server certificate verification
    #[arg(long, global = true)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// DNS domain whose SRV records list the endpoints
    #[arg(
        short = 'd',
        long,
        global = true,
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) discovery_srv: String,
    /// Suffix of the SRV service name, to select one of several clusters
    #[arg(long, global = true, default_value = "", hide_default_value = true)]
    pub(crate) discovery_srv_name: String,
    /// Accept SRV records for non-TLS endpoints
    #[arg(long, global = true, default_value = "true")]
    pub(crate) insecure_discovery: bool,
    /// Path to the TLS client certificate
    #[arg(long, global = true)]
    pub(crate) cert: Option<String>,
    /// Path to the client certificate's private key
    #[arg(long, global = true)]
    pub(crate) key: Option<String>,
    /// Path to the CA bundle that verifies server certificates
    #[arg(long, global = true)]
    pub(crate) cacert: Option<String>,
    /// JWT token used for authentication
    #[arg(long, global = true)]
    pub(crate) auth_jwt_token: Option<String>,
    /// User as `name[:password]`; prompts if the password is omitted
    #[arg(long, global = true)]
    pub(crate) user: Option<String>,
    /// Password for authentication
    #[arg(long, global = true)]
    pub(crate) password: Option<String>,
    /// The password entered at the prompt.
    #[arg(skip)]
    pub(crate) prompted_password: Rc<OnceCell<String>>,
    #[arg(skip = "Password: ")]
    pub(crate) prompt: &'static str,
}

impl Globals {
    /// The effective value of each option, under the name of its environment variable. Secrets are masked.
    pub(crate) fn settings(&self) -> Vec<String> {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let time = |time: GoDuration| reeve_platform::duration::format_duration(time.0);
        let secret = |text: &Option<String>| text.as_ref().map_or("", |_| "***").to_owned();
        let user = self.user.as_deref().and_then(|user| user.split(':').next());
        let limit = self.command_timeout.unwrap_or(COMMAND_TIMEOUT);
        let settings = [
            ("AUTH_JWT_TOKEN", secret(&self.auth_jwt_token)),
            ("CACERT", text(&self.cacert)),
            ("CERT", text(&self.cert)),
            ("COMMAND_TIMEOUT", time(limit)),
            ("DEBUG", self.debug.to_string()),
            ("DIAL_TIMEOUT", time(self.dial_timeout)),
            ("DISCOVERY_SRV", self.discovery_srv.clone()),
            ("DISCOVERY_SRV_NAME", self.discovery_srv_name.clone()),
            ("ENDPOINTS", format!("[{}]", self.endpoints.join(","))),
            ("HEX", self.hex.to_string()),
            ("INSECURE_DISCOVERY", self.insecure_discovery.to_string()),
            (
                "INSECURE_SKIP_TLS_VERIFY",
                self.insecure_skip_tls_verify.to_string(),
            ),
            ("INSECURE_TRANSPORT", self.insecure_transport.to_string()),
            ("KEEPALIVE_TIME", time(self.keepalive_time)),
            ("KEEPALIVE_TIMEOUT", time(self.keepalive_timeout)),
            ("KEY", text(&self.key)),
            ("MAX_RECV_BYTES", self.max_recv_bytes.to_string()),
            ("MAX_REQUEST_BYTES", self.max_request_bytes.to_string()),
            ("PASSWORD", secret(&self.password)),
            ("USER", user.unwrap_or_default().to_owned()),
            ("WRITE_OUT", self.write_out.clone()),
        ];
        let lines = settings.into_iter();
        lines
            .map(|(name, value)| format!("ETCDCTL_{name}={value}"))
            .collect()
    }

    /// Rejects empty file flags, and a certificate without a key or vice versa.
    pub(crate) fn check_files(&self) -> Result<(), Failure> {
        let files = [
            ("cert", &self.cert),
            ("key", &self.key),
            ("cacert", &self.cacert),
        ];
        match files.iter().find(|(_, file)| file.as_deref() == Some("")) {
            Some((flag, _)) => {
                let text = format!("empty string is passed to --{flag} option");
                Err(Failure::arguments(text))
            }
            None if self.cert.is_some() != self.key.is_some() => {
                let file = |file: &Option<String>| file.clone().unwrap_or_default();
                let (key, cert) = (file(&self.key), file(&self.cert));
                Err(Failure::arguments(format!(
                    "KeyFile and CertFile must both be present[key: {key}, cert: {cert}]"
                )))
            }
            None => Ok(()),
        }
    }

    pub(crate) fn format(&self) -> Result<Format, Failure> {
        let format = Format::from_str(&self.write_out, false);
        format.map_err(|_| Failure::unsupported_value("unsupported output format"))
    }

    /// The user name and password. A missing password is prompted for once, and shared by all clones.
    pub(crate) fn login(&self) -> Result<Option<(String, String)>, Failure> {
        let login = client::login(self.user.as_deref(), self.password.as_deref(), || {
            if let Some(password) = self.prompted_password.get() {
                return Ok(password.clone());
            }
            let password = client::ask_password(self.prompt)?;
            Ok(self.prompted_password.get_or_init(|| password).clone())
        });
        login.map_err(Failure::arguments)
    }

    /// The paths of the client certificate and its key.
    pub(crate) fn identity(&self) -> Option<(PathBuf, PathBuf)> {
        let (certificate, key) = (self.cert.as_ref()?, self.key.as_ref()?);
        Some((certificate.into(), key.into()))
    }

    /// With secure SRV discovery, server certificates must match the discovery domain.
    pub(crate) fn server_name(&self) -> Option<String> {
        let domain = Some(&self.discovery_srv).filter(|domain| !domain.is_empty());
        domain.filter(|_| !self.insecure_discovery).cloned()
    }

    /// Whether endpoints without a scheme use TLS. As with etcdctl, any TLS flag enables it.
    pub(crate) fn uses_tls_by_default(&self) -> bool {
        !self.insecure_transport
            || self.insecure_skip_tls_verify
            || [&self.cert, &self.key, &self.cacert]
                .into_iter()
                .any(Option::is_some)
            || self.server_name().is_some()
    }
}

/// Prompts for a password without echoing it.
pub(crate) fn ask_password(prompt: &str) -> Result<String, Failure> {
    client::ask_password(prompt).map_err(Failure::arguments)
}

/// Applies Go's flag conventions: `--flag` or `--flag=false`, values that start with a dash, and the last occurrence wins.
fn with_go_conventions(command: clap::Command) -> clap::Command {
    reeve_cli::with_go_booleans(with_go_values(command))
}

fn with_go_values(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| match arg.get_action() {
        ArgAction::Set | ArgAction::Append if !arg.is_positional() => {
            integer::with_go_conventions(arg.allow_hyphen_values(true))
        }
        _ => arg,
    });
    command
        .args_override_self(true)
        .mut_subcommands(with_go_values)
}

/// Parses a command line, including the program name.
pub(crate) fn read<T: CommandFactory + FromArgMatches>(
    args: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> Result<T, clap::Error> {
    let matches = hide_globals(customize(T::command())).try_get_matches_from(args)?;
    T::from_arg_matches(&matches)
}

/// Parses the program's command line. `backup a DIR` abbreviates `backup adopt DIR`, but in `backup a` the word is a directory.
pub(crate) fn read_options(args: Vec<OsString>) -> Result<Options, clap::Error> {
    read(args.clone()).or_else(|error| {
        // clap cannot turn abbreviations off for one command, so make them ambiguous. No argument can contain a NUL.
        let rivals = ["status\0", "verify\0", "adopt\0"].map(clap::Command::new);
        program()
            .mut_subcommand("backup", |backup| backup.subcommands(rivals))
            .try_get_matches_from(args)
            .and_then(|matches| Options::from_arg_matches(&matches))
            .map_err(|_| error)
    })
}

fn customize(command: clap::Command) -> clap::Command {
    with_go_conventions(examples::with_examples(command))
}

/// Hides the global options from each command's help.
fn hide_globals(program: clap::Command) -> clap::Command {
    let globals = Globals::augment_args(clap::Command::new(""));
    let is_global = |arg: &clap::Arg| {
        globals
            .get_arguments()
            .any(|global| global.get_id() == arg.get_id())
    };
    program.mut_args(|arg| {
        let is_hidden = arg.is_hide_set() || is_global(&arg);
        arg.hide(is_hidden)
    })
}

/// The help text for the global options.
pub(crate) fn global_options_help() -> String {
    let globals = Globals::augment_args(clap::Command::new("reevectl"));
    let globals = with_go_conventions(globals.disable_help_flag(true));
    globals
        .help_template("{all-args}")
        .render_help()
        .to_string()
}

/// The complete command definition, for man pages and completion scripts.
pub(crate) fn program() -> clap::Command {
    customize(Options::command())
}

/// Inserts flags for `ETCDCTL_*` environment variables before the arguments.
///
/// # Errors
/// An option is set both by a flag and by its variable.
pub(crate) fn with_environment(
    arguments: Vec<OsString>,
    environment: impl Fn(&str) -> Option<String>,
) -> Result<Vec<OsString>, Failure> {
    let command = Options::command();
    let mut added = Vec::new();
    let flags = arguments.iter().take_while(|word| *word != "--");
    let flags: Vec<&str> = flags.filter_map(|word| word.to_str()).collect();
    for long in command.get_arguments().filter_map(clap::Arg::get_long) {
        let name = format!("ETCDCTL_{}", long.to_uppercase().replace('-', "_"));
        let Some(value) = environment(&name).filter(|value| !value.is_empty()) else {
            continue;
        };
        let flag = format!("--{long}");
        let is_given = |word: &&str| {
            word.strip_prefix(&flag)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
        };
        if flags.iter().any(is_given) {
            return Err(Failure::error(format!(
                "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment \
                 variable or disable flag)): {name}"
            )));
        }
        added.push(format!("{flag}={value}").into());
    }
    let arguments = reeve_cli::reordered(&program(), with_endpoints_first(arguments));
    let mut arguments = arguments.into_iter();
    let program = arguments.next();
    Ok(program.into_iter().chain(added).chain(arguments).collect())
}

/// Merges all `--endpoints` flags, before and after the command, into one.
fn with_endpoints_first(arguments: Vec<OsString>) -> Vec<OsString> {
    const FLAG: &str = "--endpoints";
    let (mut endpoints, mut others) = (Vec::new(), Vec::new());
    let mut args = arguments.into_iter();
    while let Some(word) = args.next() {
        match word.as_bytes().strip_prefix(FLAG.as_bytes()) {
            Some([]) => endpoints.extend(args.next()),
            Some([b'=', value @ ..]) => endpoints.push(OsStr::from_bytes(value).to_owned()),
            _ if word == "--" => {
                others.push(word);
                break;
            }
            _ => others.push(word),
        }
    }
    others.extend(args);
    if !endpoints.is_empty() && !others.is_empty() {
        let mut flag = OsString::from(format!("{FLAG}="));
        flag.push(endpoints.join(OsStr::new(",")));
        others.insert(1, flag);
    }
    others
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(args: &[&str]) -> Options {
        let args = ["reevectl"].iter().chain(args);
        read(args.map(|word| (*word).to_owned())).unwrap()
    }

    #[test]
    fn flags_follow_go_conventions() {
        let options = options(&["get", "--prefix=false", "a", "--rev", "-1", "-w=json", "b"]);
        let Command::Get(get) = &options.command else {
            panic!("{options:?}");
        };
        assert!(!get.prefix && get.rev == -1 && get.args == ["a", "b"]);
        assert_eq!(options.globals.format(), Ok(Format::Json));
        assert!(options.globals.insecure_transport);
    }

    #[test]
    fn variables_act_as_flags_and_conflicts_are_rejected() {
        let environment =
            |name: &str| (name == "ETCDCTL_ENDPOINTS").then(|| r#""h:1",h:2"#.to_owned());
        let words = |words: &[&str]| words.iter().map(OsString::from).collect();
        let with = with_environment(words(&["reevectl", "get", "a"]), environment).unwrap();
        assert_eq!(
            read::<Options>(with).unwrap().globals.endpoints,
            ["h:1", "h:2"]
        );
        let twice = [
            "reevectl",
            "--endpoints=h:3",
            "get",
            "a",
            "--endpoints",
            "h:4",
        ];
        let twice = with_environment(words(&twice), |_| None).unwrap();
        assert_eq!(twice, ["reevectl", "--endpoints=h:3,h:4", "get", "a"]);
        let both = words(&["reevectl", "--endpoints=h:3", "get", "a"]);
        assert!(with_environment(both, environment).is_err());
    }

    #[test]
    fn completion_scripts_cover_nested_commands() {
        for shell in reeve_cli::Shell::value_variants() {
            let script = reeve_cli::completion(&program(), *shell);
            for word in ["doctor", "dry-run", "replace", "peer-urls"] {
                assert!(script.contains(word), "{shell:?} {word}");
            }
        }
    }
}
