//! `--acknowledged`: records the last acknowledged write of each object, and compares a store with that record after a crash.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::lists::PAGE_KEYS;
use super::objects::{Objects, Resource, parse_name};
use crate::client::Client;
use crate::error::{BenchError, BenchResult};
use crate::messages::requests;
use crate::messages::responses::{self, KeyValue};
use crate::method::Method;

/// The record of one resource.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct AcknowledgedWrites {
    /// The generation and the mod revision of each object, by its number. The revision is 0 if the object does not exist.
    pub(super) objects: Vec<(u32, i64)>,
    /// The objects with a put that got no response, which may or may not have been applied.
    pub(super) unanswered_puts: BTreeSet<u32>,
    /// The same for deletes.
    pub(super) unanswered_deletes: BTreeSet<u32>,
}

/// Checks the store against the record in `path`. Returns the number of objects that it has found.
pub(super) fn check(path: &Path, client: &mut Client, objects: &Objects) -> BenchResult<u64> {
    let unreadable = |source| BenchError::Local {
        what: format!("reading {}", path.display()),
        source,
    };
    let text = std::fs::read(path).map_err(unreadable)?;
    if text.is_empty() {
        let cause = "the load generator was killed before it wrote this record; repeat the run";
        return Err(unreadable(std::io::Error::other(cause)));
    }
    let record: Vec<AcknowledgedWrites> =
        serde_json::from_slice(&text).map_err(|error| unreadable(error.into()))?;

    let resources = Resource::ALL.into_iter().zip(&record);
    let tracked = resources.filter(|(resource, _)| *resource != Resource::Events);
    tracked
        .map(|(resource, writes)| writes.check(resource, client, objects))
        .sum()
}

impl AcknowledgedWrites {
    fn check(
        &self,
        resource: Resource,
        client: &mut Client,
        objects: &Objects,
    ) -> BenchResult<u64> {
        let mut is_found = vec![false; self.objects.len()];
        let (mut start, end) = objects.keys_of(resource);
        let mut has_more = true;
        while has_more {
            let range = requests::Range {
                key: &start,
                end: &end,
                limit: PAGE_KEYS,
                ..requests::Range::default()
            };
            let page = client.call(Method::Range, |out| range.write(out))?;
            for found in responses::range_keys(&page) {
                let number = self.number_of(resource, &found)?;
                objects
                    .check(resource, &found)
                    .map_err(BenchError::Violation)?;
                is_found[number as usize] = true;
                start = [found.key, &[0]].concat();
            }
            has_more = responses::range_more(&page);
        }

        let is_lost = |(number, (_, revision)): &(u32, &(u32, i64))| {
            *revision != 0
                && !is_found[*number as usize]
                && !self.unanswered_deletes.contains(number)
        };
        if let Some((number, (_, revision))) = (0..).zip(&self.objects).find(is_lost) {
            let text = format!(
                "object {number} of {resource:?} was acknowledged at revision {revision}, but is missing"
            );
            return Err(BenchError::Violation(text));
        }
        Ok(is_found.iter().filter(|is_found| **is_found).count() as u64)
    }

    /// The number of a stored object. Fails unless its revision is the acknowledged one, or that of an unanswered put.
    fn number_of(&self, resource: Resource, found: &KeyValue<'_>) -> BenchResult<u32> {
        let name = parse_name(resource, found.key);
        let recorded = name.and_then(|name| {
            let &(generation, revision) = self.objects.get(name.number as usize)?;
            (generation == name.generation).then_some((name.number, revision))
        });

        let (key, stored) = (found.key.escape_ascii(), found.mod_revision);
        let problem = match recorded {
            Some((number, revision)) if stored == revision => return Ok(number),
            Some((number, revision))
                if stored > revision && self.unanswered_puts.contains(&number) =>
            {
                return Ok(number);
            }
            Some((_, revision)) => {
                format!("{key} has revision {stored}, but {revision} was acknowledged")
            }
            None => format!("{key} exists, but was deleted or never written"),
        };
        Err(BenchError::Violation(problem))
    }
}
