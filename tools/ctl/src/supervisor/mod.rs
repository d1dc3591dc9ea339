//! Runs the command of `lock`, and ends it and its children before another client can get the lock.
//!
//! A second process, the supervisor, is the command's parent. It keeps the deadlines, so they also hold while `reevectl` is paused
//! and after it has died. All three stay in one process group, so the command still gets Ctrl-C and can prompt on the terminal.

mod protocol;
mod stops;
mod supervise;
mod tree;

pub(crate) use protocol::Ending;
pub(crate) use supervise::{is_selected, main};

use protocol::{Order, boot_time};
use rustix::process::{Signal, getpid, set_child_subreaper};
use std::collections::BTreeSet;
use std::io::{self, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tree::Descendants;

/// The supervisor's name. It does not contain `reevectl`, so that `pkill reevectl` leaves it to clean up.
const NAME: &str = "lock-supervisor";

/// The longest time for which a paused supervisor may hold up the renewals.
const WRITE_TIMEOUT: Duration = Duration::from_millis(10);

/// How long the processes of a dead supervisor are killed again and again, because they may fork meanwhile.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The period for which the lease is sure to exist.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validity {
    pub(crate) expiry: Instant,
    pub(crate) ttl: Duration,
}

impl Validity {
    /// SIGTERM after 80% of the TTL, and SIGKILL after 95%. The rest allows for scheduling and for clocks that run at different rates.
    fn order(self) -> Order {
        let expiry = boot_time() + self.expiry.saturating_duration_since(Instant::now());
        Order::RunUntil {
            terminate_at: expiry.saturating_sub(self.ttl / 5),
            kill_at: expiry.saturating_sub(self.ttl / 20),
        }
    }
}

/// A command that has been started.
pub(crate) struct Job {
    /// The connection to the supervisor, if there is one.
    orders: Option<UnixStream>,
    ending: oneshot::Receiver<Ending>,
}

impl Job {
    /// Starts a command that nothing will stop.
    pub(crate) fn unsupervised(
        program: &str,
        arguments: &[String],
        environment: [(&str, String); 2],
    ) -> Self {
        let mut command = Command::new(program);
        command.args(arguments).envs(environment);
        command.stdin(Stdio::null());
        Job::waiting_for(None, move || match command.status() {
            Ok(status) => Ending::exited(status),
            Err(error) => Ending::not_started(&error),
        })
    }

    /// Starts a command that ends with `validity`, unless that is extended.
    pub(crate) fn supervised(
        program: &str,
        arguments: &[String],
        environment: [(&str, String); 2],
        validity: Validity,
    ) -> io::Result<Self> {
        let (orders, theirs) = UnixStream::pair()?;
        orders.set_write_timeout(Some(WRITE_TIMEOUT))?;
        protocol::send(&orders, &validity.order())?;
        let mut reports = BufReader::new(orders.try_clone()?);

        // If the supervisor is killed, this process inherits its children. It may also have some from a script that used `exec`.
        let _ = set_child_subreaper(Some(getpid()));
        let unrelated = Descendants::find(&BTreeSet::new()).ids();
        let mut supervisor = Command::new(own_program())
            .arg0(NAME)
            .args([supervise::ARGUMENT, program])
            .args(arguments)
            .envs(environment)
            .stdin(OwnedFd::from(theirs))
            .spawn()?;

        Ok(Job::waiting_for(Some(orders), move || {
            let report = protocol::receive(&mut reports);
            let _ = supervisor.wait();
            report.unwrap_or_else(|| {
                kill_orphans(&unrelated);
                Ending::SupervisorDied
            })
        }))
    }

    /// Waits on another thread, so that renewals continue.
    fn waiting_for(
        orders: Option<UnixStream>,
        wait: impl FnOnce() -> Ending + Send + 'static,
    ) -> Self {
        let (sender, ending) = oneshot::channel();
        std::thread::spawn(move || sender.send(wait()));
        Job { orders, ending }
    }

    pub(crate) fn is_supervised(&self) -> bool {
        self.orders.is_some()
    }

    pub(crate) fn extend(&self, validity: Validity) {
        self.send(&validity.order());
    }

    /// Ends the command, because the lock is gone.
    pub(crate) fn stop(&self) {
        self.send(&Order::Stop);
    }

    /// Passes on a signal that `reevectl` has received.
    pub(crate) fn forward(&self, signal: i32) {
        self.send(&Order::Forward(signal));
    }

    fn send(&self, order: &Order) {
        if let Some(orders) = &self.orders {
            // If the supervisor has exited, `ending` says why.
            let _ = protocol::send(orders, order);
        }
    }

    /// Waits for the end of the command. This is cancel-safe.
    pub(crate) async fn ending(&mut self) -> Ending {
        (&mut self.ending).await.unwrap_or(Ending::SupervisorDied)
    }
}

/// The link still works after an upgrade has replaced the file, which can happen while `lock` waits.
fn own_program() -> PathBuf {
    let link = PathBuf::from("/proc/self/exe");
    match std::env::args_os().next() {
        Some(name) if !link.exists() => name.into(),
        _ => link,
    }
}

fn kill_orphans(unrelated: &BTreeSet<i32>) {
    let started_at = Instant::now();
    while Descendants::find(unrelated).signal(Signal::KILL)
        && started_at.elapsed() < CLEANUP_TIMEOUT
    {
        std::thread::sleep(Duration::from_millis(10));
    }
}
