#![allow(unsafe_code)]
//! The atomics and locks that this crate uses, re-exported from one module so that they can be replaced.
//!
//! The package in `tools/testing/interleavings` builds this crate with shuttle's versions. Those run one thread at a time and choose the
//! next thread at each operation, so its tests explore many interleavings, each reproducible from a seed.

#[cfg(feature = "shuttle")]
pub(crate) use shuttle::sync::{
    Mutex, MutexGuard,
    atomic::{AtomicBool, AtomicPtr, AtomicU32, AtomicU64},
};
pub(crate) use std::sync::atomic::Ordering;
#[cfg(not(feature = "shuttle"))]
pub(crate) use std::sync::{
    Mutex, MutexGuard,
    atomic::{AtomicBool, AtomicPtr, AtomicU32, AtomicU64},
};

/// An atomic for which the all-zero bit pattern is valid.
///
/// # Safety
/// With the standard library's atomics, the all-zero bit pattern must be a valid value and equal to the default.
pub(crate) unsafe trait Zero: Default {}

// SAFETY: all-zero bits are the integer 0.
unsafe impl Zero for AtomicU32 {}
// SAFETY: all-zero bits are the integer 0.
unsafe impl Zero for AtomicU64 {}
// SAFETY: all-zero bits are the null pointer.
unsafe impl<T> Zero for AtomicPtr<T> {}

/// A large array of atomics that start as zero, and that costs memory only where it is written.
///
/// It is a mapping of its own. The allocator would clear memory that it reuses, which makes the whole array resident.
#[cfg(not(feature = "shuttle"))]
pub(crate) struct Zeros<T> {
    mapping: memmap2::MmapRaw,
    count: usize,
    items: std::marker::PhantomData<T>,
}

#[cfg(not(feature = "shuttle"))]
impl<T: Zero> std::ops::Deref for Zeros<T> {
    type Target = [T];

    #[inline]
    fn deref(&self) -> &[T] {
        // SAFETY: the mapping is private to `self`, is aligned to a page and has space for `count` items. All-zero bits are a valid
        // `T` by the contract of `Zero`, and the memory changes only through the atomics.
        unsafe { std::slice::from_raw_parts(self.mapping.as_ptr().cast(), self.count) }
    }
}

/// Allocates `count` zeroed atomics. Like any allocation, it aborts the process if the address space is exhausted.
#[cfg(not(feature = "shuttle"))]
pub(crate) fn zeros<T: Zero>(count: usize) -> Zeros<T> {
    let Ok(layout) = std::alloc::Layout::array::<T>(count) else {
        unreachable!("the array exceeds the address space")
    };
    let mut options = memmap2::MmapOptions::new();
    let mapping = options.len(layout.size()).no_reserve_swap().map_anon();
    let mapping = mapping.unwrap_or_else(|_| std::alloc::handle_alloc_error(layout));
    Zeros {
        mapping: mapping.into(),
        count,
        items: std::marker::PhantomData,
    }
}

#[cfg(feature = "shuttle")]
pub(crate) type Zeros<T> = Box<[T]>;

/// Allocates `count` zeroed atomics.
#[cfg(feature = "shuttle")]
pub(crate) fn zeros<T: Zero>(count: usize) -> Zeros<T> {
    std::iter::repeat_with(T::default).take(count).collect()
}

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    use super::*;

    /// Each installed snapshot creates a store whose arrays could reuse the memory of an earlier one.
    #[test]
    fn a_new_array_is_zero_and_not_resident_even_after_others_were_freed() {
        const BYTES: usize = 1 << 20;
        for _ in 0..4 {
            let array: Zeros<AtomicU64> = zeros(BYTES / 8);
            let mut pages = [0_u8; BYTES / 4096];
            let start = array.as_ptr().cast_mut().cast();
            // SAFETY: the range is mapped, and `pages` has a byte for each page of the smallest size.
            let result = unsafe { libc::mincore(start, BYTES, pages.as_mut_ptr()) };
            assert_eq!(result, 0);
            assert!(pages.iter().all(|page| page & 1 == 0));
            let mut items = array.iter();
            assert!(items.all(|item| item.swap(7, Ordering::Relaxed) == 0));
        }
    }
}
