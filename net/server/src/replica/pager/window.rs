//! Limits the reads that one lane has in flight to what the disk completes in a few milliseconds.
//!
//! The WAL's writes wait in the disk's queue behind those reads. A fixed limit would either delay them for seconds on a slow volume,
//! or leave a fast device idle. Amounts are in the unit of [`ReadPlan`]'s cost.

use reeve_engine::pages::ReadPlan;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::Thread;
use std::time::{Duration, Instant};

/// The time in which the disk should complete all reads of a window.
const TARGET_LATENCY: Duration = Duration::from_millis(10);

/// The bounds of the window. The lower one keeps reads concurrent on a disk that takes longer than the target even when it is idle.
const MIN_SIZE: u32 = 8;
const MAX_SIZE: u32 = 64;

#[derive(Debug)]
pub(super) struct Window(Mutex<State>);

#[derive(Debug)]
struct State {
    size: u32,
    in_flight: u32,
    /// The threads that wait for capacity, in order of arrival.
    waiting: VecDeque<Thread>,
}

impl State {
    fn wake_next(&self) {
        if self.in_flight < self.size
            && let Some(next) = self.waiting.front()
        {
            next.unpark();
        }
    }
}

/// A part of the window, which is returned on drop.
struct Permit<'a> {
    window: &'a Window,
    cost: u32,
    /// The total in flight when the permit was granted, including its own cost.
    depth: u32,
    granted_at: Instant,
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.window.lock();
        state.in_flight -= self.cost;
        state.size = next_size(state.size, self.depth, self.granted_at.elapsed());
        state.wake_next();
    }
}

impl Window {
    pub(super) fn new() -> Self {
        Window(Mutex::new(State {
            size: MIN_SIZE,
            in_flight: 0,
            waiting: VecDeque::new(),
        }))
    }

    pub(super) fn size(&self) -> u32 {
        self.lock().size
    }

    /// Carries out a plan, taking turns with the other threads.
    pub(super) fn read(&self, plan: &mut ReadPlan<'_>) {
        while !plan.is_done() {
            let permit = self.acquire(|free| plan.next_cost(free));
            plan.read(permit.cost);
        }
    }

    /// Waits for free capacity. `cost` says how much of it is taken, which is more than all if one request is that large.
    fn acquire(&self, cost: impl FnOnce(u32) -> u32) -> Permit<'_> {
        let thread = std::thread::current();
        let id = thread.id();
        let mut state = self.lock();
        state.waiting.push_back(thread);
        while state.in_flight >= state.size || state.waiting.front().map(Thread::id) != Some(id) {
            drop(state);
            std::thread::park();
            state = self.lock();
        }
        state.waiting.pop_front();

        let cost = cost(state.size - state.in_flight);
        state.in_flight += cost;
        state.wake_next();
        Permit {
            window: self,
            cost,
            depth: state.in_flight,
            granted_at: Instant::now(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The size of the window after the disk has completed reads of total cost `depth` in the time `took`.
fn next_size(size: u32, depth: u32, took: Duration) -> u32 {
    let fitting = (TARGET_LATENCY * depth).div_duration_f64(took) as u32;
    let size = if took > TARGET_LATENCY {
        size.min(fitting)
    } else {
        // A quick read from an idle disk says little about a much longer queue.
        size.max(fitting.min(2 * depth))
    };
    size.clamp(MIN_SIZE, MAX_SIZE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[test]
    fn the_window_settles_at_what_the_disk_completes_in_time() {
        for (iops, expected) in [(500, MIN_SIZE), (3000, 28), (100_000, MAX_SIZE)] {
            for mut size in [MIN_SIZE, MAX_SIZE] {
                for _ in 0..10 {
                    let took = Duration::from_micros(500) + Duration::from_secs(size.into()) / iops;
                    size = next_size(size, size, took);
                }
                assert_eq!(size, expected, "{iops} IOPS");
            }
        }
    }

    #[test]
    fn single_quick_reads_do_not_open_the_window() {
        assert_eq!(next_size(MIN_SIZE, 1, Duration::ZERO), MIN_SIZE);
    }

    #[test]
    fn a_full_window_admits_nothing_and_every_thread_gets_its_turn() {
        let window = Window::new();
        let holders = AtomicU32::new(0);
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    for _ in 0..50 {
                        let _permit = window.acquire(|free| free);
                        assert_eq!(holders.fetch_add(1, Ordering::SeqCst), 0);
                        std::thread::yield_now();
                        holders.fetch_sub(1, Ordering::SeqCst);
                    }
                });
            }
        });
    }
}
