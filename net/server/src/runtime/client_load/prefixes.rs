//! Finds the key prefix that a connection loads most, in constant memory.

use super::truncated;

/// Keys are grouped by at most this many of their first segments.
const MAX_DEPTH: usize = 5;

/// The prefixes that are counted at each depth.
const SLOTS: usize = 4;

#[derive(Debug)]
struct Slot {
    prefix: Vec<u8>,
    /// The weight of this prefix since it took the slot.
    own: u64,
    /// The weight of the prefixes that had the slot before.
    inherited: u64,
}

/// The heaviest prefixes of one depth, by the Space-Saving algorithm.
#[derive(Debug, Default)]
struct Heaviest(Vec<Slot>);

impl Heaviest {
    fn add(&mut self, prefix: &[u8], weight: u64) {
        let slots = &mut self.0;
        if let Some(slot) = slots.iter_mut().find(|slot| slot.prefix == prefix) {
            slot.own += weight;
        } else if slots.len() < SLOTS {
            slots.push(Slot {
                prefix: prefix.to_vec(),
                own: weight,
                inherited: 0,
            });
        } else if let Some(slot) = slots.iter_mut().min_by_key(|s| s.own + s.inherited) {
            prefix.clone_into(&mut slot.prefix);
            slot.inherited += std::mem::replace(&mut slot.own, weight);
        }
    }

    /// The heaviest prefix, if it certainly weighs more than `threshold`.
    fn above(&self, threshold: u64) -> Option<&[u8]> {
        let slot = self.0.iter().max_by_key(|slot| slot.own)?;
        (slot.own > threshold).then_some(&slot.prefix)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Prefixes {
    /// By the number of segments. Each of these prefixes ends with a slash.
    folders: Vec<Heaviest>,
    keys: Heaviest,
    /// The prefix of all keys.
    common: Option<Vec<u8>>,
    total: u64,
}

impl Prefixes {
    pub(crate) fn add(&mut self, key: &[u8], weight: u64) {
        let key = truncated(key);
        self.total += weight;
        self.keys.add(key, weight);

        let ends = (1..key.len()).filter(|index| key[*index] == b'/');
        for (depth, end) in ends.take(MAX_DEPTH).enumerate() {
            if depth == self.folders.len() {
                self.folders.push(Heaviest::default());
            }
            self.folders[depth].add(&key[..=end], weight);
        }

        let common = self.common.get_or_insert_with(|| key.to_vec());
        let length = common.iter().zip(key).take_while(|(a, b)| a == b).count();
        common.truncate(length);
    }

    /// The key or the deepest folder with most of the weight. Failing that, a large top-level folder or the prefix of all keys.
    pub(crate) fn heaviest(&self) -> &[u8] {
        let mut deepest_first = std::iter::once(&self.keys).chain(self.folders.iter().rev());
        let majority = deepest_first.find_map(|depth| depth.above(self.total / 2));
        let large = || self.folders.first()?.above(self.total / 5);
        let found = majority.or_else(large);
        found.or(self.common.as_deref()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heaviest(request: impl Fn(u64) -> (String, u64)) -> String {
        let mut prefixes = Prefixes::default();
        for (key, weight) in (0..1000).map(request) {
            prefixes.add(key.as_bytes(), weight);
        }
        String::from_utf8(prefixes.heaviest().to_vec()).unwrap()
    }

    #[test]
    fn the_prefix_is_the_deepest_with_most_of_the_load() {
        let hot_key = |n| match n % 3 {
            0 => (format!("/app/{n}"), 1),
            _ => ("/app/hot".to_owned(), 1),
        };
        assert_eq!(heaviest(hot_key), "/app/hot");

        let rare_list = |n| match n % 100 {
            99 => ("/registry/pods/".to_owned(), 1000),
            _ => (format!("/registry/leases/{n}"), 1),
        };
        assert_eq!(heaviest(rare_list), "/registry/pods/");

        assert_eq!(heaviest(|n| (format!("/a/b/{n}/c"), 1)), "/a/b/");
        assert_eq!(heaviest(|n| (format!("key{n}"), 1)), "key");
        let plurality = |n: u64| (format!("{}/{n}", (n % 5).saturating_sub(1)), 1);
        assert_eq!(heaviest(plurality), "0/");
        assert_eq!(Prefixes::default().heaviest(), b"");
    }
}
