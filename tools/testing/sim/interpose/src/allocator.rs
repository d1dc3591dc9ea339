//! An allocator that attributes heap memory and allocator calls to the simulated processes of a thread.
//!
//! Each allocation has one extra byte at its end that names its owner, so it is credited to that owner whichever code frees it.

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

/// The number of owners. Owner 0 is the simulator itself.
pub const OWNERS: usize = 32;

struct Usage {
    owner: Cell<u8>,
    live_bytes: [Cell<isize>; OWNERS],
    calls: Cell<u64>,
}

thread_local! {
    static USAGE: Usage = const {
        Usage {
            owner: Cell::new(0),
            live_bytes: [const { Cell::new(0) }; OWNERS],
            calls: Cell::new(0),
        }
    };
}

/// Attributes this thread's further allocations to `owner`, which must be less than [`OWNERS`].
pub fn set_owner(owner: usize) {
    assert!(owner < OWNERS, "too many simulated machines");
    USAGE.with(|usage| usage.owner.set(owner as u8));
}

/// Runs the simulator's own `work`, which counts towards no process.
pub fn outside<T>(work: impl FnOnce() -> T) -> T {
    let owner = USAGE.with(|usage| usage.owner.replace(0));
    let outcome = work();
    USAGE.with(|usage| usage.owner.set(owner));
    outcome
}

/// The bytes that `owner` has allocated and that have not been freed.
#[must_use]
pub fn live_bytes(owner: usize) -> u64 {
    USAGE.with(|usage| usage.live_bytes[owner].get().max(0) as u64)
}

/// The number of allocations and deallocations by simulated processes since the last call.
#[must_use]
pub fn take_allocator_calls() -> u64 {
    USAGE.with(|usage| usage.calls.take())
}

/// Counts one allocator call that changes the memory of `owner`, or of the current owner. Returns that owner.
#[inline]
fn count(owner: Option<u8>, bytes: isize) -> u8 {
    USAGE.with(|usage| {
        let current = usage.owner.get();
        usage.calls.set(usage.calls.get() + u64::from(current != 0));
        let owner = owner.unwrap_or(current);
        let live = &usage.live_bytes[usize::from(owner) % OWNERS];
        live.set(live.get().wrapping_add(bytes));
        owner
    })
}

/// `layout` with space for the owner.
#[inline]
fn tagged(layout: Layout) -> Layout {
    let tagged = Layout::from_size_align(layout.size() + 1, layout.align());
    tagged.unwrap_or_else(|_| std::process::abort())
}

/// Writes the current owner after the first `size` bytes of `memory`.
///
/// # Safety
/// `memory` must be null or valid for writing `size + 1` bytes.
#[inline]
unsafe fn tag(memory: *mut u8, size: usize) -> *mut u8 {
    if !memory.is_null() {
        // SAFETY: guaranteed by the caller.
        unsafe { memory.add(size).write(count(None, size.cast_signed())) };
    }
    memory
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: every call is forwarded to mimalloc with the same enlarged layout, and the extra byte is outside the caller's memory.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the layout is not empty, and includes the byte for the owner.
        unsafe { tag(MiMalloc.alloc(tagged(layout)), layout.size()) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        unsafe { tag(MiMalloc.alloc_zeroed(tagged(layout)), layout.size()) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: the memory came from `alloc` or `alloc_zeroed` with this layout, so its owner follows it.
        unsafe {
            let owner = memory.add(layout.size()).read();
            count(Some(owner), -layout.size().cast_signed());
            MiMalloc.dealloc(memory, tagged(layout));
        }
    }
}
