//! Many slow lists next to a steady stream of puts and regular compactions.

use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes, BytesMut};
use prost::Message as _;
use reeve_api::etcdserverpb::*;
use reeve_api::mvccpb::KeyValue;
use tokio::task::JoinSet;

use super::fixture::{Fixture, key, value};
use super::results::{branch, everything};
use reeve_testing::grpc::Client;
use reeve_testing::http2::*;
use reeve_testing::process::resident_bytes;
use reeve_testing::{notice, run, tier};

/// The test runs in steps. Each step writes, starts one list, and reads a part of every open list.
struct Size {
    keys: usize,
    key_bytes: usize,
    value_bytes: usize,
    listed_keys: usize,
    steps: usize,
    min_step_time: Duration,
    puts_per_step: usize,
    puts_per_request: usize,
    read_bytes_per_step: u32,
    /// A compaction keeps the revisions of half as many steps.
    steps_per_compaction: usize,
}

/// 2,000 puts/s for five minutes, next to 200 lists of 5 MB that are read at 100 KB/s.
const FULL: Size = Size {
    keys: 200_000,
    key_bytes: 50,
    value_bytes: 135,
    listed_keys: 25_000,
    steps: 1200,
    min_step_time: Duration::from_millis(250),
    puts_per_step: 500,
    puts_per_request: 1,
    read_bytes_per_step: 25_000,
    steps_per_compaction: 240,
};

/// With long keys, few puts replace many pages.
const SMALL: Size = Size {
    keys: 20_000,
    key_bytes: 400,
    value_bytes: 100,
    listed_keys: 3000,
    steps: 80,
    min_step_time: Duration::ZERO,
    puts_per_step: 750,
    puts_per_request: 125,
    read_bytes_per_step: 35_000,
    steps_per_compaction: 50,
};

impl Size {
    fn key(&self, number: usize) -> Bytes {
        let mut key = key(number as u64).to_vec();
        key.resize(self.key_bytes, b'x');
        key.into()
    }
}

struct Writer {
    client: Client,
    puts: usize,
    /// The number of each key's last put, which determines its value.
    last_puts: Vec<u64>,
}

impl Writer {
    /// Puts `count` different keys concurrently, and returns the revision.
    async fn write(&mut self, size: &Size, count: usize, per_request: usize) -> i64 {
        let mut calls = JoinSet::new();
        for _ in 0..count / per_request {
            let success = branch((0..per_request).map(|_| {
                self.puts += 1;
                let number = self.puts * 7919 % size.keys;
                self.last_puts[number] = self.puts as u64;
                request_op::Request::RequestPut(PutRequest {
                    key: size.key(number),
                    value: value(self.puts as u64, size.value_bytes),
                    ..PutRequest::default()
                })
            }));
            let txn = TxnRequest {
                success,
                ..TxnRequest::default()
            };
            let mut client = self.client.clone();
            calls.spawn(async move { client.call::<TxnResponse>(kv_methods::TXN, &txn).await });
        }
        let responses = calls.join_all().await.into_iter();
        let headers = responses.filter_map(|response| response.expect("put failed").header);
        headers.map(|header| header.revision).max().expect("no put")
    }

    async fn compact(&mut self, revision: i64) {
        let request = CompactionRequest {
            revision,
            physical: false,
        };
        let response = self
            .client
            .call::<CompactionResponse>(kv_methods::COMPACT, &request);
        response.await.expect("compaction failed");
    }
}

struct List {
    connection: Connection,
    revision: i64,
    last_puts: Vec<u64>,
    checked_keys: usize,
    unchecked: BytesMut,
    received_bytes: usize,
}

