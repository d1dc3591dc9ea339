//! Bounds the work of a range by counting its descents from the root of a tree. The model test covers the results.

use super::*;
use crate::apply::{Applied, Applier, ApplyTask};
use crate::btree::{Rooted, Store, StoreOptions, TreeId, TreeRoot, View};
use crate::command::{
    Body, Compact, Compare, CompareTarget, Encoder, Header, Operation, Put, RangeRequest, Relation,
    SortOrder, SortTarget, Txn, ValueEncoding,
};
use crate::pages::Pages;
use std::cell::RefCell;

const KEYS: usize = 1000;

/// A store that records each tree whose root is asked for.
struct Member {
    store: Store,
    applier: Applier,
    encoder: Encoder,
    descents: RefCell<Vec<TreeId>>,
}

impl Rooted for Member {
    fn pages(&self) -> Pages<'_> {
        self.store.pages()
    }

    fn tree_root(&self, tree: TreeId) -> TreeRoot {
        self.descents.borrow_mut().push(tree);
        self.store.tree_root(tree)
    }

    fn has_key_prefixes(&self) -> bool {
        self.store.has_key_prefixes()
    }

    fn has_packed_values(&self) -> bool {
        self.store.has_packed_values()
    }

    fn has_dense_layout(&self) -> bool {
        self.store.has_dense_layout()
    }
}

impl View for Member {}

impl Member {
    /// Writes `versions` versions of every key. The values differ only after their first `value_bytes` bytes.
    fn new(versions: usize, value_bytes: usize) -> Self {
        let store = Store::in_memory(StoreOptions::default());
        let mut member = Member {
            applier: Applier::open(&store).unwrap(),
            store,
            encoder: Encoder::new(),
            descents: RefCell::default(),
        };
        for number in 0..KEYS * versions {
            member.apply(&Body::Put(Put {
                key: format!("key/{:04}", number * 377 % KEYS).as_bytes(),
                value: format!("{}{number}", "v".repeat(value_bytes)).as_bytes(),
                ..Put::default()
            }));
        }
        member
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.apply(&Body::Put(Put {
            key,
            value,
            ..Put::default()
        }));
    }

    fn apply(&mut self, body: &Body<'_>) {
        self.apply_within(body, MAX_RESPONSE_BYTES);
    }

    fn apply_within(&mut self, body: &Body<'_>, response_limit: u64) -> Applied {
        let command = self
            .encoder
            .encode_as(&Header::default(), body, ValueEncoding::Compressed);
        let index = self.applier.state().applied_index + 1;
        let mut task = ApplyTask::new(index, 1, &command.unwrap(), ResponseMode::Wanted).unwrap();
        task.limit_response(response_limit);
        let events = &mut Events::new();
        loop {
            let step = task.step(
                &mut self.applier,
                &mut self.store,
                &mut Budget::new(100),
                events,
            );
            match step.unwrap() {
                Step::Done(applied) => {
                    self.applier.save(&mut self.store).unwrap();
                    return applied;
                }
                step => assert!(matches!(step, Step::Yield), "{step:?}"),
            }
        }
    }

    /// Runs the first phase in slices of `units`, and returns the keys.
    fn find_keys(&self, encoder: &mut RangeEncoder<'_>, units: u32) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let found = crate::rows::run_to_end(self.store.space(), || {
            let budget = &mut Budget::new(units);
            encoder.find(self, &self.applier.state(), budget, &mut |key, _| {
                keys.push(key.to_vec())
            })
        });
        found.unwrap().unwrap();
        keys
    }

    /// Runs the first phase, and returns the length of the response.
    fn find(&self, encoder: &mut RangeEncoder<'_>) -> usize {
        let (state, mut length) = (self.applier.state(), 0);
        let budget = &mut Budget::unlimited();
        let step = encoder.find(self, &state, budget, &mut |_, bytes| length += bytes);
        assert!(matches!(step, Ok(Step::Done(_))), "{step:?}");
        length
    }

    /// Runs the second phase, and returns the length of the response and the descents.
    fn encode(&self, encoder: &mut RangeEncoder<'_>) -> Result<(usize, Vec<TreeId>), Refusal> {
        let (state, mut response) = (self.applier.state(), Vec::new());
        let limit = PieceLimit {
            bytes: 256 << 10,
            is_strict: false,
        };
        self.descents.take();
        crate::rows::run_to_end(self.store.space(), || {
            encoder.encode(
                self,
                &state,
                &mut Budget::new(512),
                limit,
                &mut Vec::new(),
                &mut response,
            )
        })
        .unwrap()?;
        Ok((response.len(), self.descents.take()))
    }
}

