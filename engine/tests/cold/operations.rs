//! The operations that walk a store, each run to its end.

use super::member::{LEASE, Member};
use reeve_engine::btree::{DefragmentTask, RepackTask};
use reeve_engine::command::{
    Body, DeleteRange, Interval, LeaseRevoke, RangeRequest, SortOrder, SortTarget,
};
use reeve_engine::mvcc::{EtcdRecordsTask, HashKvTask, HashTask, RangeTask, Step, WatchScan};
use reeve_engine::snapshot::SnapshotReader;

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    /// The start of a small store, which is verified completely.
    Start,
    /// A list that overtakes the warm-up, and then the rest of the warm-up.
    ListDuringWarmUp,
    List,
    ListOldRevision,
    ListKeysBackward,
    SortByValue,
    DeleteRange,
    DeleteRangeWithPrevKv,
    RevokeLease,
    WatchCatchUp,
    Defragment,
    Hash,
    HashKv,
    Backup,
    Snapshot,
}

impl Operation {
    pub(super) fn run(self, member: &mut Member) {
        let all = RangeRequest {
            key: &[0],
            range_end: &[0],
            ..RangeRequest::default()
        };
        let descending = RangeRequest {
            sort_order: SortOrder::Descend,
            ..all
        };

        match self {
            Self::Start => {
                member.store.warm_up().unwrap().finish();
                member.store.verify().unwrap();
            }
            Self::ListDuringWarmUp => warm_up_after(member, || list(member, all)),
            Self::List => list(member, all),
            Self::ListOldRevision => {
                let revision = member.state().compacted;
                list(member, RangeRequest { revision, ..all });
            }
            Self::ListKeysBackward => list(
                member,
                RangeRequest {
                    keys_only: true,
                    ..descending
                },
            ),
            Self::SortByValue => list(
                member,
                RangeRequest {
                    sort_target: SortTarget::Value,
                    limit: 1,
                    ..descending
                },
            ),
            Self::DeleteRange => delete_half(member, false),
            Self::DeleteRangeWithPrevKv => delete_half(member, true),
            Self::RevokeLease => member.apply(&Body::LeaseRevoke(LeaseRevoke {
                id: LEASE,
                expired_in_term: 0,
            })),
            Self::WatchCatchUp => {
                let first = member.state().compacted;
                let mut scan = WatchScan::new(Interval::From(&[0]), first, i64::MAX, usize::MAX);
                member.read(|view, budget| scan.step(view, budget, &mut |_| {}));
            }
            Self::Defragment => defragment(member),
            Self::Hash => {
                let mut task = HashTask::new();
                member.read(|view, budget| task.step(view, budget));
            }
            Self::HashKv => {
                let mut task = HashKvTask::new(0);
                member.read(|view, budget| task.step(view, budget));
            }
            Self::Backup => backup(member),
            Self::Snapshot => snapshot(member),
        }
    }
}

fn done_if(is_done: bool) -> Step<()> {
    if is_done { Step::Done(()) } else { Step::Yield }
}

fn warm_up_after(member: &Member, request: impl FnOnce()) {
    let mut warm_up = member.store.warm_up().unwrap();
    request();
    while warm_up.remaining_bytes() > 0 {
        warm_up.step(2 << 20);
    }
}

pub(super) fn list(member: &Member, request: RangeRequest<'_>) {
    let mut task = RangeTask::new(request);
    let summary = member.read(|view, budget| task.step(view, budget, &mut |_| {}));
    assert!(summary.count > 0);
}

fn delete_half(member: &mut Member, prev_kv: bool) {
    member.apply(&Body::DeleteRange(DeleteRange {
        key: &[0x80],
        range_end: &[0],
        prev_kv,
    }));
}

fn defragment(member: &mut Member) {
    member.store.prefer_low_pages(true);
    let mut repack = RepackTask::default();
    member.write(|store, _| repack.step(store, 64).map(done_if));

    let mut pass = DefragmentTask::new(&member.store);
    member.write(|store, _| {
        store.publish();
        Ok(done_if(pass.step(store, 64)?.is_some()))
    });
}

/// Like the server, this measures the records before it reads their values.
fn backup(member: &Member) {
    for reads_values in [false, true] {
        let mut task = EtcdRecordsTask::new(reads_values);
        member.read(|view, budget| task.step(view, budget, &mut |_| true));
    }
}

fn snapshot(member: &Member) {
    let mut reader = SnapshotReader::new();
    member.read(|view, _| reader.step(view, 64 << 10, &mut Vec::new()).map(done_if));
}
