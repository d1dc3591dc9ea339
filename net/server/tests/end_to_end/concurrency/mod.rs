//! Compares the lock and election services with etcd's, step by step.
//!
//! Each scenario runs against both servers and produces a transcript, and the transcripts must be equal. Lease IDs are fixed, so
//! that keys and revisions are equal too.

mod elections;
mod locks;

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse, ResponseHeader,
    lease_methods,
};
use tokio::task::JoinHandle;

use reeve_testing::grpc::Client;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;
use reeve_testing::{await_until, run};

/// A request without a response after this time counts as blocked.
const BLOCKED_AFTER: Duration = Duration::from_millis(300);

/// Time limit for an expected response. It only detects hangs.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A client and the transcript of its requests.
struct Scenario {
    client: Client,
    lines: Vec<String>,
}

/// Runs a scenario against the server under test, and against etcd if it is available.
fn compare(name: &str, scenario: impl AsyncFn(&mut Scenario)) {
    let transcript_of = |launch: Launch| {
        let server = launch.start();
        run(async {
            let client = Client::connect(&server.endpoint()).await;
            let lines = Vec::new();
            let mut state = Scenario { client, lines };
            scenario(&mut state).await;
            state.lines
        })
    };
    let actual = transcript_of(Launch::under_test());
    if let Some(oracle) = Oracle::find(name) {
        let expected = transcript_of(Launch::program(oracle.etcd()));
        assert_eq!(
            actual, expected,
            "{name} differs (left: under test, right: etcd)"
        );
    }
}

impl Scenario {
    fn record(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
    }

    /// Grants leases with these IDs.
    async fn grant(&mut self, ids: &[i64]) {
        for &id in ids {
            let request = LeaseGrantRequest { id, ttl: 1000 };
            let granted: Result<LeaseGrantResponse, _> =
                self.client.call(lease_methods::LEASE_GRANT, &request).await;
            granted.expect("lease grant failed");
        }
    }

    async fn revoke(&mut self, id: i64) {
        let request = LeaseRevokeRequest { id };
        let revoked: Result<LeaseRevokeResponse, _> = self
            .client
            .call(lease_methods::LEASE_REVOKE, &request)
            .await;
        revoked.expect("lease revoke failed");
    }

    /// Sends a request and records the result.
    async fn call<A: Comparable>(&mut self, path: &'static str, request: &impl Message) {
        let response = self.client.call::<A>(path, request).await;
        self.record(describe(path, response));
    }

    async fn revision(&mut self) -> i64 {
        let response = self.client.get(b"any").await.expect("read failed");
        response.header.expect("missing header").revision
    }

    /// Sends a request that must write its key and then block. [`Scenario::end`] records its result.
    async fn begin<A: Comparable>(
        &mut self,
        path: &'static str,
        request: &impl Message,
    ) -> BlockedRequest {
        let (before, mut client) = (self.revision().await, self.client.clone());
        let request = Bytes::from(request.encode_to_vec());
        let mut task = tokio::spawn(async move {
            let response = client.call_raw(path, request).await;
            describe(
                path,
                response.map(|response| A::decode(response).expect("no valid response")),
            )
        });
        // Later requests must not overtake the write, however slow the server is.
        await_until!(
            RESPONSE_TIMEOUT,
            self.revision().await != before || task.is_finished(),
            "{path} wrote no key"
        );
        let early_result = tokio::time::timeout(BLOCKED_AFTER, &mut task).await;
        assert!(
            early_result.is_err(),
            "{path} did not block: {early_result:?}"
        );
        BlockedRequest(task)
    }

    /// Records the result of a blocked request.
    async fn end(&mut self, waiting: BlockedRequest) {
        let line = tokio::time::timeout(RESPONSE_TIMEOUT, waiting.0).await;
        self.record(
            line.expect("no response in time")
                .expect("the task panicked"),
        );
    }

    /// Waits until a key is deleted, and records that.
    async fn await_deletion(&mut self, key: &[u8]) {
        let deletion = async {
            while !self
                .client
                .get(key)
                .await
                .expect("read failed")
                .kvs
                .is_empty()
            {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(RESPONSE_TIMEOUT, deletion)
            .await
            .expect("the key was not deleted");
        self.record(format!("{} is gone", key.escape_ascii()));
    }
}

/// A blocked request.
struct BlockedRequest(JoinHandle<String>);

impl BlockedRequest {
    /// Cancels the request.
    fn abandon(self) {
        self.0.abort();
    }
}

/// A response that can be compared between servers.
trait Comparable: Message + Default + std::fmt::Debug + 'static {
    /// The header, whose IDs differ between servers.
    fn header(&mut self) -> &mut Option<ResponseHeader>;
}

fn describe<A: Comparable>(path: &str, response: Result<A, tonic::Status>) -> String {
    match response {
        Ok(mut response) => {
            let header = response.header().as_mut().expect("missing header");
            assert!(header.cluster_id != 0 && header.member_id != 0 && header.raft_term != 0);
            (header.cluster_id, header.member_id, header.raft_term) = (0, 0, 0);
            format!("{path}: {response:?}")
        }
        Err(status) => format!("{path}: {:?} {:?}", status.code(), status.message()),
    }
}

macro_rules! with_header {
    ($($response:ty),* $(,)?) => {
        $(impl Comparable for $response {
            fn header(&mut self) -> &mut Option<ResponseHeader> {
                &mut self.header
            }
        })*
    };
}
use with_header;
