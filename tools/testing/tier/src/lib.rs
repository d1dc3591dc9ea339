//! The size, the seed and the random generator of tests.
//!
//! `REEVE_TIER` is `quick` (the default), `ci` or `release`. Every seed is fixed unless `REEVE_SEED` is set. To repeat a run, set
//! both variables to the values that it had.

mod random;
mod skip;

pub use random::Random;
pub use skip::skip;

/// Tests derive further seeds by addition and multiplication, which must not overflow.
const SEED_LIMIT: u64 = 1 << 48;

/// How much work the tests do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// A small sample, for `cargo test`.
    Quick,
    /// A larger sample, for every change.
    Ci,
    /// Every test at its full size.
    Release,
}

impl Tier {
    /// The tier that `REEVE_TIER` selects.
    ///
    /// # Panics
    /// If the variable has an unknown value.
    pub fn current() -> Tier {
        Tier::parse(variable("REEVE_TIER").as_deref())
    }

    fn parse(name: Option<&str>) -> Tier {
        match name {
            None | Some("quick") => Tier::Quick,
            Some("ci") => Tier::Ci,
            Some("release") => Tier::Release,
            Some(other) => panic!("invalid REEVE_TIER {other:?}: must be quick, ci or release"),
        }
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
}

/// Whether tests run at their full size.
pub fn is_release() -> bool {
    Tier::current() == Tier::Release
}

/// Whether the current tier runs the tests of `tier`. If it does not, the calling test is reported as skipped, and must return.
#[must_use]
pub fn includes(tier: Tier) -> bool {
    if Tier::current() >= tier {
        return true;
    }
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    let name = format!("{tier:?}").to_lowercase();
    crate::skip(&format!("{test}: needs REEVE_TIER={name}"));
    false
}

/// Returns from the calling test, and reports it as skipped, unless the current tier runs the tests of this one.
#[macro_export]
macro_rules! require {
    ($tier:ident) => {
        if !$crate::includes($crate::Tier::$tier) {
            return;
        }
    };
}

/// The argument for the current tier.
pub fn size<T>(quick: T, ci: T, release: T) -> T {
    match Tier::current() {
        Tier::Quick => quick,
        Tier::Ci => ci,
        Tier::Release => release,
    }
}

/// The seed of a deterministic test: `REEVE_SEED` if it is set, and otherwise `fixed`.
///
/// # Panics
/// If the variable is not a number below 2^48.
pub fn seed(fixed: u64) -> u64 {
    variable("REEVE_SEED").map_or(fixed, |text| parse_seed(&text))
}

fn parse_seed(text: &str) -> u64 {
    match text.parse() {
        Ok(seed) if seed < SEED_LIMIT => seed,
        _ => panic!("invalid REEVE_SEED {text:?}: must be a number below 2^48"),
    }
}

/// `count` consecutive seeds of a deterministic test, starting at [`seed`]. The release tier always includes those that start at
/// `fixed`, because they are known to reach rare events.
pub fn seeds(fixed: u64, count: u64) -> Vec<u64> {
    let first = seed(fixed);
    let selected = first..first + count;
    let known = (fixed..fixed + count).filter(|seed| is_release() && !selected.contains(seed));
    selected.clone().chain(known).collect()
}

/// Like [`seed`], for a test with real processes or threads. The `ci` tier always uses `fixed`: a failure with a new seed might not
/// repeat, and would be blamed on an unrelated change.
pub fn real_time_seed(fixed: u64) -> u64 {
    size(seed(fixed), fixed, seed(fixed))
}

#[test]
#[should_panic(expected = "must be quick, ci or release")]
fn a_misspelled_tier_is_refused() {
    Tier::parse(Some("relase"));
}

#[test]
#[should_panic(expected = "must be a number below")]
fn a_seed_that_could_overflow_is_refused() {
    parse_seed(&SEED_LIMIT.to_string());
}
