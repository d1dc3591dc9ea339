#![allow(unsafe_code)]
//! The atomics and locks that this crate uses, re-exported from one module so that they can be replaced.
//!
//! The package in `engine/testing/interleavings` builds this crate with shuttle's versions. Those run one thread at a time and choose the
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

/// Allocates `count` zeroed atomics. The memory is not touched, so a large array costs nothing until it is used.
#[cfg(not(feature = "shuttle"))]
pub(crate) fn zeros<T: Zero>(count: usize) -> Box<[T]> {
    // SAFETY: all-zero bits are a valid `T`, by the contract of `Zero`.
    unsafe { Box::new_zeroed_slice(count).assume_init() }
}

/// Allocates `count` zeroed atomics.
#[cfg(feature = "shuttle")]
pub(crate) fn zeros<T: Zero>(count: usize) -> Box<[T]> {
    std::iter::repeat_with(T::default).take(count).collect()
}
