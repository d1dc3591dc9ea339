//! The start and the exit of a machine's server process, with its flags and its log.
//!
//! A starting server blocks while it asks its peers, which one thread cannot simulate. The machine ends the process at such a request,
//! sends the request itself, and starts the process again with the responses so far. A start must survive a crash at that point anyway.

use super::http;
use super::machine::{CLIENT_PORT, Machine, address_of, machine_at, peer_url};
use crate::options::{LeaseCheckpoints, SMALL_QUOTA, TOKEN_TTL};
use crate::random;
use crate::report::{self, fail};
use crate::scheduler::{self, MILLISECOND, SECOND, now, timeout};
use ::http::{Request, Response};
use async_task::Task;
use bytes::Bytes;
use reeve_net::config::{self, Config};
use reeve_net::reactor::Stop;
use reeve_net::start::{FatalError, SimulatedProcess};
use reeve_platform::log::{Format, Level, Sink};
use reeve_sim_interpose::{outside, set_owner};
use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const SIGTERM: i32 = 15;
pub(crate) const FORCE: &str = "--force-new-cluster";

/// How a process has ended.
pub type Exit = Result<Stop, FatalError>;

thread_local! {
    /// The machine whose process is running on this thread.
    static RUNNING: RefCell<Option<Rc<Machine>>> = const { RefCell::new(None) };
}

/// The blocking requests of one start.
#[derive(Default)]
pub(super) struct Requests {
    responses: Vec<Result<Response<Bytes>, ErrorKind>>,
    /// How many of those the current attempt has used.
    used: usize,
    /// The request that the process waits for.
    pub(super) pending: Option<Task<()>>,
}

/// The payload with which a process unwinds at a request.
pub(super) struct Blocked(SocketAddr, Request<Bytes>, Duration);

/// Gives the log lines of this thread to the machine that writes them.
pub(crate) fn capture_logs() {
    let write = |_, line: &str| {
        outside(|| RUNNING.with_borrow(|running| running.iter().for_each(|on| on.log_line(line))));
    };
    let sink = Sink {
        level: Level::Info,
        level_override: Arc::default(),
        format: Format::Json,
        write: Arc::new(write),
    };
    sink.attach();
}

impl Machine {
    fn log_line(&self, line: &str) {
        report::log(format_args!("m{} {line}", self.number));
        self.log.borrow_mut().push(line.to_owned());
    }

    /// Runs code of the server's process.
    pub(super) fn enter<T>(self: &Rc<Self>, work: impl FnOnce() -> T) -> Result<T, Box<Blocked>> {
        self.set_clock();
        RUNNING.set(Some(Rc::clone(self)));
        set_owner(self.number);
        let outcome = catch_unwind(AssertUnwindSafe(work));
        set_owner(0);
        RUNNING.set(None);
        outcome.map_err(|payload| (payload.downcast()).unwrap_or_else(|panic| resume_unwind(panic)))
    }

    fn config(&self) -> Result<Config, FatalError> {
        let (options, number) = (self.options(), self.number);
        let client_url = format!("http://{}:{CLIENT_PORT}", address_of(number));
        let has_checkpoints = options.lease_checkpoints != LeaseCheckpoints::Off;
        let mut flags = vec![
            format!("--name=m{number}"),
            format!("--data-dir={}", self.directory.path.display()),
            format!("--listen-peer-urls={}", peer_url(number)),
            format!("--initial-advertise-peer-urls={}", peer_url(number)),
            format!("--listen-client-urls={client_url}"),
            format!("--advertise-client-urls={client_url}"),
            format!("--reactors={}", options.hardware.reactors),
            format!("--leader-rank={}", options.rank_of(number)),
            format!("--feature-gates=LeaseCheckpoint={has_checkpoints}"),
            format!("--auth-token-ttl={}", TOKEN_TTL / SECOND),
            "--bcrypt-cost=4".to_owned(),
        ];
        flags.extend(options.flags.iter().chain(&*self.flags.borrow()).cloned());
        let mut config = match config::load(&flags, &Default::default()) {
            Ok(config::Outcome::Run(loaded)) => loaded.config,
            Ok(_) => return Err(FatalError::Other("the flags start no server".to_owned())),
            Err(error) => return Err(FatalError::Other(error.to_string())),
        };

        if !options.is_scripted {
            // The check would delay every replacement of a member by five seconds.
            config.cluster.strict_reconfig_check = false;
            config.raft.snapshot_count = options.storage.snapshot_count;
            config.raft.snapshot_catchup_entries = options.storage.catchup_entries;
            config.storage.checkpoint_bytes = options.storage.dirty_bytes;
            if options.storage.has_auto_compaction {
                config.storage.auto_compaction_retention = "2s".to_owned();
            }
            if options.storage.compacts_by_space {
                config.storage.compact_by_space = true;
                config.storage.quota_backend_bytes = SMALL_QUOTA.cast_signed();
            }
            config.api.watch_progress_notify_interval = Duration::from_millis(500);
        }
        Ok(config)
    }

