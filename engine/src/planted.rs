//! Deliberate bugs that can be enabled per thread, to prove that the simulator finds them. They exist only in builds with the
//! `planted-bugs` feature.

/// A bug of a kind that real storage engines have had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    not(feature = "planted-bugs"),
    expect(unreachable_pub, reason = "exported only where it can be switched on")
)]
pub enum PlantedBug {
    /// Recovery accepts a torn tail of the WAL.
    TornTailAccepted,
    /// A page that the newest checkpoint needs is overwritten before the next one is complete.
    PageReusedTooEarly,
    /// A watch scan that yields in the middle of a revision skips the rest of it.
    WatchEventLost,
    /// The writer looks up a page again when it copies the page, and panics if the page has been evicted since it was first read.
    SweptPageMissed,
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<PlantedBug>> = const { std::cell::Cell::new(None) };
}

/// Enables one bug for the current thread, or disables all with `None`.
#[cfg(feature = "planted-bugs")]
pub fn plant(bug: Option<PlantedBug>) {
    PLANTED.set(bug);
}

/// Whether the bug is enabled.
#[cfg(feature = "planted-bugs")]
pub(crate) fn is_planted(bug: PlantedBug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Whether the bug is enabled, which it never is in this build.
#[cfg(not(feature = "planted-bugs"))]
pub(crate) const fn is_planted(_: PlantedBug) -> bool {
    false
}
