//! Earlier entry points of [`Bootstrap`], whose errors do not say whether the data needs repair.

use super::Bootstrap;
use crate::config::Config;
use crate::tls::Credentials;
use std::path::Path;
use std::sync::Arc;

impl Bootstrap {
    /// The identity of a member that has a WAL.
    ///
    /// # Errors
    /// Why the member cannot start.
    #[deprecated(note = "use `start::open`")]
    pub fn find(config: &Config, member: &Path, log_directory: &Path) -> Result<Self, String> {
        Self::from_wal(config, member, log_directory).map_err(|error| error.to_string())
    }

    /// The identity of a member without a WAL, if its bootstrap record determines it.
    ///
    /// # Errors
    /// The WAL is lost, or the record is unreadable.
    #[deprecated(note = "use `start::open`")]
    pub fn waiting(config: &Config, member: &Path) -> Result<Option<Self>, String> {
        Self::from_record(config, member).map_err(|error| error.to_string())
    }

    /// The identity of a new member.
    ///
    /// # Errors
    /// Why the member cannot start.
    #[deprecated(note = "use `start::open`")]
    pub fn beginning(config: &Config, credentials: &Arc<Credentials>) -> Result<Self, String> {
        Self::from_flags(config, credentials).map_err(|error| error.to_string())
    }

    /// Checks with the peers that this member has never run.
    ///
    /// # Errors
    /// It has run, or was removed.
    #[deprecated(note = "use `start::open`")]
    pub fn check_unmet(&self, credentials: &Arc<Credentials>) -> Result<(), String> {
        self.check_never_started(credentials)
            .map_err(|error| error.to_string())
    }
}
