//! The holes that etcd has had, as far as a single call shows them. Those in transactions are tested where commands are
//! applied (`engine/tests/authorization`).

use super::{Guarded, PASSWORD, log_in, run, said};
use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::{
    self as pb, cluster_methods, lease_methods, maintenance_methods, watch_methods,
};
use reeve_api::v3electionpb::{CampaignRequest, election_methods};
use reeve_api::v3lockpb::{LockRequest, lock_methods};
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::scheduler;
use reeve_testing::server::Launch;
use regex::bytes::Regex;

const DENIED: &str = "PermissionDenied: etcdserver: permission denied";

fn read_a() -> [(i32, &'static str, &'static str); 1] {
    [(2, "a", "")]
}

/// A lease with the key `b`, which ann may not see.
async fn lease_of_root(root: &mut Client) -> i64 {
    let grant = pb::LeaseGrantRequest {
        ttl: 600,
        ..Default::default()
    };
    let granted: pb::LeaseGrantResponse = root
        .call(lease_methods::LEASE_GRANT, &grant)
        .await
        .expect("a lease");
    let put = pb::PutRequest {
        key: Bytes::from_static(b"b"),
        lease: granted.id,
        ..Default::default()
    };
    let path = reeve_api::etcdserverpb::kv_methods::PUT;
    let _: pb::PutResponse = root.call(path, &put).await.expect("a write");
    granted.id
}

#[test]
fn cve_2023_32082_keys_of_a_lease_are_shown_to_those_who_may_read_them() {
    let _permit = scheduler::shared();
    run(async {
        let mut guarded = Guarded::start(Launch::under_test(), &read_a()).await;
        let id = lease_of_root(&mut guarded.root).await;
        let ask = |keys| pb::LeaseTimeToLiveRequest { id, keys };
        let path = lease_methods::LEASE_TIME_TO_LIVE;
        let times: pb::LeaseTimeToLiveResponse =
            guarded.ann.call(path, &ask(false)).await.expect("times");
        assert!(times.keys.is_empty() && times.granted_ttl == 600);
        let shown: Result<pb::LeaseTimeToLiveResponse, _> =
            guarded.ann.call(path, &ask(true)).await;
        assert_eq!(
            shown.map_err(|status| said(&status)),
            Err(DENIED.to_owned())
        );
        let shown: pb::LeaseTimeToLiveResponse =
            guarded.root.call(path, &ask(true)).await.expect("the keys");
        assert_eq!(shown.keys, ["b"]);
    });
}

#[test]
fn cve_2026_33413_nothing_is_answered_to_those_who_have_not_logged_in() {
    let _permit = scheduler::shared();
    run(async {
        let mut guarded = Guarded::start(Launch::under_test(), &read_a()).await;
        let id = lease_of_root(&mut guarded.root).await;
        let revoke = pb::LeaseRevokeRequest { id }.encode_to_vec();
        let grant = pb::LeaseGrantRequest { ttl: 60, id: 0 }.encode_to_vec();
        for (path, request) in [
            (cluster_methods::MEMBER_LIST, Vec::new()),
            (maintenance_methods::ALARM, Vec::new()),
            (maintenance_methods::STATUS, Vec::new()),
            (lease_methods::LEASE_GRANT, grant),
            (lease_methods::LEASE_REVOKE, revoke.clone()),
            (lease_methods::LEASE_LEASES, Vec::new()),
        ] {
            let refused = guarded.nobody.call_raw(path, request.into()).await;
            let refused = said(&refused.expect_err(path));
            assert_eq!(
                refused, "InvalidArgument: etcdserver: user name is empty",
                "{path}"
            );
        }
        let path = lease_methods::LEASE_REVOKE;
        let refused = guarded.ann.call_raw(path, revoke.into()).await;
        assert_eq!(said(&refused.expect_err(path)), DENIED);
    });
}

#[test]
fn cve_2026_73499_a_right_on_one_key_does_not_show_all_behind_it() {
    let _permit = scheduler::shared();
    run(async {
        let mut guarded = Guarded::start(Launch::under_test(), &read_a()).await;
        for (range_end, is_refused) in [("", false), ("\0", true), ("b", true)] {
            let create = pb::WatchCreateRequest {
                key: Bytes::from_static(b"a"),
                range_end: Bytes::from_static(range_end.as_bytes()),
                start_revision: 1,
                ..Default::default()
            };
            let request = pb::WatchRequest {
                request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
            };
            let requests = tokio_stream::iter([Bytes::from(request.encode_to_vec())]);
            let path = watch_methods::WATCH;
            let answers = guarded.ann.stream_raw(path, requests).await;
            let answer = answers
                .expect("a stream")
                .message()
                .await
                .expect("an answer");
            let answer = pb::WatchResponse::decode(answer.expect("an answer")).expect("an answer");
            assert_eq!(answer.canceled, is_refused, "{answer:?}");
            assert!(
                answer
                    .events
                    .iter()
                    .all(|event| event.kv.as_ref().is_none_or(|kv| kv.key == "a"))
            );
        }
    });
}

