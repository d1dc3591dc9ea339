//! Runs a session with the etcd-client crate against the endpoint in the first argument. Each step checks its responses and prints
//! its name. A failure panics.

use std::error::Error;
use std::time::Duration;

use etcd_client::{
    Client, CompactionOptions, Compare, CompareOp, DeleteOptions, EventType, GetOptions,
    LeaseGrantOptions, LeaseTimeToLiveOptions, PutOptions, SortOrder, SortTarget, Txn, TxnOp,
    TxnOpResponse, WatchOptions,
};
use tokio::time::timeout;

type Outcome = Result<(), Box<dyn Error>>;

const WATCH_TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let endpoint = std::env::args().nth(1).ok_or("no endpoint")?;
    let mut client = Client::connect([endpoint], None).await?;
    put_and_get(&mut client).await?;
    ranges(&mut client).await?;
    transactions(&mut client).await?;
    watch(&mut client).await?;
    leases(&mut client).await?;
    lock(&mut client).await?;
    compaction(&mut client).await?;
    status(&mut client).await?;
    println!("ok");
    Ok(())
}

async fn put_and_get(client: &mut Client) -> Outcome {
    client.put("rust/a", "1", None).await?;
    let options = PutOptions::new().with_prev_key();
    let response = client.put("rust/a", "2", Some(options)).await?;
    assert_eq!(
        response.prev_key().map(|pair| pair.value()),
        Some(&b"1"[..])
    );
    let response = client.get("rust/a", None).await?;
    let [pair] = response.kvs() else {
        panic!("expected one key-value, got {:?}", response.kvs());
    };
    assert_eq!((pair.key_str()?, pair.value_str()?), ("rust/a", "2"));
    assert_eq!(pair.version(), 2);
    assert_eq!(pair.mod_revision(), pair.create_revision() + 1);
    let options = GetOptions::new().with_revision(pair.create_revision());
    let before = client.get("rust/a", Some(options)).await?;
    assert_eq!(before.kvs()[0].value(), b"1");
    assert_eq!(client.get("rust/none", None).await?.count(), 0);
    println!("put and get");
    Ok(())
}

async fn ranges(client: &mut Client) -> Outcome {
    for number in 0..50 {
        client
            .put(
                format!("rust/r/{number:02}"),
                format!("{}", 99 - number),
                None,
            )
            .await?;
    }
    let prefix = || GetOptions::new().with_prefix();
    let all = client.get("rust/r/", Some(prefix())).await?;
    assert_eq!((all.count(), all.kvs().len(), all.more()), (50, 50, false));
    let first_ten = client.get("rust/r/", Some(prefix().with_limit(10))).await?;
    assert_eq!(
        (first_ten.count(), first_ten.kvs().len(), first_ten.more()),
        (50, 10, true)
    );
    let sorted = prefix()
        .with_sort(SortTarget::Value, SortOrder::Ascend)
        .with_limit(1);
    let first = client.get("rust/r/", Some(sorted)).await?;
    assert_eq!(first.kvs()[0].key(), b"rust/r/49");
    let count = client
        .get("rust/r/", Some(prefix().with_count_only()))
        .await?;
    assert_eq!((count.count(), count.kvs().len()), (50, 0));
    let options = DeleteOptions::new().with_prefix().with_prev_key();
    let deleted = client.delete("rust/r/", Some(options)).await?;
    assert_eq!((deleted.deleted(), deleted.prev_kvs().len()), (50, 50));
    println!("ranges and delete");
    Ok(())
}

async fn transactions(client: &mut Client) -> Outcome {
    client.put("rust/t", "1", None).await?;
    let swap = |expected: &str, new: &str| {
        Txn::new()
            .when([Compare::value("rust/t", CompareOp::Equal, expected)])
            .and_then([TxnOp::put("rust/t", new, None), TxnOp::get("rust/t", None)])
            .or_else([TxnOp::get("rust/t", None)])
    };
    let swapped = client.txn(swap("1", "2")).await?;
    assert!(swapped.succeeded());
    let not_swapped = client.txn(swap("1", "3")).await?;
    assert!(!not_swapped.succeeded());
    for response in [swapped, not_swapped] {
        match response.op_responses().last() {
            Some(TxnOpResponse::Get(get)) => assert_eq!(get.kvs()[0].value(), b"2"),
            other => panic!("expected a get response, got {other:?}"),
        }
    }
    let duplicate_puts = Txn::new().and_then([
        TxnOp::put("rust/t", "4", None),
        TxnOp::put("rust/t", "5", None),
    ]);
    let refused = client
        .txn(duplicate_puts)
        .await
        .expect_err("a duplicate put must fail");
    assert!(
        refused
            .to_string()
            .contains("duplicate key given in txn request"),
        "{refused}"
    );
    println!("transactions");
    Ok(())
}

