//! Exports the node's measurements to `/metrics`, and logs its messages, slow entries and finished compactions.

mod load;
mod quota;

pub(super) use load::Progress;

use crate::metrics::{
    Count, DurationHistogram, Gauge, RecentSampler, TimedDisk, adjust_gauge, begin_transfer, count,
    count_checkpoint, end_transfer, milliseconds, observe, record_applied, record_apply_wait,
};
use load::LoadMonitor;
use quota::QuotaMonitor;
use reeve_client::human_bytes;
use reeve_node::{ApplyWait, Measurements, Node, Transfer, TransferStep, Turn};
use std::{
    mem::take,
    time::{Duration, Instant, SystemTime},
};

/// A callback that receives the apply duration and the command of a slow entry.
pub(crate) type SlowEntryHook = Box<dyn Fn(Duration, &[u8])>;

/// The observers of the node's space, load and work.
pub(super) struct Monitors {
    pub(super) quota: QuotaMonitor,
    pub(super) load: LoadMonitor,
    pub(super) compactions: CompactionTimer,
    recent: RecentSampler,
    on_slow_entry: SlowEntryHook,
    /// What applying waited for after the last turn, and when that turn started.
    apply_wait: Option<(ApplyWait, Instant)>,
}

impl Monitors {
    pub(super) fn new(node: &Node<TimedDisk>, on_slow_entry: SlowEntryHook, now: Instant) -> Self {
        Monitors {
            quota: QuotaMonitor::default(),
            load: LoadMonitor::new(now, Progress::of(node)),
            compactions: CompactionTimer::new(node),
            recent: RecentSampler::default(),
            on_slow_entry,
            apply_wait: None,
        }
    }

    /// Samples what is measured over time. Call this on every tick.
    pub(super) fn sample(&mut self, node: &Node<TimedDisk>, now: Instant) {
        self.recent.tick(now);
        node.disk().record_pending_fsync(now);
    }

    /// Drains the measurements and log messages of a turn that started at `now`.
    pub(super) fn report(&mut self, node: &mut Node<TimedDisk>, turn: &mut Turn, now: Instant) {
        // The waits come first, because the log of a slow entry names its cause.
        let wait = node.apply_wait().map(|wait| (wait, now));
        if let Some((wait, since)) = std::mem::replace(&mut self.apply_wait, wait) {
            record_apply_wait(wait, since..now);
        }
        for entry in turn.long_entries.drain(..) {
            (self.on_slow_entry)(Duration::from_millis(entry.took_ms), &entry.command);
        }

        count(Count::LeasesRevoked, take(&mut turn.leases_revoked));
        count(Count::LeasesExpired, take(&mut turn.leases_expired));
        // `record_measurements` resets this count, so the timer comes first.
        let changes = turn.measured.compacted_changes;
        self.compactions.update(node, changes, now);
        record_measurements(&mut turn.measured);

        for message in turn.info_messages.drain(..) {
            crate::info!(message);
        }
        for warning in turn.warnings.drain(..) {
            crate::warn!(warning);
        }
    }
}

/// Creates a `Turn`, the output buffer for one iteration of the node's event loop, with measurement enabled.
pub(super) fn turn_with_measurements() -> Turn {
    let mut turn = Turn::default();
    turn.measured.clock = Some(Instant::now);
    turn
}

/// Drains a turn's measurements into the metrics.
fn record_measurements(measured: &mut Measurements) {
    let amount: u64 = measured.applied.iter().map(|commands| commands.count).sum();
    // Applying one entry may take many turns, so accumulate the elapsed time until an entry finishes.
    if let Ok(amount @ 1..) = u32::try_from(amount) {
        let each = take(&mut measured.applying) / amount;
        for commands in measured.applied.drain(..) {
            record_applied(commands.name, commands.is_success, commands.count, each);
        }
        adjust_gauge(Gauge::PutBytes, take(&mut measured.put_bytes) as i64);
    }
    for slice in measured.compaction_slices.drain(..) {
        observe(DurationHistogram::CompactionPause, milliseconds(slice));
    }
    count(
        Count::CompactedChanges,
        take(&mut measured.compacted_changes),
    );
    measured.transfers.drain(..).for_each(record_transfer);
    measured.checkpoints.drain(..).for_each(count_checkpoint);
}

fn record_transfer(transfer: Transfer) {
    let Transfer {
        peer,
        is_sent,
        step,
    } = transfer;
    match step {
        TransferStep::Begun => begin_transfer(peer, is_sent),
        TransferStep::Installing => adjust_gauge(Gauge::SnapshotInstalls, 1),
        TransferStep::Failed => {
            end_transfer(peer, is_sent, false);
        }
        TransferStep::Done => {
            let took = end_transfer(peer, is_sent, true);
            if !is_sent {
                adjust_gauge(Gauge::SnapshotInstalls, -1);
                observe(DurationHistogram::SnapshotSave, took);
            }
        }
    }
}

/// Times each compaction from when it is applied, or the previous one has finished, until its space is reclaimed.
#[derive(Debug)]
pub(super) struct CompactionTimer {
    /// The reclaimed revision at the previous check.
    reclaimed: i64,
    started_at: Option<Instant>,
    /// The changes that the running compaction has discarded.
    changes: u64,
    /// The Unix time at which the last compaction finished.
    last: i64,
}

impl CompactionTimer {
    fn new(node: &Node<TimedDisk>) -> Self {
        CompactionTimer {
            reclaimed: node.reclaimed_revision(),
            started_at: None,
            changes: 0,
            last: 0,
        }
    }

    /// Resets the state after a snapshot has replaced the store.
    pub(super) fn forget(&mut self, node: &Node<TimedDisk>) {
        *self = CompactionTimer {
            last: self.last,
            ..Self::new(node)
        };
    }

    /// Checks the progress of compaction after a turn that started at `turn_start` and discarded this many `changes`.
    fn update(&mut self, node: &Node<TimedDisk>, changes: u64, turn_start: Instant) {
        let reclaimed = node.reclaimed_revision();
        self.changes += changes;
        if std::mem::replace(&mut self.reclaimed, reclaimed) < reclaimed {
            let took = self.started_at.take().unwrap_or(turn_start).elapsed();
            self.report(node, took);
        }
        if reclaimed < node.state().compacted {
            self.started_at.get_or_insert(turn_start);
        }
    }

    /// The log line has etcd's fields except for `hash`, which would require reading the whole history.
    fn report(&mut self, node: &Node<TimedDisk>, took: Duration) {
        observe(DurationHistogram::Compaction, milliseconds(took));
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = now.as_ref().map_or(0, Duration::as_secs) as i64;
        adjust_gauge(Gauge::LastCompaction, now - self.last);
        self.last = now;
        let (status, changes) = (node.status(), take(&mut self.changes));
        crate::info!(
            "finished scheduled compaction",
            "compact-revision" => self.reclaimed,
            "took" => took,
            "number-of-keys-compacted" => changes,
            "current-db-size-bytes" => status.file_bytes,
            "current-db-size" => human_bytes(status.file_bytes),
            "current-db-size-in-use-bytes" => status.used_bytes,
            "current-db-size-in-use" => human_bytes(status.used_bytes),
        );
    }
}
