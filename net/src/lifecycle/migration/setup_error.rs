//! Why a member cannot enter standby.

use crate::runtime::reactor::ReactorError;
use crate::runtime::transport::BindError;
use reeve_import::installer::BuiltInEtcd;

#[derive(Debug, thiserror::Error)]
pub(super) enum SetupError {
    /// The message of the code that validates the flags and loads the files that they name.
    #[error("{0}")]
    Settings(String),
    #[error(transparent)]
    Installer(#[from] BuiltInEtcd),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error(transparent)]
    Reactor(#[from] ReactorError),
}
