//! Clients that strain a member's memory and time slices: they read slowly or not at all, send bursts, or vanish.

use super::client::Client;
use super::connection::{Call, Failure};
use super::requests::{all_zones, get_all, key, put, put_request, range_request, txn, value};
use super::watches::{self, WatchClient, create_request};
use crate::checks::{User, ZONES};
use crate::random::{between, chance, pick};
use crate::report;
use crate::scheduler::{self, MILLISECOND, SECOND, sleep};
use crate::world::World;
use bytes::Bytes;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{self as pb, kv_methods, watch_methods};
use std::rc::Rc;

/// The number of streams that a client opens without reading them.
const UNREAD_STREAMS: usize = 80;

/// A client that takes about half a second to read the largest responses of the run.
pub(crate) fn slow_client(world: &Rc<World>) -> Client {
    let has_large_values = world.options.workload.max_value_bytes > 100_000;
    let window = if has_large_values {
        128 << 10
    } else {
        16 << 10
    };
    Client::new(world, User::Root).slow(window, pick(&[10, 30]) * MILLISECOND)
}

/// Reads all keys slowly, while another client changes and compacts them.
pub(crate) async fn read_slowly(world: Rc<World>) {
    let other = Client::new(&world, User::Root);
    while world.is_active() {
        sleep(between(0, 2 * SECOND)).await;
        let mut reader = slow_client(&world);
        if !world.options.is_fault_free() {
            // Some deadlines pass in the middle of the response.
            reader = reader.with_timeout(pick(&[100, 3000, 3000]) * MILLISECOND);
        }
        let read_task = scheduler::spawn(async move { reader.execute(get_all()).await });
        sleep(between(0, 100 * MILLISECOND)).await;
        if let Some(revision) = other.execute(put(&world, ZONES[0])).await
            && world.options.workload.has_compactions
        {
            other.compact(revision).await;
        }
        if read_task.await.is_some() {
            report::count("slow reads");
        }
    }
}

/// Opens many watches and ranges on a hot key without reading them, while the key gets the largest values of the run.
pub(crate) async fn leave_unread(world: Rc<World>) {
    sleep(between(0, world.options.duration / 2)).await;
    let (client, hot_key) = (slow_client(&world), key(ZONES[0], 0));
    let mut calls = Vec::new();
    for _ in 0..UNREAD_STREAMS {
        let Ok(call) = client.open(watch_methods::WATCH).await else {
            return;
        };
        let request = create_request((hot_key.clone(), Bytes::new()));
        watches::send(&call, RequestUnion::CreateRequest(request));
        calls.push(call);
    }
    write_past_a_stalled_watcher(&world).await;
    for _ in 0..pick(&[0, UNREAD_STREAMS / 4]) {
        if let Ok(call) = client.open(kv_methods::RANGE).await {
            call.send(&range_request(all_zones()), true);
            calls.push(call);
        }
    }
    report::count_many("unread streams", calls.len() as u64);
    sleep(between(0, SECOND)).await;
}

/// Writes and deletes the largest values of the run while a watcher does not read. The watcher then reads and checks its events.
async fn write_past_a_stalled_watcher(world: &Rc<World>) {
    let mut watching = WatchClient::new(slow_client(world));
    let Ok(call) = watching.open().await else {
        return;
    };
    let (start, range_end) = (key(ZONES[0], 0), key(ZONES[0], 3));
    let request = pb::WatchCreateRequest {
        prev_kv: chance(50),
        fragment: true,
        ..create_request((start.clone(), range_end.clone()))
    };
    watching.create(&call, request);
    let writer = Client::new(world, User::Root);
    for number in [0, 0, 1, 2] {
        let value = value(world, world.options.workload.max_value_bytes);
        let request = Request::RequestPut(put_request(key(ZONES[0], number), value));
        writer.execute(txn([request])).await;
    }
    if chance(50) {
        let request = pb::DeleteRangeRequest {
            key: start,
            range_end,
            prev_kv: false,
        };
        writer
            .execute(txn([Request::RequestDeleteRange(request)]))
            .await;
    }
    // A fault may end the stream.
    let _ = watching.receive_for(&call, 3 * SECOND).await;
}

/// Sends reads with large requests on several connections, and reads none of the large responses. Another client's large put must
/// still succeed.
pub(crate) async fn hoard_request_memory(world: Rc<World>) {
    sleep(between(0, world.options.duration / 2)).await;
    let machine = world.random_machine();
    let bystander = Client::new(&world, User::Root).on(&machine);
    let large_put = |number, bytes| {
        txn([Request::RequestPut(put_request(
            key(ZONES[0], number),
            value(&world, bytes),
        ))])
    };
    // Together, these are too large to be sent in one piece.
    for number in 7000..7016 {
        bystander.execute(large_put(number, 20_000)).await;
    }
    let (start, end) = all_zones();
    let request = range_request((start, [&end[..], &[0; 500_000]].concat().into()));
    let mut unread = Vec::new();
    for _ in 0..10 {
        let client = slow_client(&world).on(&machine);
        if let Ok(call) = client.open(kv_methods::RANGE).await {
            call.send(&request, true);
            unread.push((client, call));
        }
    }
    sleep(SECOND).await;
    if bystander.execute(large_put(7000, 50_000)).await.is_some() {
        report::count("large puts next to hoarding clients");
    }
}

/// Sends many large puts at once on one connection, as a Kubernetes API server does.
pub(crate) async fn send_burst(world: Rc<World>) {
    sleep(between(0, world.options.duration / 2)).await;
    let client = Rc::new(Client::new(&world, User::Root));
    client.execute(put(&world, ZONES[1])).await;
    let send = |number: u64| {
        let request = put_request(key(ZONES[1], number % 5), value(&world, 20_000));
        let client = Rc::clone(&client);
        scheduler::spawn(async move {
            client.execute(txn([Request::RequestPut(request)])).await;
        })
    };
    scheduler::join((0..pick(&[30, 100])).map(send).collect()).await;
    report::count("bursts");
}

/// Creates many watchers on one stream, and disconnects without cancelling them.
pub(crate) async fn abandon_watchers(world: Rc<World>) {
    sleep(between(0, world.options.duration / 2)).await;
    let client = Client::new(&world, User::Root);
    let count = world.options.workload.abandoned_watchers;
    let Ok(call) = client.open(watch_methods::WATCH).await else {
        return;
    };
    let has_ranges = chance(30);
    for number in 0..count as u64 {
        let end = if has_ranges {
            key(b'e', number + 1)
        } else {
            Bytes::new()
        };
        let request = create_request((key(b'e', number), end));
        watches::send(&call, RequestUnion::CreateRequest(request));
    }
    if client.within_timeout(skip(&call, count)).await.is_ok() {
        report::count_many("abandoned watchers", count as u64);
    }
}

async fn skip(call: &Call, responses: usize) -> Result<(), Failure> {
    for _ in 0..responses {
        call.next::<pb::WatchResponse>().await?;
    }
    Ok(())
}
