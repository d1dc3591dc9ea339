//! Locks and elections: clients that take turns, beside etcd step by step.
//!
//! Each story is told to both servers and gives lines of what came of it, which must be the same. Leases have numbers of
//! their own choice, so that keys and revisions are the same as well.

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
use reeve_testing::run;
use reeve_testing::server::Launch;

/// Long enough for an answer that does not have to wait.
const MOMENT: Duration = Duration::from_millis(300);

/// When what must come has not come. A failure, not a measure.
const PATIENCE: Duration = Duration::from_secs(30);

/// A client, and what has become of its calls.
struct Story {
    client: Client,
    lines: Vec<String>,
}

/// Tells a story to the server under test, and to etcd if it is there.
fn compare(name: &str, story: impl AsyncFn(&mut Story)) {
    let tell = |launch: Launch| {
        let server = launch.start();
        run(async {
            let client = Client::connect(&server.endpoint()).await;
            let lines = Vec::new();
            let mut told = Story { client, lines };
            story(&mut told).await;
            told.lines
        })
    };
    let own = tell(Launch::under_test());
    if let Some(oracle) = Oracle::find(name) {
        let expected = tell(Launch::program(oracle.etcd()));
        assert_eq!(own, expected, "{name}: under test, etcd");
    }
}

impl Story {
    fn note(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
    }

    /// Grants leases with these numbers.
    async fn grant(&mut self, ids: &[i64]) {
        for &id in ids {
            let request = LeaseGrantRequest { id, ttl: 1000 };
            let granted: Result<LeaseGrantResponse, _> =
                self.client.call(lease_methods::LEASE_GRANT, &request).await;
            granted.expect("a lease");
        }
    }

    async fn revoke(&mut self, id: i64) {
        let request = LeaseRevokeRequest { id };
        let revoked: Result<LeaseRevokeResponse, _> = self
            .client
            .call(lease_methods::LEASE_REVOKE, &request)
            .await;
        revoked.expect("the end of a lease");
    }

    /// Makes a call and notes what came of it.
    async fn call<A: Shown>(&mut self, path: &'static str, request: &impl Message) {
        let answer = self.client.call::<A>(path, request).await;
        self.note(shown(path, answer));
    }

    /// Makes a call that has to wait; what comes of it is given later.
    async fn begin<A: Shown>(&mut self, path: &'static str, request: &impl Message) -> Waiting {
        let mut client = self.client.clone();
        let request = Bytes::from(request.encode_to_vec());
        let mut task = tokio::spawn(async move {
            let answer = client.call_raw(path, request).await;
            shown(
                path,
                answer.map(|answer| A::decode(answer).expect("an answer")),
            )
        });
        let early = tokio::time::timeout(MOMENT, &mut task).await;
        assert!(early.is_err(), "{path} does not wait: {early:?}");
        Waiting(task)
    }

    /// Notes what has come of a call that waited.
    async fn end(&mut self, waiting: Waiting) {
        let line = tokio::time::timeout(PATIENCE, waiting.0).await;
        self.note(line.expect("it comes to an end").expect("no panic"));
    }

    /// Notes when a key is gone, which has to happen.
    async fn until_gone(&mut self, key: &[u8]) {
        let gone = async {
            while !self.client.get(key).await.expect("a read").kvs.is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(PATIENCE, gone)
            .await
            .expect("the key goes");
        self.note(format!("{} is gone", key.escape_ascii()));
    }
}

/// A call that waits for its turn.
struct Waiting(JoinHandle<String>);

impl Waiting {
    /// The client gives up.
    fn abandon(self) {
        self.0.abort();
    }
}

/// An answer as it is compared.
trait Shown: Message + Default + std::fmt::Debug + 'static {
    /// The header, whose identifiers are the server's own.
    fn header(&mut self) -> &mut Option<ResponseHeader>;
}

fn shown<A: Shown>(path: &str, answer: Result<A, tonic::Status>) -> String {
    match answer {
        Ok(mut answer) => {
            let header = answer.header().as_mut().expect("a header");
            assert!(header.cluster_id != 0 && header.member_id != 0 && header.raft_term != 0);
            (header.cluster_id, header.member_id, header.raft_term) = (0, 0, 0);
            format!("{path}: {answer:?}")
        }
        Err(status) => format!("{path}: {:?} {:?}", status.code(), status.message()),
    }
}

macro_rules! with_header {
    ($($answer:ty),* $(,)?) => {
        $(impl Shown for $answer {
            fn header(&mut self) -> &mut Option<ResponseHeader> {
                &mut self.header
            }
        })*
    };
}
use with_header;
