//! Why a member cannot enter standby.

use crate::config::InitialClusterError;
use crate::runtime::reactor::ReactorError;
use crate::runtime::transport::BindError;
use reeve_import::installer::BuiltInEtcd;

#[derive(Debug, thiserror::Error)]
pub(super) enum SetupError {
    /// The message of the code that validates the flags and loads the files that they name.
    #[error("{0}")]
    Settings(String),
    #[error(transparent)]
    InitialCluster(#[from] InitialClusterError),
    #[error(
        "the seccomp filter would kill Reeve for the system calls {0}. Add them to SystemCallFilter= in the systemd unit, or to the \
         container's profile"
    )]
    Seccomp(String),
    #[error(transparent)]
    Installer(#[from] BuiltInEtcd),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error(transparent)]
    Reactor(#[from] ReactorError),
}
