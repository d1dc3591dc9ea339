//! Paginated ranges at a fixed revision, as the Kubernetes API server sends them.

use bytes::Bytes;
use reeve_api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, RangeRequest, RangeResponse, kv_methods,
};

use reeve_testing::grpc::Client;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

const KEYS: i64 = 95;

/// Covers both small values, whose page the server reads in one step, and large values, whose page it reads in several.
#[test]
fn each_page_counts_the_remaining_keys_at_the_pinned_revision() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for (prefix, value_bytes) in [("small", 10), ("large", 50_000)] {
            let key = |number: i64| format!("{prefix}/{number:03}");
            for number in 0..KEYS {
                let value = vec![b'v'; value_bytes];
                client
                    .put(key(number).as_bytes(), &value)
                    .await
                    .expect("put failed");
            }
            let mut request = RangeRequest {
                key: key(0).into(),
                range_end: format!("{prefix}0").into(),
                limit: 10,
                ..RangeRequest::default()
            };
            for listed in (0..KEYS).step_by(10) {
                let page = client.call(kv_methods::RANGE, &request).await;
                let page: RangeResponse = page.expect("range failed");
                assert_eq!((page.count, page.more), (KEYS - listed, KEYS - listed > 10));
                assert_eq!(page.kvs[0].key, key(listed));
                if request.revision == 0 {
                    request.revision = page.header.expect("missing header").revision;
                }
                let last = page.kvs.last().expect("missing key-value");
                request.key = Bytes::from([&last.key[..], &[0]].concat());
                let delete = DeleteRangeRequest {
                    key: key(KEYS - 1 - listed / 10).into(),
                    ..DeleteRangeRequest::default()
                };
                let deleted = client.call::<DeleteRangeResponse>(kv_methods::DELETE_RANGE, &delete);
                assert_eq!(deleted.await.expect("delete failed").deleted, 1);
            }
        }
    });
}
