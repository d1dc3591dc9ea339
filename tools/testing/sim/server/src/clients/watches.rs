//! Clients that keep several watchers on a stream, and resume them on another member when the stream ends.

use super::client::Client;
use super::connection::{Call, Failure, REFUSED_IN_LARGE_MESSAGE, RESET_IN_LARGE_MESSAGE};
use super::requests::{all_zones, get, random_range, recent_revision};
use crate::checks::Watcher;
use crate::random::{self, between, chance, pick};
use crate::report::{self, fail};
use crate::scheduler::{MILLISECOND, now, sleep, timeout};
use crate::world::Phase;
use bytes::Bytes;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{self as pb, watch_methods};
use reeve_http2::grpc::Code;
use std::collections::{BTreeMap, VecDeque};

/// The maximum number of watchers per stream.
const MAX_WATCHERS: usize = 4;
/// The watch ID in broadcast responses and in rejections of a create request.
const NO_WATCHER: i64 = -1;

pub(crate) fn send(call: &Call, request: RequestUnion) {
    let request_union = Some(request);
    call.send(&pb::WatchRequest { request_union }, false);
}

/// A request for future events in a range.
pub(super) fn create_request((key, range_end): (Bytes, Bytes)) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key,
        range_end,
        ..pb::WatchCreateRequest::default()
    }
}

/// A client and its watchers.
pub(super) struct WatchClient {
    client: Client,
    watchers: BTreeMap<i64, Watcher>,
    /// The watchers that the server has not confirmed or rejected yet, in the order of their requests.
    requested: VecDeque<i64>,
}

impl WatchClient {
    pub(super) fn new(client: Client) -> Self {
        WatchClient {
            client,
            watchers: BTreeMap::new(),
            requested: VecDeque::new(),
        }
    }

    /// Opens a stream and resumes all watchers on it.
    pub(super) async fn open(&mut self) -> Result<Call, Failure> {
        let call = self.client.open(watch_methods::WATCH).await?;
        self.requested = self.watchers.keys().copied().collect();
        for watcher in self.watchers.values_mut() {
            report::count("watchers resumed");
            send(&call, RequestUnion::CreateRequest(watcher.resume()));
        }
        Ok(call)
    }

    pub(super) fn create(&mut self, call: &Call, mut request: pb::WatchCreateRequest) {
        let id = self.client.world.unique_id();
        request.watch_id = id;
        let mut watcher = Watcher::new(self.client.user, request);
        send(call, RequestUnion::CreateRequest(watcher.resume()));
        self.watchers.insert(id, watcher);
        self.requested.push_back(id);
    }

    /// Checks the responses that arrive within `duration`.
    pub(super) async fn receive_for(&mut self, call: &Call, duration: u64) -> Result<(), Failure> {
        let until = now() + duration;
        while let Some(next) = timeout(until.saturating_sub(now()), call.next()).await {
            let ended = || Failure::new(Code::Internal, "the watch stream ended without an error");
            self.receive(next?.ok_or_else(ended)?)?;
        }
        Ok(())
    }

    fn receive(&mut self, response: pb::WatchResponse) -> Result<(), Failure> {
        let history = self.client.world.history.borrow();
        let requested = response.created.then(|| self.requested.pop_front());
        let (id, is_canceled) = (response.watch_id, response.canceled);
        if !response.cancel_reason.is_empty() {
            let failure = Failure::new(Code::DataLoss, &response.cancel_reason);
            if failure.message.contains("permission denied") {
                self.watchers.remove(&requested.flatten().unwrap_or(id));
                return Ok(());
            }
            return Err(failure);
        }
        if id == NO_WATCHER {
            let revision = response.header.map_or(0, |header| header.revision);
            let watchers = self.watchers.values_mut();
            for watcher in watchers.filter(|watcher| watcher.is_created) {
                watcher.check_progress(&history, revision);
            }
        } else if let Some(watcher) = self.watchers.get_mut(&id) {
            watcher.receive(&history, response);
        } else {
            fail!(Watch, "a response for watcher {id}, which does not exist");
        }
        if is_canceled {
            self.watchers.remove(&id);
        }
        Ok(())
    }

    /// Creates a watcher, and returns the start of its range if it wants progress notifications.
    fn create_random(&mut self, call: &Call) -> Option<Bytes> {
        let world = &self.client.world;
        let request = pb::WatchCreateRequest {
            start_revision: pick(&[0, recent_revision(world)]),
            prev_kv: chance(50),
            progress_notify: chance(40),
            fragment: chance(30),
            filters: pick(&[vec![], vec![], vec![], vec![0], vec![1]]),
            ..create_request(random_range(world))
        };
        let start = request.progress_notify.then(|| request.key.clone());
        self.create(call, request);
        start
    }

