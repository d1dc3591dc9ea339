//! Locks the data directory and determines the member's identity.

use crate::config::{ClusterState, Config};
use crate::lifecycle::bootstrap::force_new_cluster::markers;
use crate::lifecycle::bootstrap::{
    Bootstrap, BootstrapError, Wiped, find_by_srv, with_known_peer_url,
};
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
pub(super) struct Opened {
    /// The configuration, including any members found by SRV discovery.
    pub(super) config: Config,
    /// The locked data directory.
    pub(super) directory: DataDirectory,
    /// The member's identity and initial peers.
    pub(super) bootstrap: Bootstrap,
    /// The TLS credentials for peer connections.
    pub(super) credentials: Arc<Credentials>,
}

/// The source of a starting member's identity.
enum IdentitySource {
    /// The member has data, and restarts.
    Wal,
    /// The member has no data yet, but discovery or a rebuild has left a bootstrap record.
    Record(Bootstrap),
    /// The member is new. `wiped` is the member that ran here before its data was deleted.
    Flags { wiped: Option<Wiped> },
}

/// Determines this member's identity and locks its data directory. Blocks; discovery may take indefinitely. If the member cannot
/// bootstrap or join its cluster, no files are left behind.
pub(super) fn open_directory(config: &Config) -> Result<Opened, FatalError> {
    // An import or a discovery can take longer than systemd allows for a start.
    notify::extend_timeout_until_ready();

    // Writes of the previous process may still be in flight, so nothing is read before its locks are released.
    let wal = Some(&*config.member.wal_dir).filter(|path| !path.as_os_str().is_empty());
    let data = config.data_directory();
    DataDirectory::await_release(&data, wal).map_err(Refusal::from)?;
    let layout = Layout::new(&data, wal);
    let source = prepare_directory(config, &layout)?;

    let config = with_known_peer_url(config, layout.member());
    let config = with_initial_cluster(config, &source)?;
    let credentials = Credentials::for_peers(&config)?;

    // This precedes the lock, which creates files, so that a refused member leaves no data behind. The peer port is not bound
    // yet, so a peer that runs the same checks against this member is refused at once instead of timing out.
    let new_member = identify_new_member(source, &config, &credentials, &layout)?;

    let directory = DataDirectory::open_to_serve(layout, new_member.is_some())?;
    let bootstrap = match new_member {
        Some(bootstrap) => {
            record_new_member(&bootstrap, &config, &directory)?;
            bootstrap
        }
        None => Bootstrap::from_wal(&config, directory.member(), directory.write_ahead_log())?,
    };
    markers::forget_other_removal(directory.member(), bootstrap.cluster, bootstrap.member)?;

    Ok(Opened {
        config,
        directory,
        bootstrap,
        credentials,
    })
}

/// Completes the operations that must precede a start, and finds the source of the member's identity.
fn prepare_directory(config: &Config, layout: &Layout) -> Result<IdentitySource, FatalError> {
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

    state.forget_replaced_divergence().run()?;

    // Each operation changes the directory, so it is inspected again until only the start is left.
    loop {
        match layout.inspect().start(config.migration.import_etcd)? {
            Start::FinishRebuild(plan) => plan.run()?,
            Start::MoveWal => {
                let _lock = layout.lock()?;
                let plan = layout.inspect().move_restored_wal().unwrap_or_default();
                plan.run()?;
                crate::info!("moved the restored WAL to --wal-dir");
            }
            Start::Import => migration::from_etcd(config, layout.clone())?,
            Start::Restart => return Ok(IdentitySource::Wal),
            Start::New(_) => return Ok(source_without_data(config, layout)?),
        }
    }
}

fn source_without_data(config: &Config, layout: &Layout) -> Result<IdentitySource, BootstrapError> {
    // The record of a member that has run is never reused, because that member has lost its votes and acknowledged entries.
    let wiped = Wiped::find(layout.member());
    if wiped.is_none()
        && let Some(recorded) = Bootstrap::from_record(config, layout.member())?
    {
        return Ok(IdentitySource::Record(recorded));
    }
    Ok(IdentitySource::Flags { wiped })
}

/// The configuration with the members that SRV discovery finds. Its bootstrap flags are validated as far as `source` needs them.
fn with_initial_cluster(mut config: Config, source: &IdentitySource) -> Result<Config, FatalError> {
    match source {
        IdentitySource::Wal => config.check_bootstrap(false).map_err(FatalError::other)?,
        IdentitySource::Record(_) => {}
        IdentitySource::Flags { .. } => {
            if !config.discovery.srv.is_empty() {
                config.cluster.initial_cluster =
                    find_by_srv(&config).map_err(BootstrapError::from)?;
            }
            config.check_bootstrap(true).map_err(FatalError::other)?;
        }
    }
    Ok(config)
}

/// The identity of a member without data, checked with its peers. `None` if the member restarts.
fn identify_new_member(
    source: IdentitySource,
    config: &Config,
    credentials: &Arc<Credentials>,
    layout: &Layout,
) -> Result<Option<Bootstrap>, FatalError> {
    let member = match source {
        IdentitySource::Wal => return Ok(None),
        IdentitySource::Record(mut recorded) => {
            recorded.check_never_started(credentials)?;
            recorded
        }
        IdentitySource::Flags { wiped } => {
            let member = bootstrap_new_member(config, credentials)?;
            if let Some(wiped) = wiped {
                wiped.check_successor(&member, layout.member())?;
            }
            member
        }
    };

    // A new cluster has no authentication. Any other member knows whether its cluster has it only once it has caught up.
    if !member.founders.is_empty() {
        config
            .check_without_authentication()
            .map_err(FatalError::other)?;
    }
    Ok(Some(member))
}

fn record_new_member(
    bootstrap: &Bootstrap,
    config: &Config,
    directory: &DataDirectory,
) -> Result<(), FatalError> {
    if config.recovery.force_new_cluster {
        // The flag was not meant for the log that this start creates, so it must not take effect at the next start.
        markers::spend_flag(directory.member())?;
    }
    bootstrap
        .save(directory.member())
        .map_err(BootstrapError::from)?;
    Ok(())
}

/// Bootstraps a member whose data directory is empty.
fn bootstrap_new_member(
    config: &Config,
    credentials: &Arc<Credentials>,
) -> Result<Bootstrap, FatalError> {
    let waits =
        config.discovery.is_wanted() && config.cluster.initial_cluster_state == ClusterState::New;
    if !waits {
        return Ok(Bootstrap::from_flags(config, credentials)?);
    }

    // Discovery waits for all other members, so a stop signal must be able to end it.
    let config = config.clone();
    let credentials = Arc::clone(credentials);
    let new_member = move || Bootstrap::from_flags(&config, &credentials);
    match reactor::run_interruptible(new_member)? {
        Ok(bootstrap) => Ok(bootstrap?),
        Err(signal) => Err(FatalError::Stopped(signal)),
    }
}