fn everything(revision: usize) -> RangeRequest<'static> {
    RangeRequest {
        key: b"\0",
        range_end: b"\0",
        revision: revision as i64,
        ..RangeRequest::default()
    }
}

#[test]
fn lookups_share_their_descents_at_every_revision_and_in_both_layouts() {
    let mut member = Member::new(14, 100);
    for is_large_layout in [false, true] {
        if is_large_layout {
            let mut migration = LayoutMigrationTask::new();
            let budget = &mut Budget::unlimited();
            while migration.step(&mut member.store, budget).unwrap() == Step::Yield {}
        }
        for revision in [0, 2 * KEYS, 11 * KEYS] {
            let (mut task, mut count) = (RangeTask::new(everything(revision)), 0);
            let step = task.step(&member, &mut Budget::unlimited(), &mut |_| count += 1);
            assert!(matches!(step, Ok(Step::Done(_))) && count == KEYS);
            let descents = member.descents.take();
            assert_eq!(descents.contains(&TreeId::Facts), is_large_layout);
            assert!(
                descents.len() < KEYS / 2,
                "{} at {revision}",
                descents.len()
            );
        }
    }
}

#[test]
fn each_phase_reads_its_own_tree() {
    let member = Member::new(2, 300);
    for keys_only in [false, true] {
        let request = RangeRequest {
            keys_only,
            ..everything(0)
        };
        let mut encoder = RangeEncoder::new(request, None, 0);
        let length = member.find(&mut encoder);
        assert_eq!(member.descents.take(), [TreeId::Keys]);
        let (encoded, descents) = member.encode(&mut encoder).unwrap();
        assert_eq!((encoded, descents.is_empty()), (length, keys_only));
        assert!(descents.iter().all(|tree| *tree == TreeId::Revisions));
    }
}

#[test]
fn a_sort_with_memory_for_the_values_reads_each_once() {
    let member = Member::new(1, 2000);
    let request = RangeRequest {
        sort_target: SortTarget::Value,
        sort_order: SortOrder::Ascend,
        ..everything(0)
    };
    let mut encoder = RangeEncoder::new(request, None, KEYS * 2004);
    let length = member.find(&mut encoder);
    assert!(member.descents.take().len() < KEYS * 11 / 10);
    assert_eq!(member.encode(&mut encoder), Ok((length, Vec::new())));
}

#[test]
fn kept_keys_are_refused_after_their_revision_is_compacted() {
    let mut member = Member::new(2, 100);
    let mut encoder = RangeEncoder::new(everything(KEYS), None, 0);
    member.find(&mut encoder);
    let compacted = member.applier.state().revision;
    member.apply(&Body::Compact(Compact {
        revision: compacted,
        physical: false,
    }));
    let refusal = Refusal::Compacted { compacted };
    assert_eq!(member.encode(&mut encoder), Err(refusal));
}

fn sorted(sort_target: SortTarget, sort_order: SortOrder) -> RangeRequest<'static> {
    RangeRequest {
        sort_target,
        sort_order,
        ..everything(0)
    }
}

#[test]
fn a_sort_without_memory_for_the_values_reads_few_of_them_twice() {
    let member = Member::new(1, 500);
    let request = sorted(SortTarget::Value, SortOrder::Ascend);
    member.find_keys(&mut RangeEncoder::new(request, None, 0), 64);
    let descents = member.descents.take().len();
    assert!(descents < KEYS * 12 / 10, "{descents}");
}

#[test]
fn a_sorted_list_of_keys_reads_no_value() {
    let member = Member::new(1, 500);
    let request = RangeRequest {
        keys_only: true,
        ..sorted(SortTarget::Mod, SortOrder::Descend)
    };
    let mut encoder = RangeEncoder::new(request, None, 0);
    let length = member.find(&mut encoder);
    assert_eq!(member.descents.take(), [TreeId::Keys]);
    assert_eq!(member.encode(&mut encoder), Ok((length, Vec::new())));
}

