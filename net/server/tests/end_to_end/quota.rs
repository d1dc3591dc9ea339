//! The space quota and defragmentation. An exceeded quota must be visible everywhere that operators look, and must clear without
//! `defrag` or `alarm disarm`. Defragmentation must shrink the page file.

use reeve_testing::random::incompressible;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use reeve_api::etcdserverpb::alarm_request::AlarmAction;
use reeve_api::etcdserverpb::{
    AlarmRequest, AlarmResponse, AlarmType, CompactionRequest, CompactionResponse,
    DefragmentRequest, DefragmentResponse, DeleteRangeRequest, DeleteRangeResponse, StatusRequest,
    StatusResponse, kv_methods, maintenance_methods,
};

use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{await_until, run, scheduler};

const QUOTA: usize = 48 << 20;
const VALUE_BYTES: usize = 200_000;
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

fn health(endpoint: &str) -> String {
    let mut stream = TcpStream::connect(endpoint).expect("failed to connect");
    let request = format!("GET /health HTTP/1.1\r\nHost: {endpoint}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("write failed");
    let mut response = String::new();
    stream
        .read_to_string(&mut response)
        .expect("no valid response");
    response
}

async fn status(client: &mut Client) -> StatusResponse {
    let request = StatusRequest::default();
    let response = client.call(maintenance_methods::STATUS, &request).await;
    response.expect("status failed")
}

async fn alarms(client: &mut Client) -> Vec<(u64, i32)> {
    alarm(client, AlarmRequest::default()).await
}

async fn disarm(client: &mut Client, (member_id, alarm_type): (u64, i32)) -> Vec<(u64, i32)> {
    let request = AlarmRequest {
        action: AlarmAction::Deactivate as i32,
        member_id,
        alarm: alarm_type,
    };
    alarm(client, request).await
}

async fn alarm(client: &mut Client, request: AlarmRequest) -> Vec<(u64, i32)> {
    let response = client.call(maintenance_methods::ALARM, &request).await;
    let response: AlarmResponse = response.expect("alarm list failed");
    let alarm = |alarm: &reeve_api::etcdserverpb::AlarmMember| (alarm.member_id, alarm.alarm);
    response.alarms.iter().map(alarm).collect()
}

/// Puts values until they are refused.
async fn fill(client: &mut Client) {
    for number in 0..2 * QUOTA / VALUE_BYTES {
        let key = format!("key {number}");
        if let Err(status) = client
            .put(key.as_bytes(), &incompressible(VALUE_BYTES))
            .await
        {
            assert_eq!(
                status.message(),
                "etcdserver: mvcc: database space exceeded"
            );
            return;
        }
    }
    panic!("the quota is not enforced");
}

/// Deletes everything and compacts.
async fn delete_and_compact(client: &mut Client) {
    let all = DeleteRangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..DeleteRangeRequest::default()
    };
    let deleted: DeleteRangeResponse = client.call(kv_methods::DELETE_RANGE, &all).await.unwrap();
    let compaction = CompactionRequest {
        revision: deleted.header.expect("missing header").revision,
        physical: true,
    };
    let compacted = client.call::<CompactionResponse>(kv_methods::COMPACT, &compaction);
    compacted.await.expect("compaction must need no space");
}

#[test]
fn an_exceeded_quota_is_reported_and_clears_after_compaction() {
    let _permit = scheduler::shared();
    if !only_for_reeve("an_exceeded_quota_is_reported_and_clears_after_compaction") {
        return;
    }
    let server = Launch::under_test()
        .argument(format!("--quota-backend-bytes={QUOTA}"))
        .start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for _ in 0..3 {
            fill(&mut client).await;
            let full = status(&mut client).await;
            let member = full.header.expect("missing header").member_id;
            assert_eq!(full.errors, [format!("memberID:{member} alarm:NOSPACE")]);
            let listed = alarms(&mut client).await;
            assert_eq!(listed, [(member, AlarmType::Nospace as i32)]);
            let unhealthy = health(&server.endpoint());
            assert!(unhealthy.starts_with("HTTP/1.1 503"), "{unhealthy}");
            assert!(unhealthy.contains("ALARM NOSPACE"), "{unhealthy}");

            delete_and_compact(&mut client).await;
            client.put(b"after", b"1").await.expect("put failed");
            assert!(status(&mut client).await.errors.is_empty());
            assert!(health(&server.endpoint()).starts_with("HTTP/1.1 200"));
            // The alarm has already cleared, but `alarm disarm` still returns it in its response.
            assert_eq!(disarm(&mut client, listed[0]).await, listed);
            assert!(alarms(&mut client).await.is_empty());
        }
    });
    let log = server.stderr.lines_so_far().concat();
    for fragment in [
        r#""percent":80"#,
        r#""percent":90"#,
        "quota is exceeded",
        "below the space quota again",
    ] {
        assert!(log.contains(fragment), "no {fragment} in {log}");
    }
}