async fn watch(client: &mut Client) -> Outcome {
    let options = WatchOptions::new().with_prefix().with_prev_key();
    let mut stream = client.watch("rust/w/", Some(options)).await?;
    client.put("rust/w/a", "1", None).await?;
    client.put("rust/w/a", "2", None).await?;
    client.delete("rust/w/a", None).await?;
    let mut seen = Vec::new();
    while seen.len() < 3 {
        let response = timeout(WATCH_TIMEOUT, stream.message())
            .await??
            .ok_or("the watch ended")?;
        for event in response.events() {
            let value = event.kv().map(|pair| pair.value().to_vec());
            let before = event.prev_kv().map(|pair| pair.value().to_vec());
            seen.push((event.event_type() == EventType::Delete, value, before));
        }
    }
    let bytes = |text: &str| Some(text.as_bytes().to_vec());
    let expected = [
        (false, bytes("1"), None),
        (false, bytes("2"), bytes("1")),
        (true, bytes(""), bytes("2")),
    ];
    assert_eq!(seen, expected);
    stream.request_progress().await?;
    let progress = timeout(WATCH_TIMEOUT, stream.message())
        .await??
        .ok_or("no progress")?;
    assert!(progress.events().is_empty());
    stream.cancel(0).await?;
    println!("watch");
    Ok(())
}

async fn leases(client: &mut Client) -> Outcome {
    let options = LeaseGrantOptions::new().with_id(4242);
    let lease = client.lease_grant(600, Some(options)).await?;
    assert_eq!((lease.id(), lease.ttl()), (4242, 600));
    let options = PutOptions::new().with_lease(lease.id());
    client.put("rust/l", "1", Some(options)).await?;
    let (mut keeper, mut renewals) = client.lease_keep_alive(lease.id()).await?;
    keeper.keep_alive().await?;
    let response = timeout(WATCH_TIMEOUT, renewals.message())
        .await??
        .ok_or("no keepalive response")?;
    assert_eq!(response.ttl(), 600);
    let options = LeaseTimeToLiveOptions::new().with_keys();
    let lease_info = client.lease_time_to_live(lease.id(), Some(options)).await?;
    assert_eq!(
        (lease_info.granted_ttl(), lease_info.keys()),
        (600, &[b"rust/l".to_vec()][..])
    );
    let leases = client.leases().await?;
    assert!(leases.leases().iter().any(|status| status.id() == 4242));
    client.lease_revoke(lease.id()).await?;
    assert_eq!(client.get("rust/l", None).await?.count(), 0);
    println!("leases");
    Ok(())
}

/// A lock built from plain keys: the first client to create the key holds it, and the next waits for its deletion.
async fn lock(client: &mut Client) -> Outcome {
    let acquire = |owner: &str| {
        Txn::new()
            .when([Compare::create_revision("rust/lock", CompareOp::Equal, 0)])
            .and_then([TxnOp::put("rust/lock", owner, None)])
            .or_else([TxnOp::get("rust/lock", None)])
    };
    assert!(client.txn(acquire("first")).await?.succeeded());
    let second_attempt = client.txn(acquire("second")).await?;
    assert!(!second_attempt.succeeded());
    let revision = second_attempt.header().ok_or("no header")?.revision();
    let options = WatchOptions::new().with_start_revision(revision + 1);
    let mut stream = client.watch("rust/lock", Some(options)).await?;
    client.delete("rust/lock", None).await?;
    let event = loop {
        let response = timeout(WATCH_TIMEOUT, stream.message())
            .await??
            .ok_or("the watch ended")?;
        if let Some(event) = response.events().first() {
            break event.event_type();
        }
    };
    assert_eq!(event, EventType::Delete);
    assert!(client.txn(acquire("second")).await?.succeeded());
    assert_eq!(
        client.get("rust/lock", None).await?.kvs()[0].value(),
        b"second"
    );
    println!("lock");
    Ok(())
}

async fn compaction(client: &mut Client) -> Outcome {
    client.put("rust/c", "1", None).await?;
    let response = client.put("rust/c", "2", None).await?;
    let revision = response.header().ok_or("no header")?.revision();
    let options = CompactionOptions::new().with_physical();
    client.compact(revision, Some(options)).await?;
    let options = GetOptions::new().with_revision(revision - 1);
    let refused = client.get("rust/c", Some(options)).await;
    let refused = refused.expect_err("the revision must be compacted");
    assert!(
        refused
            .to_string()
            .contains("required revision has been compacted"),
        "{refused}"
    );
    assert_eq!(client.get("rust/c", None).await?.kvs()[0].value(), b"2");
    println!("compaction");
    Ok(())
}

async fn status(client: &mut Client) -> Outcome {
    let status = client.status().await?;
    assert_eq!(status.version(), "3.7.5");
    assert_ne!(status.leader(), 0);
    let members = client.member_list().await?;
    assert_eq!(members.members().len(), 1);
    assert_eq!(members.members()[0].id(), status.leader());
    println!("status and members");
    Ok(())
}