    /// Starts the process, unless it is running or the machine is retired.
    pub(crate) fn start(self: &Rc<Self>) {
        if self.is_running() || self.is_retired.get() {
            return;
        }
        report::log(format_args!("machine {} starts", self.number));
        self.network().power_on(self.number);
        self.starts.set(self.starts.get() + 1);
        self.signal.set(None);
        self.revision.set(0);
        let faults = &self.drive.faults;
        faults.has_failed.set(false);
        faults.was_full.set(faults.is_full.get());

        // A forced member rewrites its log.
        if self.flags.borrow().iter().any(|flag| flag == FORCE) {
            self.consensus.take();
        }
        self.requests.take();
        self.attempt_start();
    }

    /// Starts the process after `delay`.
    pub(crate) fn start_in(self: &Rc<Self>, delay: u64) {
        let machine = Rc::clone(self);
        scheduler::at(now() + delay, move || machine.start());
    }

    fn attempt_start(self: &Rc<Self>) {
        self.log.take();
        self.requests.borrow_mut().used = 0;
        if let Err(error) = self.directory.prepare_start(&self.drive.device) {
            return fail!(Crash, "the temporary directory is unusable: {error}");
        }

        let host = Rc::clone(self);
        match self.enter(|| SimulatedProcess::start(host, &self.config().map_err(Err)?)) {
            Ok(Ok(process)) => {
                self.process.replace(Some(process));
                self.schedule_ready();
            }
            Ok(Err(exit)) => self.exited(exit),
            Err(blocked) => self.send_request(*blocked),
        }
    }

    /// The response to a blocking request of the process.
    pub(super) fn respond(
        &self,
        address: SocketAddr,
        request: Request<Bytes>,
        limit: Duration,
    ) -> io::Result<Response<Bytes>> {
        // A node that runs cannot be started again without an effect.
        if self.reader.borrow().is_some() {
            return Err(ErrorKind::Unsupported.into());
        }
        let requests = &mut *self.requests.borrow_mut();
        let Some(response) = requests.responses.get(requests.used) else {
            resume_unwind(Box::new(Blocked(address, request, limit)));
        };
        requests.used += 1;
        Ok(response.clone()?)
    }

    pub(super) fn send_request(self: &Rc<Self>, Blocked(address, request, limit): Blocked) {
        self.kill();
        let machine = Rc::clone(self);
        let task = scheduler::spawn(async move {
            let to = (machine_at(address), address.port());
            let sent = http::send(machine.network(), machine.number, to, &request);
            let response = timeout(limit.as_nanos() as u64, sent).await;
            let response = response.unwrap_or_else(|| Err(ErrorKind::TimedOut.into()));
            {
                let requests = &mut *machine.requests.borrow_mut();
                (requests.responses).push(response.map_err(|error| error.kind()));
                requests.pending.take().into_iter().for_each(Task::detach);
            }
            machine.attempt_start();
        });
        self.requests.borrow_mut().pending = Some(task);
    }

    /// Sends SIGTERM.
    pub(crate) fn terminate(self: &Rc<Self>) {
        self.signal.set(Some(SIGTERM));
        self.signal_waiter
            .take()
            .into_iter()
            .for_each(std::task::Waker::wake);
        self.schedule_ready();
    }

    /// Leaves the exit to the script, if there is one. Otherwise restarts the process as a supervisor would, if the exit has a cause.
    pub(super) fn exited(self: &Rc<Self>, exit: Exit) {
        let (number, faults) = (self.number, &self.drive.faults);
        self.log_line(&format!("exits: {exit:?}"));
        self.kill();
        if self.options().is_scripted {
            return drop(self.exit.replace(Some(exit)));
        }

        // A full disk may prevent a start, but must not stop a running member. A new member gives up if no peer has its record yet.
        let is_refused = matches!(exit, Err(FatalError::Other(_))) && self.id.get() == 0;
        let is_explained =
            faults.has_failed.get() || (faults.was_full.get() && exit.is_err()) || is_refused;
        let is_removed = exit == Ok(Stop::Removed);
        if faults.is_corrupt.get() || self.is_emptied.get() || (self.is_leaving.get() && is_removed)
        {
            self.is_retired.set(true);
        } else if exit == Ok(Stop::Signal(SIGTERM)) || (is_explained && !is_removed) {
            self.start_in(random::between(10 * MILLISECOND, SECOND));
        } else {
            fail!(Crash, "machine {number} exited unexpectedly: {exit:?}");
        }
    }
}
