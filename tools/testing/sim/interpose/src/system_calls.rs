//! The simulated clock and random source, and an fsync that does not wait.

use libc::{c_int, c_uint, c_void, clockid_t, size_t, ssize_t, timespec};
use reeve_random::SplitMix64;
use std::cell::Cell;

const NANOSECONDS: u64 = 1_000_000_000;

thread_local! {
    static TIME: Cell<Option<u64>> = const { Cell::new(None) };
    static RANDOM: Cell<Option<SplitMix64>> = const { Cell::new(None) };
}

/// Sets all clocks of this thread, in nanoseconds since the Unix epoch. They stand still until the next call.
pub fn set_time(nanoseconds: u64) {
    TIME.set(Some(nanoseconds));
}

/// Makes this thread's random numbers a function of `seed`. Call it before the thread creates its first `HashMap`.
pub fn seed_random(seed: u64) {
    RANDOM.set(Some(SplitMix64::new(seed)));
}

/// # Safety
/// `time` must be valid for writes.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let Some(now) = TIME.get() else {
        // SAFETY: the system call has the same contract as this function.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    };
    // SAFETY: the caller guarantees that `time` is valid for writes.
    unsafe {
        (*time).tv_sec = (now / NANOSECONDS) as _;
        (*time).tv_nsec = (now % NANOSECONDS) as _;
    }
    0
}

/// # Safety
/// `buffer` must be valid for writing `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    let Some(mut random) = RANDOM.take() else {
        // SAFETY: the system call has the same contract as this function.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as ssize_t;
    };
    for offset in 0..length {
        // SAFETY: the offset is within the buffer.
        unsafe { buffer.cast::<u8>().add(offset).write(random.draw() as u8) };
    }
    RANDOM.set(Some(random));
    length.cast_signed()
}

/// The real files of a thread in simulated time need not survive a crash of the host.
#[unsafe(no_mangle)]
extern "C" fn fsync(descriptor: c_int) -> c_int {
    if TIME.get().is_some() {
        return 0;
    }
    // SAFETY: the system call accesses no memory.
    unsafe { libc::syscall(libc::SYS_fsync, descriptor) as c_int }
}
