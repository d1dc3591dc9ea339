//! Turns a v3 watch into v2 events.

use super::lookup::{Consistency, look_up};
use super::txn;
use crate::backend::{Responses, RpcError, Session, next_message};
use crate::error::{Code, Error};
use crate::path::KeyPath;
use crate::record::{Action, Mutation, Record, index_of};
use crate::request::Wait;
use crate::rules::Location;
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, kv_methods, watch_methods, watch_request};
use reeve_api::mvccpb::{self, event::EventType};
use std::collections::VecDeque;
use std::ops::ControlFlow;

/// A v3 watch that has been created.
pub(super) struct Watch {
    responses: Responses,
    /// The store's revision when the watch was created.
    revision: i64,
}

impl Watch {
    pub(super) async fn create(
        session: &Session,
        mut request: pb::WatchCreateRequest,
    ) -> Result<Self, RpcError> {
        // Without fragments, the deletion of a directory is one response that contains all its descendants.
        request.fragment = true;
        let request = pb::WatchRequest {
            request_union: Some(watch_request::RequestUnion::CreateRequest(request)),
        };
        let mut responses = session.open(watch_methods::WATCH, &request);
        let created: pb::WatchResponse = next_message(&mut responses).await?;
        if created.canceled {
            return Err(RpcError::from_message(&created.cancel_reason));
        }
        Ok(Watch {
            responses,
            revision: txn::revision(created.header.as_ref()),
        })
    }

    /// The events of the next response or fragment. This is cancel-safe: dropping the future loses no events.
    pub(super) async fn next_events(&mut self) -> Result<Vec<mvccpb::Event>, RpcError> {
        let response: pb::WatchResponse = next_message(&mut self.responses).await?;
        if response.compact_revision != 0 {
            let message = format!("watch compacted at revision {}", response.compact_revision);
            return Err(RpcError::Compacted(message));
        }
        if response.canceled {
            return Err(RpcError::from_message(&response.cancel_reason));
        }
        Ok(response.events)
    }
}

/// A v2 watch, that is, a request with `wait=true`.
pub(crate) struct Waiter {
    session: Session,
    request: Wait,
    watch: Watch,
    pending: VecDeque<Mutation>,
    /// Whether the watch ends after the events in `pending`.
    has_ended: bool,
    /// The last deleted node and the revision of its deletion. The v3 delete events of its descendants follow, and belong to the
    /// same v2 event.
    deleted: Option<(KeyPath, i64)>,
}

impl Waiter {
    pub(crate) async fn start(session: &Session, request: &Wait) -> Result<Self, Error> {
        let start_revision = i64::try_from(request.index).unwrap_or(i64::MAX);
        if start_revision != 0 {
            check_import(session, request.index).await?;
            check_compaction(session, &request.path, start_revision).await?;
        }
        let create = pb::WatchCreateRequest {
            key: request.path.key(),
            range_end: if request.recursive {
                request.path.subtree_end()
            } else {
                Bytes::new()
            },
            start_revision,
            prev_kv: true,
            ..pb::WatchCreateRequest::default()
        };
        Ok(Waiter {
            watch: Watch::create(session, create).await?,
            session: session.clone(),
            request: request.clone(),
            pending: VecDeque::new(),
            has_ended: false,
            deleted: None,
        })
    }

    /// The store's index when the wait began.
    pub(crate) fn start_index(&self) -> u64 {
        index_of(self.watch.revision)
    }

    /// The next event, or `None` if the watch has ended. v2 clients then repeat their request.
    pub(crate) async fn next(&mut self) -> Option<Mutation> {
        loop {
            self.session.backend.yield_if_needed().await;
            if let Some(mutation) = self.pending.pop_front() {
                if mutation.record.is_none() && mutation.path == self.request.path {
                    let revision = mutation.index.cast_signed();
                    return Some(self.deleted_ancestor(revision).await.unwrap_or(mutation));
                }
                return Some(mutation);
            }
            if self.has_ended {
                return None;
            }
            let events = self.watch.next_events().await.ok()?;
            self.has_ended = self.enqueue(&events).is_break();
        }
    }