/// etcd's own tests use a quota this small. The size of an empty store does not count against it.
#[test]
fn a_quota_of_a_few_pages_fits_a_few_keys() {
    let _permit = scheduler::shared();
    let server = Launch::under_test()
        .argument(format!("--quota-backend-bytes={}", 13 * 4096))
        .start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client.put(b"first", b"1").await.expect("put failed");
        let mut revision = 0;
        let refused = loop {
            match client.put(b"second", &incompressible(4096)).await {
                Ok(written) => revision = written,
                Err(status) => break status,
            }
            assert!(revision < 100, "the quota is not enforced");
        };
        let text = "etcdserver: mvcc: database space exceeded";
        assert_eq!(refused.message(), text);
        // The alarm can be disarmed while the store is still full. The next rejected write raises it again.
        let alarm = alarms(&mut client).await;
        assert_eq!(alarm.len(), 1);
        assert_eq!(disarm(&mut client, alarm[0]).await, alarm);
        assert_eq!(alarms(&mut client).await, []);
        let refused = client
            .put(b"second", b"1")
            .await
            .expect_err("must exceed the quota");
        assert_eq!(refused.message(), text);
        assert_eq!(alarms(&mut client).await, alarm);
        if only_for_reeve("a_quota_of_a_few_pages_fits_a_few_keys") {
            let compaction = CompactionRequest {
                revision,
                physical: true,
            };
            let compacted = client.call::<CompactionResponse>(kv_methods::COMPACT, &compaction);
            compacted.await.expect("compaction must need no space");
            client.put(b"third", b"1").await.expect("put failed");
        }
    });
}

#[test]
#[allow(clippy::too_many_lines, reason = "one sequential scenario")]
fn defragmentation_shrinks_the_file_while_writes_continue() {
    let _permit = scheduler::shared();
    if !only_for_reeve("defragmentation_shrinks_the_file_while_writes_continue") {
        return;
    }
    let mut server = Launch::under_test().start();
    let pages = |server: &reeve_testing::server::Server| {
        let files = std::fs::read_dir(server.data_dir().join("member/snap"))
            .expect("failed to list the directory");
        let lengths = files.map(|entry| entry.unwrap().metadata().unwrap());
        lengths
            .filter(std::fs::Metadata::is_file)
            .map(|metadata| metadata.len())
            .max()
            .unwrap()
    };
    let (before, after) = run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for number in 0..600 {
            client
                .put(
                    format!("a {number}").as_bytes(),
                    &incompressible(VALUE_BYTES),
                )
                .await
                .unwrap();
        }
        client.put(b"b", b"kept").await.unwrap();
        let all = DeleteRangeRequest {
            key: "a".into(),
            range_end: "b".into(),
            ..DeleteRangeRequest::default()
        };
        let deleted: DeleteRangeResponse =
            client.call(kv_methods::DELETE_RANGE, &all).await.unwrap();
        let compaction = CompactionRequest {
            revision: deleted.header.expect("missing header").revision,
            physical: true,
        };
        let compacted = client.call::<CompactionResponse>(kv_methods::COMPACT, &compaction);
        compacted.await.unwrap();
        let before = (status(&mut client).await.db_size, pages(&server));
        let mut writer = Client::connect(&server.endpoint()).await;
        let started_at = Instant::now();
        let defragment = async {
            let request = DefragmentRequest::default();
            let response = client.call(maintenance_methods::DEFRAGMENT, &request).await;
            let response: DefragmentResponse = response.expect("defragment failed");
            assert_eq!(response.header, None, "must have no header, as in etcd");
        };
        let writes = async {
            let mut longest = Duration::ZERO;
            for number in 0..200 {
                let started_at = Instant::now();
                writer
                    .put(format!("c {number}").as_bytes(), b"v")
                    .await
                    .expect("put failed");
                longest = longest.max(started_at.elapsed());
            }
            longest
        };
        let ((), longest) = tokio::join!(defragment, writes);
        assert!(started_at.elapsed() < WAIT_TIMEOUT, "timed out");
        println!(
            "defragmentation: {:?}, longest put {longest:?}",
            started_at.elapsed()
        );
        (before, (status(&mut client).await.db_size, pages(&server)))
    });
    assert!(
        after.0 < before.0 / 4,
        "sizes shrank only from {before:?} to {after:?}"
    );
    assert!(
        after.1 < before.1 * 3 / 4,
        "sizes shrank only from {before:?} to {after:?}"
    );
    server.kill();
    server.restart();
    let full = run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        assert_eq!(client.get(b"b").await.unwrap().count, 1);
        assert_eq!(client.get(b"c 199").await.unwrap().count, 1);
        for number in 0..40 {
            let key = format!("d {number}");
            let value = incompressible(VALUE_BYTES);
            client
                .put(key.as_bytes(), &value)
                .await
                .expect("put failed");
        }
        delete_and_compact(&mut client).await;
        status(&mut client).await.db_size
    });
    // The server also defragments at startup if enough space is free.
    server.terminate();
    let launch = server.launch();
    let launch = launch.argument("--bootstrap-defrag-threshold-megabytes=1");
    let server = launch.start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        await_until!(
            WAIT_TIMEOUT,
            status(&mut client).await.db_size <= full / 2,
            "the file still has {full} bytes"
        );
    });
}

