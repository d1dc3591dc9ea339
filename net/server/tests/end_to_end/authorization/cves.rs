//! Regression tests for etcd's CVEs that a single request can trigger. Those that involve transactions are in
//! `engine/tests/authorization`.

use super::{AuthServer, PASSWORD, describe, log_in, run};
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

/// Grants a lease and attaches the key `b`, which the user `ann` may not read.
async fn lease_of_root(root: &mut Client) -> i64 {
    let grant = pb::LeaseGrantRequest {
        ttl: 600,
        ..Default::default()
    };
    let granted: pb::LeaseGrantResponse = root
        .call(lease_methods::LEASE_GRANT, &grant)
        .await
        .expect("lease grant failed");
    let put = pb::PutRequest {
        key: Bytes::from_static(b"b"),
        lease: granted.id,
        ..Default::default()
    };
    let path = reeve_api::etcdserverpb::kv_methods::PUT;
    let _: pb::PutResponse = root.call(path, &put).await.expect("write failed");
    granted.id
}

#[test]
fn cve_2023_32082_lease_keys_require_read_permission() {
    let _permit = scheduler::shared();
    run(async {
        let mut auth = AuthServer::start(Launch::under_test(), &read_a()).await;
        let id = lease_of_root(&mut auth.root).await;
        let fetch = |keys| pb::LeaseTimeToLiveRequest { id, keys };
        let path = lease_methods::LEASE_TIME_TO_LIVE;
        let ttl_only: pb::LeaseTimeToLiveResponse = auth
            .ann
            .call(path, &fetch(false))
            .await
            .expect("TimeToLive failed");
        assert!(ttl_only.keys.is_empty() && ttl_only.granted_ttl == 600);
        let with_keys: Result<pb::LeaseTimeToLiveResponse, _> =
            auth.ann.call(path, &fetch(true)).await;
        assert_eq!(
            with_keys.map_err(|status| describe(&status)),
            Err(DENIED.to_owned())
        );
        let with_keys: pb::LeaseTimeToLiveResponse = auth
            .root
            .call(path, &fetch(true))
            .await
            .expect("TimeToLive failed");
        assert_eq!(with_keys.keys, ["b"]);
    });
}

#[test]
fn cve_2026_33413_unauthenticated_requests_are_rejected() {
    let _permit = scheduler::shared();
    run(async {
        let mut auth = AuthServer::start(Launch::under_test(), &read_a()).await;
        let id = lease_of_root(&mut auth.root).await;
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
            let refused = auth.anonymous.call_raw(path, request.into()).await;
            let refused = describe(&refused.expect_err(path));
            assert_eq!(
                refused, "InvalidArgument: etcdserver: user name is empty",
                "{path}"
            );
        }
        let path = lease_methods::LEASE_REVOKE;
        let refused = auth.ann.call_raw(path, revoke.into()).await;
        assert_eq!(describe(&refused.expect_err(path)), DENIED);
    });
}

#[test]
fn cve_2026_73499_permission_on_one_key_does_not_cover_later_keys() {
    let _permit = scheduler::shared();
    run(async {
        let mut auth = AuthServer::start(Launch::under_test(), &read_a()).await;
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
            let responses = auth.ann.stream_raw(path, requests).await;
            let response = responses
                .expect("failed to open the stream")
                .message()
                .await
                .expect("no valid response");
            let response = pb::WatchResponse::decode(response.expect("no valid response"))
                .expect("no valid response");
            assert_eq!(response.canceled, is_refused, "{response:?}");
            assert!(
                response
                    .events
                    .iter()
                    .all(|event| event.kv.as_ref().is_none_or(|kv| kv.key == "a"))
            );
        }
    });
}

