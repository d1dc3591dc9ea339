//! Adds a job, or works on jobs. A job can be started several times, but exactly one result is recorded.

use std::time::Duration;

use etcd_client::{
    Client, Error, GetOptions, KeyValue, PutOptions, SortOrder, SortTarget, Txn, TxnOp,
    WatchOptions,
};
use recipes::{RETRY_DELAY, Result, created_at, members, reader, revision, with_session};
use tokio::time::sleep;
use tonic::Code;

const QUEUE: &str = "/queue/";
const JOBS: &str = "/queue/jobs/";
const CLAIMS: &str = "/queue/claims/";
const RESULTS: &str = "/queue/results/";

/// Workers consider this many of the oldest jobs, so it must be at least the number of workers.
const WINDOW: i64 = 100;

#[tokio::main]
async fn main() -> Result<()> {
    match &Vec::from_iter(std::env::args())[..] {
        [_, command, id, payload] if command == "add" => add(id, payload).await,
        [_, command] if command == "work" => with_session(work).await,
        _ => Err("usage: queue add ID PAYLOAD | queue work".into()),
    }
}

/// A failed request may have been applied. The retry is safe because the transaction does nothing if the ID is known.
async fn add(id: &str, payload: &str) -> Result<()> {
    let (job, result) = (format!("{JOBS}{id}"), format!("{RESULTS}{id}"));
    let add = Txn::new()
        .when([created_at(&*job, 0), created_at(result, 0)])
        .and_then([TxnOp::put(job, payload, None)]);
    let mut next_member = members().await?;
    while let Err(error) = next_member().txn(add.clone()).await {
        if is_rejection(&error) {
            return Err(error.into());
        }
        eprintln!("retrying: {error}");
        sleep(RETRY_DELAY).await;
    }
    Ok(())
}

/// Whether the server has refused the request itself, for example because it is too large or the store is full.
fn is_rejection(error: &Error) -> bool {
    let codes = [
        Code::InvalidArgument,
        Code::PermissionDenied,
        Code::Unauthenticated,
        Code::ResourceExhausted,
        Code::Unimplemented,
    ];
    matches!(error, Error::GRpcStatus(status) if codes.contains(&status.code()))
}

async fn work(mut client: Client, lease: i64) -> Result<()> {
    let oldest = GetOptions::new()
        .with_prefix()
        .with_sort(SortTarget::Create, SortOrder::Ascend)
        .with_limit(WINDOW);
    loop {
        let list = reader(&client).get(JOBS, Some(oldest.clone())).await?;
        for job in list.kvs() {
            try_job(&mut client, lease, job).await?;
        }
        let start = revision(list.header())? + 1;
        let options = WatchOptions::new().with_prefix().with_start_revision(start);
        let mut watch = client.watch(QUEUE, Some(options)).await?;
        // Any further response is a reason to list again: a new job, an expired claim, or the notice of a compacted revision.
        while let Some(response) = watch.message().await? {
            if response.canceled() || !response.created() {
                break;
            }
        }
    }
}

async fn try_job(client: &mut Client, lease: i64, job: &KeyValue) -> Result<()> {
    // Keys are bytes. Rejecting an ID that is not UTF-8 would block all jobs behind it.
    let id = &job.key()[JOBS.len()..];
    let [claim_key, result_key] = [CLAIMS, RESULTS].map(|prefix| [prefix.as_bytes(), id].concat());
    let id = id.escape_ascii();
    // The claim disappears with this worker's lease, and the job is then available again.
    let claim = Txn::new()
        .when([
            created_at(job.key(), job.create_revision()),
            created_at(&*claim_key, 0),
        ])
        .and_then([TxnOp::put(
            &*claim_key,
            "",
            Some(PutOptions::new().with_lease(lease)),
        )]);
    let claim = client.txn(claim).await?;
    if !claim.succeeded() {
        return Ok(());
    }
    println!("started {id}");

    // The work. Its effects on other systems must be safe to repeat.
    sleep(Duration::from_millis(200)).await;
    let result = job.value().to_ascii_uppercase();

    let finish = Txn::new()
        .when([created_at(&*claim_key, revision(claim.header())?)])
        .and_then([
            TxnOp::put(result_key, result, None),
            TxnOp::delete(job.key(), None),
            TxnOp::delete(claim_key, None),
        ]);
    if !client.txn(finish).await?.succeeded() {
        return Err("the claim was lost, so the result was discarded".into());
    }
    println!("finished {id}");
    Ok(())
}
