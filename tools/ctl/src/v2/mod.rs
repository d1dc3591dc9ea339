//! `ETCDCTL_API=2 reevectl`: the v2 commands of etcdctl 3.4, with their output and exit codes.

mod cluster;
mod endpoints;
mod keys;
mod options;
mod print;

use crate::failure::CLOSED_PIPE;
use crate::output::print_stderr;
use crate::pipe;
use clap::Parser as _;
use endpoints::Endpoints;
use options::{Command, MemberCommand, Options};
use reeve_v2::client::ClientError;
use std::process::ExitCode;

/// Why a command failed.
enum Failure {
    Arguments(String),
    Request(ClientError),
    IsDirectory(String),
    /// The details have been printed.
    Unhealthy,
    ClosedPipe,
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Failure::Request(error)
    }
}

/// Whether the environment selects the v2 commands.
pub(crate) fn is_selected() -> bool {
    std::env::var_os("ETCDCTL_API").is_some_and(|version| version == "2")
}

pub(crate) fn main() -> ExitCode {
    let options = match Options::try_parse() {
        Ok(options) => options,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(u8::from(error.use_stderr()));
        }
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let result = match runtime.enable_all().build() {
        Ok(runtime) => runtime.block_on(run(options)),
        Err(error) => Err(Failure::Arguments(error.to_string())),
    };
    let (code, message) = match result {
        Ok(()) => return ExitCode::SUCCESS,
        Err(Failure::Unhealthy) => return ExitCode::from(5),
        Err(Failure::ClosedPipe) => return ExitCode::from(CLOSED_PIPE),
        Err(Failure::Arguments(message)) => (1, format!("Error:  {message}")),
        Err(Failure::IsDirectory(key)) => (1, format!("{key}: is a directory")),
        Err(Failure::Request(error)) => (4, format!("Error:  {error}")),
    };
    print_stderr(&message);
    ExitCode::from(code)
}

async fn run(options: Options) -> Result<(), Failure> {
    let endpoints = Endpoints::new(&options)?;
    let keys = keys::Keys {
        endpoints: &endpoints,
        format: options.output,
    };
    match options.command {
        Command::Set {
            pair,
            swap_with_value,
            swap_with_index,
        } => {
            let condition = keys::condition(swap_with_value, swap_with_index);
            keys.write("PUT", pair, condition).await
        }
        Command::Mk { pair, in_order } if in_order => keys.write("POST", pair, Vec::new()).await,
        Command::Mk { pair, .. } => keys.write("PUT", pair, keys::must_exist(false)).await,
        Command::Update(pair) => keys.write("PUT", pair, keys::must_exist(true)).await,
        Command::Mkdir(target) => keys.write_directory(target, keys::must_exist(false)).await,
        Command::Setdir(target) => keys.write_directory(target, Vec::new()).await,
        Command::Updatedir(target) => keys.write_directory(target, keys::must_exist(true)).await,
        Command::Get(read) => keys.get(read).await,
        Command::Ls {
            read,
            recursive,
            slash,
        } => keys.list(read, recursive, slash).await,
        Command::Rm(remove) => keys.remove(remove).await,
        Command::Rmdir { key } => keys.remove_directory(key).await,
        Command::Watch(watch) => while_open(keys.watch(watch)).await,
        Command::Member(MemberCommand::List) => cluster::list_members(&endpoints).await,
        Command::ClusterHealth { forever: false } => cluster::check_health(&endpoints, false).await,
        Command::ClusterHealth { .. } => while_open(cluster::check_health(&endpoints, true)).await,
    }
}

async fn while_open(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let outcome = pipe::while_open(async { Ok(work.await) }).await;
    outcome.unwrap_or(Err(Failure::ClosedPipe))
}
