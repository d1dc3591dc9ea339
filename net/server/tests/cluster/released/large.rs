//! A fixture whose store grew large enough to keep key metadata in a separate tree, and then shrank. It keeps the layout of a large
//! store, but is small enough for the repository.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{
    DefragmentRequest, DefragmentResponse, DeleteRangeResponse, RequestOp, TxnRequest, TxnResponse,
    kv_methods, maintenance_methods,
};

use super::workload::{compact, delete, put};
use reeve_datadir::layout::Layout;
use reeve_testing::grpc::Client;

/// The prefix of the keys that make the store large.
pub const PREFIX: &str = "many/";

/// The server moves key metadata to a separate tree once the store has 262,144 keys.
const KEYS: usize = 264_000;

/// Keys that remain at each end of the range.
const REMAINING: usize = 2000;

/// Page file feature bits: separate key metadata, and prefix compression in leaves.
const FEATURES: u8 = 0b11;

fn key(number: usize) -> String {
    format!("{PREFIX}{number:06}")
}

fn meta_page(data_dir: &Path) -> [u8; 1024] {
    let mut page = [0; 1024];
    let file = File::open(Layout::new(data_dir, None).pages()).expect("failed to open the file");
    file.read_exact_at(&mut page, 0)
        .expect("failed to read the file");
    page
}

/// Whether the page file in this data directory has the layout of a large store.
pub fn has_layout(data_dir: &Path) -> bool {
    meta_page(data_dir)[48] & FEATURES == FEATURES
}

/// Whether the page file in this data directory has the feature bit for compressed values.
pub fn has_packed_values(data_dir: &Path) -> bool {
    meta_page(data_dir)[48] & 0b100 != 0
}

async fn put_all(client: &mut Client, numbers: Vec<usize>, value: &'static str) {
    let operation = |number: &usize| RequestOp {
        request: Some(Request::RequestPut(put(key(*number), value, 0))),
    };
    for batch in numbers.chunks(128) {
        let request = TxnRequest {
            success: batch.iter().map(operation).collect(),
            ..TxnRequest::default()
        };
        let result = client.call(kv_methods::TXN, &request).await;
        let _: TxnResponse = result.expect("txn failed");
    }
}

/// Grows the store of a single member, waits for the layout migration, and deletes most keys again.
pub async fn grow_and_shrink(endpoint: &str, data_dir: &Path) {
    let mut client = Client::connect(endpoint).await;
    put_all(&mut client, (0..KEYS).collect(), "").await;
    // The layout migration causes checkpoints for as long as it runs.
    loop {
        let before = meta_page(data_dir);
        tokio::time::sleep(Duration::from_secs(5)).await;
        if has_layout(data_dir) && meta_page(data_dir) == before {
            break;
        }
    }
    purge(&mut client, &key(REMAINING), &key(KEYS - REMAINING)).await;
    // Write zeros, which compress well in the archive. They overwrite the freed pages and push out the WAL segment that holds the
    // deleted keys.
    for number in 0..600 {
        let key = format!("zeros/{number}");
        let written = client.put(key.as_bytes(), &vec![0; 80_000]).await;
        written.expect("put failed");
    }
    put_all(&mut client, (0..REMAINING).step_by(3).collect(), "changed").await;
    purge(&mut client, "zeros/", "zeros0").await;
    put_all(&mut client, (0..REMAINING).step_by(5).collect(), "again").await;
}

/// Deletes a range of keys and frees their pages.
async fn purge(client: &mut Client, key: &str, end: &str) {
    let deleted = client
        .call(kv_methods::DELETE_RANGE, &delete(key, end))
        .await;
    let _: DeleteRangeResponse = deleted.expect("delete failed");
    compact(client, 0).await;
    let request = DefragmentRequest {};
    let defragmented = client.call(maintenance_methods::DEFRAGMENT, &request).await;
    let _: DefragmentResponse = defragmented.expect("defragment failed");
}
