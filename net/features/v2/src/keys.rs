//! `/v2/keys`: runs a parsed request on the store and builds the response.

use crate::backend::Session;
use crate::clock;
use crate::error::Error;
use crate::message::{Body, JSON, Response, json_line};
use crate::request::{Get, KeysRequest, Wait};
use crate::rules::Write;
use crate::stats::{Counters, RequestKind};
use crate::store::{self, History, PathLocks, Waiter};
use futures_lite::{StreamExt as _, stream};

/// A directory listing above this size is serialized on another thread, so that it does not delay other connections.
const MAX_INLINE_LISTING_BYTES: usize = 64 * 1024;

/// The state shared by all `/v2/keys` requests on a member.
#[derive(Default)]
pub(crate) struct Keys {
    pub(crate) locks: PathLocks,
    pub(crate) counters: Counters,
    history: History,
}

impl Keys {
    pub(crate) async fn respond(
        &self,
        session: &Session,
        request: &KeysRequest,
    ) -> Result<Response, Error> {
        let (status, index, body) = match request {
            KeysRequest::Get(get) => self.get(session, get).await?,
            KeysRequest::Wait(wait) => self.wait(session, wait).await?,
            KeysRequest::Write { write, omit_nodes } => {
                self.write(session, write, *omit_nodes).await?
            }
        };
        let member = session.backend.status();
        Ok(Response::new(status, Some(JSON), body)
            .with("X-Etcd-Index", index)
            .with("X-Raft-Index", member.commit_index)
            .with("X-Raft-Term", member.term))
    }

    async fn get(&self, session: &Session, get: &Get) -> Result<(u16, u64, Body), Error> {
        let result = store::get(session, get).await;
        self.counters.count(RequestKind::Get, result.is_ok());
        let listing = result?;
        let (index, is_large) = (listing.index, listing.bytes > MAX_INLINE_LISTING_BYTES);
        let serialize = move || json_line(&listing.into_event(clock::now()));
        let body = if is_large {
            session.backend.offload(Box::new(serialize)).await
        } else {
            serialize()
        };
        Ok((200, index, Body::Full(body)))
    }

    async fn wait(&self, session: &Session, wait: &Wait) -> Result<(u16, u64, Body), Error> {
        let permit = self.counters.admit_waiter()?;
        let waiter = Waiter::start(session, wait).await?;
        let index = waiter.start_index();
        let events = stream::unfold((waiter, permit), async |(mut waiter, permit)| {
            let event = waiter.next().await?.to_event(clock::now());
            Some((json_line(&event), (waiter, permit)))
        });
        let count = if wait.stream { usize::MAX } else { 1 };
        Ok((200, index, Body::Events(Box::pin(events.take(count)))))
    }

    async fn write(
        &self,
        session: &Session,
        write: &Write,
        omit_nodes: bool,
    ) -> Result<(u16, u64, Body), Error> {
        self.history.make_space(session, write).await;
        let result = store::write(session, &self.locks, write).await;
        let kind = RequestKind::from(&write.operation);
        self.counters.count(kind, result.is_ok());
        let mutation = result?;
        let mut event = mutation.to_event(clock::now());
        if omit_nodes && mutation.record.is_some() {
            (event.node, event.prev_node) = (None, None);
        }
        let is_created = mutation.previous.is_none();
        let status = if is_created { 201 } else { 200 };
        Ok((status, mutation.index, Body::Full(json_line(&event))))
    }
}
