//! Dispatches each command to its implementation.

mod access;
mod archive;
mod audit;
mod authors;
mod backup;
mod backup_source;
mod buffered_watch;
mod bursts;
mod changes;
mod check;
mod client_admin;
mod clients;
mod continuous;
mod copy;
mod current_member;
mod defragment;
mod endpoint;
mod export;
mod groups;
mod history;
mod import;
mod keys;
mod leader;
mod lease;
mod lines;
mod maintenance;
mod member;
mod mirror;
mod offline;
mod pages;
mod past_events;
mod queue;
mod quota;
mod rates;
mod records;
mod removal;
mod replace;
mod session;
mod setting;
mod snapshot;
mod targets;
mod txn;
mod undo;
mod usage;
mod watch;

use crate::context::Context;
use crate::discovery;
use crate::failure::Failure;
use crate::key_range::interval;
use crate::options::{Command, Globals, Options, SnapshotCommand, global_options_help, program};
use crate::output::{print, print_stderr};
use crate::pipe::while_open;
use std::path::Path;

/// The etcdctl version that this client is compatible with.
const ETCDCTL_VERSION: &str = "3.7.5";

pub(crate) async fn run(options: Options) -> Result<(), Failure> {
    let globals = with_endpoints(options.globals, &options.command)?;
    let context = Context { globals };
    let context = &context;
    match options.command {
        Command::Get(get) => keys::get(context, &get).await,
        Command::Put(put) => keys::put(context, &put).await,
        Command::Del(delete) => keys::delete(context, &delete).await,
        Command::Compaction { physical, args } => keys::compact(context, physical, &args).await,
        Command::Txn { interactive, args } => txn::txn(context, interactive, &args).await,
        Command::Watch(watch) => while_open(watch::watch(context, watch)).await,
        Command::Lease { command } => lease::run(context, command).await,
        Command::Member { command } => member::run(context, command).await,
        Command::Endpoint { cluster, command } => endpoint::run(context, cluster, command).await,
        Command::Defrag { data_dir, .. } if !data_dir.is_empty() => {
            Err(offline::defragment(&data_dir))
        }
        Command::Defrag { cluster, .. } => defragment::run(context, cluster).await,
        Command::Alarm { command } => maintenance::alarm(context, command).await,
        Command::MoveLeader { args } => maintenance::move_leader(context, &args).await,
        Command::Downgrade { command } => maintenance::downgrade(context, command).await,
        Command::Snapshot { command } => snapshot::run(context, command).await,
        Command::Setting { command } => setting::run(context, command).await,
        Command::Quota { command } => quota::run(context, command).await,
        Command::Backup(options) => archive::run(context, options).await,
        Command::Undo(options) => undo::run(context, &options).await,
        Command::Audit(options) => audit::run(context, &options).await,
        Command::Auth { command } => access::auth(context, command).await,
        Command::User { command } => access::user(context, command).await,
        Command::Role { command } => access::role(context, command).await,
        Command::Lock(options) => session::lock(context, &options).await,
        Command::Elect { listen, args } => session::elect(context, listen, &args).await,
        Command::MakeMirror(mirror) => mirror::mirror(context, mirror).await,
        Command::Check { command } => check::run(context, command).await,
        Command::Export(options) => export::export(context, &options).await,
        Command::Import(options) => import::import(context, &options).await,
        Command::Du(options) => usage::usage(context, &options).await,
        Command::Space => crate::doctor::space(context).await,
        Command::Client { command } => client_admin::run(context, command).await,
        Command::LogLevel(options) => client_admin::set_log_level(context, &options).await,
        Command::Top(options) if options.clients => {
            while_open(clients::clients(context, &options)).await
        }
        Command::Top(options) => while_open(rates::rates(context, &options)).await,
        Command::History(options) if options.prefix => changes::run(context, &options).await,
        Command::History(options) => history::history(context, &options.args).await,
        Command::Doctor(options) => crate::doctor::doctor(context, &options).await,
        Command::Console(options) => crate::console::serve(context, &options).await,
        Command::Cp(options) => copy::copy(context, options).await,
        Command::Mv(options) => copy::rename(context, options).await,
        Command::Completion { shell, .. } => {
            let script = reeve_cli::completion(&program(), shell);
            print(script.trim_end());
            Ok(())
        }
        Command::ManPages { directory } => man_pages(&directory),
        Command::Options { .. } => {
            print("The following options can be passed to any command:\n");
            print(global_options_help().trim_end());
            Ok(())
        }
        // Handled while parsing the command line.
        Command::Help { .. } => Ok(()),
        Command::Version { .. } => {
            print(format!("etcdctl version: {ETCDCTL_VERSION}"));
            print("API version: 3.7");
            print(format!("Reeve version: {}", env!("CARGO_PKG_VERSION")));
            Ok(())
        }
    }
}

/// Prints the settings for `--debug`, and discovers the endpoints.
fn with_endpoints(mut globals: Globals, command: &Command) -> Result<Globals, Failure> {
    // As in Go, an empty flag value is an empty list.
    globals.endpoints.retain(|endpoint| !endpoint.is_empty());
    if globals.debug {
        globals
            .settings()
            .iter()
            .for_each(|line| print_stderr(line));
    }
    if needs_endpoints(command) {
        let found = discovery::endpoints(&globals, reeve_platform::names::services)?;
        if !found.is_empty() {
            globals.endpoints = found;
        }
    }
    Ok(globals)
}

/// Whether a command needs endpoints.
fn needs_endpoints(command: &Command) -> bool {
    match command {
        Command::Snapshot { command } => return matches!(command, SnapshotCommand::Save { .. }),
        Command::Defrag { data_dir, .. } => return data_dir.is_empty(),
        _ => {}
    }
    !matches!(
        command,
        Command::Completion { .. }
            | Command::ManPages { .. }
            | Command::Options { .. }
            | Command::Help { .. }
            | Command::Version { .. }
    )
}

/// Writes a man page for each command, such as `reevectl-get.1`.
fn man_pages(directory: &Path) -> Result<(), Failure> {
    let written = std::fs::create_dir_all(directory);
    let written = written.and_then(|()| clap_mangen::generate_to(program(), directory));
    written.map_err(|error| Failure::file(format!("{}: {error}", directory.display())))
}

/// Parses a hexadecimal lease ID.
pub(crate) fn lease_id(text: &str) -> Result<i64, String> {
    let parsed = i64::from_str_radix(text, 16);
    parsed.map_err(|_| format!("strconv.ParseInt: parsing {text:?}: invalid syntax"))
}

/// Returns the single argument, or fails with `message`.
pub(crate) fn single_argument<'a>(args: &'a [String], message: &str) -> Result<&'a str, Failure> {
    match args {
        [word] => Ok(word),
        _ => Err(Failure::arguments(message)),
    }
}

/// Fails with `message` if there are any arguments.
pub(crate) fn require_no_arguments(args: &[String], message: &str) -> Result<(), Failure> {
    match args {
        [] => Ok(()),
        _ => Err(Failure::arguments(message)),
    }
}

/// Parses `--consistency`: true for serializable, false for linearizable.
pub(crate) fn is_serializable(consistency: &str) -> Result<bool, Failure> {
    match consistency {
        "s" => Ok(true),
        "l" => Ok(false),
        other => Err(Failure::unsupported_value(format!(
            "unknown consistency flag {other:?}"
        ))),
    }
}
