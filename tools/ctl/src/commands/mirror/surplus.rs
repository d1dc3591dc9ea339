//! Surplus keys: those that the destination of a mirror has under its prefix, and the source lacks.
//!
//! A mirror stores no position, so after a restart only the source's history can show that such a key was deleted meanwhile. Any other
//! surplus key may belong to another client of the destination. All keys here have the names that they would have at the source.

use super::destination::Destination;
use super::{destination_prefix, replace_prefix};
use crate::client::Client;
use crate::commands::pages::Pages;
use crate::commands::past_events::{PastEvents, Replayed};
use crate::failure::Failure;
use crate::go_text::quoted;
use crate::key_range::interval;
use crate::options::{Mirror, SurplusKeys};
use crate::output::print_stderr;
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, watch_create_request::FilterType};
use reeve_cli::counted;
use std::collections::{BTreeSet, VecDeque};

/// The number of keys that the error names.
const NAMED_KEYS: usize = 20;

/// The keys that the destination must lose to equal the source at `revision`. Changes nothing.
pub(super) async fn keys_to_delete(
    mirror: &Mirror,
    client: &Client,
    revision: i64,
    destination: &Destination,
) -> Result<Vec<Bytes>, Failure> {
    let range = interval(&mirror.prefix, true, false);
    let mut source = Source {
        client,
        pages: Pages::new(client, range.clone(), revision).without_values(),
        page: VecDeque::new(),
        range,
        revision,
    };
    let prefix = destination_prefix(mirror);
    let Some(mut pages) = destination.list(interval(prefix, true, false)).await? else {
        return without_listing(mirror, source).await;
    };

    let mut surplus = Vec::new();
    while let page @ [_, ..] = &pages.next().await?[..] {
        let keys = page.iter();
        let keys = keys.map(|kv| replace_prefix(&kv.key, prefix, &mirror.prefix));
        surplus.extend(source.missing(keys).await?);
    }
    if surplus.is_empty() || mirror.surplus_keys == Some(SurplusKeys::Delete) {
        return Ok(surplus);
    }

    let mut unexplained = BTreeSet::from_iter(surplus.iter().cloned());
    source.deletions(|key| _ = unexplained.remove(key)).await?;
    if mirror.surplus_keys.is_none() && !unexplained.is_empty() {
        return Err(refusal(mirror, &unexplained));
    }
    surplus.retain(|key| !unexplained.contains(key));
    Ok(surplus)
}

/// Without the read permission, the mirror repeats every deletion that still holds.
async fn without_listing(mirror: &Mirror, mut source: Source<'_>) -> Result<Vec<Bytes>, Failure> {
    if mirror.surplus_keys == Some(SurplusKeys::Delete) {
        let text = "--surplus-keys=delete needs permission to read the destination's prefix";
        return Err(Failure::error(text));
    }

    let mut deleted = BTreeSet::new();
    let is_complete = source
        .deletions(|key| _ = deleted.insert(Bytes::copy_from_slice(key)))
        .await?;
    if !is_complete && mirror.surplus_keys.is_none() {
        print_stderr(
            "Warning: the source's history is incomplete, and this user cannot read the destination's prefix. If an earlier mirror \
             copied keys that were deleted since, they remain. Grant the read permission to find them.",
        );
    }
    source.missing(deleted).await
}

fn refusal(mirror: &Mirror, keys: &BTreeSet<Bytes>) -> Failure {
    let mut text = format!(
        "the destination has {} that the source lacks, and the source's history shows no deletion:\n",
        counted(keys.len() as u64, "key")
    );
    for key in keys.iter().take(NAMED_KEYS) {
        let name = replace_prefix(key, &mirror.prefix, destination_prefix(mirror));
        text += &format!("  {}\n", quoted(&name));
    }
    if keys.len() > NAMED_KEYS {
        text += &format!("  and {} more\n", keys.len() - NAMED_KEYS);
    }
    Failure::error(text + "Nothing was changed. Pass --surplus-keys=keep or --surplus-keys=delete.")
}

/// The mirrored range of the source, up to a revision.
struct Source<'a> {
    client: &'a Client,
    range: (Bytes, Bytes),
    revision: i64,
    pages: Pages<'a>,
    /// The listed keys that are not below the last key that [`Source::missing`] looked up.
    page: VecDeque<Bytes>,
}

impl Source<'_> {
    /// Those of `keys` that do not exist. The keys must ascend, also from one call to the next.
    async fn missing(
        &mut self,
        keys: impl IntoIterator<Item = Bytes>,
    ) -> Result<Vec<Bytes>, Failure> {
        let mut missing = Vec::new();
        for key in keys {
            loop {
                if self.page.is_empty() {
                    let page = self.pages.next().await?;
                    self.page.extend(page.into_iter().map(|kv| kv.key));
                }
                if self.page.front().is_none_or(|listed| *listed >= key) {
                    break;
                }
                self.page.pop_front();
            }
            if self.page.front() != Some(&key) {
                missing.push(key);
            }
        }
        Ok(missing)
    }

    /// Visits the key of each deletion in the history. Returns whether that was the whole history.
    async fn deletions(&self, mut visit: impl FnMut(&[u8])) -> Result<bool, Failure> {
        let replay = |start_revision| {
            let request = pb::WatchCreateRequest {
                key: self.range.0.clone(),
                range_end: self.range.1.clone(),
                start_revision,
                filters: vec![FilterType::Noput.into()],
                ..pb::WatchCreateRequest::default()
            };
            PastEvents::new(self.client, request, self.revision)
        };

        let (mut events, mut is_complete) = (replay(1), true);
        loop {
            match events.next().await? {
                Replayed::Events(deletions) => {
                    let keys = deletions.iter().filter_map(|event| event.kv.as_ref());
                    keys.for_each(|kv| visit(&kv.key));
                }
                Replayed::Compacted(first) => (events, is_complete) = (replay(first), false),
                Replayed::CaughtUp => return Ok(is_complete),
                Replayed::Silent(_) => return Ok(false),
            }
        }
    }
}
