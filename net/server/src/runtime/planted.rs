//! Deliberate bugs that the whole-server simulator must find. They can be enabled only in a build that has both the `simulation`
//! feature and debug assertions. In any other build, [`is_planted`] is the constant `false`.

use super::simulation;

/// Declares the bugs and their names.
macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident = $name:literal,)*) => {
        /// A deliberate bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Bug {
            $($(#[$doc])* $bug,)*
        }

        const BUGS_BY_NAME: &[(&str, Bug)] = &[$(($name, Bug::$bug),)*];
    };
}

bugs! {
    /// A keepalive stream renews one lease per round trip.
    KeepAliveOneAtATime = "keepalive-one-at-a-time",
    /// A member acknowledges a keepalive without asking the leader.
    KeepAliveNotForwarded = "keepalive-not-forwarded",
    /// The node's clock advances by one millisecond per second, so leases do not expire.
    ClockInSeconds = "clock-in-seconds",
    /// Administrative requests are authorized without confirming that the auth state is current.
    StaleAuthState = "stale-auth-state",
    /// A command that the leader has refused for its auth stamp is proposed again without the stamp.
    RetriedWithoutStamp = "retried-without-stamp",
    /// WAL replay issues expired simple tokens again.
    TokenReplayed = "token-replayed",
    /// A password change does not revoke the user's simple tokens.
    TokenSurvivesPasswordChange = "token-survives-password-change",
    /// A watcher is not authorized again when its user's permissions change.
    WatchNotReauthorized = "watch-not-reauthorized",
    /// Reads that run in a task, such as read-only transactions, are not authorized.
    LongReadNotAuthorized = "long-read-not-authorized",
    /// A long range holds only its revision, so a compaction makes it fail.
    RangeNotPinned = "range-not-pinned",
    /// Linearizable reads skip ReadIndex.
    ReadIndexSkipped = "read-index-skipped",
    /// A read joins a ReadIndex request that was sent before the read arrived.
    ReadJoinsSentRequest = "read-joins-sent-request",
    /// The reactors keep reading the old store after a snapshot has replaced it.
    OldStoreKept = "old-store-kept",
    /// A guarded put is applied without its compare.
    GuardedPutUnconditional = "guarded-put-unconditional",
    /// The next page of a list reports the count of the page before it.
    ListCountRepeated = "list-count-repeated",
    /// HashKV hashes the current revision instead of the requested one.
    HashOfCurrentRevision = "hash-of-current-revision",
    /// A snapshot loses the bytes that do not fill a whole message.
    SnapshotRemainderLost = "snapshot-remainder-lost",
    /// A progress notification reports an older revision than the watcher has seen.
    ProgressGoesBackwards = "progress-goes-backwards",
    /// A read stays in the `serving` pool while its client does not read the response.
    RequestNotParked = "request-not-parked",
    /// A lock is granted although an older key exists.
    LockGrantedEarly = "lock-granted-early",
    /// Each watcher gets its own copy of an event.
    EventCopiedPerWatcher = "event-copied-per-watcher",
    /// All watchers of a closed stream are removed without yielding.
    WatchersRemovedAtOnce = "watchers-removed-at-once",
    /// The watchers of a closed stream are never removed.
    ClosedWatchersKept = "closed-watchers-kept",
    /// A watcher whose stream is full resumes one revision too late.
    SlowWatcherSkipsRevision = "slow-watcher-skips-revision",
    /// Progress is reported for a watcher that is still catching up.
    ProgressWhileLagging = "progress-while-lagging",
    /// A read's revision is reported as a watcher's progress before the events up to that revision are delivered.
    ProgressAheadOfEvents = "progress-ahead-of-events",
    /// Writes enter the Raft log in order of arrival, so a flood delays all other clients.
    WritesInArrivalOrder = "writes-in-arrival-order",
    /// Live watchers miss the events that are not in the event ring, such as those of an installed snapshot.
    RingGapIgnored = "ring-gap-ignored",
    /// A new watcher becomes live at a revision for which its reactor was not woken.
    SkippedEventsLost = "skipped-events-lost",
    /// A shared catch-up scan sends a watcher events from before its own start revision.
    CatchUpRepeatsEvents = "catch-up-repeats-events",
    /// A catch-up scan omits `prev_kv`.
    CatchUpWithoutPrevKv = "catch-up-without-prev-kv",
    /// A watcher whose revision was compacted is removed without a response.
    CompactedWatcherDropped = "compacted-watcher-dropped",
    /// A member that has lost its disk replicates and votes under its old ID.
    EmptiedPeerAccepted = "emptied-peer-accepted",
    /// A sole founder that has lost its disk serves a new, empty cluster, although its former peers dial it.
    FormerPeersIgnored = "former-peers-ignored",
    /// A forced cluster jumps by a fixed amount, so a second one from the same data repeats its revisions.
    JumpByFixedAmount = "jump-by-fixed-amount",
}

const CAN_PLANT: bool = simulation::IS_BUILT_IN && cfg!(debug_assertions);

thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// The names of the bugs that this build can enable.
pub fn planted_bugs() -> impl Iterator<Item = &'static str> {
    let names = BUGS_BY_NAME.iter().map(|(name, _)| *name);
    names.filter(|_| CAN_PLANT)
}

/// Enables the bug with this name on the current thread. Any other name disables all bugs.
pub fn plant_bug(name: &str) {
    let found = BUGS_BY_NAME.iter().find(|(known, _)| *known == name);
    PLANTED.set(found.map(|(_, bug)| *bug));
}

/// Whether the bug is enabled on the current thread.
#[inline]
pub(crate) fn is_planted(bug: Bug) -> bool {
    CAN_PLANT && PLANTED.get() == Some(bug)
}
