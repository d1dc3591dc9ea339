//! Deletes the keys that a comparison has created, without touching others.

use std::ops::RangeInclusive;

use super::client::Client;
use super::error::BenchResult;
use super::keys::prefix_end;
use super::messages::requests;
use super::messages::responses;
use super::method::Method;
use super::options::DataOptions;
use super::servers::Servers;

/// The number of keys that one request lists or deletes.
const PAGE_KEYS: i64 = 10_000;

/// The keys that a workload generates: the prefix and a zero-padded number.
pub(crate) struct GeneratedKeys {
    prefix: Vec<u8>,
    sizes: RangeInclusive<usize>,
}

impl GeneratedKeys {
    /// The workload's keys, if no key has their prefix yet. Call it before the workload writes.
    pub(crate) fn if_unused(data: &DataOptions, servers: &Servers) -> Option<Self> {
        let prefix = data.key_prefix.clone().into_bytes();
        let mut client = servers.client().ok()?;
        let (existing, _) = client.count(&prefix, &prefix_end(&prefix)).ok()?;
        (!prefix.is_empty() && existing == 0).then(|| Self {
            prefix,
            sizes: data.key_size.smallest()..=data.key_size.largest(),
        })
    }

    fn contains(&self, key: &[u8]) -> bool {
        let number = key.strip_prefix(&*self.prefix);
        self.sizes.contains(&key.len())
            && number.is_some_and(|number| number.iter().all(u8::is_ascii_digit))
    }

    /// Lists the keys in which a digit follows the prefix, page by page, and deletes the generated ones. Returns whether there were any.
    pub(crate) fn delete(&self, client: &mut Client) -> BenchResult<bool> {
        let mut has_deleted = false;
        let [mut next, end] = [b'0', b'9' + 1].map(|byte| [&*self.prefix, &[byte]].concat());
        loop {
            let request = requests::Range {
                key: &next,
                end: &end,
                limit: PAGE_KEYS,
                keys_only: true,
                ..Default::default()
            };
            let response = client.call(Method::Range, |out| request.write(out))?;
            let page = Vec::from_iter(responses::range_keys(&response));
            // Another client may have started to use the prefix, so its keys split the ranges to delete.
            for run in page.split(|entry| !self.contains(entry.key)) {
                if let (Some(first), Some(last)) = (run.first(), run.last()) {
                    let end = [last.key, b"\0"].concat();
                    client.call(Method::DeleteRange, |out| {
                        requests::delete(out, first.key, &end);
                    })?;
                    has_deleted = true;
                }
            }
            match page.last() {
                Some(last) if responses::range_more(&response) => next = [last.key, b"\0"].concat(),
                _ => return Ok(has_deleted),
            }
        }
    }
}
