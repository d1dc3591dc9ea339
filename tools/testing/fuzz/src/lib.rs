//! A small mutation fuzzer for parsers of untrusted input. It works on stable Rust.
//!
//! The tier sets its duration (see [`rounds`]). If the target panics, the seed and the input are printed. Set
//! `REEVE_FUZZ_INPUT=<hexadecimal>` to rerun that input.
//!
//! The script `guided` builds the same targets with coverage instrumentation, and libFuzzer then replaces the mutator.

#[cfg(fuzzing)]
mod libfuzzer;

use std::env;
use std::fs;
use std::panic::{self, AssertUnwindSafe};
use std::time::Duration;

use reeve_tier::Random;

/// The maximum number of inputs kept for further mutation.
const CORPUS: usize = 512;

/// The number of mutated inputs in the quick tier, and the minimum in the others.
const MIN_MUTATIONS: u64 = 200;

/// Reading the CPU time costs more than a round of a small target.
const ROUNDS_PER_TIME_CHECK: u64 = 16;

/// Numbers the rounds of a fuzz test from 0. The quick tier has exactly `minimum` rounds. The `ci` tier continues until the thread has
/// used 1 s of CPU time, and the release tier 30 s, so a busy host fuzzes as much as an idle one. The minimum keeps coverage checks
/// independent of the machine's speed.
pub fn rounds(minimum: u64) -> impl Iterator<Item = u64> {
    let end = thread_cpu_time() + Duration::from_secs(reeve_tier::size(0, 1, 30));
    (0_u64..).take_while(move |round| match round.checked_sub(minimum) {
        None => true,
        Some(extra) => !extra.is_multiple_of(ROUNDS_PER_TIME_CHECK) || thread_cpu_time() < end,
    })
}

/// The sum of `utime` and `stime` in proc_pid_stat(5), which count hundredths of a second.
#[allow(clippy::expect_used, reason = "a test driver")]
fn thread_cpu_time() -> Duration {
    let stat = fs::read_to_string("/proc/thread-self/stat").expect("cannot read the CPU time");
    // The thread's name may contain spaces.
    let (_, fields) = stat.rsplit_once(')').expect("no thread name");
    let times = fields.split_whitespace().skip(11).take(2);
    let ticks: u64 = times
        .map(|field| field.parse::<u64>().expect("invalid CPU time"))
        .sum();
    Duration::from_millis(10 * ticks)
}

/// Runs `target` on mutations of `seeds`. The target returns a number that classifies the input, such as how far the parser got or
/// which error it returned. The first input of each class is added to the corpus.
///
/// # Panics
/// If the target panics.
#[allow(clippy::print_stdout, reason = "a test driver")]
pub fn run(name: &str, seeds: &[Vec<u8>], mut target: impl FnMut(&[u8]) -> u64) {
    if let Ok(input) = env::var("REEVE_FUZZ_INPUT") {
        target(&from_hexadecimal(&input));
        return;
    }
    #[cfg(fuzzing)]
    libfuzzer::run(seeds, &mut target);

    let seed = reeve_tier::seed(1);
    let mut mutator = Mutator {
        random: Random::new(seed),
    };
    let mut corpus = seeds.to_vec();
    let mut kinds = std::collections::BTreeSet::new();
    let mut count = 0_u64;
    for round in rounds(seeds.len() as u64 + MIN_MUTATIONS) {
        let input = match seeds.get(round as usize) {
            Some(seed) => seed.clone(),
            None => mutator.mutate(&corpus),
        };
        count += 1;
        match panic::catch_unwind(AssertUnwindSafe(|| target(&input))) {
            Ok(kind) if kinds.insert(kind) && corpus.len() < CORPUS => corpus.push(input),
            Ok(_) => {}
            Err(cause) => {
                println!(
                    "{name}: seed {seed}, input {count}: {}",
                    hexadecimal(&input)
                );
                panic::resume_unwind(cause);
            }
        }
    }
    println!(
        "{name}: {count} inputs of {} kinds, seed {seed}",
        kinds.len()
    );
}

/// Derives new inputs from the corpus.
struct Mutator {
    random: Random,
}

impl Mutator {
    /// Applies one to eight mutations to a random input from the corpus.
    fn mutate(&mut self, corpus: &[Vec<u8>]) -> Vec<u8> {
        let mut input = corpus[self.random.index(corpus.len())].clone();
        for _ in 0..=self.random.index(8) {
            self.change(&mut input, corpus);
        }
        input
    }

    fn change(&mut self, input: &mut Vec<u8>, corpus: &[Vec<u8>]) {
        if input.is_empty() {
            input.push(self.random.index(256) as u8);
            return;
        }
        let at = self.random.index(input.len());
        let length = 1 + self.random.index((input.len() - at).min(64));
        match self.random.index(9) {
            0 => input[at] ^= 1 << self.random.index(8),
            1 => input[at] = self.random.index(256) as u8,
            2 => input[at] = [0, 1, 0x7f, 0x80, 0xff][self.random.index(5)],
            3 => {
                input[at] = input[at].wrapping_add(if self.random.index(2) == 0 { 1 } else { 255 })
            }
            4 => {
                input.drain(at..at + length);
            }
            5 => {
                let piece = input[at..at + length].to_vec();
                let to = self.random.index(input.len());
                input.splice(to..to, piece);
            }
            6 => input.truncate(at),
            7 => {
                let other = &corpus[self.random.index(corpus.len())];
                let from = self.random.index(other.len());
                let piece = other[from..(from + length).min(other.len())].to_vec();
                let end = (at + piece.len()).min(input.len());
                input.splice(at..end, piece);
            }
            _ => {
                let value = [0, 1, u64::from(u32::MAX), u64::MAX, 1 << 31][self.random.index(5)];
                let width = [2, 4, 8][self.random.index(3)].min(input.len() - at);
                input[at..at + width].copy_from_slice(&value.to_le_bytes()[..width]);
            }
        }
    }
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hexadecimal(text: &str) -> Vec<u8> {
    let digit = |at: usize| u8::from_str_radix(text.get(at..at + 2).unwrap_or("0"), 16);
    (0..text.len())
        .step_by(2)
        .filter_map(|at| digit(at).ok())
        .collect()
}
