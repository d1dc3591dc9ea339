//! Clients that read and write keys.

use super::client::{Client, ErrorOutcome};
use super::connection::{Failure, REFUSED_IN_LARGE_MESSAGE};
use super::requests::{get_all, key, put, put_request, random_key, random_request, txn, value};
use crate::checks::{Invocation, User, ZONES};
use crate::random::{between, chance};
use crate::scheduler::{self, MILLISECOND, sleep};
use crate::world::World;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::etcdserverpb::{self as pb, TxnRequest, TxnResponse, kv_methods};
use reeve_sim_checks::is_read_only;
use std::rc::Rc;

/// The only operation of a transaction that has no compares.
fn single_operation(request: &TxnRequest) -> Option<&Request> {
    match (&request.compare[..], &request.success[..]) {
        ([], [operation]) => operation.request.as_ref(),
        _ => None,
    }
}

fn as_txn(header: Option<pb::ResponseHeader>, response: Response) -> TxnResponse {
    let response = Some(response);
    TxnResponse {
        header,
        succeeded: true,
        responses: vec![pb::ResponseOp { response }],
    }
}

impl Client {
    /// Sends a KV request and checks its outcome. Returns the response's revision if it succeeded.
    pub(crate) async fn execute(&self, request: TxnRequest) -> Option<i64> {
        let world = &self.world;
        if let Err(failure) = self.log_in().await {
            self.check_expected_error("a login", &failure, &[]);
            return None;
        }
        let invocation = world.history.borrow().invoke(self.user);
        match self.send(&request).await {
            Ok(response) => {
                let header = response.header.unwrap_or_default();
                world.record_term(response.header);
                let history = world.history.borrow();
                history.check_response(invocation, &request, response);
                return Some(header.revision);
            }
            // A write that returns several large values can exceed the response limit, which is small in a simulated member.
            Err(failure) if failure.message.contains("its response exceeds") => {
                let mut history = world.history.borrow_mut();
                history.record_in_doubt(invocation, request);
            }
            Err(failure) => {
                let expected = self.expected_errors(&invocation, &request);
                if self.check_expected_error("a KV request", &failure, &expected)
                    == ErrorOutcome::InDoubt
                {
                    world
                        .history
                        .borrow_mut()
                        .record_in_doubt(invocation, request);
                }
            }
        }
        None
    }

    /// Sends a KV request, checks its response, and leaves its error to the caller.
    pub(crate) async fn try_execute(&self, request: TxnRequest) -> Result<TxnResponse, Failure> {
        self.log_in().await?;
        let invocation = self.world.history.borrow().invoke(self.user);
        let outcome = self.send(&request).await;

        let history = &mut *self.world.history.borrow_mut();
        match &outcome {
            Ok(response) => history.check_response(invocation, &request, response.clone()),
            Err(failure) if failure.is_rejection() => {}
            Err(_) => history.record_in_doubt(invocation, request),
        }
        outcome
    }

    /// Repeats a request until it succeeds, and returns its revision. The caller limits the time.
    pub(crate) async fn retry_until_success(&self, request: impl Fn() -> TxnRequest) -> i64 {
        loop {
            if let Some(revision) = self.execute(request()).await {
                return revision;
            }
            sleep(50 * MILLISECOND).await;
        }
    }

    fn expected_errors(&self, invocation: &Invocation, request: &TxnRequest) -> Vec<&'static str> {
        let mut expected = Vec::new();
        match request.success[0].request.as_ref() {
            Some(Request::RequestPut(put)) if put.lease != 0 => expected.push("lease not found"),
            Some(Request::RequestRange(range)) if range.revision > 0 => {
                if range.revision < self.world.history.borrow().compaction_requested {
                    expected.push("has been compacted");
                }
                if range.serializable || range.revision > invocation.state.revision {
                    expected.push("future revision");
                }
            }
            _ => {}
        }

