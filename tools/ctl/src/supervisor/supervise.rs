//! The supervisor process.

use super::protocol::{self, Ending, Order, boot_time};
use super::stops::{Stop, Stops};
use super::tree::{Descendants, has_left_group};
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper,
    set_parent_process_death_signal, wait,
};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU};
use signal_hook::iterator::Signals;
use std::collections::BTreeSet;
use std::io::{self, BufReader};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// The first argument of a supervisor. The command follows it.
pub(super) const ARGUMENT: &str = "__supervise";

/// The time from SIGTERM to SIGKILL once the lock is gone, and the time that the children of an interrupted command get to follow it.
const GRACE: Duration = Duration::from_secs(2);

/// The longest wait. Timers stand still while the machine is suspended, so the clock must be read again.
const MAX_WAIT: Duration = Duration::from_millis(100);

/// Whether this process was started as a supervisor.
pub(crate) fn is_selected() -> bool {
    std::env::args_os()
        .nth(1)
        .is_some_and(|word| word == ARGUMENT)
}

pub(crate) fn main() -> ExitCode {
    let Ok(socket) = io::stdin().as_fd().try_clone_to_owned() else {
        return ExitCode::FAILURE;
    };
    let socket = UnixStream::from(socket);
    let ending = supervise(&socket).unwrap_or_else(|error| Ending::not_started(&error));
    match protocol::send(&socket, &ending) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

fn supervise(socket: &UnixStream) -> io::Result<Ending> {
    let mut orders = BufReader::new(socket.try_clone()?);
    let (terminate_at, kill_at) = match protocol::receive(&mut orders) {
        Some(Order::RunUntil {
            terminate_at,
            kill_at,
        }) if boot_time() < terminate_at => (terminate_at, kill_at),
        _ => return Ok(Ending::Stopped),
    };

    // Unlike the events below, a flag is already set when the command has died of the same signal.
    let received = [SIGINT, SIGTERM].map(|signal| (signal, Arc::new(AtomicBool::new(false))));
    for (signal, flag) in &received {
        signal_hook::flag::register(*signal, Arc::clone(flag))?;
    }
    let mut signals = Signals::new([SIGCHLD, SIGINT, SIGTERM])?;
    // Without a subreaper, as in some sandboxes, only the orphans among the descendants escape.
    let _ = set_child_subreaper(Some(getpid()));
    let mut supervision = Supervision {
        command: spawn()?,
        status: None,
        terminate_at,
        kill_at,
        is_stopping: false,
        awaits_children: false,
        stops: Stops::default(),
        signalled: BTreeSet::new(),
        terminate_children_at: None,
    };
    // The terminal must neither end nor pause this process. The handlers come only now, so that the command inherits `nohup`.
    for signal in [SIGHUP, SIGQUIT, SIGTSTP, SIGTTIN, SIGTTOU] {
        let _ = signals.add_signal(signal);
    }

    // `None` only ends the wait.
    let (sender, events) = mpsc::channel::<Option<Order>>();
    let waker = sender.clone();
    std::thread::spawn(move || signals.forever().try_for_each(|_| waker.send(None)));
    std::thread::spawn(move || {
        while let Some(order) = protocol::receive::<Order>(&mut orders) {
            let _ = sender.send(Some(order));
        }
        let _ = sender.send(Some(Order::Stop));
    });

    loop {
        let has_children = supervision.reap();
        for (signal, flag) in &received {
            if flag.swap(false, Ordering::SeqCst) {
                supervision.note_group_signal(*signal);
            }
        }
        if let Some(ending) = supervision.ending(has_children) {
            return Ok(ending);
        }

        let first = events.recv_timeout(supervision.enforce(boot_time()));
        for order in first.into_iter().chain(events.try_iter()).flatten() {
            supervision.obey(order, boot_time());
        }
    }
}

/// Starts the command, such that the kernel kills it if `reevectl` and the supervisor are killed together.
#[allow(unsafe_code)]
fn spawn() -> io::Result<Pid> {
    let mut words = std::env::args_os().skip(2);
    let mut command = Command::new(words.next().unwrap_or_default());
    // As with etcdctl, the command cannot consume the calling script's stdin.
    command.args(words).stdin(Stdio::null());
    // SAFETY: The closure makes one system call, and neither allocates nor takes a lock.
    unsafe {
        command.pre_exec(|| {
            let _ = set_parent_process_death_signal(Some(Signal::KILL));
            Ok(())
        });
    }
    command.spawn().map(|child| Pid::from_child(&child))
}

/// A running command. All times are in [`boot_time`].
struct Supervision {
    command: Pid,
    status: Option<ExitStatus>,
    terminate_at: Duration,
    kill_at: Duration,
    /// The lock is gone or about to expire, and SIGTERM was sent. A later renewal cannot undo that.
    is_stopping: bool,
    /// The command was cut short, so its children still do its work. Those of a command that has finished, such as a daemon that
    /// it has started, are left alone.
    awaits_children: bool,
    stops: Stops,
    /// The descendants that were told to stop. Each gets no second signal, and its children are left to it.
    signalled: BTreeSet<i32>,
    terminate_children_at: Option<Duration>,
}

impl Supervision {
    fn obey(&mut self, order: Order, now: Duration) {
        match order {
            Order::RunUntil { .. } if self.is_stopping => {}
            Order::RunUntil {
                terminate_at,
                kill_at,
            } => (self.terminate_at, self.kill_at) = (terminate_at, kill_at),
            Order::Stop => {
                self.kill_at = self.kill_at.min(now + GRACE);
                self.stop();
            }
            Order::Forward(signal) => {
                self.awaits_children = true;
                self.stops.note_forwarded(signal, now);
            }
        }
    }

    fn note_group_signal(&mut self, signal: i32) {
        self.awaits_children = true;
        self.stops.note_received(signal);
        let reached = Descendants::find(&BTreeSet::new()).reached_by_group(signal);
        self.signalled.extend(reached.ids());
    }

    /// Only the command gets the signal, so that it can let a child finish its step.
    fn pass_on(&mut self, stop: Stop) {
        let signal = match stop {
            Stop::Direct(_) if self.status.is_some() => return self.signal_all(Signal::TERM),
            Stop::Direct(signal) => signal,
            Stop::Group(signal) if self.status.is_none() && has_left_group(self.command) => signal,
            Stop::Group(_) => return,
        };
        let signal = Signal::from_named_raw(signal).unwrap_or(Signal::TERM);
        let _ = kill_process(self.command, signal);
    }

    fn stop(&mut self) {
        if !std::mem::replace(&mut self.is_stopping, true) {
            self.signal_all(Signal::TERM);
        }
    }

    /// Sends the signals that are due. Returns how long to wait.
    fn enforce(&mut self, now: Duration) -> Duration {
        if now >= self.terminate_at {
            self.stop();
        }
        while let Some(stop) = self.stops.next_due(now) {
            self.pass_on(stop);
        }
        // Each child that ends can leave children of its own.
        if self.terminate_children_at.is_some_and(|at| now >= at) {
            let remaining = Descendants::find(&self.signalled);
            remaining.signal(Signal::TERM);
            self.signalled.extend(remaining.ids());
            self.terminate_children_at = Some(now + GRACE);
        }
        // This repeats, because a process may have forked while the others were being found.
        if now >= self.kill_at {
            self.signal_all(Signal::KILL);
        }

        let deadlines = [self.terminate_at, self.kill_at].into_iter();
        let waits = deadlines.filter_map(|deadline| deadline.checked_sub(now));
        waits.fold(MAX_WAIT, Duration::min)
    }

    fn signal_all(&mut self, signal: Signal) {
        self.awaits_children = true;
        let all = Descendants::find(&BTreeSet::new());
        if !all.signal(signal) && self.status.is_none() {
            let _ = kill_process(self.command, signal);
        }
        self.signalled.extend(all.ids());
    }

    /// Collects the processes that have exited. Returns whether any is left.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((id, status))) if id == self.command => {
                    let status = ExitStatus::from_raw(status.as_raw());
                    self.status = Some(status);
                    self.awaits_children |= status.signal().is_some();
                    self.terminate_children_at = Some(boot_time() + GRACE);
                }
                Ok(Some(_)) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    /// `None` while there is a process to wait for.
    fn ending(&self, has_children: bool) -> Option<Ending> {
        match self.status? {
            _ if has_children && self.awaits_children => None,
            _ if self.is_stopping => Some(Ending::Stopped),
            status => Some(Ending::exited(status)),
        }
    }
}
