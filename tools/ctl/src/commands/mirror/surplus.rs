//! Surplus keys: those that the destination of a mirror has under its prefix, and the source lacks.
//!
//! A mirror stores no position, so it cannot tell a copy whose deletion it has missed from a key of another client. Only the user can.
//! All keys here have the names that they would have at the source.

use super::destination::Destination;
use super::{destination_prefix, replace_prefix};
use crate::client::Client;
use crate::commands::pages::Pages;
use crate::failure::Failure;
use crate::go_text::quoted;
use crate::key_range::interval;
use crate::options::{Mirror, SurplusKeys};
use crate::output::print_stderr;
use bytes::Bytes;
use reeve_cli::counted;
use std::collections::VecDeque;

/// The number of keys that the error names.
const NAMED_KEYS: usize = 20;

/// The keys to delete before the source is copied at `revision`. Changes nothing.
pub(super) async fn keys_to_delete(
    mirror: &Mirror,
    client: &Client,
    revision: i64,
    destination: &Destination,
) -> Result<Vec<Bytes>, Failure> {
    let may_delete = match mirror.surplus_keys {
        Some(SurplusKeys::Keep) => return Ok(Vec::new()),
        Some(SurplusKeys::Delete) => true,
        None => false,
    };

    let prefix = destination_prefix(mirror);
    let Some(mut pages) = destination.list(interval(prefix, true, false)).await? else {
        if may_delete {
            let text = "--surplus-keys=delete needs permission to read the destination's prefix";
            return Err(Failure::error(text));
        }
        print_stderr(
            "Warning: this user cannot read the destination's prefix, so keys that the source lacks remain there. Grant the read \
             permission to find them, or pass --surplus-keys=keep.",
        );
        return Ok(Vec::new());
    };

    let range = interval(&mirror.prefix, true, false);
    let mut source = Source {
        pages: Pages::new(client, range, revision).without_values(),
        page: VecDeque::new(),
    };
    let mut surplus = Vec::new();
    while let page @ [_, ..] = &pages.next().await?[..] {
        let keys = page.iter();
        let keys = keys.map(|kv| replace_prefix(&kv.key, prefix, &mirror.prefix));
        surplus.extend(source.missing(keys).await?);
    }

    if may_delete || surplus.is_empty() {
        Ok(surplus)
    } else {
        Err(refusal(mirror, &surplus))
    }
}

fn refusal(mirror: &Mirror, keys: &[Bytes]) -> Failure {
    let mut text = format!(
        "the destination has {} that the source lacks:\n",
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

/// The keys of the source at one revision.
struct Source<'a> {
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
}
