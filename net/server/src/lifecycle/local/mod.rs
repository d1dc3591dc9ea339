//! `reeve local`: a temporary cluster on the loopback interface, which the user controls from the terminal.

mod certificates;
mod input;
mod options;
mod session;

use crate::lifecycle::embed::{self, Builder, Cluster};
use clap::Parser as _;
use options::Options;
use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tempfile::TempDir;

/// Why the local cluster cannot run.
#[derive(Debug, thiserror::Error)]
enum LocalError {
    #[error("{0}")]
    Usage(String),
    #[error("cannot create a directory in {}: {}. Choose a writable one with --temp-dir", .0.display(), .1)]
    Directory(PathBuf, io::Error),
    #[error("cannot write {}: {}", .0.display(), .1)]
    Write(PathBuf, io::Error),
    #[error("cannot delete {}: {}", .0.display(), .1)]
    Delete(PathBuf, io::Error),
    #[error("cannot create the certificates: {0}")]
    Certificates(#[from] rcgen::Error),
    #[error("cannot wait for signals and commands: {0}")]
    Input(io::Error),
    #[error(
        "{0} is already in use. Stop the process that listens there, or pass --port=0 to use free ports"
    )]
    AddressInUse(String),
    #[error(transparent)]
    Member(embed::Error),
}

impl From<embed::Error> for LocalError {
    fn from(error: embed::Error) -> Self {
        match error {
            embed::Error::AddressInUse(address) => LocalError::AddressInUse(address),
            embed::Error::Config(reason) => LocalError::Usage(reason),
            error => LocalError::Member(error),
        }
    }
}

/// Runs the command. `arguments` begins with its name. Call it before any thread is started, because it blocks signals.
#[must_use]
pub fn run(arguments: &[String]) -> ExitCode {
    let options = match Options::try_parse_from(arguments) {
        Ok(options) => options,
        Err(error) => {
            // Ignore errors, such as a pipe that the reader has closed.
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { 2 } else { 0 });
        }
    };
    let Err(error) = run_cluster(&options) else {
        return ExitCode::SUCCESS;
    };
    let _ = writeln!(io::stderr(), "Error: {error}");
    ExitCode::from(if matches!(error, LocalError::Usage(_)) {
        2
    } else {
        1
    })
}

fn run_cluster(options: &Options) -> Result<(), LocalError> {
    options
        .check()
        .map_err(|error| LocalError::Usage(error.to_string()))?;
    let events = input::listen().map_err(LocalError::Input)?;
    reeve_platform::process::raise_open_file_limit();
    let directory = create_directory(options)?;
    let path = directory.path().to_owned();
    let ca_file = options.tls.then(|| certificates::create(&path));
    let ca_file = ca_file.transpose()?;
    let builders = (1..=options.members).map(|number| builder(options, &path, number));
    let builders = builders.collect::<Result<Vec<_>, _>>()?;
    let cluster = match Cluster::start_unless(builders, &input::IS_INTERRUPTED) {
        Err(embed::Error::Stopped) => return Ok(()),
        started => started?,
    };
    let variables = session::variables(&cluster, ca_file.as_deref());
    // A script that waits for this file must not find it empty.
    let (partial, complete) = (path.join("env.partial"), path.join("env"));
    write_file(&partial, &variables)?;
    std::fs::rename(partial, &complete).map_err(|error| LocalError::Write(complete, error))?;
    session::run(cluster, &path, &variables, &events);
    (directory.close()).map_err(|error| LocalError::Delete(path, error))
}

/// Creates the directory for all files of the cluster. Only this user can enter it, because it holds a private key.
fn create_directory(options: &Options) -> Result<TempDir, LocalError> {
    let parent = options.temp_dir.clone().unwrap_or_else(std::env::temp_dir);
    let mut builder = tempfile::Builder::new();
    builder.prefix("reeve-local-");
    builder.permissions(Permissions::from_mode(0o700));
    (builder.tempdir_in(&parent)).map_err(|error| LocalError::Directory(parent, error))
}

fn write_file(path: &Path, text: &str) -> Result<(), LocalError> {
    let mut options = File::options();
    let file = options.write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| LocalError::Write(path.to_owned(), error))
}

/// The settings of the member with this number, which counts from 1.
fn builder(options: &Options, directory: &Path, number: u16) -> Result<Builder, LocalError> {
    let path = directory.join(format!("m{number}.log"));
    let log = File::options().create(true).append(true).open(&path);
    let log = log.map_err(|error| LocalError::Write(path, error))?;
    let (client_url, peer_url) = options.urls(number);
    // A client that outlives one cluster must not mistake the next one on the same ports for it.
    let token = directory.file_name().unwrap_or_default().display();
    let mut builder = Builder::new(directory.join(format!("m{number}")))
        .client_url(&client_url)
        .peer_url(&peer_url)
        .flag("initial-cluster-token", token)
        .flag("compact-by-space", true)
        .with_profiler()
        // If the disk is full, the member reports that to its clients.
        .logger(move |_, line| drop((&log).write_all(format!("{line}\n").as_bytes())));
    if options.tls {
        builder = certificates::configure(builder, directory);
    }
    let flags = options.member_flags();
    Ok(flags.fold(builder, |builder, (name, value)| builder.flag(name, value)))
}
