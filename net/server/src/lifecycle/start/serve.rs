//! The startup sequence of every member, whether it is embedded or has a process of its own.

use super::control::Control;
use super::launch::reactor_count;
use super::member::Member;
use super::opening::{Opened, open_directory};
use crate::config::{COMMIT, Config, REEVE_VERSION, RootPassword};
use crate::lifecycle::binding::{bind_clients, bind_metrics, bind_peers};
use crate::replica::storage::{DataDirectory, FatalError};
use crate::runtime::log;
use crate::runtime::reactor::Stop;
use crate::runtime::transport::BindError;
use std::sync::Arc;

/// Checks that all listen URLs can be bound together, and releases them again.
pub(crate) fn check_listeners(config: &Config) -> Result<(), BindError> {
    let _bound = (
        bind_clients(config)?,
        bind_peers(config)?,
        bind_metrics(config)?,
    );
    Ok(())
}

/// Locks the data directory and serves until the member stops. Without `control`, the member stops on the process's signals and
/// reports to systemd.
pub(crate) fn serve(
    config: &Config,
    root_password: Option<RootPassword>,
    control: Option<&Arc<Control>>,
) -> Result<Stop, FatalError> {
    // The directory stays locked until the member has stopped.
    let (member, _directory) = open_member(config)?;
    if let Some(password) = root_password {
        member.require_authentication(password);
    }

    member.run(control)
}

/// Decides how the member starts on its data directory, locks that, and binds the peer port. Blocks.
pub(super) fn open_member(config: &Config) -> Result<(Arc<Member>, DataDirectory), FatalError> {
    // This comes first, so that a refused configuration changes no file.
    config.check_restrictions().map_err(FatalError::other)?;

    let Opened {
        config,
        directory,
        bootstrap,
        credentials,
    } = open_directory(config)?;
    log_configuration(&config);

    // The peer port is bound only now, because opening the directory queries the peers; see `open_directory`.
    let reactors = reactor_count(&config);
    let peers = bind_peers(&config).map_err(FatalError::other)?;
    let member = Member::new(config, &directory, bootstrap, reactors, peers, credentials)?;
    Ok((member, directory))
}

fn log_configuration(config: &Config) {
    let described = config.described();
    let fields = described.iter().map(|(name, value)| (*name, &**value));
    let build: [(&str, &dyn log::LogValue); 2] =
        [("reeve-version", &REEVE_VERSION), ("git-sha", &COMMIT)];
    let fields: Vec<(&str, &dyn log::LogValue)> = build.into_iter().chain(fields).collect();
    let caller = concat!(file!(), ":", line!());
    // Tools search the log for this exact message.
    log::write(log::Level::Info, caller, "starting an etcd server", &fields);
}
