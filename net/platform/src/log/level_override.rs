//! A log level that replaces the configured one while the program runs.

use super::line::Level;
use std::sync::atomic::{AtomicU8, Ordering};

const LEVELS: [Level; 6] = [
    Level::Debug,
    Level::Info,
    Level::Warn,
    Level::Error,
    Level::Panic,
    Level::Fatal,
];

/// Holds 0 for the configured level, and otherwise a position in the list of levels, from 1.
#[derive(Debug, Default)]
pub struct LevelOverride(AtomicU8);

impl LevelOverride {
    pub(super) const fn none() -> Self {
        LevelOverride(AtomicU8::new(0))
    }

    pub(super) fn set(&self, level: Option<Level>) {
        let position = level.map_or(0, |level| level as u8 + 1);
        self.0.store(position, Ordering::Relaxed);
    }

    /// The level in force.
    pub(super) fn or(&self, configured: Level) -> Level {
        let index = usize::from(self.0.load(Ordering::Relaxed)).checked_sub(1);
        index.map_or(configured, |index| LEVELS[index])
    }
}
