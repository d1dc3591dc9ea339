//! Requests at and beyond the size limit of a Raft entry.

use bytes::Bytes;
use reeve_api::etcdserverpb::kv_methods;
use reeve_testing::random::incompressible;

use crate::members::Plan;
use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::{run, scheduler};

/// The highest value of `--max-request-bytes`.
const MAX_REQUEST_BYTES: usize = 31 << 20;

/// An encoded compare (key "a" was created at revision 1). It takes more than twice as many bytes in a Raft entry as in the
/// request.
const COMPARE: [u8; 9] = [0x0a, 7, 0x10, 1, 0x1a, 1, b'a', 0x28, 1];
const COMPARES: usize = 1_600_000;

/// The success branch, a put. A read-only transaction would bypass the Raft log.
const PUT: [u8; 7] = [0x12, 5, 0x12, 3, 0x0a, 1, b'a'];

const TOO_LARGE: &str = "etcdserver: request is too large";

/// Both the leader and a follower return an error to the client, and no member stops.
#[test]
fn requests_too_large_for_a_raft_entry_are_rejected() {
    let test = "requests_too_large_for_a_raft_entry_are_rejected";
    // Next to other tests, unoptimized servers can need the whole request timeout for these sizes.
    let _permit = scheduler::exclusive();
    if !only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start_with(|_, launch| {
        launch
            // The request timeout is 5 s plus twice this.
            .argument("--election-timeout=15000")
            .argument(format!("--max-request-bytes={MAX_REQUEST_BYTES}"))
            .argument(format!("--max-txn-ops={COMPARES}"))
    });
    let leader = cluster.leader();
    let value = incompressible(MAX_REQUEST_BYTES - 1000);
    for member in [leader, (leader + 1) % 3] {
        let endpoint = cluster.members[member].endpoint();
        run(async {
            let mut client = Client::connect(&endpoint).await;
            let longer = vec![b'x'; MAX_REQUEST_BYTES];
            let refusal = client.put(b"large", &longer).await;
            assert_eq!(
                refusal.expect_err("must exceed the flag limit").message(),
                TOO_LARGE
            );
            let request = Bytes::from([COMPARE.repeat(COMPARES), PUT.to_vec()].concat());
            let refusal = client.call_raw(kv_methods::TXN, request).await;
            let refusal = refusal.expect_err("must exceed the entry limit");
            assert_eq!(refusal.message(), TOO_LARGE);
            let put = client.put(b"large", &value).await;
            put.expect("a maximum-size put must succeed");
        });
        cluster.assert_all_running();
    }
    for endpoint in cluster.endpoints() {
        run(async {
            let mut client = Client::connect(&endpoint).await;
            let found = client.get(b"large").await.expect("read failed");
            assert_eq!(found.kvs[0].value.len(), value.len(), "{endpoint}");
        });
    }
}