#[test]
fn values_with_common_prefixes_of_any_length_are_sorted_correctly() {
    for seed in 0..300_u64 {
        let mut draws = (seed << 32..).map(|n| crate::checksum::xxh3_64(&n.to_le_bytes()));
        let mut below = |end: usize| draws.next().unwrap() as usize % end;
        let mut member = Member::new(0, 0);
        let mut pairs: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
        for key in 1..=100 {
            let earlier = pairs.get(below(key.into()));
            let mut value = earlier.map_or(Vec::new(), |pair| pair.1.clone());
            value.truncate(below(3 * value.len() + 1));
            value.resize(
                value.len() + [0, 1, 63, 64, 65, 200][below(6)],
                below(3) as u8,
            );
            member.put(&[key], &value);
            pairs.push((vec![key], value));
        }
        for order in [SortOrder::Ascend, SortOrder::Descend] {
            pairs.sort_by(|a, b| match order {
                SortOrder::Descend => b.1.cmp(&a.1),
                _ => a.1.cmp(&b.1),
            });
            let limit = [1, 7, 100, 100][below(4)];
            let request = RangeRequest {
                limit: limit as i64,
                ..sorted(SortTarget::Value, order)
            };
            let mut encoder = RangeEncoder::new(request, None, [0, 3000][below(2)]);
            let budget = &mut Budget::new(5);
            let step = encoder.find(&member, &member.applier.state(), budget, &mut |_, _| {});
            assert_eq!(step.unwrap(), Step::Yield);
            encoder.restart_sort();
            let keys = member.find_keys(&mut encoder, 1 + below(12) as u32);
            assert!(
                keys.iter().eq(pairs[..limit].iter().map(|pair| &pair.0)),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn a_sort_above_the_limit_costs_a_write_only_its_response() {
    let request = RangeRequest {
        keys_only: true,
        ..sorted(SortTarget::Mod, SortOrder::Ascend)
    };
    let put = Put {
        key: b"written",
        ..Put::default()
    };
    let txn = Body::Txn(Txn {
        compares: Vec::new(),
        success: vec![Operation::Range(request), Operation::Put(put)],
        failure: Vec::new(),
    });
    // The response has 20 KB, and the sort requires 136 KB.
    let [dropped, answered] = [60_000, 70_000].map(|limit| {
        let mut member = Member::new(1, 10);
        (member.apply_within(&txn, limit), member.applier.state())
    });
    assert!(matches!(dropped.0, Applied::TooLargeToAnswer));
    assert!(matches!(answered.0, Applied::Txn { .. }));
    assert_eq!(dropped.1, answered.1);
}

#[test]
fn a_transaction_keeps_its_revision_on_newer_views() {
    let mut member = Member::new(0, 0);
    member.put(b"a", b"old");
    let revision = member.applier.state().revision;
    member.put(b"a", b"new");
    member.put(b"b", b"new");
    let compares = [&b""[..], b"z"].map(|range_end| Compare {
        key: b"a",
        range_end,
        target: CompareTarget::Value(b"old"),
        relation: Relation::Equal,
    });
    let txn = Txn {
        compares: compares.into(),
        success: Vec::new(),
        failure: Vec::new(),
    };
    let decide = |member: &Member, revision| {
        let budget = &mut Budget::unlimited();
        BranchTask::new(&txn, revision)
            .step(member, &member.applier.state(), budget)
            .unwrap()
    };
    assert!(matches!(decide(&member, revision), Step::Done((true, _))));
    assert!(matches!(
        decide(&member, revision + 1),
        Step::Done((false, _))
    ));
    let mut encoder = RangeEncoder::new(everything(0), None, 0);
    encoder.read_as_of(revision);
    assert_eq!(member.find_keys(&mut encoder, 1), [b"a"]);
    member.apply(&Body::Compact(Compact {
        revision: revision + 1,
        physical: false,
    }));
    assert!(matches!(
        decide(&member, revision),
        Step::Refused(Refusal::Compacted { .. })
    ));
}

#[test]
fn a_cut_value_is_read_again_only_after_an_eviction() {
    let mut member = Member::new(0, 0);
    member.put(b"a", &b"first".repeat(20_000));
    member.put(b"b", &b"other".repeat(20_000));
    let state = member.applier.state();
    let request = RangeRequest {
        key: b"a",
        range_end: b"c",
        ..RangeRequest::default()
    };
    let limit = PieceLimit {
        bytes: 10_000,
        is_strict: true,
    };

    let [cached, evicted] = [false, true].map(|evicts| {
        let mut encoder = RangeEncoder::new(request, None, 0);
        member.find_keys(&mut encoder, 100);
        member.descents.take();

        let budget = &mut Budget::unlimited();
        let mut cut = Vec::new();
        let mut response = Vec::new();
        let mut reads = 0;
        while encoder
            .encode(&member, &state, budget, limit, &mut cut, &mut response)
            .unwrap()
            == Step::Yield
        {
            reads += usize::from(!member.descents.take().is_empty());
            if evicts {
                cut.clear();
            }
        }
        (reads, response)
    });
    assert_eq!((cached.0, evicted.0), (2, 22));
    assert!(cached.1 == evicted.1);
}
