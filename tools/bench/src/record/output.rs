//! Writes a trace. Changes arrive while the keys are still being listed, so they are spooled and appended at the end.

use std::collections::{HashMap, VecDeque};
use std::fs::{File, OpenOptions};
use std::io::{self, Seek};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, absolute};

use prost::Message;
use reeve_api::mvccpb::KeyValue;
use tempfile::TempPath;

use super::anonymize::Anonymizer;
use crate::report::table::size;
use crate::trace::{FrameWriter, Kind, Record, Summary};

pub(super) struct Output {
    /// Deletes the file unless the trace is finished.
    path: TempPath,
    head: FrameWriter,
    spool: FrameWriter,
    anonymizer: Option<Anonymizer>,
    lease_numbers: HashMap<i64, u32>,
    /// The ID and number of each lease whose TTL has not been requested yet.
    pub(super) new_leases: VecDeque<(i64, u32)>,
    pub(super) changes: u64,
    last_change_micros: u64,
    keys: u64,
    bytes: u64,
}

impl Output {
    /// Fails if the file exists.
    pub(super) fn create(path: &Path, anonymize: bool) -> io::Result<Self> {
        let path = absolute(path)?;
        let file: File = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        let path = TempPath::try_from_path(path)?;
        Ok(Self {
            head: FrameWriter::first(file)?,
            spool: FrameWriter::new(tempfile::tempfile_in(path.with_file_name(""))?)?,
            path,
            anonymizer: anonymize.then(Anonymizer::new).transpose()?,
            lease_numbers: HashMap::new(),
            new_leases: VecDeque::new(),
            changes: 0,
            last_change_micros: 0,
            keys: 0,
            bytes: 0,
        })
    }

    /// Adds an initial key, a put or a delete.
    pub(super) fn add_key_value(
        &mut self,
        kind: Kind,
        micros: u64,
        found: KeyValue,
    ) -> io::Result<()> {
        let mut record = Record {
            micros,
            key: found.key,
            value: found.value,
            ..Record::new(kind)
        };
        if let Some(anonymizer) = &mut self.anonymizer {
            record.key = anonymizer.key(&record.key).into();
            record.value = anonymizer.value(&record.value).into();
        }
        if found.lease != 0 {
            let next = self.lease_numbers.len() as u32 + 1;
            record.lease = *self.lease_numbers.entry(found.lease).or_insert_with(|| {
                self.new_leases.push_back((found.lease, next));
                next
            });
        }
        self.bytes += (record.key.len() + record.value.len()) as u64;
        if kind == Kind::Key {
            self.keys += 1;
            return self.head.write(&record);
        }
        self.changes += 1;
        self.last_change_micros = micros;
        record.revision = found.mod_revision;
        self.spool.write(&record)
    }

    pub(super) fn add_lease(&mut self, lease: u32, ttl: i64) -> io::Result<()> {
        self.head.write(&Record {
            lease,
            ttl,
            ..Record::new(Kind::Lease)
        })
    }

    pub(super) fn add_compaction(&mut self, micros: u64, revision: i64) -> io::Result<()> {
        self.spool.write(&Record {
            micros,
            revision,
            ..Record::new(Kind::Compaction)
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys + self.changes == 0
    }

    pub(super) fn progress(&self) -> String {
        format!(
            "{} keys and {} changes ({})",
            self.keys,
            self.changes,
            size(self.bytes)
        )
    }

    /// Ends the trace at `micros`, or else with its last change.
    pub(super) fn finish(mut self, micros: Option<u64>, summary: &Summary) -> io::Result<()> {
        let micros = micros.unwrap_or(self.last_change_micros);
        let value = summary.encode_to_vec().into();
        self.spool.write(&Record {
            micros,
            value,
            ..Record::new(Kind::End)
        })?;
        let mut file = self.head.finish()?;
        let mut spool = self.spool.finish()?;
        spool.rewind()?;
        io::copy(&mut spool, &mut file)?;
        file.sync_all()?;
        reeve_cli::sync_parent(&self.path.keep()?)
    }
}
