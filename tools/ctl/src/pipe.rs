//! Ends the commands that exist only for their output once nothing reads it.

use crate::failure::Failure;
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

/// Resolves once stdout is a pipe or socket whose reader has gone, even if nothing is written to it.
pub(crate) async fn closed() {
    // A command that has survived its terminal is meant to go on. For a file, the registration fails.
    if io::stdout().is_terminal() || wait_for_hangup().await.is_err() {
        std::future::pending().await
    }
}

async fn wait_for_hangup() -> io::Result<()> {
    // This only waits for events, so it works for a socket too, and leaves stdout blocking.
    let stdout = io::stdout().as_fd().try_clone_to_owned()?;
    let stdout = Sender::from_owned_fd_unchecked(stdout)?;

    while !stdout.ready(Interest::WRITABLE).await?.is_write_closed() {
        // Forget that there is room, so that the next wait lasts until the next event.
        let _ = stdout.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
    }
    Ok(())
}

/// Runs `work` until it ends or the pipe is closed.
pub(crate) async fn while_open<T>(
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        biased;
        outcome = work => outcome,
        () = closed() => Err(Failure::closed_pipe()),
    }
}
