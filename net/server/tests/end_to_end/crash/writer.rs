//! A writer with its own connection and keys, which records what was acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest, TxnResponse, kv_methods};

use reeve_testing::grpc::Client;
use reeve_testing::random::Random;

/// A key and value that were sent.
#[derive(Clone, Debug)]
pub struct Pair {
    pub key: String,
    pub value: Bytes,
}

/// A writer's record after the server was killed.
pub struct Written {
    /// The acknowledged requests in order, each with its revision.
    pub acknowledged: Vec<(i64, Vec<Pair>)>,
    /// The request that got no response. It may have been applied, but never partially.
    pub unanswered: Vec<Pair>,
}

/// Sends requests sequentially until one fails.
pub struct Writer {
    client: Client,
    random: Random,
    prefix: String,
    keys: u64,
    written: Written,
    /// Counts the responses to all writers in a round.
    answered: Arc<AtomicU64>,
}

impl Writer {
    pub fn new(
        client: Client,
        round: u64,
        number: u64,
        seed: u64,
        answered: Arc<AtomicU64>,
    ) -> Writer {
        Writer {
            client,
            random: Random::new(seed),
            prefix: format!("{}{number:02}/", prefix(round)),
            keys: 0,
            written: Written {
                acknowledged: Vec::new(),
                unanswered: Vec::new(),
            },
            answered,
        }
    }

    pub async fn run(mut self) -> Written {
        loop {
            let pairs = self.choose();
            self.written.unanswered.clone_from(&pairs);
            match send(&mut self.client, &pairs).await {
                Some(revision) => {
                    self.written.acknowledged.push((revision, pairs));
                    self.answered.fetch_add(1, Ordering::Relaxed);
                }
                None => return self.written,
            }
        }
    }

    /// Chooses the next write: a new key, an existing key, or several new keys in one transaction.
    fn choose(&mut self) -> Vec<Pair> {
        match self.random.below(10) {
            0..6 => vec![self.new_pair()],
            6..8 if self.keys > 0 => {
                let key = self.random.below(self.keys);
                vec![self.pair(key)]
            }
            _ => {
                let count = 2 + self.random.below(3);
                (0..count).map(|_| self.new_pair()).collect()
            }
        }
    }

    fn new_pair(&mut self) -> Pair {
        self.keys += 1;
        self.pair(self.keys - 1)
    }

    fn pair(&mut self, key: u64) -> Pair {
        // Occasionally write a large value, so that a WAL group (the entries of one write to the WAL) spans several blocks.
        let max_bytes = if self.random.chance(2, 100) {
            40_000
        } else {
            300
        };
        let length = self.random.below(max_bytes) as usize;
        Pair {
            key: format!("{}{key:06}", self.prefix),
            value: Bytes::from(self.random.bytes(length)),
        }
    }
}

/// The key prefix of a round.
pub fn prefix(round: u64) -> String {
    format!("round {round:05}/")
}

async fn send(client: &mut Client, pairs: &[Pair]) -> Option<i64> {
    if let [pair] = pairs {
        return client.put(pair.key.as_bytes(), &pair.value).await.ok();
    }
    let put = |pair: &Pair| RequestOp {
        request: Some(Request::RequestPut(PutRequest {
            key: Bytes::from(pair.key.clone()),
            value: pair.value.clone(),
            ..PutRequest::default()
        })),
    };
    let request = TxnRequest {
        success: pairs.iter().map(put).collect(),
        ..TxnRequest::default()
    };
    let response: TxnResponse = client.call(kv_methods::TXN, &request).await.ok()?;
    Some(response.header?.revision)
}