        // A full disk takes a long read's pin, so a compaction can overtake the read.
        let may_be_overtaken =
            self.world.had_full_disk.get() && self.world.history.borrow().compaction_requested > 0;
        if may_be_overtaken && is_read_only(request) {
            expected.push(REFUSED_IN_LARGE_MESSAGE);
        }
        expected
    }

    async fn send(&self, request: &TxnRequest) -> Result<TxnResponse, Failure> {
        Ok(match single_operation(request) {
            Some(Request::RequestRange(range)) => {
                // RangeStream supports neither sorting nor filters.
                let can_stream = range.sort_order == 0 && range.min_mod_revision == 0;
                let response: pb::RangeResponse = if can_stream && chance(20) {
                    let outcome = self.within_timeout(self.stream_range(range)).await;
                    outcome.inspect_err(|failure| self.recover(failure))?
                } else {
                    self.call(kv_methods::RANGE, range).await?
                };
                as_txn(response.header, Response::ResponseRange(response))
            }
            Some(Request::RequestPut(put)) => {
                let response: pb::PutResponse = self.call(kv_methods::PUT, put).await?;
                as_txn(response.header, Response::ResponsePut(response))
            }
            Some(Request::RequestDeleteRange(delete)) => {
                let response: pb::DeleteRangeResponse =
                    self.call(kv_methods::DELETE_RANGE, delete).await?;
                as_txn(response.header, Response::ResponseDeleteRange(response))
            }
            _ => self.call(kv_methods::TXN, request).await?,
        })
    }

    /// Reads a range with RangeStream, and merges the messages.
    async fn stream_range(&self, range: &pb::RangeRequest) -> Result<pb::RangeResponse, Failure> {
        let call = self.open(kv_methods::RANGE_STREAM).await?;
        call.send(range, true);
        let mut merged = pb::RangeResponse::default();
        while let Some(message) = call.next::<pb::RangeStreamResponse>().await? {
            let mut part = message.range_response.unwrap_or_default();
            merged.kvs.append(&mut part.kvs);
            part.kvs = merged.kvs;
            merged = part;
        }
        Ok(merged)
    }
}

/// Creates all keys of the workload.
pub(crate) async fn preload(world: &Rc<World>) {
    let client = Client::new(world, User::Root);
    let numbers: Vec<u64> = (0..world.options.workload.keys_per_zone).collect();
    for zone in ZONES {
        for numbers in numbers.chunks(100) {
            let put = |number: &u64| put_request(key(zone, *number), value(world, 200));
            let puts = || txn(numbers.iter().map(put).map(Request::RequestPut));
            client.retry_until_success(puts).await;
        }
    }
}

/// Waits until a write has succeeded through each member.
pub(crate) async fn use_every_member(world: &Rc<World>) {
    for machine in world.machines() {
        let client = Client::new(world, User::Root).on(&machine);
        client.retry_until_success(|| put(world, ZONES[0])).await;
    }
}

/// Checks the whole keyspace on each member.
pub(crate) async fn read_every_member(world: &Rc<World>) {
    for machine in world.machines() {
        let client = Client::new(world, User::Root).on(&machine);
        client.retry_until_success(get_all).await;
    }
}

/// Sends bursts of overlapping requests, with pauses between the bursts.
pub(crate) async fn run(client: Client) {
    let world = Rc::clone(&client.world);
    let client = Rc::new(client);
    while world.is_active() {
        let mut requests = Vec::new();
        for _ in 0..between(1, 8) {
            let (client, request) = (Rc::clone(&client), random_request(&world));
            requests.push(scheduler::spawn(async move {
                client.execute(request).await;
            }));
            let latency = world.options.hardware.peer_latency;
            sleep(between(0, latency + world.options.hardware.disk_latency)).await;
        }
        scheduler::join(requests).await;
        if chance(10) {
            client.disconnect();
        }
        sleep(between(0, 600 * MILLISECOND)).await;
    }
}

/// Overwrites keys with values of 10 KB, most of which are incompressible.
pub(crate) async fn overwrite(client: Client) {
    const VALUE_BYTES: usize = 10_000;
    let world = Rc::clone(&client.world);
    while world.is_active() {
        let put = put_request(random_key(&world), value(&world, VALUE_BYTES));
        if client
            .execute(txn([Request::RequestPut(put)]))
            .await
            .is_some()
        {
            crate::report::count_many("overwritten bytes", VALUE_BYTES as u64);
        }
        sleep(between(0, 100 * MILLISECOND)).await;
    }
}
