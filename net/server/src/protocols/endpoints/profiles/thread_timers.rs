//! One CPU timer for each thread, which sends SIGPROF to that thread.
//!
//! The signal of a process-wide timer goes to any thread that does not block it. The workers of io_uring block all signals, so their
//! time would be charged to a sleeping thread.
#![allow(unsafe_code)]

use nix::libc;
use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, io, mem, ptr};

/// The CPU time between two samples, as in Go.
pub(super) const PERIOD: Duration = Duration::from_millis(10);

/// The timers of all threads, and the CPU time that the threads have used.
pub(super) struct ThreadTimers {
    timers: BTreeMap<libc::pid_t, ThreadTimer>,
    time_by_name: BTreeMap<String, Duration>,
    process_time_at_start: Duration,
}

impl ThreadTimers {
    /// Starts the timers. SIGPROF must have a handler.
    pub(super) fn start() -> io::Result<Self> {
        // Later errors are ignored, because they usually mean that a thread has ended.
        // SAFETY: the call has no arguments.
        ThreadTimer::start(unsafe { libc::syscall(libc::SYS_gettid) } as libc::pid_t)?;
        fs::read_dir("/proc/self/task")?;
        let mut timers = ThreadTimers {
            timers: BTreeMap::new(),
            time_by_name: BTreeMap::new(),
            process_time_at_start: read_clock(libc::CLOCK_PROCESS_CPUTIME_ID)?,
        };
        timers.poll();
        Ok(timers)
    }

    /// Counts the time since the last call, and starts timers for new threads.
    pub(super) fn poll(&mut self) {
        self.timers
            .retain(|_, timer| timer.count_time(&mut self.time_by_name).is_ok());
        let tasks = fs::read_dir("/proc/self/task").into_iter().flatten();
        for task in tasks.flatten() {
            if let Ok(id) = task.file_name().to_string_lossy().parse()
                && !self.timers.contains_key(&id)
                && let Ok(timer) = ThreadTimer::start(id)
            {
                self.timers.insert(id, timer);
            }
        }
    }

    /// Stops the timers, and returns the CPU time by thread name. The empty name has the time before a thread's first poll and after
    /// its last one.
    pub(super) fn stop(mut self) -> io::Result<BTreeMap<String, Duration>> {
        self.poll();
        let counted = self.process_time_at_start + self.time_by_name.values().sum::<Duration>();
        let missed = read_clock(libc::CLOCK_PROCESS_CPUTIME_ID)?.saturating_sub(counted);
        self.time_by_name.insert(String::new(), missed);
        Ok(self.time_by_name)
    }
}

struct ThreadTimer {
    thread: libc::pid_t,
    timer: libc::timer_t,
    /// The thread's clock when its time was last counted.
    counted_until: Duration,
}

impl ThreadTimer {
    fn start(thread: libc::pid_t) -> io::Result<Self> {
        let counted_until = read_clock(clock_of(thread))?;
        // SAFETY: all zeros is a valid `sigevent`.
        let mut event: libc::sigevent = unsafe { mem::zeroed() };
        event.sigev_notify = libc::SIGEV_THREAD_ID;
        event.sigev_signo = libc::SIGPROF;
        event.sigev_notify_thread_id = thread;
        let mut timer = ptr::null_mut();
        // SAFETY: both pointers are valid for the duration of the call.
        check(unsafe { libc::timer_create(clock_of(thread), &raw mut event, &raw mut timer) })?;
        let started = ThreadTimer {
            thread,
            timer,
            counted_until,
        };
        let period = libc::timespec {
            tv_sec: 0,
            tv_nsec: PERIOD.subsec_nanos().into(),
        };
        let schedule = libc::itimerspec {
            it_interval: period,
            it_value: period,
        };
        // SAFETY: the timer exists, and the schedule is valid for the duration of the call.
        check(unsafe { libc::timer_settime(timer, 0, &raw const schedule, ptr::null_mut()) })?;
        Ok(started)
    }

    /// Adds the time since the last call. Fails if the thread has ended.
    fn count_time(&mut self, time_by_name: &mut BTreeMap<String, Duration>) -> io::Result<()> {
        let now = read_clock(clock_of(self.thread))?;
        let used = now.saturating_sub(mem::replace(&mut self.counted_until, now));
        if !used.is_zero() {
            // A thread sets its name only after it has started.
            let name = fs::read_to_string(format!("/proc/self/task/{}/comm", self.thread))?;
            let name = name.trim_end_matches('\n').to_owned();
            *time_by_name.entry(name).or_default() += used;
        }
        Ok(())
    }
}

impl Drop for ThreadTimer {
    fn drop(&mut self) {
        // SAFETY: the timer exists, and is not used again.
        unsafe { libc::timer_delete(self.timer) };
    }
}

/// The kernel's `MAKE_THREAD_CPUCLOCK(thread, CPUCLOCK_SCHED)`. `pthread_getcpuclockid` accepts no thread ID.
fn clock_of(thread: libc::pid_t) -> libc::clockid_t {
    (!thread << 3) | 6
}

fn read_clock(clock: libc::clockid_t) -> io::Result<Duration> {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the pointer is valid for the duration of the call.
    check(unsafe { libc::clock_gettime(clock, &raw mut time) })?;
    Ok(Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

fn check(result: libc::c_int) -> io::Result<()> {
    nix::errno::Errno::result(result)?;
    Ok(())
}
