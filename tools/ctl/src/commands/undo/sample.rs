//! Chooses the steps that a short preview lists, so that a few odd changes are not hidden among many alike.

use super::step::Step;
use crate::commands::bursts::MANY_KEYS;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Up to `limit` of the steps, in their order. They cover each action, and as far as they can each large revision, the small ones,
/// and each directory.
pub(super) fn sample<'a>(steps: &[&'a Step], limit: usize) -> Vec<&'a Step> {
    if steps.len() <= limit {
        return steps.to_vec();
    }

    let mut keys_of = HashMap::<i64, u64>::new();
    for step in steps {
        *keys_of.entry(step.reverted_revision).or_default() += 1;
    }
    let large_revision = |step: &Step| {
        Some(step.reverted_revision).filter(|revision| keys_of[revision] >= MANY_KEYS)
    };
    let directory = |step: &'a Step| {
        let end = step.key.iter().rposition(|byte| *byte == b'/');
        &step.key[..end.unwrap_or(0)]
    };
    // Keys such as `app/users/7/config` each have a directory of their own.
    let shared = steps.iter().fold(usize::MAX, |shared, step| {
        let pairs = step.key.iter().zip(&steps[0].key).take(shared);
        pairs.take_while(|(one, other)| one == other).count()
    });
    let branch = |step: &'a Step| {
        let rest = &step.key[shared..];
        &rest[..rest.iter().position(|byte| *byte == b'/').unwrap_or(0)]
    };

    let by_action = in_turns(steps, limit / 8, Step::action);
    let by_revision = in_turns(steps, limit / 2, |step| {
        (step.action(), large_revision(step))
    });
    let by_branch = in_turns(steps, limit / 8, branch);
    let by_directory = in_turns(steps, limit, |step| (step.action(), directory(step)));
    let mut chosen = BTreeSet::new();
    for at in [by_action, by_revision, by_branch, by_directory].concat() {
        if chosen.len() < limit {
            chosen.insert(at);
        }
    }
    chosen.into_iter().map(|at| steps[at]).collect()
}

/// The positions of `count` steps, from each kind in turn. The rarest kind comes first, and each is taken from both of its ends.
fn in_turns<'a, K: Ord>(
    steps: &[&'a Step],
    count: usize,
    kind: impl Fn(&'a Step) -> K,
) -> Vec<usize> {
    let mut kinds = BTreeMap::<K, Vec<usize>>::new();
    for (at, step) in steps.iter().enumerate() {
        kinds.entry(kind(step)).or_default().push(at);
    }
    let mut kinds = Vec::from_iter(kinds.into_values());
    kinds.sort_by_key(Vec::len);

    let turn = |turn: usize| {
        let left = kinds.iter().filter(move |kind| turn < kind.len());
        left.map(move |kind| match turn % 2 {
            0 => kind[turn / 2],
            _ => kind[kind.len() - 1 - turn / 2],
        })
    };
    (0..count).flat_map(turn).take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_odd_key_is_listed_among_keys_with_their_own_directories() {
        let many = |kind| (0..150).map(move |number| format!("app/{kind}/{number}/config"));
        let odd = "app/tokens/ann";
        let keys = many("services").chain([odd.into()]).chain(many("users"));
        let steps = Vec::from_iter(keys.map(|key| Step {
            key: key.into(),
            ..Step::default()
        }));

        let shown = sample(&Vec::from_iter(&steps), 50);
        assert!(shown.iter().any(|step| step.key == odd));
    }
}