#[test]
fn cve_2021_28235_passwords_and_tokens_reach_no_log_and_no_page() {
    let _permit = scheduler::shared();
    run(async {
        let hidden = "a-hidden-password";
        let launch = Launch::under_test()
            .argument("--log-level=debug")
            .argument("--enable-pprof")
            .argument(format!("--discovery-user=other:{hidden}"));
        let mut guarded = Guarded::start(launch, &read_a()).await;
        let wrong = "a-wrong-password";
        let refused = log_in(&mut guarded.nobody, "ann", wrong).await;
        let failed =
            "InvalidArgument: etcdserver: authentication failed, invalid user ID or password";
        assert_eq!(said(&refused.expect_err("it is wrong")), failed);
        let token = log_in(&mut guarded.nobody, "ann", PASSWORD)
            .await
            .expect("a token");
        guarded.ann.get(b"a").await.expect("a right");
        let mut told = vec![("the log", guarded.server.stderr.so_far().concat())];
        let mut http = Http::connect(&guarded.server.endpoint());
        for (page, answer) in [
            ("/debug/vars", "--discovery-user=other"),
            ("/debug/pprof/cmdline", "--discovery-user=other"),
            ("/debug/pprof/goroutine?debug=1", ""),
            ("/metrics", "grpc_code=\"InvalidArgument\""),
        ] {
            let body = http.ask("GET", page, &[], "").body;
            assert!(body.contains(answer), "{page}: {body}");
            told.push((page, body));
        }
        // Errors repeat nothing of what was wrong.
        for (path, request) in [
            (
                "authenticate",
                format!(r#"{{"name":"ann","password":"{wrong}"}}"#),
            ),
            (
                "authenticate",
                format!(r#"{{"name":7,"password":"{wrong}"}}"#),
            ),
            ("status", format!(r#"{{"token":"{wrong}"}}"#)),
        ] {
            let path = format!("/v3/auth/{path}");
            let header = format!("Authorization: {token}");
            let answer = http.ask("POST", &path, &[&header], &request);
            told.push(("an error", answer.body));
        }
        for (place, text) in &told {
            for secret in [wrong, hidden, PASSWORD, "$2a$", &token] {
                assert!(
                    !text.contains(secret),
                    "{secret} stands in {place}:\n{text}"
                );
            }
        }
        // What is on the disk is a hash; the password itself is nowhere.
        let data = crate::bad_input::contents(guarded.server.data_dir());
        let holds = |text: &str| {
            let text = Regex::new(&regex::escape(text)).expect("a pattern");
            data.values().any(|bytes| text.is_match(bytes))
        };
        assert!(!holds(wrong) && !holds("secret"));
        assert!(holds("$2a$"));
    });
}

#[test]
fn cve_2018_16886_a_gateway_is_not_taken_for_whom_its_certificate_names() {
    let _permit = scheduler::shared();
    run(async {
        let guarded = Guarded::start(Launch::under_test(), &read_a()).await;
        let mut gateway = guarded.nobody.clone().with("grpcgateway-accept", "*/*");
        let refused = gateway.get(b"a").await.expect_err("nobody asks");
        assert_eq!(
            said(&refused),
            "InvalidArgument: etcdserver: user name is empty"
        );
    });
}

#[test]
fn whoever_has_not_logged_in_leaves_no_lease_behind() {
    let _permit = scheduler::shared();
    run(async {
        let mut guarded = Guarded::start(Launch::under_test(), &read_a()).await;
        let lock = LockRequest {
            name: Bytes::from_static(b"a"),
            lease: 0,
        };
        let campaign = CampaignRequest {
            name: Bytes::from_static(b"a"),
            ..Default::default()
        };
        for (path, request) in [
            (lock_methods::LOCK, lock.encode_to_vec()),
            (election_methods::CAMPAIGN, campaign.encode_to_vec()),
        ] {
            let refused = guarded.nobody.call_raw(path, request.into()).await;
            let refused = said(&refused.expect_err(path));
            assert_eq!(refused, "Unknown: etcdserver: user name is empty", "{path}");
        }
        let path = lease_methods::LEASE_LEASES;
        let leases: pb::LeaseLeasesResponse = guarded
            .root
            .call(path, &pb::LeaseLeasesRequest {})
            .await
            .expect("a list");
        assert!(leases.leases.is_empty(), "{leases:?}");
    });
}
