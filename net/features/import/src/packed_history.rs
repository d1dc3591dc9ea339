//! Reads the history of an etcd database and compresses its values on several threads, which is most of an import's work.

use crate::history::each_change;
use crate::snapshot_file::SnapshotFile;
use reeve_bbolt::schema::RevisionKey;
use reeve_datadir::failure::Failure;
use reeve_engine::mvcc::{HistoryImport, ImportPacker, KeyValue};
use reeve_engine::value::MIN_PACKED_BYTES;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

/// The records that one thread packs. Their number does not depend on the host, so that all members store the same bytes.
const BATCH_BYTES: usize = if cfg!(test) { 4 << 10 } else { 1 << 20 };

/// The thread that fills the store cannot keep up with more.
const MAX_THREADS: usize = 8;

/// A record of the `key` bucket.
pub(crate) struct PackedChange<'a> {
    pub(crate) revision: RevisionKey,
    /// The size of the record.
    pub(crate) bytes: usize,
    pub(crate) pair: KeyValue<'a>,
    /// The result of [`ImportPacker::pack`].
    pub(crate) packed: Option<&'a [u8]>,
}

/// Consecutive records, as they are in the file.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    records: Vec<(RevisionKey, Range<usize>)>,
}

type PackedValues = Vec<Option<Vec<u8>>>;

impl Batch {
    fn pair(&self, range: &Range<usize>) -> KeyValue<'_> {
        let pair = KeyValue::decode(&self.bytes[range.clone()]);
        pair.unwrap_or_else(|| unreachable!("a record must be decoded before it joins a batch"))
    }

    /// A batch with a large value counts as several, so that the memory in use does not grow with the size of the values.
    fn weight(&self) -> usize {
        (self.bytes.len() / BATCH_BYTES).max(1)
    }

    fn pack(&self) -> PackedValues {
        let mut packer = ImportPacker::default();
        let pack = |(_, range): &(RevisionKey, Range<usize>)| {
            // A short record is not even read, because its bytes are in another core's cache.
            let pair = (range.len() >= MIN_PACKED_BYTES).then(|| self.pair(range))?;
            packer.pack(pair.value).map(<[u8]>::to_vec)
        };
        self.records.iter().map(pack).collect()
    }
}

/// The batches that are being packed, oldest first.
struct Pipeline<F> {
    /// A batch has no thread if none could be started.
    running: VecDeque<(Arc<Batch>, Option<JoinHandle<PackedValues>>)>,
    threads: usize,
    open: Batch,
    visit: F,
}

impl<F: FnMut(&[PackedChange<'_>]) -> Result<(), Failure>> Pipeline<F> {
    fn new(threads: usize, visit: F) -> Self {
        Pipeline {
            running: VecDeque::new(),
            threads,
            open: Batch::default(),
            visit,
        }
    }

    fn push(&mut self, revision: RevisionKey, record: &[u8]) -> Result<(), Failure> {
        let Batch { bytes, records } = &mut self.open;
        records.push((revision, bytes.len()..bytes.len() + record.len()));
        bytes.extend_from_slice(record);
        if bytes.len() + size_of_val(&records[..]) >= BATCH_BYTES {
            self.start_batch();
        }
        self.visit_until(self.threads)
    }

    fn start_batch(&mut self) {
        let batch = Arc::new(std::mem::take(&mut self.open));
        let shared = Arc::clone(&batch);
        let builder = thread::Builder::new().name("import".to_owned());
        let thread = builder.spawn(move || shared.pack()).ok();
        self.running.push_back((batch, thread));
    }

    fn running_weight(&self) -> usize {
        self.running.iter().map(|(batch, _)| batch.weight()).sum()
    }

    /// Visits the oldest batches until the others weigh at most `limit`.
    fn visit_until(&mut self, limit: usize) -> Result<(), Failure> {
        while self.running_weight() > limit
            && let Some((batch, thread)) = self.running.pop_front()
        {
            let values = match thread.map(JoinHandle::join) {
                Some(Ok(values)) => values,
                Some(Err(panic)) => std::panic::resume_unwind(panic),
                None => batch.pack(),
            };

            let records = batch.records.iter().zip(&values);
            let mut changes = records.map(|((revision, range), packed)| PackedChange {
                revision: *revision,
                bytes: range.len(),
                pair: batch.pair(range),
                packed: packed.as_deref(),
            });
            let mut group = Vec::new();
            while changes.len() > 0 {
                group.clear();
                group.extend(changes.by_ref().take(HistoryImport::PREPARED_KEYS));
                (self.visit)(&group)?;
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Result<(), Failure> {
        self.start_batch();
        self.visit_until(0)
    }
}

/// Calls `visit` for all revisions in order, a few at a time, on the calling thread.
pub(crate) fn each_packed_group(
    file: &SnapshotFile,
    visit: impl FnMut(&[PackedChange<'_>]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let mut pipeline = Pipeline::new(cores.min(MAX_THREADS), visit);
    each_change(file, |revision, record, _| pipeline.push(revision, record))?;
    pipeline.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use reeve_engine::value::unpack;

    fn value_of(main: i64) -> Vec<u8> {
        main.to_string().repeat(main as usize * 7 % 900).into()
    }

    fn push<F>(pipeline: &mut Pipeline<F>, main: i64, value: Vec<u8>)
    where
        F: FnMut(&[PackedChange<'_>]) -> Result<(), Failure>,
    {
        let revision = RevisionKey {
            main,
            sub: 0,
            is_tombstone: false,
        };
        let record = reeve_api::mvccpb::KeyValue {
            value: value.into(),
            ..Default::default()
        };
        pipeline.push(revision, &record.encode_to_vec()).unwrap();
    }

    #[test]
    fn large_values_do_not_raise_the_bytes_in_flight() {
        for value_bytes in [BATCH_BYTES, 3 * BATCH_BYTES, 10 * BATCH_BYTES] {
            let mut pipeline = Pipeline::new(MAX_THREADS, |_: &[PackedChange<'_>]| Ok(()));
            for main in 0..20 {
                push(&mut pipeline, main, vec![1; value_bytes]);
                let in_flight = pipeline.running.len() * value_bytes;
                assert!(in_flight <= MAX_THREADS * BATCH_BYTES, "{in_flight}");
            }
        }
    }

    #[test]
    fn any_number_of_threads_gives_the_same_changes_in_order() {
        let run = |threads| {
            let mut visited = Vec::new();
            let mut pipeline = Pipeline::new(threads, |group: &[PackedChange<'_>]| {
                for change in group {
                    let value = value_of(change.revision.main);
                    assert_eq!(change.pair.value, value);
                    let unpacked = change.packed.map(|packed| unpack(packed).unwrap());
                    let expected = (value.len() >= MIN_PACKED_BYTES).then_some(&value[..]);
                    assert_eq!(unpacked.as_deref(), expected);
                    visited.push((change.revision.main, change.packed.map(<[u8]>::to_vec)));
                }
                Ok(())
            });
            for main in 0..300 {
                push(&mut pipeline, main, value_of(main));
            }
            pipeline.finish().unwrap();
            visited
        };
        let visited = run(1);
        assert!(visited.iter().map(|(main, _)| *main).eq(0..300));
        assert_eq!(run(MAX_THREADS), visited);
    }
}
