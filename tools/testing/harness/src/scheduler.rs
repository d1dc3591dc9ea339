//! Limits how many tests run concurrently.
//!
//! Most tests spend their time waiting, so there are more test threads than CPUs (`.cargo/config.toml`). A test starts only when
//! the CPUs have idle time, because starved servers would lose their leaders. Tests that measure time, memory or disk I/O run
//! alone in their test program. `.ci/queue` runs other tests meanwhile, each in its own process, so those tests also get a higher priority.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::thread;
use std::time::Duration;

use rustix::process::{getpriority_process, setpriority_process};

/// This many tests may always run concurrently.
const MIN_CONCURRENCY: usize = 2;
/// Another test may start if the CPUs are at least this idle.
const MIN_IDLE_PERCENT: u64 = 20;
/// The CPU sampling interval, long enough for the previous test's servers to have started working.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// The scheduler gives such a thread three times the share of an ordinary one.
const EXCLUSIVE_NICENESS: i32 = -5;

static EXCLUSIVE: RwLock<()> = RwLock::new(());
static RUNNING: AtomicUsize = AtomicUsize::new(0);
/// Held by the test that is next in line.
static NEXT_IN_LINE: Mutex<()> = Mutex::new(());

/// A permit to run concurrently with other tests.
pub struct Shared {
    _guard: RwLockReadGuard<'static, ()>,
}

/// Waits until there is capacity for another test.
pub fn shared() -> Shared {
    let guard = EXCLUSIVE.read().unwrap_or_else(PoisonError::into_inner);
    let _next = NEXT_IN_LINE.lock().unwrap_or_else(PoisonError::into_inner);
    while RUNNING.load(Ordering::Relaxed) >= MIN_CONCURRENCY && !has_idle_cpu() {}
    RUNNING.fetch_add(1, Ordering::Relaxed);
    Shared { _guard: guard }
}

impl Drop for Shared {
    fn drop(&mut self) {
        RUNNING.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Waits until no other test of this program runs, and lets this one take the CPUs from those of other programs.
pub fn exclusive() -> RwLockWriteGuard<'static, ()> {
    // This applies to the test's thread and to what it starts. It needs root, as `.ci/run` does.
    let _ = setpriority_process(None, EXCLUSIVE_NICENESS);
    EXCLUSIVE.write().unwrap_or_else(PoisonError::into_inner)
}

/// Samples CPU usage. Returns `true` if no statistics are available.
fn has_idle_cpu() -> bool {
    let before = ticks();
    thread::sleep(SAMPLE_INTERVAL);
    let after = ticks();
    let [all, spare] = [0, 1].map(|at| after[at].saturating_sub(before[at]));
    spare * 100 >= all * MIN_IDLE_PERCENT
}

/// The total and the available CPU time since boot, in ticks (proc_stat(5)).
fn ticks() -> [u64; 2] {
    let text = fs::read_to_string("/proc/stat").unwrap_or_default();
    let line = text.lines().next().unwrap_or_default();
    let numbers = line.split_whitespace().skip(1).take(8);
    let ticks: Vec<u64> = numbers.filter_map(|number| number.parse().ok()).collect();
    let [_, nice, _, idle, waiting, ..] = ticks[..] else {
        return [0, 0];
    };
    // Niced processes yield to these tests, so their time counts as available, unless the tests are niced too.
    let has_priority = getpriority_process(None).is_ok_and(|own| own <= 0);
    let preemptible_ticks = if has_priority { nice } else { 0 };
    [ticks.iter().sum(), idle + waiting + preemptible_ticks]
}
