//! Deprecated names and entry points, kept for programs that use this crate as a library.

use crate::config::{Config, TransportSecurity};
use crate::lifecycle::bootstrap::{Bootstrap, RecordError};
use crate::protocols::client_port::{ListenerSet, ListenerTasks, ReactorListeners};
use crate::protocols::endpoints::SourceFuture;
use crate::runtime::tls::Credentials;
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
        self.clone()
            .check_never_started(credentials)
            .map_err(|error| error.to_string())
    }

    /// The old name of [`Bootstrap::save`].
    ///
    /// # Errors
    /// The record cannot be written.
    #[deprecated(note = "renamed to `save`")]
    pub fn note(&self, directory: &Path) -> Result<(), RecordError> {
        self.save(directory)
    }

    /// The old name of [`Bootstrap::mark_wal_created`].
    ///
    /// # Errors
    /// The record cannot be written.
    #[deprecated(note = "renamed to `mark_wal_created`")]
    pub fn note_begun(&self, directory: &Path) -> Result<(), RecordError> {
        self.mark_wal_created(directory)
    }

    /// The old name of [`Bootstrap::load`].
    ///
    /// # Errors
    /// The record cannot be read.
    #[deprecated(note = "renamed to `load`")]
    pub fn noted(directory: &Path) -> Result<Option<Self>, RecordError> {
        Self::load(directory)
    }
}

impl TransportSecurity {
    /// The old name of [`TransportSecurity::verifies_certificates`].
    #[deprecated(note = "renamed to `verifies_certificates`")]
    #[must_use]
    pub fn judges_others(&self) -> bool {
        self.verifies_certificates()
    }
}

/// The old name of [`RecordError`].
#[deprecated(note = "renamed to `RecordError`")]
pub type NoteError = RecordError;

/// The old name of [`SourceFuture`].
#[deprecated(note = "renamed to `SourceFuture`")]
pub type Later<T> = SourceFuture<T>;

/// The old name of [`STOP_CORRUPT`](crate::lifecycle::start::STOP_CORRUPT).
#[deprecated(note = "renamed to `STOP_CORRUPT`")]
pub const STOP_DAMAGED: i32 = crate::lifecycle::start::STOP_CORRUPT;

/// Guesses from an error message whether a member's data needs repair. The server does not use this.
#[must_use]
#[deprecated(note = "use `OpenError::NeedsRepair` and `Member::needs_repair`")]
pub fn asks_for_repair(reason: &str) -> bool {
    reason.contains("reeve rebuild")
}

/// The former name of [`ListenerSet`].
#[deprecated(note = "renamed to `ListenerSet`")]
pub type Reception = ListenerSet;

/// The former name of [`ReactorListeners`].
#[deprecated(note = "renamed to `ReactorListeners`")]
pub type ReceptionPart = ReactorListeners;

/// The former name of [`ListenerTasks`].
#[deprecated(note = "renamed to `ListenerTasks`")]
pub type Receiving = ListenerTasks;

/// The former name of [`reeve_platform::log::DisplayValue`]. A type alias would not provide the constructor.
#[deprecated(note = "renamed to `DisplayValue`")]
pub use reeve_platform::log::DisplayValue as Shown;

/// The former name of [`reeve_platform::log::TimeValue`]. A type alias would not provide the constructor.
#[deprecated(note = "renamed to `TimeValue`")]
pub use reeve_platform::log::TimeValue as Moment;
