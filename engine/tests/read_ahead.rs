//! A scan of a store that is not in memory must request many pages at a time. With one page per request, it runs at the latency of
//! the disk instead of its bandwidth.
#![allow(clippy::unwrap_used)]

use crate::btree_support::rig::Rig;
use reeve_engine::apply::{Applier, ApplyTask};
use reeve_engine::btree::ReadView;
use reeve_engine::command::{Body, Encoder, Header, Interval, Put, RangeRequest, ValueEncoding};
use reeve_engine::mvcc::{
    Budget, EtcdRecordsTask, Events, HashKvTask, HashTask, RangeTask, ResponseMode, Step, WatchScan,
};
use reeve_engine::pages::{Outcome, PAGE_BYTES, PageAccessError};
use reeve_engine::snapshot::SnapshotReader;
use reeve_random::SplitMix64;
use reeve_simulated_disk::SimulatedDevice;

const STORE_BYTES: usize = 4 << 20;

/// Value sizes for three layouts: within one leaf, split across leaves, and with overflow pages.
const VALUE_BYTES: [usize; 4] = [300, 2200, 10_000, 30_000];

/// A device with a checkpointed store of incompressible values.
fn device_with_values(value_bytes: usize) -> SimulatedDevice {
    let mut rig = Rig::new(u64::MAX);
    let mut applier = Applier::open(&rig.store).unwrap();
    let (mut encoder, mut events) = (Encoder::new(), Events::new());
    events.set_enabled(false);
    let mut random = SplitMix64::new(1);
    let value: Vec<u8> = (0..value_bytes).map(|_| random.draw() as u8).collect();
    let keys = (STORE_BYTES / value_bytes) as u64;
    for index in 1..=keys {
        let put = Body::Put(Put {
            key: &index.reverse_bits().to_be_bytes(),
            value: &value,
            ..Put::default()
        });
        let command = encoder.encode_as(&Header::default(), &put, ValueEncoding::Packed);
        let mut task = ApplyTask::new(index, 1, &command.unwrap(), ResponseMode::Unwanted).unwrap();
        let budget = &mut Budget::unlimited();
        let applied = rig.write(|store| task.step(&mut applier, store, budget, &mut events));
        assert!(matches!(applied, Ok(Step::Done(_))));
    }
    rig.write(|store| applier.save(store)).unwrap();
    rig.store.publish();
    rig.checkpoint(keys);
    rig.device.clone()
}

/// Runs a scan on a newly opened store, and returns the number of page loads that it waited for. `step` returns true at the end.
fn loads(device: &SimulatedDevice, mut step: impl FnMut(&ReadView<'_>) -> Outcome<bool>) -> u64 {
    let mut rig = Rig::open(device, u64::MAX, |_| true).unwrap();
    while !rig.read_with_retry(|reader| step(&reader.view())).unwrap() {}
    rig.page_ins
}

fn is_done<T>(step: Outcome<Step<T>>) -> Outcome<bool> {
    Ok(match step? {
        Step::Done(_) => true,
        Step::Yield => false,
        Step::Refused(refusal) => panic!("{refusal}"),
    })
}

/// The page loads of each kind of scan.
fn loads_by_scan(device: &SimulatedDevice) -> [(&'static str, u64); 6] {
    let slice = || Budget::new(100);
    let (mut hash_kv, mut hash) = (HashKvTask::new(0), HashTask::new());
    let mut backup = EtcdRecordsTask::new(true);
    let mut watch = WatchScan::new(Interval::From(&[0]), 1, i64::MAX, usize::MAX);
    let mut range = RangeTask::new(RangeRequest {
        key: &[0],
        range_end: &[0],
        ..RangeRequest::default()
    });
    let mut snapshot = SnapshotReader::new();
    let snapshot_part = |view: &ReadView<'_>| {
        let mut part = Vec::new();
        match snapshot.step(view, 64 << 10, &mut part) {
            // Like the node, send an incomplete part first, and let the next step report the missing pages again.
            Err(PageAccessError::NeedPages(_)) if !part.is_empty() => Ok(false),
            outcome => outcome,
        }
    };
    let hash_kv = loads(device, |view| is_done(hash_kv.step(view, &mut slice())));
    let hash = loads(device, |view| is_done(hash.step(view, &mut slice())));
    let backup = loads(device, |view| {
        is_done(backup.step(view, &mut slice(), &mut |_| true))
    });
    let watch = loads(device, |view| {
        is_done(watch.step(view, &mut slice(), &mut |_| {}))
    });
    let range = loads(device, |view| {
        is_done(range.step(view, &mut slice(), &mut |_| {}))
    });
    [
        ("HashKV", hash_kv),
        ("Hash", hash),
        ("backup", backup),
        ("watch", watch),
        ("range", range),
        ("snapshot", loads(device, snapshot_part)),
    ]
}

#[test]
fn scans_load_at_least_five_pages_at_a_time() {
    let limit = (STORE_BYTES / PAGE_BYTES / 5) as u64;
    let mut too_many = Vec::new();
    for value_bytes in VALUE_BYTES {
        for (scan, loads) in loads_by_scan(&device_with_values(value_bytes)) {
            println!("{scan} of {value_bytes}-byte values: {loads} loads");
            assert!(loads > 0, "the scan must load pages from disk");
            too_many.extend((loads > limit).then_some((scan, value_bytes, loads)));
        }
    }
    assert_eq!(too_many, []);
}
