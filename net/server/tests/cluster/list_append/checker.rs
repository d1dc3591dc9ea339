//! Checks a list-append history for strict serializability, without trusting revisions.
//!
//! Every element is appended once, so the final lists give the order of each key's writes, and every read shows which write it
//! follows. The history is strictly serializable if those orders and the real-time order have no cycle (Kingsbury and Alvaro: "Elle",
//! VLDB 2020).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The elements of each key.
pub type Lists = BTreeMap<u64, Vec<u64>>;

/// A transaction that has taken effect, or may have.
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    pub invoked: Duration,
    /// `None` if there was no response.
    pub completed: Option<Duration>,
    /// The lists before the transaction's own appends.
    pub reads: Lists,
    /// The element that it appends to each of these keys.
    pub appends: BTreeMap<u64, u64>,
}

/// `last` holds the lists after all transactions.
pub fn check(history: &[Transaction], last: &Lists) -> Result<(), String> {
    let mut writers = BTreeMap::new();
    for (number, transaction) in history.iter().enumerate() {
        let is_present = |(key, element): &(&u64, &u64)| {
            last.get(key).is_some_and(|list| list.contains(element))
        };
        let present = transaction.appends.iter().filter(is_present).count();
        if present < transaction.appends.len() && (present > 0 || transaction.completed.is_some()) {
            return Err(format!("appends are lost: {transaction:?}"));
        }
        writers.extend(
            transaction
                .appends
                .iter()
                .map(|(key, element)| ((*key, *element), number)),
        );
    }
    let mut edges = real_time_edges(history);
    let mut orders = BTreeMap::new();
    for (key, list) in last {
        let order: Option<Vec<usize>> = list
            .iter()
            .map(|element| writers.remove(&(*key, *element)))
            .collect();
        let order = order
            .ok_or_else(|| format!("key {key} has a repeated or rejected element: {list:?}"))?;
        edges.extend(order.windows(2).map(|pair| (pair[0], pair[1])));
        orders.insert(key, order);
    }
    for (reader, transaction) in history.iter().enumerate() {
        for (key, list) in &transaction.reads {
            if !last
                .get(key)
                .map_or(&[][..], Vec::as_slice)
                .starts_with(list)
            {
                return Err(format!(
                    "a read of key {key} is not a prefix of its final list: {transaction:?}"
                ));
            }
            let order = orders.get(key).map_or(&[][..], Vec::as_slice);
            edges.extend(order[..list.len()].last().map(|writer| (*writer, reader)));
            let next = order.get(list.len()).filter(|writer| **writer != reader);
            edges.extend(next.map(|writer| (reader, *writer)));
        }
    }
    match first_in_or_after_a_cycle(2 * history.len(), &edges) {
        Some(number) => Err(format!(
            "a dependency cycle leads to {:?}",
            history[number % history.len()]
        )),
        None => Ok(()),
    }
}

/// Orders each transaction after those that completed before it was invoked. Node `history.len() + n` is the completion of
/// transaction `n`; chaining those nodes keeps the number of edges linear.
fn real_time_edges(history: &[Transaction]) -> BTreeSet<(usize, usize)> {
    let completed = history
        .iter()
        .enumerate()
        .filter_map(|(number, one)| Some((one.completed?, history.len() + number)));
    let mut completions: Vec<(Duration, usize)> = completed.collect();
    completions.sort_unstable();
    let mut edges: BTreeSet<_> = completions
        .windows(2)
        .map(|pair| (pair[0].1, pair[1].1))
        .collect();
    edges.extend(
        completions
            .iter()
            .map(|(_, node)| (node - history.len(), *node)),
    );
    for (number, transaction) in history.iter().enumerate() {
        let earlier = completions.partition_point(|(time, _)| *time < transaction.invoked);
        edges.extend(
            completions[..earlier]
                .last()
                .map(|(_, node)| (*node, number)),
        );
    }
    edges
}

/// Removes nodes without predecessors until none is left, and returns the first node that remains.
fn first_in_or_after_a_cycle(nodes: usize, edges: &BTreeSet<(usize, usize)>) -> Option<usize> {
    let mut predecessors = vec![0; nodes];
    edges.iter().for_each(|(_, to)| predecessors[*to] += 1);
    let mut free: Vec<usize> = (0..nodes).filter(|node| predecessors[*node] == 0).collect();
    while let Some(node) = free.pop() {
        for (_, to) in edges.range((node, 0)..(node + 1, 0)) {
            predecessors[*to] -= 1;
            free.extend((predecessors[*to] == 0).then_some(*to));
        }
    }
    predecessors.iter().position(|count| *count > 0)
}

#[test]
fn each_kind_of_anomaly_is_found() {
    let lists = |lists: &[(u64, &[u64])]| -> Lists {
        lists
            .iter()
            .map(|(key, list)| (*key, list.to_vec()))
            .collect()
    };
    let during = |from, to, reads: &[(u64, &[u64])], appends: &[(u64, u64)]| Transaction {
        invoked: Duration::from_secs(from),
        completed: Some(Duration::from_secs(to)),
        reads: lists(reads),
        appends: appends.iter().copied().collect(),
    };
    let both = during(1, 4, &[], &[(1, 7), (2, 8)]);
    let last = lists(&[(1, &[7]), (2, &[8])]);
    let concurrent_read = during(2, 3, &[(1, &[]), (2, &[])], &[]);
    assert_eq!(check(&[both.clone(), concurrent_read], &last), Ok(()));
    for (anomaly, history) in [
        (
            "stale read",
            vec![both.clone(), during(5, 6, &[(1, &[])], &[])],
        ),
        (
            "fractured read",
            vec![both.clone(), during(2, 3, &[(1, &[7]), (2, &[])], &[])],
        ),
        (
            "write skew",
            vec![
                during(1, 4, &[(2, &[])], &[(1, 7)]),
                during(2, 3, &[(1, &[])], &[(2, 8)]),
            ],
        ),
        (
            "lost append",
            vec![both.clone(), during(5, 6, &[], &[(1, 9)])],
        ),
        (
            "dirty read",
            vec![both.clone(), during(2, 3, &[(1, &[9])], &[])],
        ),
        ("rejected append", vec![during(1, 4, &[], &[(1, 7)])]),
    ] {
        assert!(check(&history, &last).is_err(), "{anomaly}");
    }
}
