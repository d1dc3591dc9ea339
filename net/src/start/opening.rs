//! From a configuration to a data directory that is locked, and the knowledge of who this member is.

use super::switch;
use crate::bootstrap::{Bootstrap, check_unprepared, find_by_srv, finish_interrupted};
use crate::config::{ClusterState, Config};
use crate::reactor;
use crate::storage::{DataDirectory, fence};
use crate::tls::Credentials;
use reeve_import::layout::Layout;
use std::sync::Arc;

/// What a member starts with.
#[derive(Debug)]
pub struct Opened {
    /// The configuration, with the members that were searched for.
    pub config: Config,
    /// Its data directory.
    pub directory: DataDirectory,
    /// Who it is, and with whom it begins.
    pub bootstrap: Bootstrap,
    /// What it shows to other members.
    pub credentials: Arc<Credentials>,
}

/// Why a member does not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// For the operator.
    #[error("{0}")]
    Refused(String),
    /// A stop signal with this number came while other members were waited for.
    #[error("stopped by signal {0}")]
    Stopped(i32),
}

impl From<String> for OpenError {
    fn from(why: String) -> Self {
        OpenError::Refused(why)
    }
}

/// Finds out who this member is, and locks its data directory. Blocks; a search for other members may take any time.
///
/// # Errors
/// [`OpenError`]. A member that cannot enter its cluster leaves nothing behind.
pub fn open(config: &Config) -> Result<Opened, OpenError> {
    let wal = Some(&*config.wal_dir).filter(|path| !path.as_os_str().is_empty());
    let data = config.data_directory();
    DataDirectory::await_release(&data, wal).map_err(|error| error.to_string())?;
    finish_interrupted(&data)?;
    switch::from_etcd(config, Layout::new(&data, wal))?;
    DataDirectory::check_owner(&data, wal).map_err(|error| error.to_string())?;
    let fresh = DataDirectory::is_fresh(&data, wal);
    if fresh {
        check_unprepared(&data)?;
    }
    let mut config = config.clone();
    let noted = match fresh {
        true => Bootstrap::waiting(&config, &data.join("member"))?,
        false => None,
    };
    if noted.is_none() {
        if fresh && !config.discovery_srv.is_empty() {
            config.initial_cluster = find_by_srv(&config)?;
        }
        config.check_bootstrap(fresh)?;
    }
    let credentials = Credentials::for_peers(&config)?;
    // The peer port is bound later: another member that asks there meanwhile is refused at once, and need not wait.
    let beginning = match noted {
        Some(noted) => {
            noted.check_unmet(&credentials)?;
            Some(noted)
        }
        None if fresh => Some(begin(&config, &credentials)?),
        None => None,
    };
    let directory = DataDirectory::open(&data, wal).map_err(|error| error.to_string())?;
    fence::check(directory.member())?;
    let bootstrap = match beginning {
        Some(bootstrap) => {
            let noted = bootstrap.note(directory.member());
            noted.map_err(|error| error.to_string())?;
            bootstrap
        }
        None => Bootstrap::find(&config, directory.member(), directory.write_ahead_log())?,
    };
    Ok(Opened {
        config,
        directory,
        bootstrap,
        credentials,
    })
}

/// A member on an empty directory.
fn begin(config: &Config, credentials: &Arc<Credentials>) -> Result<Bootstrap, OpenError> {
    let waits = config.discovery.is_wanted() && config.initial_cluster_state == ClusterState::New;
    if !waits {
        return Ok(Bootstrap::beginning(config, credentials)?);
    }
    let (searching, credentials) = (config.clone(), Arc::clone(credentials));
    let beginning = move || Bootstrap::beginning(&searching, &credentials);
    match reactor::run_interruptible(beginning)? {
        Ok(bootstrap) => Ok(bootstrap?),
        Err(signal) => Err(OpenError::Stopped(signal)),
    }
}
