//! The names of archive files. They carry enough to plan a restore, a merge or a restart from a listing, without a private key.

use super::change::Position;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use reeve_api::journalpb::ClockChange;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};

/// Identifies a history: an unbroken sequence of one cluster's changes. Later histories sort after earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryId {
    /// When the history began, in milliseconds since the Unix epoch.
    pub started_ms: i64,
    /// The cluster ID, which a restored cluster can share with its predecessor.
    pub cluster_id: u64,
    /// The random number that the cluster got when it was created, restored or imported; 0 if it had none, as in release 0.2.0.
    pub identity: u64,
}

/// The bits in which the identity of a fork differs from that of its cluster.
pub(super) const FORK_BITS: u64 = 0xffff;

/// Whether two identities are equal, or one is that of a [copy](HistoryId::identity_of_fork) of the other's cluster.
pub(super) fn is_same_or_clone(one: u64, other: u64) -> bool {
    one ^ other <= FORK_BITS
}

impl HistoryId {
    /// An identity for a copy of a cluster that has diverged from the archived original, such as a cloned or rolled back disk.
    pub fn identity_of_fork(identity: u64) -> u64 {
        identity ^ (RandomState::new().hash_one(()) & FORK_BITS).max(1)
    }

    /// Whether a cluster with this ID and identity, or a fork of it, may have written the history. A cluster never loses its
    /// identity, so one without is not the writer of a history that has one.
    pub fn may_be_of(&self, cluster_id: u64, identity: u64) -> bool {
        self.cluster_id == cluster_id
            && (self.identity == 0 || (identity != 0 && is_same_or_clone(self.identity, identity)))
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (time, cluster_id) = text.split_once("Z-")?;
        let (cluster_id, identity) = cluster_id.split_once('-').unwrap_or((cluster_id, "0"));
        let time = TimeZone::UTC.to_timestamp(time.parse::<DateTime>().ok()?);
        Some(HistoryId {
            started_ms: time.ok()?.as_millisecond(),
            cluster_id: u64::from_str_radix(cluster_id, 16).ok()?,
            identity: u64::from_str_radix(identity, 16).ok()?,
        })
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = Timestamp::from_millisecond(self.started_ms).unwrap_or_default();
        let (seconds, milliseconds) = (time.strftime("%Y%m%dT%H%M%S"), self.started_ms % 1000);
        write!(
            formatter,
            "{seconds}.{milliseconds:03}Z-{:x}",
            self.cluster_id
        )?;
        match self.identity {
            0 => Ok(()),
            identity => write!(formatter, "-{identity:016x}"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Changes,
    Snapshot,
}

impl Kind {
    fn extension(self) -> &'static str {
        match self {
            Kind::Changes => "changes",
            Kind::Snapshot => "snapshot",
        }
    }

    /// The kind that a name's extension stands for.
    pub(super) fn of(name: &str) -> Option<Self> {
        let (_, extension) = name.rsplit_once('.')?;
        [Kind::Changes, Kind::Snapshot]
            .into_iter()
            .find(|kind| kind.extension() == extension)
    }
}

/// A file of the archive. It displays as its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ArchiveFile {
    pub(super) history: HistoryId,
    pub(super) kind: Kind,
    /// The file holds the changes after this Raft index; 0 for a snapshot.
    pub(super) after_index: u64,
    pub(super) end: Position,
    /// Set if the file holds only the entry at which the cluster's clock changed. Such a file is never merged, so a listing shows
    /// every step of the clock.
    pub(super) clock_change: Option<ClockChange>,
    /// A random number, so that no writer ever replaces a file.
    nonce: u32,
    /// The size in the listing.
    pub(super) bytes: u64,
}

impl ArchiveFile {
    pub(super) fn new(history: HistoryId, kind: Kind, after_index: u64, end: Position) -> Self {
        ArchiveFile {
            history,
            kind,
            after_index,
            end,
            clock_change: None,
            nonce: RandomState::new().hash_one(()) as u32,
            bytes: 0,
        }
    }

    pub(super) fn parse(name: &str, bytes: u64) -> Option<Self> {
        let parts: Vec<&str> = name.rsplit_once('.')?.0.split('_').collect();
        let [
            history,
            indexes,
            revision,
            time,
            digest,
            nonce,
            ref rest @ ..,
        ] = parts[..]
        else {
            return None;
        };
        let (after_index, index) = indexes.split_once('-')?;
        let time_ms = time.strip_prefix('t')?.parse().ok()?;
        let clock_change = match rest.first() {
            Some(part) => Some(ClockChange {
                from_ms: part.get(1..)?.parse().ok()?,
                to_ms: time_ms,
                is_measured: part.starts_with('s'),
            }),
            None => None,
        };
        let file = ArchiveFile {
            history: HistoryId::parse(history)?,
            kind: Kind::of(name)?,
            after_index: after_index.parse().ok()?,
            end: Position {
                index: index.parse().ok()?,
                digest: u64::from_str_radix(digest, 16).ok()?,
                revision: revision.strip_prefix('r')?.parse().ok()?,
                time_ms,
            },
            clock_change,
            nonce: u32::from_str_radix(nonce, 16).ok()?,
            bytes,
        };
        (file.to_string() == name).then_some(file)
    }
}

impl fmt::Display for ArchiveFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position {
            index,
            digest,
            revision,
            time_ms,
        } = self.end;
        let (history, after_index, nonce) = (self.history, self.after_index, self.nonce);
        write!(
            formatter,
            "{history}_{after_index:012}-{index:012}_r{revision}_t{time_ms}_{digest:016x}_{nonce:08x}"
        )?;
        if let Some(change) = self.clock_change {
            let cause = if change.is_measured { 's' } else { 'l' };
            write!(formatter, "_{cause}{}", change.from_ms)?;
        }
        write!(formatter, ".{}", self.kind.extension())
    }
}