#[test]
fn cve_2021_28235_passwords_and_tokens_are_never_exposed() {
    let _permit = scheduler::shared();
    run(async {
        let hidden = "a-hidden-password";
        let launch = Launch::under_test()
            .argument("--log-level=debug")
            .argument("--enable-pprof")
            .argument(format!("--discovery-user=other:{hidden}"));
        let mut auth = AuthServer::start(launch, &read_a()).await;
        let wrong_password = "a-wrong-password";
        let refused = log_in(&mut auth.anonymous, "ann", wrong_password).await;
        let failed =
            "InvalidArgument: etcdserver: authentication failed, invalid user ID or password";
        assert_eq!(
            describe(&refused.expect_err("a wrong password must fail")),
            failed
        );
        let token = log_in(&mut auth.anonymous, "ann", PASSWORD)
            .await
            .expect("login failed");
        auth.ann.get(b"a").await.expect("ann must have access");
        let mut outputs = vec![("the log", auth.server.stderr.lines_so_far().concat())];
        let mut http = Http::connect(&auth.server.endpoint());
        for (page, response) in [
            ("/debug/vars", "cmdline"),
            ("/debug/pprof/cmdline", ""),
            ("/debug/pprof/goroutine?debug=1", ""),
            ("/metrics", "grpc_code=\"InvalidArgument\""),
        ] {
            let body = http.request("GET", page, &[], "").body;
            assert!(body.contains(response), "{page}: {body}");
            assert!(
                !body.contains("--discovery"),
                "{page} shows arguments: {body}"
            );
            outputs.push((page, body));
        }
        // Errors must not echo the invalid credentials.
        for (path, request) in [
            (
                "authenticate",
                format!(r#"{{"name":"ann","password":"{wrong_password}"}}"#),
            ),
            (
                "authenticate",
                format!(r#"{{"name":7,"password":"{wrong_password}"}}"#),
            ),
            ("status", format!(r#"{{"token":"{wrong_password}"}}"#)),
        ] {
            let path = format!("/v3/auth/{path}");
            let header = format!("Authorization: {token}");
            let response = http.request("POST", &path, &[&header], &request);
            outputs.push(("an error", response.body));
        }
        for (source, text) in &outputs {
            for secret in [wrong_password, hidden, PASSWORD, "$2a$", &token] {
                assert!(
                    !text.contains(secret),
                    "{secret} appears in {source}:\n{text}"
                );
            }
        }
        // Only the password's hash may be on disk.
        let data = crate::bad_input::contents(auth.server.data_dir());
        let is_on_disk = |text: &str| {
            let text = Regex::new(&regex::escape(text)).expect("invalid regex");
            data.values().any(|bytes| text.is_match(bytes))
        };
        assert!(!is_on_disk(wrong_password) && !is_on_disk(PASSWORD));
        assert!(is_on_disk("$2a$"));
    });
}

#[test]
fn cve_2018_16886_the_gateway_does_not_authenticate_by_common_name() {
    let _permit = scheduler::shared();
    run(async {
        let auth = AuthServer::start(Launch::under_test(), &read_a()).await;
        let mut gateway = auth.anonymous.clone().with("grpcgateway-accept", "*/*");
        let refused = gateway
            .get(b"a")
            .await
            .expect_err("must fail without a user");
        assert_eq!(
            describe(&refused),
            "InvalidArgument: etcdserver: user name is empty"
        );
    });
}

#[test]
fn unauthenticated_requests_leave_no_lease_behind() {
    let _permit = scheduler::shared();
    run(async {
        let mut auth = AuthServer::start(Launch::under_test(), &read_a()).await;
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
            let refused = auth.anonymous.call_raw(path, request.into()).await;
            let refused = describe(&refused.expect_err(path));
            assert_eq!(refused, "Unknown: etcdserver: user name is empty", "{path}");
        }
        let path = lease_methods::LEASE_LEASES;
        let leases: pb::LeaseLeasesResponse = auth
            .root
            .call(path, &pb::LeaseLeasesRequest {})
            .await
            .expect("lease list failed");
        assert!(leases.leases.is_empty(), "{leases:?}");
    });
}
