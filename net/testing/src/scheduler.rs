//! Which tests may run beside each other. Most of them wait most of the time, so there are more threads for tests than processors
//! (`.cargo/config.toml`); another one begins as soon as the processors have time for it, and not before: servers that get none
//! would lose their leaders. Tests that measure time, memory or the disk run alone.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::thread;
use std::time::Duration;

use rustix::process::getpriority_process;

/// So many run beside each other in any case.
const FEW: usize = 2;
/// With this part of their time to spare, in percent, the processors take one more.
const SPARE: u64 = 20;
/// How long they are looked at: long enough for the servers of the test before to have begun their work.
const LOOK: Duration = Duration::from_millis(200);

static TURN: RwLock<()> = RwLock::new(());
static RUNNING: AtomicUsize = AtomicUsize::new(0);
/// Held by the one that waits to be the next.
static NEXT: Mutex<()> = Mutex::new(());

/// Held by a test that does not mind others beside it.
pub struct Shared(RwLockReadGuard<'static, ()>);

/// Waits until there is room for one more test.
pub fn shared() -> Shared {
    let turn = TURN.read().unwrap_or_else(PoisonError::into_inner);
    let _next = NEXT.lock().unwrap_or_else(PoisonError::into_inner);
    while RUNNING.load(Ordering::Relaxed) >= FEW && !processors_have_time() {}
    RUNNING.fetch_add(1, Ordering::Relaxed);
    Shared(turn)
}

impl Drop for Shared {
    fn drop(&mut self) {
        RUNNING.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Held by a test that needs the machine for itself.
pub fn alone() -> RwLockWriteGuard<'static, ()> {
    TURN.write().unwrap_or_else(PoisonError::into_inner)
}

/// Looks at them for a moment. Where nothing is told of them they have.
fn processors_have_time() -> bool {
    let before = ticks();
    thread::sleep(LOOK);
    let after = ticks();
    let [all, spare] = [0, 1].map(|at| after[at].saturating_sub(before[at]));
    spare * 100 >= all * SPARE
}

/// The time of all processors so far, and how much of it was to spare (proc_stat(5)).
fn ticks() -> [u64; 2] {
    let text = fs::read_to_string("/proc/stat").unwrap_or_default();
    let line = text.lines().next().unwrap_or_default();
    let numbers = line.split_whitespace().skip(1).take(8);
    let ticks: Vec<u64> = numbers.filter_map(|it| it.parse().ok()).collect();
    let [_, patient, _, idle, waiting, ..] = ticks[..] else {
        return [0, 0];
    };
    // Who has been told to be nice gives way to these tests, unless they have been told so, too.
    let gives_way = getpriority_process(None).is_ok_and(|own| own <= 0);
    let yielded = if gives_way { patient } else { 0 };
    [ticks.iter().sum(), idle + waiting + yielded]
}
