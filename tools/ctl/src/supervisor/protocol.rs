//! The messages between `reevectl` and its supervisor: one line of JSON each, on the socket that is the supervisor's stdin.

use nix::time::{ClockId, clock_gettime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, Write as _};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

/// A message to the supervisor. The end of the stream means [`Order::Stop`].
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(super) enum Order {
    /// The new deadlines, in [`boot_time`].
    RunUntil {
        terminate_at: Duration,
        kill_at: Duration,
    },
    Stop,
    /// `reevectl` has received this signal.
    Forward(i32),
}

/// How a command has ended. This is the supervisor's only message.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) enum Ending {
    /// With this wait status.
    Exited(i32),
    /// With this error number.
    NotStarted(i32),
    /// It was ended, because the lock was gone or about to expire.
    Stopped,
    /// It was killed, because nothing could have stopped it later.
    SupervisorDied,
}

impl Ending {
    pub(super) fn exited(status: ExitStatus) -> Self {
        Ending::Exited(status.into_raw())
    }

    pub(super) fn not_started(error: &io::Error) -> Self {
        let invalid = rustix::io::Errno::INVAL.raw_os_error();
        Ending::NotStarted(error.raw_os_error().unwrap_or(invalid))
    }
}

/// A clock that both processes share. Like the lease's clock, it goes on while this machine is suspended.
pub(super) fn boot_time() -> Duration {
    let now = clock_gettime(ClockId::CLOCK_BOOTTIME);
    // Every supported kernel has this clock.
    now.map(Duration::from).unwrap_or_default()
}

pub(super) fn send(mut socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    socket.write_all(&line)
}

/// The next message, or `None` once the other process has exited.
pub(super) fn receive<T: DeserializeOwned>(socket: &mut impl BufRead) -> Option<T> {
    let mut line = String::new();
    socket.read_line(&mut line).ok()?;
    serde_json::from_str(&line).ok()
}