impl List {
    fn start(fixture: &Fixture, size: &Size, writer: &Writer, revision: i64) -> List {
        let request = RangeRequest {
            range_end: size.key(size.listed_keys),
            ..everything()
        };
        let mut connection = Connection::open(&fixture.server.endpoint());
        // The stream starts without a flow-control window, and the connection with a large one.
        connection.send(&frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]));
        connection.send(&frame(WINDOW_UPDATE, 0, 0, &[0x40, 0, 0, 0]));
        connection.send(&frame(
            HEADERS,
            END_HEADERS,
            1,
            &call_headers(kv_methods::RANGE),
        ));
        connection.send(&frame(
            DATA,
            END_STREAM,
            1,
            &message(&request.encode_to_vec()),
        ));
        List {
            connection,
            revision,
            last_puts: writer.last_puts[..size.listed_keys].to_vec(),
            checked_keys: 0,
            unchecked: BytesMut::new(),
            received_bytes: 0,
        }
    }

    /// Reads and checks the part of one step. Returns whether the call is still open.
    fn read(&mut self, size: &Size) -> bool {
        let end = self.received_bytes + size.read_bytes_per_step as usize;
        while self.received_bytes < end {
            match self.connection.frame(Duration::from_secs(120)) {
                (DATA, bytes) => {
                    let prefix = 5_usize.saturating_sub(self.received_bytes);
                    self.received_bytes += bytes.len();
                    self.unchecked.extend_from_slice(&bytes[prefix..]);
                    self.check(size);
                }
                (HEADERS | RST_STREAM, _) if self.received_bytes > 0 => return false,
                _ => {}
            }
        }
        true
    }

    fn check(&mut self, size: &Size) {
        const KVS_TAG: u8 = 0x12;
        while let Some(mut rest) = self.unchecked.strip_prefix(&[KVS_TAG])
            && let Ok(pair) = KeyValue::decode_length_delimited(&mut rest)
        {
            assert_eq!(pair.key, size.key(self.checked_keys));
            assert_eq!(
                pair.value,
                value(self.last_puts[self.checked_keys], size.value_bytes)
            );
            self.checked_keys += 1;
            let length = self.unchecked.len() - rest.len();
            self.unchecked.advance(length);
        }
    }
}

/// Reads a part of every list, and removes those that have ended. Returns how many of those were complete.
fn read_lists(lists: &mut Vec<List>, size: &Size, compacted: i64) -> usize {
    let window = frame(WINDOW_UPDATE, 0, 1, &size.read_bytes_per_step.to_be_bytes());
    for list in &mut *lists {
        list.connection.send(&window);
    }
    let mut complete = 0;
    for list in lists.extract_if(.., |list| !list.read(size)) {
        if list.checked_keys < size.listed_keys {
            assert!(
                list.revision < compacted,
                "a list failed without a compaction"
            );
            continue;
        }
        let summary = RangeResponse::decode(list.unchecked).expect("invalid response");
        assert_eq!(summary.count, size.listed_keys as i64);
        assert_eq!(
            summary.header.map(|header| header.revision),
            Some(list.revision)
        );
        complete += 1;
    }
    complete
}

/// The member's memory, the size of its file and the bytes in use, in MiB.
fn sample(fixture: &Fixture) -> [u64; 3] {
    let file = fixture.metric("etcd_mvcc_db_total_size_in_bytes") as u64;
    let used = fixture.metric("etcd_mvcc_db_total_size_in_use_in_bytes") as u64;
    [resident_bytes(fixture.server.pid()), file, used].map(|bytes| bytes >> 20)
}

#[test]
fn memory_and_file_level_off() {
    let size = tier::size(&SMALL, &SMALL, &FULL);
    let fixture = Fixture::new("slow lists");
    let mut samples = Vec::new();
    run(async {
        let mut writer = Writer {
            client: fixture.client().await,
            puts: 0,
            last_puts: vec![0; size.keys],
        };
        while writer.puts < size.keys {
            writer.write(size, 1000, 125).await;
        }
        let mut lists = Vec::new();
        let mut revisions = Vec::new();
        let (mut compacted, mut complete) = (0, 0);
        let started_at = Instant::now();
        for step in 1..=size.steps {
            let revision = writer
                .write(size, size.puts_per_step, size.puts_per_request)
                .await;
            revisions.push(revision);
            lists.push(List::start(&fixture, size, &writer, revision));
            complete += read_lists(&mut lists, size, compacted);
            if step % size.steps_per_compaction == 0 {
                compacted = revisions[step - size.steps_per_compaction / 2];
                writer.compact(compacted).await;
            }
            if step % (size.steps / 20) == 0 {
                samples.push(sample(&fixture));
            }
            tokio::time::sleep_until((started_at + size.min_step_time * step as u32).into()).await;
        }
        let rate = (size.steps * size.puts_per_step) as f64 / started_at.elapsed().as_secs_f64();
        while !lists.is_empty() {
            complete += read_lists(&mut lists, size, compacted);
        }
        notice(&format!(
            "slow lists: {rate:.0} puts/s, {complete} of {} lists complete; MiB of memory, file and data: {samples:?}",
            size.steps
        ));
    });
    fixture.finish();
    let peaks = |samples: &[[u64; 3]]| {
        [0, 1, 2].map(|at| samples.iter().map(|sample| sample[at]).fold(0, u64::max))
    };
    let [earlier_memory, earlier_file, _] = peaks(&samples[..13]);
    let [memory, file, used] = peaks(&samples);
    assert!(
        file <= 2 * used + 128,
        "a file of {file} MiB for {used} MiB"
    );
    // The small case ends before it reaches a steady state.
    assert!(!tier::is_release() || memory <= earlier_memory + 32 && file <= earlier_file + 32);
}
