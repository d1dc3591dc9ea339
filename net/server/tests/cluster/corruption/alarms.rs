//! Raising and disarming the CORRUPT alarm through the API. These tests also pass with `REEVE_BIN` set to etcd.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use reeve_api::etcdserverpb::{AlarmMember, AlarmType, alarm_request::AlarmAction};
use tonic::Code;

use super::{ALARM_TIMEOUT, await_listed, change_alarm, members_with_alarm, status};
use crate::members::Plan;
use reeve_testing::etcdctl::Etcdctl;
use reeve_testing::grpc::Client;
use reeve_testing::programs::Oracle;
use reeve_testing::{run, scheduler, wait};

/// No member has this ID. An alarm may name any ID.
const UNKNOWN_MEMBER: u64 = 0xbad;

/// The response of `/health`.
fn health(endpoint: &str) -> String {
    let mut stream = TcpStream::connect(endpoint).expect("failed to connect");
    stream
        .set_read_timeout(Some(ALARM_TIMEOUT))
        .expect("failed to set the read timeout");
    let request = format!("GET /health HTTP/1.1\r\nHost: {endpoint}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("write failed");
    let mut response = String::new();
    stream
        .read_to_string(&mut response)
        .expect("no valid response");
    response
}

/// Asserts that the member rejects writes and serves reads.
async fn assert_read_only(endpoint: &str) {
    let mut client = Client::connect(endpoint).await;
    let refused = client
        .put(b"k", b"no")
        .await
        .expect_err("the request must fail");
    assert_eq!(refused.code(), Code::DataLoss, "{refused:?}");
    assert_eq!(refused.message(), "etcdserver: corrupt cluster");
    let read = client.get(b"k").await.expect("reads must still work");
    assert_eq!(read.kvs[0].value, &b"v"[..]);
    let reported = status(endpoint).await;
    let text = format!("memberID:{UNKNOWN_MEMBER}");
    let is_alarm_error =
        |error: &String| error.starts_with(&text) && error.contains("alarm:CORRUPT");
    assert!(
        reported.errors.iter().any(is_alarm_error),
        "{:?}",
        reported.errors
    );
}

#[test]
#[allow(clippy::too_many_lines, reason = "one sequential scenario")]
fn a_corrupt_alarm_blocks_writes_until_it_is_disarmed() {
    let _permit = scheduler::shared();
    let test = "a_corrupt_alarm_blocks_writes_until_it_is_disarmed";
    let Some(oracle) = Oracle::find(test) else {
        return;
    };
    let mut cluster = Plan::new(3).without_proxies().start();
    let leader = cluster.leader();
    let endpoints = cluster.endpoints();
    let write = |member: usize| {
        run(async {
            let mut client = Client::connect(&endpoints[member]).await;
            client.put(b"k", b"v").await
        })
    };
    write(leader).expect("put failed");
    let raised = AlarmMember {
        member_id: UNKNOWN_MEMBER,
        alarm: AlarmType::Corrupt as i32,
    };
    // Raising the alarm succeeds only after all members have reported which command format (Raft entry encoding) they support.
    let follower = &endpoints[(leader + 1) % 3];
    let reported = wait::until_ok(ALARM_TIMEOUT, || {
        run(change_alarm(
            follower,
            AlarmAction::Activate,
            UNKNOWN_MEMBER,
        ))
    });
    assert_eq!(reported, [raised]);
    let raised_again = run(change_alarm(
        &endpoints[leader],
        AlarmAction::Activate,
        UNKNOWN_MEMBER,
    ));
    assert_eq!(raised_again.expect("alarm request failed"), [raised]);
    for endpoint in &endpoints {
        run(assert_read_only(endpoint));
        let health = health(endpoint);
        assert!(
            health.contains("503") && health.contains("ALARM CORRUPT"),
            "{health}"
        );
        let reported = run(members_with_alarm(endpoint, AlarmType::Corrupt));
        assert_eq!(reported.expect("alarm list failed"), [UNKNOWN_MEMBER]);
        let other = run(members_with_alarm(endpoint, AlarmType::Nospace));
        assert_eq!(other.expect("alarm list failed"), [0_u64; 0]);
    }
    // The alarm survives a restart of all members.
    for member in 0..3 {
        cluster.kill(member);
    }
    for member in 0..3 {
        cluster.respawn(member);
    }
    cluster.leader();
    await_listed(&mut cluster, &[0, 1, 2], &[UNKNOWN_MEMBER]);
    for endpoint in &endpoints {
        run(assert_read_only(endpoint));
    }
    let other = run(change_alarm(
        &endpoints[0],
        AlarmAction::Deactivate,
        UNKNOWN_MEMBER + 1,
    ));
    assert_eq!(other.expect("disarm failed"), []);
    let disarmed = Etcdctl {
        program: oracle.etcdctl(),
        endpoint: endpoints[0].clone(),
    }
    .request(&["alarm".to_owned(), "disarm".to_owned()]);
    let printed = String::from_utf8_lossy(&disarmed.stdout).replace("  ", " ");
    let expected = format!("memberID:{UNKNOWN_MEMBER} alarm:CORRUPT");
    let mut lines = printed.lines();
    let is_printed = lines.any(|line| line.trim() == expected);
    assert!(is_printed, "{disarmed:?}");
    await_listed(&mut cluster, &[0, 1, 2], &[]);
    for (member, endpoint) in endpoints.iter().enumerate() {
        write(member).expect("writes must work again");
        let health = health(endpoint);
        assert!(health.contains("\"health\":\"true\""), "{health}");
    }
}