    /// Uses one stream until it fails or the client decides to switch members. Returns true at the end of the run.
    async fn use_stream(&mut self) -> Result<bool, Failure> {
        let world = std::rc::Rc::clone(&self.client.world);
        let call = self.open().await?;
        let machine = self.client.machine();
        while world.phase.get() < Phase::Draining {
            match between(0, 19) {
                0 if world.is_active() => return Ok(false),
                1 | 2 if !self.watchers.is_empty() => {
                    let ids: Vec<i64> = self.watchers.keys().copied().collect();
                    let watch_id = ids[random::index(ids.len())];
                    let request = pb::WatchCancelRequest { watch_id };
                    send(&call, RequestUnion::CancelRequest(request));
                }
                _ => {}
            }
            while self.watchers.len() < MAX_WATCHERS && world.is_active() && chance(70) {
                if let Some(start) = self.create_random(&call) {
                    // The Kubernetes API server's read, which causes a progress notification.
                    self.client.execute(get((start, Bytes::new()))).await;
                }
            }
            if chance(50) {
                send(&call, RequestUnion::ProgressRequest(Default::default()));
            }
            self.receive_for(&call, between(0, 400 * MILLISECOND))
                .await?;
        }
        call.disable_read_delay();
        while !self.has_caught_up() {
            if machine.iter().any(|machine| machine.is_retired.get()) {
                return Ok(false);
            }
            // Like a keepalive ping, this detects a connection to a machine that has lost power.
            send(&call, RequestUnion::ProgressRequest(Default::default()));
            self.receive_for(&call, 100 * MILLISECOND).await?;
        }
        Ok(true)
    }

    fn has_caught_up(&self) -> bool {
        let history = self.client.world.history.borrow();
        let ledger = history.ledger.borrow();
        let mut watchers = self.watchers.values();
        watchers.all(|watcher| watcher.has_caught_up(&ledger))
    }
}

/// Resumes a watcher that had reached `seen` before a recovery. Returns once it is cancelled as compacted, upon which a client
/// reads its keys again.
pub(crate) async fn resume_after_recovery(client: Client, seen: i64) {
    let request = pb::WatchCreateRequest {
        start_revision: seen + 1,
        ..create_request(all_zones())
    };
    let first_response = async || {
        let call = client.open(watch_methods::WATCH).await?;
        send(&call, RequestUnion::CreateRequest(request.clone()));
        loop {
            match call.next::<pb::WatchResponse>().await? {
                Some(response) if response.created && !response.canceled => {}
                response => return Ok(response.unwrap_or_default()),
            }
        }
    };

    loop {
        match client.within_timeout(first_response()).await {
            Ok(response) if response.canceled && response.compact_revision > seen + 1 => {
                return report::count("watchers from before a recovery");
            }
            Ok(response) if response.cancel_reason.is_empty() => {
                let (events, compacted) = (response.events.len(), response.compact_revision);
                return fail!(
                    Recovery,
                    "a watcher that had seen revision {seen} got {events} events and the compact revision {compacted}"
                );
            }
            // The token has expired.
            Ok(_) => drop(client.token.take()),
            Err(failure) => client.recover(&failure),
        }
        sleep(50 * MILLISECOND).await;
    }
}

/// Watches until the end of the run. Returns once its watchers have received all events.
pub(crate) async fn run(client: Client) {
    let mut watching = WatchClient::new(client);
    loop {
        match watching.use_stream().await {
            Ok(true) => return,
            Ok(false) => {}
            Err(failure) => {
                // A member ends a stream with these errors even without faults, if permissions change.
                let mut expected = vec![
                    "has not applied the latest auth changes",
                    "has lost its authorization",
                ];
                // In the middle of a message that is sent in pieces, such an error or a compaction resets the stream instead. etcd's
                // client resumes the watch.
                let world = &watching.client.world;
                if world.needs_login.get() || world.history.borrow().compaction_requested > 0 {
                    expected.extend([RESET_IN_LARGE_MESSAGE, REFUSED_IN_LARGE_MESSAGE]);
                }
                watching
                    .client
                    .check_expected_error("a watch", &failure, &expected);
                watching.client.recover(&failure);
                sleep(between(0, 200 * MILLISECOND)).await;
            }
        }
        watching.client.disconnect();
    }
}
