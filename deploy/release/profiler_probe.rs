//! Profiles two known hot functions with the server's sampler. `test-profiler` builds and runs it.

#[expect(dead_code, reason = "the probe needs no times")]
mod sampler;
mod thread_timers;

use sampler::{Sample, Sampler};
use std::hint::black_box;

const MIN_SAMPLES: u128 = 100;

#[inline(always)]
fn spin(mut state: u64, rounds: u64) -> u64 {
    for _ in 0..rounds {
        state = (state ^ state >> 7).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
    state
}

/// On arm64, the return address stays in the link register.
#[inline(never)]
fn hot_leaf(rounds: u64) -> u64 {
    spin(1, rounds)
}

#[inline(never)]
fn hot_inner(rounds: u64) -> u64 {
    spin(hot_leaf(rounds), rounds)
}

#[inline(never)]
fn idle_caller(rounds: u64) {
    black_box(hot_inner(black_box(rounds)));
}

/// The number of samples whose stack starts with these functions.
fn count(samples: &[Sample], names: &[&str]) -> u128 {
    let matches = |sample: &&Sample| {
        let mut functions = sample.frames.iter().flatten().map(pprof::Symbol::name);
        let is_next = |name: &&str| functions.next().is_some_and(|found| found.contains(name));
        names.iter().all(is_next)
    };
    let matching = samples.iter().filter(matches);
    matching.map(|sample| sample.count).sum()
}

fn main() -> Result<(), pprof::Error> {
    let mut samples = Vec::new();
    while count(&samples, &[]) < MIN_SAMPLES {
        let sampler = Sampler::start()?;
        idle_caller(100_000_000);
        samples.extend(sampler.finish()?.samples);
    }
    for sample in &samples {
        let functions = sample.frames.iter().flatten().map(pprof::Symbol::name);
        println!("{} {:?}", sample.count, Vec::from_iter(functions.take(4)));
    }
    let all = count(&samples, &[]);
    let leaf = count(&samples, &["hot_leaf"]);
    let inner = count(&samples, &["hot_inner"]);
    println!("{all} samples: {leaf} in hot_leaf, {inner} in hot_inner");
    assert!(leaf * 4 > all && inner * 4 > all);
    let with_callers = count(&samples, &["hot_inner", "idle_caller", "main"]);
    assert_eq!(with_callers * 2 > inner, sampler::finds_callers());
    assert_eq!(
        count(&samples, &["hot_leaf", ""]),
        count(&samples, &["hot_leaf", "hot_inner"]),
        "hot_leaf has a wrong caller"
    );
    Ok(())
}