    /// Queues the events that this watch reports, and breaks if the watch ends after them. No memory pool counts `events`, so this
    /// does not yield: a reactor then holds one such response at a time, however many watches it serves.
    fn enqueue(&mut self, events: &[mvccpb::Event]) -> ControlFlow<()> {
        for event in events {
            let Some(stored) = &event.kv else {
                return ControlFlow::Break(());
            };
            let is_deletion = event.r#type() == EventType::Delete;
            if event.prev_kv.is_none() && (is_deletion || stored.version > 1) {
                // A compaction has removed the previous value, so end the watch. When the client repeats the request, it gets v2
                // error code 401 (history cleared).
                return ControlFlow::Break(());
            }
            let Some(mut mutation) = self.translate(event, stored, is_deletion) else {
                continue;
            };
            for record in mutation.record.iter_mut().chain(&mut mutation.previous) {
                // Copy the value, which would otherwise keep the whole watch response in memory.
                record.value = Bytes::copy_from_slice(&record.value);
            }
            self.pending.push_back(mutation);
            if !self.request.stream {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    /// Converts a v3 event to a v2 event; `None` if this watch should not report it.
    fn translate(
        &mut self,
        event: &mvccpb::Event,
        stored: &mvccpb::KeyValue,
        is_deletion: bool,
    ) -> Option<Mutation> {
        let path = KeyPath::from_v3_key(&stored.key)?;
        let revision = stored.mod_revision;
        let previous = event.prev_kv.as_ref().map(Record::of);
        let record = (!is_deletion).then(|| Record::of(stored));
        let action = match &record {
            Some(record) => record.action(),
            None => {
                let last = self.deleted.as_ref();
                if last.is_some_and(|(ancestor, at)| *at == revision && ancestor.contains(&path)) {
                    return None;
                }
                self.deleted = Some((path.clone(), revision));
                previous.as_ref()?.removal_action()
            }
        };
        // As in etcd, hidden keys are filtered only from live events. A watch with an old `waitIndex` also returns historical
        // events of hidden keys.
        let is_hidden = revision > self.watch.revision && path.is_hidden_below(&self.request.path);
        (action != Action::Silent && !is_hidden).then_some(Mutation {
            action,
            path,
            index: index_of(revision),
            record,
            previous,
        })
    }

    /// If the watched node was deleted as part of an ancestor directory, returns the deletion of that directory. `None` otherwise,
    /// or if the caller may not read the directory.
    async fn deleted_ancestor(&self, revision: i64) -> Option<Mutation> {
        let locate = async |path: &KeyPath, revision| {
            let lookup = look_up(&self.session, path, false, Consistency::At(revision)).await;
            lookup.ok().map(|lookup| lookup.state.location)
        };
        let Location::Missing(path) = locate(&self.request.path.parent(), revision).await? else {
            return None;
        };
        let Location::Found(previous) = locate(&path, revision - 1).await? else {
            return None;
        };
        Some(Mutation {
            action: previous.removal_action(),
            path,
            index: index_of(revision),
            record: None,
            previous: Some(previous),
        })
    }
}

/// Checks that the history from `start` on has not been compacted. This must be done before the watch starts, because v2 reports
/// the error in the HTTP status, whereas v3 reports it only after creating the watch.
async fn check_compaction(session: &Session, path: &KeyPath, start: i64) -> Result<(), Error> {
    // `prevNode` needs the revision before the first event.
    let revision = (start - 1).max(1);
    let probe = pb::RangeRequest {
        key: path.key(),
        revision,
        serializable: true,
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let result: Result<pb::RangeResponse, _> = session.call(kv_methods::RANGE, &probe).await;
    match result {
        Ok(_) | Err(RpcError::FutureRevision(_)) => return Ok(()),
        Err(RpcError::Compacted(_)) => {}
        Err(error) => return Err(error.into()),
    }
    // The error message needs the compact revision, which only a watch response contains.
    let create = pb::WatchCreateRequest {
        key: path.key(),
        start_revision: revision,
        ..pb::WatchCreateRequest::default()
    };
    let mut watch = Watch::create(session, create).await?;
    let canceled: pb::WatchResponse = next_message(&mut watch.responses).await?;
    let [oldest, start, now] = [canceled.compact_revision + 1, start, watch.revision].map(index_of);
    Err(history_cleared(oldest, start, now))
}

/// Rejects a `waitIndex` from before the import from etcd. The check is skipped if the caller may not read the root directory.
async fn check_import(session: &Session, start: u64) -> Result<(), Error> {
    let state = match look_up(session, &KeyPath::default(), false, Consistency::Local).await {
        Err(RpcError::Denied(_)) => return Ok(()),
        result => result?.state,
    };
    let oldest = state.existing()?.history_start;
    if start < oldest {
        return Err(history_cleared(oldest, start, state.index));
    }
    Ok(())
}

fn history_cleared(oldest: u64, start: u64, index: u64) -> Error {
    let cause = format!("the requested history has been cleared [{oldest}/{start}]");
    Code::HistoryCleared.error_at(cause, index)
}
