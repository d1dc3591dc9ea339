//! A client whose requests cover many keys: paginated lists, open-ended deletes, hashes and snapshots.

use super::client::Client;
use super::connection::Failure;
use super::requests::{key, put_request, range_request, recent_revision, txn, value, zone_range};
use crate::checks::{User, ZONES, check_snapshot};
use crate::random::{between, chance, pick};
use crate::report::{self, fail};
use crate::scheduler::{MILLISECOND, SECOND, sleep};
use crate::world::World;
use bytes::Bytes;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{self as pb, maintenance_methods};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The zone of the open-ended deletes. No other client writes to it or after it.
const LAST_ZONE: u8 = b'f';

/// An error of maintenance requests while a member is behind.
const OUTDATED: &str = "has not applied the latest auth changes";

pub(crate) async fn run(world: Rc<World>) {
    let client = Client::new(&world, User::Root);
    // A snapshot holds the whole history, so one per run is enough.
    let mut wants_snapshot = chance(50);
    while world.is_active() {
        sleep(between(0, 1500 * MILLISECOND)).await;
        match between(0, 3) {
            0 => list_in_pages(&client).await,
            1 => delete_to_the_end(&client).await,
            2 if std::mem::take(&mut wants_snapshot) => drop(save_snapshot(&world).await),
            _ => compare_hashes(&world).await,
        }
    }
}

/// Lists the start of a zone as Kubernetes does: every page after the first is read at the first page's revision.
async fn list_in_pages(client: &Client) {
    let mut page = range_request(zone_range(pick(&ZONES)));
    page.limit = pick(&[1, 7, 100]);
    for _ in 0..6 {
        let Some(revision) = client
            .execute(txn([Request::RequestRange(page.clone())]))
            .await
        else {
            return;
        };
        report::count("list pages");
        if page.revision == 0 {
            page.revision = revision;
        }
        // The response has been checked to equal the ledger.
        let history = client.world.history.borrow();
        let ledger = history.ledger.borrow();
        let pairs = ledger.range(&page.key, &page.range_end, page.revision);
        match pairs.get(page.limit as usize - 1..) {
            Some([last, _, ..]) => page.key = [&last.key[..], &[0]].concat().into(),
            _ => return,
        }
    }
}

async fn delete_to_the_end(client: &Client) {
    let put = |number| {
        Request::RequestPut(put_request(
            key(LAST_ZONE, number),
            value(&client.world, 10),
        ))
    };
    client.execute(txn((0..between(1, 40)).map(put))).await;
    let delete = pb::DeleteRangeRequest {
        key: key(LAST_ZONE, between(0, 20)),
        range_end: Bytes::from_static(&[0]),
        prev_kv: chance(50),
    };
    if client
        .execute(txn([Request::RequestDeleteRange(delete)]))
        .await
        .is_some()
    {
        report::count("open-ended deletes");
    }
}

/// Checks that members with the same compact revision have the same hash of a revision.
async fn compare_hashes(world: &Rc<World>) {
    let request = pb::HashKvRequest {
        revision: recent_revision(world),
    };
    let mut hashes = BTreeMap::new();
    // The extra machine makes a single member agree with itself.
    for machine in world.machines().into_iter().chain([world.random_machine()]) {
        let client = Client::new(world, User::Root).on(&machine);
        match client
            .call::<pb::HashKvResponse>(maintenance_methods::HASH_KV, &request)
            .await
        {
            Ok(response) => {
                let Some(other) = hashes.insert(response.compact_revision, response.hash) else {
                    continue;
                };
                report::count("hashes compared");
                if other != response.hash {
                    fail!(
                        Linearizability,
                        "{request:?} has the hash {other}, but also {response:?}"
                    );
                }
            }
            Err(failure) => {
                let expected = ["has been compacted", "future revision", OUTDATED];
                client.check_expected_error("a hash", &failure, &expected);
            }
        }
    }
}

/// Downloads and checks a snapshot file from a random member.
pub(crate) async fn save_snapshot(world: &Rc<World>) -> Option<Vec<u8>> {
    let client = Client::new(world, User::Root).with_timeout(20 * SECOND);
    let download = async {
        let call = client.open(maintenance_methods::SNAPSHOT).await?;
        call.send(&pb::SnapshotRequest {}, true);
        let mut file = Vec::new();
        while let Some(response) = call.next::<pb::SnapshotResponse>().await? {
            file.extend_from_slice(&response.blob);
        }
        Ok::<_, Failure>(file)
    };
    let check_error =
        |failure: &Failure| _ = client.check_expected_error("a snapshot", failure, &[OUTDATED]);
    let outcome = client.within_timeout(download).await;
    let file = outcome.inspect_err(check_error).ok()?;
    check_snapshot(&world.history.borrow().ledger.borrow(), &file);
    Some(file)
}
