//! Runs a target under libFuzzer, inside its test. Unlike a `cargo fuzz` target, a test can reach a private parser.
#![allow(
    unsafe_code,
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test driver that calls C"
)]

use libfuzzer_sys as _;
use std::cell::Cell;
use std::ffi::{CString, c_char, c_int};
use std::{env, fs, path::PathBuf, ptr, slice};

type Target<'a> = &'a mut dyn FnMut(&[u8]) -> u64;

/// Inputs may always grow to this length, and to twice the longest seed.
const MIN_INPUT_LIMIT: usize = 4096;

// SAFETY: this matches the declaration in FuzzerDriver.cpp, which libfuzzer-sys links.
unsafe extern "C" {
    fn LLVMFuzzerRunDriver(
        count: *mut c_int,
        arguments: *mut *mut *const c_char,
        callback: extern "C" fn(*const u8, usize) -> c_int,
    ) -> c_int;
}

thread_local! {
    /// Points to the [`Target`] of the running call of [`run`].
    static TARGET: Cell<*mut ()> = const { Cell::new(ptr::null_mut()) };
}

/// A panic cannot unwind out of this function, so it aborts the process, and libFuzzer saves the input.
extern "C" fn call_target(input: *const u8, length: usize) -> c_int {
    // SAFETY: libFuzzer calls this only from `run`, on its thread and never recursively, with `length` readable bytes at a non-null address.
    unsafe { (*TARGET.get().cast::<Target<'_>>())(slice::from_raw_parts(input, length)) };
    0
}

/// Fuzzes for `REEVE_FUZZ_SECONDS` with the corpus in the directory `REEVE_FUZZ_CORPUS`, and exits the process.
pub(crate) fn run(seeds: &[Vec<u8>], mut target: Target<'_>) {
    let corpus = PathBuf::from(env::var_os("REEVE_FUZZ_CORPUS").unwrap());
    fs::create_dir_all(&corpus).unwrap();
    for (number, seed) in seeds.iter().enumerate() {
        fs::write(corpus.join(format!("seed-{number}")), seed).unwrap();
    }
    let limit = seeds
        .iter()
        .map(|seed| 2 * seed.len())
        .fold(MIN_INPUT_LIMIT, usize::max);
    let arguments = [
        "fuzz".to_owned(),
        format!(
            "-max_total_time={}",
            env::var("REEVE_FUZZ_SECONDS").unwrap()
        ),
        format!("-max_len={limit}"),
        format!("-artifact_prefix={}-", corpus.display()),
        "-timeout=30".to_owned(),
        corpus.display().to_string(),
    ]
    .map(|argument| CString::new(argument).unwrap());
    let mut pointers = Vec::from_iter(arguments.iter().map(|argument| argument.as_ptr()));
    let (mut count, mut first) = (pointers.len() as c_int, pointers.as_mut_ptr());
    TARGET.set(ptr::from_mut(&mut target).cast());
    // SAFETY: the arguments are `count` C strings that outlive the call, and so does `target`.
    std::process::exit(unsafe { LLVMFuzzerRunDriver(&mut count, &mut first, call_target) });
}
