//! Checks that a snapshot file holds the state of one revision.

use crate::report::{self, fail};
use prost::Message;
use reeve_api::mvccpb::KeyValue;
use reeve_bbolt::Database;
use reeve_bbolt::schema::{KEY, META, RevisionKey, SCHEDULED_COMPACTION};
use reeve_sim_checks::Ledger;
use std::collections::BTreeMap;
use std::error::Error;

pub(crate) fn check_snapshot(ledger: &Ledger, file: &[u8]) {
    report::count("snapshots checked");
    match restore(file) {
        Ok((revision, pairs)) if pairs.iter().eq(ledger.range(&[0], &[0], revision)) => {}
        Ok((revision, _)) => fail!(
            Linearizability,
            "a snapshot differs from the state at its revision {revision}"
        ),
        Err(error) => fail!(Linearizability, "a snapshot is unreadable: {error}"),
    }
}

/// The revision and the key-values that etcd would restore from the file.
fn restore(file: &[u8]) -> Result<(i64, Vec<KeyValue>), Box<dyn Error>> {
    let database = Database::open(file)?;
    let records_of = |name: &str| -> Result<_, Box<dyn Error>> {
        let bucket = database
            .bucket(name.as_bytes())?
            .ok_or("a bucket is missing")?;
        Ok(database.records(bucket))
    };
    let (mut revision, mut pairs) = (1, BTreeMap::new());
    let mut records = records_of(KEY)?;
    while let Some(record) = records.next()? {
        let change = RevisionKey::decode(record.key).ok_or("a revision is malformed")?;
        let pair = KeyValue::decode(record.value)?;
        revision = change.main;
        if change.is_tombstone {
            pairs.remove(&pair.key);
        } else {
            pairs.insert(pair.key.clone(), pair);
        }
    }
    let mut records = records_of(META)?;
    while let Some(record) = records.next()? {
        if record.key == SCHEDULED_COMPACTION {
            let compacted = RevisionKey::decode(record.value).ok_or("a revision is malformed")?;
            revision = revision.max(compacted.main);
        }
    }
    Ok((revision, pairs.into_values().collect()))
}
