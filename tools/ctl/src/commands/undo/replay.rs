//! Reads past events from the cluster's uncompacted history.

use super::memory;
use crate::client::Client;
use crate::commands::past_events::{PastEvents, Replayed, Unconfirmed};
use crate::failure::Failure;
use crate::output::print_stderr;
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, watch_create_request::FilterType};
use reeve_api::mvccpb::{Event, KeyValue};
use std::ops::RangeInclusive;

/// Visits the events of a watch up to `revision`, and possibly some later ones. If events have been compacted, it stops and returns
/// the compact revision.
async fn follow(
    client: &Client,
    request: pb::WatchCreateRequest,
    revision: i64,
    mut visit: impl FnMut(&Event) -> Result<(), Failure>,
) -> Result<Option<i64>, Failure> {
    let mut past = PastEvents::new(client, request, revision);
    loop {
        match past.next().await? {
            Replayed::Events(events) => {
                // One response holds all events of a revision.
                let bytes = size_of_val(&events[..]);
                memory::reserve(bytes)?;
                events.iter().try_for_each(&mut visit)?;
                memory::release(bytes);
            }
            Replayed::Compacted(compact_revision) => return Ok(Some(compact_revision)),
            Replayed::CaughtUp => return Ok(None),
            Replayed::Silent(reason @ Unconfirmed::OldRelease) => {
                print_stderr(&format!("Warning: {reason}"));
                return Ok(None);
            }
            Replayed::Silent(reason @ Unconfirmed::Proxy) => {
                return Err(Failure::error(format!(
                    "{reason}: pass a member as --endpoints"
                )));
            }
        }
    }
}

/// Folds the events of a watch up to `revision`, and possibly some later ones. Starts again at the compact revision
/// if events have been compacted. Returns the result and the first revision that it covers.
pub(super) async fn replay<T: Default>(
    client: &Client,
    mut request: pb::WatchCreateRequest,
    revision: i64,
    observe: impl Fn(&mut T, &Event),
) -> Result<(T, i64), Failure> {
    loop {
        let mut state = T::default();
        let visit = |event: &Event| {
            observe(&mut state, event);
            Ok(())
        };
        match follow(client, request.clone(), revision, visit).await? {
            Some(compact_revision) => request.start_revision = compact_revision,
            None => return Ok((state, request.start_revision)),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kinds {
    PutsAndDeletes,
    Deletes,
}

/// Visits the versions that `revisions` wrote in a key range, oldest first. A delete has version 0. If some have been compacted, it
/// stops and returns the compact revision.
pub(super) async fn versions(
    client: &Client,
    (key, range_end): (Bytes, Bytes),
    revisions: &RangeInclusive<i64>,
    kinds: Kinds,
    mut visit: impl FnMut(&KeyValue) -> Result<(), Failure>,
) -> Result<Option<i64>, Failure> {
    if revisions.is_empty() {
        return Ok(None);
    }

    let no_puts = (kinds == Kinds::Deletes).then_some(FilterType::Noput as i32);
    let request = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision: *revisions.start(),
        filters: Vec::from_iter(no_puts),
        ..pb::WatchCreateRequest::default()
    };
    let visit = |event: &Event| match &event.kv {
        Some(kv) if revisions.contains(&kv.mod_revision) => visit(kv),
        _ => Ok(()),
    };
    follow(client, request, *revisions.end(), visit).await
}
