//! Tests of packed values (large values, which may be compressed and split into pieces): the space that they use, and how corrupt
//! ones are handled. The model test covers their semantics.

use super::*;
use crate::apply::{Applier, ApplyTask};
use crate::btree::{Store, StoreOptions, TreeId};
use crate::command::{Body, Compact, Encoder, Header, Put, RangeRequest, ValueEncoding};
use crate::pages::{Outcome, PageAccessError};
use bytes::Bytes;
use reeve_random::SplitMix64;

struct Member {
    store: Store,
    applier: Applier,
    events: Events,
}

impl Member {
    fn new() -> Self {
        let store = Store::in_memory(StoreOptions::default());
        let applier = Applier::open(&store).unwrap();
        let events = Events::new();
        Member {
            store,
            applier,
            events,
        }
    }

    fn apply(&mut self, command: &Bytes) {
        let index = self.applier.state().applied_index + 1;
        let mut task = ApplyTask::new(index, 1, command, ResponseMode::Unwanted).unwrap();
        let budget = &mut Budget::unlimited();
        let step = task.step(&mut self.applier, &mut self.store, budget, &mut self.events);
        assert!(matches!(step, Ok(Step::Done(_))), "{step:?}");
        self.applier.save(&mut self.store).unwrap();
        self.store.publish();
    }

    fn get(&self, key: &[u8]) -> Outcome<Vec<u8>> {
        let mut value = Vec::new();
        let mut task = RangeTask::new(RangeRequest {
            key,
            ..RangeRequest::default()
        });
        let budget = &mut Budget::unlimited();
        task.step(&self.store, budget, &mut |pair| value = pair.value.to_vec())?;
        Ok(value)
    }

    fn hashes(&self) -> (Step<(u32, i64)>, Step<KvHash>) {
        let budget = &mut Budget::unlimited();
        let all = HashTask::new().step(&self.store, budget).unwrap();
        (all, HashKvTask::new(0).step(&self.store, budget).unwrap())
    }

    fn used_bytes(&self) -> u64 {
        self.store.used_tree_pages() * crate::pages::PAGE_BYTES as u64
    }
}

fn encode(body: &Body<'_>, encoding: ValueEncoding) -> Bytes {
    let command = Encoder::new().encode_as(&Header::default(), body, encoding);
    command.unwrap()
}

fn put(key: &[u8], value: &[u8], encoding: ValueEncoding) -> Bytes {
    let put = Put {
        key,
        value,
        ..Put::default()
    };
    encode(&Body::Put(put), encoding)
}

fn random(length: usize) -> Vec<u8> {
    let mut random = SplitMix64::new(length as u64);
    (0..length).map(|_| random.draw() as u8).collect()
}

#[test]
fn incompressible_values_of_any_size_have_little_space_overhead() {
    let sizes = [1000, 2200, 2800, 4200, 6000, 8100, 8300, 10_000, 17_000];
    for length in sizes.into_iter().chain([70_000, 1 << 20]) {
        let (mut member, value) = (Member::new(), random(length));
        member.events.set_enabled(false);
        let mut logical = 0;
        for number in 0..(4 << 20) / length as u32 {
            let key = format!("/registry/pods/default/{:08x}", number.reverse_bits());
            member.apply(&put(key.as_bytes(), &value, ValueEncoding::Compressed));
            logical += key.len() + length;
        }
        let ratio = member.used_bytes() as f64 / logical as f64;
        println!("{length} bytes: {ratio:.3}");
        assert!(
            ratio < 1.03 + 140.0 / length as f64,
            "size ratio too high for length {length}: {ratio}"
        );
    }
}

