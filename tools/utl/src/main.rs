//! `reeveutl`: the equivalent of `etcdutl`, for snapshots and the files of a stopped server.

mod check;
mod database_file;
mod defragment;
mod dump;
mod follow;
mod going_back;
mod hash;
mod initial_cluster;
mod interruption;
mod member_flags;
mod migrate;
mod new_revision;
mod options;
mod output;
mod page_file;
mod point_in_time;
mod restore;
mod scratch;
mod signals;
mod status;
mod v2_copy;
mod verify;

use clap::error::ErrorKind;
use options::{Command, Format, Options, SnapshotCommand};
use reeve_datadir::failure::Failure;
use reeve_import::{history, member_files, new_store, snapshot_file};
use std::io::Write as _;
use std::process::ExitCode;

fn main() -> ExitCode {
    reeve_engine::seccomp::probe();
    signals::handle_as_init();
    // Without the handler, only the explanation of a disk failure is lost.
    let _ = reeve_engine::pages::exit_on_bus_error();
    let options = match options::read(std::env::args_os()) {
        Ok(options) => options,
        Err(error) => {
            let _ = error.print();
            let is_help = matches!(
                error.kind(),
                ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            );
            return ExitCode::from(u8::from(!is_help));
        }
    };
    let (text, code) = match run(&options) {
        Ok(outcome) => outcome,
        Err(failure) => {
            let text = reeve_cli::escape_controls(&failure.to_string());
            let _ = writeln!(std::io::stderr(), "Error: {text}");
            return ExitCode::from(failure.code());
        }
    };
    // A closed pipe is not an error.
    let _ = std::io::stdout().write_all(text.as_bytes());
    code
}

/// Runs the command and returns its output and exit code.
fn run(options: &Options) -> Result<(String, ExitCode), Failure> {
    let format = options.write_out;
    let output = match &options.command {
        Command::Snapshot { command } => match command {
            SnapshotCommand::Status { files, as_etcdctl } => {
                let status = status::status(options::single_argument(files, "snapshot status")?)?;
                if *as_etcdctl {
                    output::etcdctl_status(&status, format)
                } else {
                    output::status(&status, format)
                }
            }
            SnapshotCommand::Restore(restore) => restore::restore(restore),
        },
        Command::Hashkv { file, rev } => output::hash(&hash::hash(file, *rev)?, format),
        Command::Defrag { data_dir, wal_dir } => {
            defragment::defragment(data_dir, wal_dir.as_deref())
        }
        Command::Migrate(migrate) if migrate.check => {
            let findings = check::check(migrate)?;
            let code = if findings.is_blocked() {
                check::BLOCKED
            } else {
                0
            };
            return Ok((findings.format(format), ExitCode::from(code)));
        }
        Command::Migrate(migrate) => migrate::migrate(migrate),
        Command::Rollback(rollback) => migrate::roll_back(rollback),
        Command::Verify { data_dir, wal_dir } => verify::verify(data_dir, wal_dir.as_deref()),
        Command::Dump { command } => dump::dump(command, format == Format::Json),
        Command::Completion { shell } => Ok(reeve_cli::completion(&options::program(), *shell)),
        Command::Version => Ok(output::version()),
    };
    Ok((output?, ExitCode::SUCCESS))
}
