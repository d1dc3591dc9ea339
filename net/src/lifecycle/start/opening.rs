//! Locks the data directory and determines the member's identity.

use crate::config::{ClusterState, Config};
use crate::lifecycle::bootstrap::force_new_cluster::markers;
use crate::lifecycle::bootstrap::{Bootstrap, BootstrapError, Wiped, find_by_srv};
use crate::lifecycle::open_error::OpenError;
use crate::lifecycle::{migration, notify};
use crate::replica::storage::{DataDirectory, FatalError};
use crate::runtime::reactor;
use crate::runtime::tls::Credentials;
use reeve_datadir::layout::Layout;
use reeve_datadir::{Reason, Refusal, Start};
use reeve_import::member_files::MemberFiles;
use std::sync::Arc;

/// Everything that a member needs to start.
#[derive(Debug)]
pub struct Opened {
    /// The configuration, including any members found by SRV discovery.
    pub config: Config,
    /// The locked data directory.
    pub directory: DataDirectory,
    /// The member's identity and initial peers.
    pub bootstrap: Bootstrap,
    /// The TLS credentials for peer connections.
    pub credentials: Arc<Credentials>,
}

/// Determines this member's identity and locks its data directory. Blocks; discovery may take indefinitely.
///
/// # Errors
/// [`OpenError`]. If the member cannot bootstrap or join its cluster, no files are left behind.
pub fn open(config: &Config) -> Result<Opened, OpenError> {
    Ok(open_directory(config)?)
}

/// Like [`open`], with an error that tells corrupt data from missing data.
pub(super) fn open_directory(config: &Config) -> Result<Opened, FatalError> {
    notify::extend_timeout_until_ready();
    let wal = Some(&*config.wal_dir).filter(|path| !path.as_os_str().is_empty());
    let data = config.data_directory();
    DataDirectory::await_release(&data, wal).map_err(Refusal::from)?;
    let layout = Layout::new(&data, wal);
    let fresh = prepare_directory(config, &layout)?;
    let mut config = config.clone();
    let wiped = fresh.then(|| Wiped::find(layout.member())).flatten();
    let recorded = if fresh && wiped.is_none() {
        Bootstrap::from_record(&config, layout.member())?
    } else {
        None
    };
    if recorded.is_none() {
        if fresh && !config.discovery_srv.is_empty() {
            config.initial_cluster = find_by_srv(&config).map_err(BootstrapError::from)?;
        }
        config.check_bootstrap(fresh)?;
    }
    let credentials = Credentials::for_peers(&config)?;
    // The peer port is not bound yet, so a peer that runs the same check against this member is refused at once instead of timing
    // out.
    let new_member = match recorded {
        Some(mut recorded) => {
            recorded.check_never_started(&credentials)?;
            Some(recorded)
        }
        None if fresh => Some(bootstrap_new_member(&config, &credentials)?),
        None => None,
    };
    if let (Some(wiped), Some(successor)) = (wiped, &new_member) {
        wiped.check_successor(successor, layout.member())?;
    }
    if new_member
        .as_ref()
        .is_some_and(|member| !member.founders.is_empty())
    {
        config
            .check_without_authentication()
            .map_err(|error| error.to_string())?;
    }

    let directory = DataDirectory::open_to_serve(layout, fresh)?;
    if fresh && config.force_new_cluster {
        // The flag was not meant for the log that this start creates, so it must not take effect at the next start.
        markers::spend_flag(directory.member())?;
    }
    let bootstrap = match new_member {
        Some(bootstrap) => {
            let recorded = bootstrap.save(directory.member());
            recorded.map_err(BootstrapError::from)?;
            bootstrap
        }
        None => Bootstrap::from_wal(&config, directory.member(), directory.write_ahead_log())?,
    };
    Ok(Opened {
        config,
        directory,
        bootstrap,
        credentials,
    })
}

/// Completes the operations that must precede a start. Returns whether the directory has no data.
fn prepare_directory(config: &Config, layout: &Layout) -> Result<bool, FatalError> {
    let state = layout.inspect();
    if state.lacks_wal_marker()
        && matches!(
            state.start(false),
            Err(Refusal::At(_, Reason::WalOfOtherRestore(_)))
        )
    {
        // This marks the WAL if it is the member's own.
        MemberFiles::lock(&config.data_directory(), layout.wal_dir.as_deref())?;
    }
    loop {
        match layout.inspect().start(config.import_etcd)? {
            Start::FinishRebuild(plan) => plan.run()?,
            Start::MoveWal => {
                let _lock = layout.lock()?;
                let plan = layout.inspect().move_restored_wal().unwrap_or_default();
                plan.run()?;
                crate::info!("moved the restored WAL to --wal-dir");
            }
            Start::Import => migration::from_etcd(config, layout.clone())?,
            Start::Restart => return Ok(false),
            Start::New(_) => return Ok(true),
        }
    }
}

/// Bootstraps a member whose data directory is empty.
fn bootstrap_new_member(
    config: &Config,
    credentials: &Arc<Credentials>,
) -> Result<Bootstrap, FatalError> {
    let waits = config.discovery.is_wanted() && config.initial_cluster_state == ClusterState::New;
    if !waits {
        return Ok(Bootstrap::from_flags(config, credentials)?);
    }
    let (searching, credentials) = (config.clone(), Arc::clone(credentials));
    let new_member = move || Bootstrap::from_flags(&searching, &credentials);
    match reactor::run_interruptible(new_member)? {
        Ok(bootstrap) => Ok(bootstrap?),
        Err(signal) => Err(FatalError::Stopped(signal)),
    }
}
