//! The server binary.

use reeve_net::bootstrap::rebuild;
use reeve_net::config::{self, Config, ConfigError, Outcome};
use reeve_net::start::{
    Member, OpenError, Opened, STOP_DAMAGED, STOP_FAILED, STOP_REMOVED, bind_peers, launch,
    lock_memory, open, reactor_count,
};
use reeve_net::storage::asks_for_repair;
use reeve_net::{log, reactor};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A bad flag or value.
const USAGE_ERROR: u8 = 2;

/// The member's data has to be looked after before it can start again (EX_DATAERR of sysexits.h). The systemd unit knows it.
const DAMAGED: u8 = 65;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    if reeve_proxy::is_meant(&arguments) {
        return reeve_proxy::run(&arguments, reeve_names::services);
    }
    let text = |value: std::ffi::OsString| value.to_string_lossy().into_owned();
    let environment: BTreeMap<String, String> = std::env::vars_os()
        .map(|(name, value)| (text(name), text(value)))
        .collect();
    let rebuilds = arguments.get(1).is_some_and(|first| first == "rebuild");
    let flags = arguments.get(1 + usize::from(rebuilds)..);
    let flags = flags.unwrap_or_default();
    let loaded = config::load(flags, &environment);
    let arguments = config::without_secrets(&arguments);
    match loaded {
        Ok(Outcome::Run(loaded)) => run(&loaded, &arguments, rebuilds),
        Ok(Outcome::Print { stderr, stdout }) => {
            // A closed pipe is the reader's choice.
            let _ = std::io::stderr().write_all(stderr.as_bytes());
            let _ = std::io::stdout().write_all(stdout.as_bytes());
            ExitCode::SUCCESS
        }
        Err(error) => refuse(&error, &arguments),
    }
}

/// Says what is wrong with the configuration, as etcd does.
fn refuse(error: &ConfigError, arguments: &[String]) -> ExitCode {
    match error {
        ConfigError::Usage(_) => {
            let _ = std::io::stderr().write_all(error.to_string().as_bytes());
            return ExitCode::from(USAGE_ERROR);
        }
        ConfigError::Invalid(reason) => {
            reeve_net::info!("Running: ", "args" => arguments);
            reeve_net::warn!("failed to verify flags", "error" => reason);
        }
        ConfigError::Conflict(variable) => {
            reeve_net::error!(error.to_string(), "environment-variable" => variable);
        }
    }
    ExitCode::FAILURE
}

/// Runs a server until it is told to stop, or rebuilds its member.
fn run(loaded: &config::Loaded, arguments: &[String], rebuilds: bool) -> ExitCode {
    let options = loaded.config.log_options();
    // Before any other thread exists, so that all of them leave the signals to the one that waits.
    let prepared = reactor::block_stop_signals().and_then(|()| log::init(options));
    reactor::end_with_reactors();
    reeve_net::info!("Running: ", "args" => arguments);
    for notice in &loaded.notices {
        let fields = notice.fields.iter();
        let fields = fields.map(|(name, value)| (*name, value as &dyn log::LogValue));
        let fields: Vec<_> = fields.collect();
        let caller = concat!(file!(), ":", line!());
        log::write(notice.level, caller, &notice.message, &fields);
    }
    let prepared = prepared.map_err(|error| error.to_string());
    let chosen = prepared.and_then(|()| {
        let io = loaded.config.io.chosen();
        io.map_err(|error| error.to_string())
    });
    let config = |io| Config {
        io,
        ..loaded.config.clone()
    };
    let outcome = match chosen {
        Ok(io) if rebuilds => match rebuild(&config(io)) {
            Ok(done) => {
                reeve_net::info!("rebuilt", "done" => done);
                log::flush();
                // A closed pipe is the reader's choice.
                let _ = std::io::stdout().write_all(format!("{done}\n").as_bytes());
                return ExitCode::SUCCESS;
            }
            Err(reason) => Err(format!("cannot rebuild this member: {reason}")),
        },
        Ok(io) => serve(&config(io)),
        Err(error) => Err(error),
    };
    match outcome {
        Ok(STOP_REMOVED) => {
            log::flush();
            ExitCode::SUCCESS
        }
        // It has logged why.
        Ok(STOP_FAILED) => {
            log::flush();
            ExitCode::FAILURE
        }
        Ok(STOP_DAMAGED) => {
            log::flush();
            ExitCode::from(DAMAGED)
        }
        Ok(signal) => {
            log::flush();
            reactor::end_by_signal(signal)
        }
        Err(reason) => {
            let end = match !rebuilds && asks_for_repair(&reason) {
                true => ExitCode::from(DAMAGED),
                false => ExitCode::FAILURE,
            };
            // Not at level fatal: after such a line, Bitnami's start script deletes the data directory.
            reeve_net::error!("cannot serve", "error" => reason);
            log::flush();
            end
        }
    }
}

/// Locks the data directory and serves. Answers the signal that ended it.
fn serve(config: &Config) -> Result<i32, String> {
    if config.memory_mlock {
        lock_memory()?;
    }
    let opened = match open(config) {
        Ok(opened) => opened,
        Err(OpenError::Stopped(signal)) => return Ok(signal),
        Err(error) => return Err(error.to_string()),
    };
    let Opened {
        config,
        directory,
        bootstrap,
        credentials,
    } = opened;
    let described = config.described();
    let fields = described.iter().map(|(name, value)| (*name, &**value));
    let fields: Vec<(&str, &dyn log::LogValue)> = fields.collect();
    let caller = concat!(file!(), ":", line!());
    // Tools look for these words.
    log::write(log::Level::Info, caller, "starting an etcd server", &fields);
    let reactors = reactor_count(&config);
    let peers = bind_peers(&config).map_err(|error| error.to_string())?;
    let member = Member::new(
        config.clone(),
        &directory,
        bootstrap,
        reactors,
        peers,
        credentials,
    )?;
    launch(&config, move |setup| Arc::clone(&member).set_up(setup))
        .map_err(|error| error.to_string())
}
