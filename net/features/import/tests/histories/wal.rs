//! Appends to the WAL of a stopped etcd what a test cannot wait for: a lease checkpoint, which etcd writes after five minutes,
//! and a write that a crash has interrupted.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use prost::Message;
use reeve_api::etcdserverpb::{LeaseCheckpoint, LeaseCheckpointRequest};
use reeve_import::etcd::Entry;

const ENTRY: i64 = 2;

#[derive(Message)]
struct Record {
    #[prost(int64, required, tag = "1")]
    kind: i64,
    #[prost(uint32, required, tag = "2")]
    checksum: u32,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

#[derive(Message)]
struct InternalRaftRequest {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, optional, tag = "11")]
    checkpoint: Option<LeaseCheckpointRequest>,
}

/// The end of the last segment.
pub struct WalEnd {
    file: File,
    offset: u64,
    checksum: u32,
    last_entry: Entry,
}

impl WalEnd {
    pub fn find(data_dir: &Path) -> WalEnd {
        let files = fs::read_dir(data_dir.join("member/wal")).unwrap();
        let paths = files.map(|file| file.unwrap().path());
        let segments = paths.filter(|path| path.extension() == Some("wal".as_ref()));
        let mut options = File::options();
        let file = options.read(true).write(true).open(segments.max().unwrap());
        let mut end = WalEnd {
            file: file.unwrap(),
            offset: 0,
            checksum: 0,
            last_entry: Entry::default(),
        };
        while let Some(record) = end.read_record() {
            end.checksum = record.checksum;
            if record.kind == ENTRY {
                end.last_entry = Entry::decode(&record.data[..]).unwrap();
            }
        }
        end
    }

    fn read_record(&mut self) -> Option<Record> {
        let mut frame = [0; 8];
        self.file.read_exact_at(&mut frame, self.offset).ok()?;
        let mut bytes = vec![0; u64::from_le_bytes(frame) as u32 as usize];
        self.file.read_exact_at(&mut bytes, self.offset + 8).ok()?;
        let record = Record::decode(&bytes[..]).ok();
        let record = record.filter(|_| !bytes.is_empty())?;
        self.offset += 8 + bytes.len().next_multiple_of(8) as u64;
        Some(record)
    }

    /// Appends a checkpoint that leaves a lease `remaining_ttl` seconds.
    pub fn append_checkpoint(self, id: i64, remaining_ttl: i64) {
        let frame = self.checkpoint_frame(LeaseCheckpoint { id, remaining_ttl });
        self.file.write_all_at(&frame, self.offset).unwrap();
    }

    /// Ends the file with the first `bytes` bytes of a record.
    pub fn append_partial_record(self, bytes: u64) {
        let frame = self.checkpoint_frame(LeaseCheckpoint::default());
        assert!(bytes < frame.len() as u64);
        self.file.write_all_at(&frame, self.offset).unwrap();
        self.file.set_len(self.offset + bytes).unwrap();
    }

    fn checkpoint_frame(&self, checkpoint: LeaseCheckpoint) -> Vec<u8> {
        let request = InternalRaftRequest {
            id: 1,
            checkpoint: Some(LeaseCheckpointRequest {
                checkpoints: vec![checkpoint],
            }),
        };
        let entry = Entry {
            kind: 0,
            term: self.last_entry.term,
            index: self.last_entry.index + 1,
            data: request.encode_to_vec(),
        };
        let data = entry.encode_to_vec();
        let record = Record {
            kind: ENTRY,
            checksum: crc32c::crc32c_append(self.checksum, &data),
            data,
        };
        let record = record.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let mut length = (record.len() as u64).to_le_bytes();
        if padding > 0 {
            length[7] = 0x80 | padding as u8;
        }
        [&length[..], &record, &vec![0; padding]].concat()
    }
}