#[test]
fn a_skipped_startup_defragmentation_is_logged() {
    let _permit = scheduler::shared();
    let launch = Launch::under_test().argument("--bootstrap-defrag-threshold-megabytes=1000");
    let log = launch.start().stderr.lines_so_far().concat();
    assert!(log.contains("Skipping defragmentation"), "{log}");
}

/// The transaction with which the Kubernetes API server announces a compaction is exempt from the quota.
#[test]
fn kubernetes_can_compact_a_store_that_is_over_its_quota() {
    use reeve_api::etcdserverpb::{self as pb, compare::TargetUnion, request_op::Request};

    let _permit = scheduler::shared();
    if !only_for_reeve("kubernetes_can_compact_a_store_that_is_over_its_quota") {
        return;
    }
    let server = Launch::under_test()
        .argument("--quota-backend-bytes=2000000")
        .start();
    let compaction_txn = |key: &'static str| {
        let put = pb::PutRequest {
            key: key.into(),
            value: "0".into(),
            ..Default::default()
        };
        let get = pb::RangeRequest {
            key: key.into(),
            ..Default::default()
        };
        let branch_with = |request| {
            vec![pb::RequestOp {
                request: Some(request),
            }]
        };
        pb::TxnRequest {
            compare: vec![pb::Compare {
                key: key.into(),
                target_union: Some(TargetUnion::Version(0)),
                ..Default::default()
            }],
            success: branch_with(Request::RequestPut(put)),
            failure: branch_with(Request::RequestRange(get)),
        }
    };
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        fill(&mut client).await;
        let other = client
            .call::<pb::TxnResponse>(kv_methods::TXN, &compaction_txn("other"))
            .await;
        assert_eq!(
            other.expect_err("must exceed the quota").code(),
            tonic::Code::ResourceExhausted
        );
        let result = client
            .call::<pb::TxnResponse>(kv_methods::TXN, &compaction_txn("compact_rev_key"))
            .await;
        assert!(result.expect("the write must be exempt").succeeded);
    });
}

/// Tools take the difference between the two sizes for what a defragmentation would free. This test also passes with etcd.
#[test]
fn the_reported_size_omits_preallocated_space() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    let file = server.data_dir().join("member/snap/db");
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let value = incompressible(VALUE_BYTES);
        client.put(b"key", &value).await.expect("put failed");
        await_until!(
            WAIT_TIMEOUT,
            status(&mut client).await.db_size > VALUE_BYTES as i64,
            "the size does not include the value"
        );
        let reported = status(&mut client).await.db_size;
        let length = file.metadata().expect("stat failed").len();
        assert!(
            reported < 1 << 20 && length > 4 << 20,
            "{reported} of {length} bytes"
        );
    });
}