#[test]
fn compaction_frees_all_pieces() {
    let mut member = Member::new();
    for length in (1000..30_000).step_by(97) {
        member.apply(&put(b"key", &random(length), ValueEncoding::Packed));
    }
    member.apply(&put(b"key", b"small", ValueEncoding::Packed));
    let (revision, physical) = (member.applier.state().revision, true);
    let compact = Body::Compact(Compact { revision, physical });
    member.apply(&encode(&compact, ValueEncoding::Plain));
    let (all, budget) = (SweepMode::Everything, &mut Budget::unlimited());
    let step = CompactTask::new().step(&mut member.store, revision, all, budget);
    assert_eq!(step.unwrap(), Step::Done(false));
    assert_eq!(
        member.store.used_tree_pages(),
        3,
        "expected one page each for keys, revisions and meta"
    );
}

#[test]
fn hashes_do_not_depend_on_how_values_are_stored() {
    let hashes = |encoding| {
        let mut member = Member::new();
        for key in [&b"short"[..], &[b'k'; 2000]] {
            for value in [random(10_000), vec![7; 10_000]] {
                member.apply(&put(key, &value, encoding));
            }
        }
        member.hashes()
    };
    let plain = hashes(ValueEncoding::Plain);
    assert_eq!(hashes(ValueEncoding::Packed), plain);
    assert_eq!(hashes(ValueEncoding::Compressed), plain);
}

#[test]
fn a_value_that_does_not_decompress_is_corruption_for_readers_and_watchers() {
    let value = b"abc".repeat(1000);
    let mut command = put(b"key", &value, ValueEncoding::Compressed).to_vec();
    let frame = command
        .windows(4)
        .position(|bytes| bytes == b"\x28\xb5\x2f\xfd");
    // Corrupt the last byte of the checksum, which precedes the zstd frame.
    command[frame.unwrap() - 1] ^= 1;
    let mut member = Member::new();
    member.apply(&put(b"good", &value, ValueEncoding::Compressed));
    member.apply(&command.into());
    let events = member.events.lazy();
    let is_intact: Vec<_> = events.map(|event| event.decompress().is_some()).collect();
    assert_eq!(is_intact, [true, false]);
    assert_eq!(member.get(b"good").unwrap(), value);
    assert!(matches!(
        member.get(b"key"),
        Err(PageAccessError::BadRecord(_))
    ));
}

#[test]
fn a_missing_piece_is_corruption() {
    let mut member = Member::new();
    member.apply(&put(b"key", &random(10_000), ValueEncoding::Packed));
    let piece = [&Revision::new(2, 0).key()[..], &[1]].concat();
    assert!(member.store.remove(TreeId::Revisions, &piece).unwrap());
    assert!(matches!(
        member.get(b"key"),
        Err(PageAccessError::BadRecord(_))
    ));
}

#[test]
fn highly_compressed_puts_cannot_inflate_a_batch_of_events() {
    let command = put(b"key", &vec![0; 1 << 20], ValueEncoding::Compressed);
    assert!(command.len() < 300);
    let mut member = Member::new();
    (0..100).for_each(|_| member.apply(&command));
    assert!(member.events.encoded_bytes() <= 17 << 20);
    assert_eq!(
        member.events.len() + member.events.oversized_revisions().len(),
        100
    );
}

#[test]
fn decompression_counts_against_the_budget_of_a_slice() {
    use crate::command::{Compare, CompareTarget, Relation, Txn};
    let mut member = Member::new();
    for key in 1..=20 {
        member.apply(&put(&[key], &vec![0; 1 << 20], ValueEncoding::Compressed));
    }
    let (store, budget) = (&member.store, || Budget::new(100));
    let hashed = HashKvTask::new(0).step(store, &mut budget());
    assert_eq!(hashed.unwrap(), Step::Yield);
    assert_eq!(
        HashTask::new().step(store, &mut budget()).unwrap(),
        Step::Yield
    );
    let txn = Txn {
        compares: vec![Compare {
            key: b"\0",
            range_end: b"\0",
            target: CompareTarget::Value(b"x"),
            relation: Relation::NotEqual,
        }],
        ..Txn::default()
    };
    let state = member.applier.state();
    let compared = BranchTask::new(&txn, state.revision).step(store, &state, &mut budget());
    assert!(matches!(compared, Ok(Step::Yield)));
}
