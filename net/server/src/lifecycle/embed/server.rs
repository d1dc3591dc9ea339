//! A running embedded member.

use super::ports::ReservedPorts;
use super::{Builder, Error};
use crate::config::{Config, Notice, RootPassword, Url};
use crate::lifecycle::start::{self, Control, Phase};
use crate::replica::storage;
use crate::runtime::budget;
use crate::runtime::reactor::Stop;
use crate::runtime::scope::Scope;
use reeve_platform::log::Sink;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;
use tempfile::TempDir;

/// How long a stopping member waits for its helper threads. They take longer only if the disk hangs.
const THREAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The validated settings of a member, and the resources that outlast its restarts.
pub(super) struct Prepared {
    pub(super) config: Config,
    pub(super) notices: Vec<Notice>,
    pub(super) root_password: Option<RootPassword>,
    pub(super) log: Sink,
    pub(super) _ports: ReservedPorts,
    pub(super) _directory: Option<TempDir>,
}

/// A member that runs in this process. Dropping it is like [`stop`](Self::stop), without the result.
#[must_use = "dropping a server stops it"]
pub struct Server {
    prepared: Arc<Prepared>,
    control: Arc<Control>,
    /// Set before the phase becomes [`Phase::Stopped`].
    outcome: Arc<OnceLock<Result<(), Error>>>,
    /// `None` only while the server is being dropped.
    thread: Option<JoinHandle<()>>,
}

impl Server {
    /// Starts an empty single-member cluster for a test; see [`Builder::temporary`].
    ///
    /// # Errors
    /// As for [`Builder::start`].
    pub fn temporary() -> Result<Server, Error> {
        Builder::temporary().start()
    }

    pub(super) fn spawn(prepared: Arc<Prepared>) -> Result<Server, Error> {
        let control = Control::new();
        let outcome = Arc::new(OnceLock::new());

        let body = {
            let prepared = Arc::clone(&prepared);
            let control = Arc::clone(&control);
            let outcome = Arc::clone(&outcome);
            move || {
                let result = supervise(&prepared, &control);
                outcome.get_or_init(|| result);
                control.advance(Phase::Stopped);
            }
        };
        let thread = std::thread::Builder::new()
            .name("member".to_owned())
            .spawn(body)
            .map_err(|error| Error::Failed(format!("cannot start a thread: {error}")))?;

        Ok(Server {
            prepared,
            control,
            outcome,
            thread: Some(thread),
        })
    }

    /// The first advertised client URL, such as `http://127.0.0.1:43117`.
    #[must_use]
    pub fn client_url(&self) -> String {
        first_url(&self.config().cluster.advertise_client_urls)
    }

    /// The first advertised peer URL.
    #[must_use]
    pub fn peer_url(&self) -> String {
        first_url(&self.config().cluster.initial_advertise_peer_urls)
    }

    /// The configuration in effect, with the data directory and all URLs. Port 0 has been replaced with the selected port.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.prepared.config
    }

    /// The member's ID. It is known at the latest when the member is ready.
    #[must_use]
    pub fn id(&self) -> Option<u64> {
        self.control.member_id()
    }

    /// Whether the member has begun to serve clients, and has not stopped. It stays ready if its cluster loses the quorum later.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.control.wait_for(Phase::Ready, Duration::ZERO) == Phase::Ready
    }

    /// Whether the member believes that it is the leader. Another one may have been elected already, so do not use this as a lock.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.id().is_some() && self.control.leader_id() == self.id()
    }

    /// Waits until the member serves clients, which requires a quorum.
    ///
    /// # Errors
    /// Why the member has stopped, or [`Error::Timeout`] if it is still starting.
    pub fn wait_ready(&self, timeout: Duration) -> Result<(), Error> {
        match self.control.wait_for(Phase::Ready, timeout) {
            Phase::Starting => Err(Error::Timeout(timeout)),
            Phase::Ready => Ok(()),
            Phase::Stopped => self.wait().and(Err(Error::Stopped)),
        }
    }

    /// Waits until the member has stopped, because of [`stop`](Self::stop) on another thread or on its own.
    ///
    /// # Errors
    /// The member has failed, or was removed from its cluster.
    pub fn wait(&self) -> Result<(), Error> {
        self.control.wait_for(Phase::Stopped, Duration::MAX);
        self.outcome.get().cloned().unwrap_or(Err(Error::Stopped))
    }

    /// Shuts the member down as SIGTERM does: a leader transfers its leadership, and requests in progress get five seconds to
    /// finish. Returns when the member has closed its listeners and files.
    ///
    /// # Errors
    /// As for [`wait`](Self::wait).
    pub fn stop(&self) -> Result<(), Error> {
        self.begin_stop();
        self.wait()
    }

    /// Stops the member abruptly, to test a failover: it drops its connections and requests, and does not transfer its leadership.
    /// Acknowledged writes are kept.
    ///
    /// # Errors
    /// As for [`wait`](Self::wait).
    pub fn kill(&self) -> Result<(), Error> {
        self.control.stop.raise_for(Stop::Killed);
        self.wait()
    }

    pub(super) fn begin_stop(&self) {
        self.control.stop.raise_for(Stop::Requested);
    }

    /// Starts another server with the same data and ports. This one must have stopped.
    pub(super) fn respawn(&self) -> Result<Server, Error> {
        start::check_listeners(self.config())?;
        Server::spawn(Arc::clone(&self.prepared))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.begin_stop();
        if let Some(thread) = self.thread.take() {
            // The thread catches its panics.
            let _ = thread.join();
        }
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Server")
            .field("name", &self.config().member.name)
            .field("client_url", &self.client_url())
            .finish_non_exhaustive()
    }
}

fn first_url(urls: &[Url]) -> String {
    urls.first().map(Url::to_string).unwrap_or_default()
}

/// Runs the member in a scope of its own, and then waits for its helper threads, even after a panic.
fn supervise(prepared: &Prepared, control: &Arc<Control>) -> Result<(), Error> {
    let scope = Scope::new(prepared.log.clone());
    scope.enter();

    let served = catch_unwind(AssertUnwindSafe(|| serve(prepared, control)));
    let closed = match scope.close(THREAD_TIMEOUT) {
        0 => Ok(()),
        threads => Err(Error::Failed(format!(
            "{threads} threads of the member still run {THREAD_TIMEOUT:?} after its shutdown; check the disk"
        ))),
    };

    let panicked = |_| Err(Error::Failed("the member has panicked".to_owned()));
    served.unwrap_or_else(panicked).and(closed)
}

/// Runs the member until it stops.
fn serve(prepared: &Prepared, control: &Arc<Control>) -> Result<(), Error> {
    prepared.notices.iter().for_each(Notice::log);
    if let Some(memory) = storage::memory_limit() {
        budget::budget().resize(memory);
    }
    let mut config = prepared.config.clone();
    let io = config.storage.io.chosen();
    config.storage.io = io.map_err(|error| Error::Failed(error.to_string()))?;

    let cause = start::serve(&config, prepared.root_password.clone(), Some(control))?;

    // A member can also fail while it shuts down, after the cause has been set.
    match (cause, control.failure().map(str::to_owned)) {
        (Stop::Removed, _) => Err(Error::Removed),
        (Stop::Corrupt, Some(failure)) => Err(Error::NeedsRepair(failure)),
        (_, Some(failure)) => Err(Error::Failed(failure)),
        (Stop::Requested | Stop::Killed, None) => Ok(()),
        (_, None) => Err(Error::Failed(
            "the member has failed; see its log".to_owned(),
        )),
    }
}
