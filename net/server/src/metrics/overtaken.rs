//! The last watcher and the last continuous backup that a compaction has overtaken.

use super::{Exposition, Kind};
use crate::runtime::scope::MemberLocal;
use reeve_api::spacepb::OvertakenResponse;
use reeve_doctor::reported::{BACKUP_OVERTAKEN, WATCHER_OVERTAKEN};

/// Times are in milliseconds since the Unix epoch, and 0 stands for never.
#[derive(Clone, Debug, Default)]
struct Overtaken {
    watcher: OvertakenResponse,
    watcher_ms: i64,
    backup_ms: i64,
}

static LAST: MemberLocal<Overtaken> = MemberLocal::new();

pub(crate) fn record_overtaken_watcher(watcher: OvertakenResponse, now_ms: i64) {
    LAST.with(|last| (last.watcher, last.watcher_ms) = (watcher, now_ms));
}

pub(crate) fn record_overtaken_backup(now_ms: i64) {
    LAST.with(|last| last.backup_ms = now_ms);
}

pub(crate) fn last_overtaken_watcher() -> OvertakenResponse {
    LAST.get().watcher
}

pub(super) fn write(to: &mut Exposition) {
    let last = LAST.get();
    let help = "Unix time at which a lagging watcher was last canceled because of a compaction; 0 if none was.";
    to.single(
        Kind::Gauge,
        WATCHER_OVERTAKEN,
        help,
        last.watcher_ms as f64 / 1000.0,
    );

    let help = "Unix time at which a continuous backup last found changes compacted that it had not archived; 0 if none has.";
    to.single(
        Kind::Gauge,
        BACKUP_OVERTAKEN,
        help,
        last.backup_ms as f64 / 1000.0,
    );
}
