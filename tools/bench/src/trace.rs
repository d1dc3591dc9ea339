//! The file that `record` writes and `replay` reads.
//!
//! A trace is a Zstandard file. It begins with a skippable frame that holds `reeve trace` and a version byte. The other frames have
//! checksums, and hold protobuf [`Record`]s, each after its length as a little-endian `u32`. First come the initial keys and the
//! leases, then the changes and compactions in the order of their arrival, and last the [`Summary`].

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use prost::Message;
use serde::Serialize;

use crate::error::{BenchError, BenchResult, check_stop};

/// The skippable frame, without its last byte, which is the version.
const MAGIC: &[u8] = b"\x50\x2a\x4d\x18\x0c\0\0\0reeve trace";
const VERSION: u8 = 1;

/// Holds any key-value that Reeve accepts.
const MAX_RECORD_BYTES: usize = 32 << 20;
const COMPRESSION_LEVEL: i32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(crate) enum Kind {
    Key = 0,
    Lease = 1,
    Put = 2,
    Delete = 3,
    Compaction = 4,
    End = 5,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Record {
    #[prost(enumeration = "Kind", tag = "1")]
    pub(crate) kind: i32,
    /// The time since the start of the recording.
    #[prost(uint64, tag = "2")]
    pub(crate) micros: u64,
    /// Consecutive changes with the same revision are one transaction.
    #[prost(int64, tag = "3")]
    pub(crate) revision: i64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) key: Bytes,
    /// In the last record, the encoded [`Summary`].
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) value: Bytes,
    /// Leases are numbered from 1; 0 means none.
    #[prost(uint32, tag = "6")]
    pub(crate) lease: u32,
    /// A lease's granted TTL in seconds.
    #[prost(int64, tag = "7")]
    pub(crate) ttl: i64,
}

impl Record {
    pub(crate) fn new(kind: Kind) -> Self {
        Self {
            kind: kind.into(),
            ..Self::default()
        }
    }

    /// An upper bound of the bytes that this change adds to a transaction.
    pub(crate) fn request_bytes(&self) -> usize {
        self.key.len() + self.value.len() + 32
    }
}

/// Describes the recorded cluster, without any key or address. A figure is 0 if it was unavailable.
#[derive(Clone, PartialEq, Message, Serialize)]
pub(crate) struct Summary {
    #[prost(string, tag = "1")]
    pub(crate) version: String,
    #[prost(uint64, tag = "2")]
    pub(crate) bytes_in_use: u64,
    #[prost(uint32, tag = "3")]
    pub(crate) watchers: u32,
    /// The mean number of watchers that received each change.
    #[prost(double, tag = "4")]
    pub(crate) fan_out: f64,
    #[prost(double, tag = "5")]
    pub(crate) reads_per_second: f64,
    /// The CPU usage of all members whose metrics were reachable.
    #[prost(double, tag = "6")]
    pub(crate) cores: f64,
    /// Limits of this recording, which every report repeats.
    #[prost(string, repeated, tag = "7")]
    pub(crate) notes: Vec<String>,
    /// The mean size of a read's response. Release 0.5.0 recorded neither this field nor the following ones.
    #[prost(uint64, tag = "8")]
    pub(crate) bytes_per_read: u64,
    /// The product and its version.
    #[prost(string, tag = "9")]
    pub(crate) server: String,
    #[prost(uint32, tag = "10")]
    pub(crate) members: u32,
    #[prost(bool, tag = "11")]
    pub(crate) tls: bool,
}

/// Writes records as one frame.
pub(crate) struct FrameWriter(zstd::Encoder<'static, File>);

impl FrameWriter {
    /// Begins a trace.
    pub(crate) fn first(mut file: File) -> io::Result<Self> {
        file.write_all(&[MAGIC, &[VERSION]].concat())?;
        Self::new(file)
    }

    pub(crate) fn new(file: File) -> io::Result<Self> {
        let mut encoder = zstd::Encoder::new(file, COMPRESSION_LEVEL)?;
        encoder.include_checksum(true)?;
        Ok(Self(encoder))
    }

    pub(crate) fn write(&mut self, record: &Record) -> io::Result<()> {
        let bytes = record.encode_to_vec();
        if bytes.len() > MAX_RECORD_BYTES {
            return Err(io::Error::other("a key-value exceeds the limit of 32 MiB"));
        }
        self.0.write_all(&(bytes.len() as u32).to_le_bytes())?;
        self.0.write_all(&bytes)
    }

    pub(crate) fn finish(self) -> io::Result<File> {
        self.0.finish()
    }
}

/// Why a file cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TraceError {
    #[error("not a trace; create one with reeve-bench record")]
    Foreign,
    #[error("the trace has version {0}, but this reeve-bench reads version {VERSION}")]
    Version(u8),
    #[error("the trace is truncated")]
    Truncated,
    #[error("the trace is corrupt: {0}")]
    Corrupt(String),
    #[error(transparent)]
    Io(io::Error),
}

impl TraceError {
    pub(crate) fn corrupt(reason: impl ToString) -> Self {
        Self::Corrupt(reason.to_string())
    }

    pub(crate) fn in_file(self, path: &Path) -> BenchError {
        BenchError::local(path.display().to_string())(io::Error::other(self))
    }
}

impl From<io::Error> for TraceError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::UnexpectedEof => Self::Truncated,
            _ if error.raw_os_error().is_some() => Self::Io(error),
            _ => Self::corrupt(error),
        }
    }
}

/// Whether the file begins like a trace of any version.
pub(crate) fn is_trace(path: &Path) -> bool {
    matches!(
        Reader::check_header(path),
        Ok(_) | Err(TraceError::Version(_))
    )
}

/// Copies a trace without its initial keys, so that its changes can be read again without a pause.
pub(crate) fn copy_changes(from: &Path, to: &Path, stop: &AtomicBool) -> BenchResult<()> {
    let failed = |error| TraceError::Io(error).in_file(to);
    let mut reader = Reader::open(from)?;
    let mut private = File::options();
    private.write(true).create(true).truncate(true).mode(0o600);
    let mut writer = private
        .open(to)
        .and_then(FrameWriter::first)
        .map_err(failed)?;
    loop {
        check_stop(stop)?;
        let record = reader.read()?;
        if reader.is_past_keys {
            writer.write(&record).map_err(failed)?;
        }
        if record.kind() == Kind::End {
            return writer.finish().map(drop).map_err(failed);
        }
    }
}

/// Reads a trace record by record. The checksums have been verified once it returns [`Kind::End`].
pub(crate) struct Reader {
    input: BufReader<zstd::Decoder<'static, BufReader<File>>>,
    path: PathBuf,
    is_past_keys: bool,
}

impl Reader {
    pub(crate) fn open(path: &Path) -> BenchResult<Self> {
        Self::check_header(path).map_err(|error| error.in_file(path))
    }

    fn check_header(path: &Path) -> Result<Self, TraceError> {
        // A replay reads the trace several times, which a pipe does not allow.
        if !path.metadata()?.is_file() {
            return Err(TraceError::Io(io::Error::other("not a regular file")));
        }
        let file = File::open(path)?;
        let mut header = Vec::new();
        (&file)
            .take(MAGIC.len() as u64 + 1)
            .read_to_end(&mut header)?;
        match header.strip_prefix(MAGIC) {
            Some([VERSION]) => Ok(Self {
                input: BufReader::new(zstd::Decoder::new(file)?),
                path: path.to_owned(),
                is_past_keys: false,
            }),
            Some([other]) => Err(TraceError::Version(*other)),
            _ => Err(TraceError::Foreign),
        }
    }

    pub(crate) fn read(&mut self) -> BenchResult<Record> {
        self.decode().map_err(|error| error.in_file(&self.path))
    }

    fn decode(&mut self) -> Result<Record, TraceError> {
        let mut length = [0; 4];
        self.input.read_exact(&mut length)?;
        let length = u32::from_le_bytes(length) as usize;
        if length > MAX_RECORD_BYTES {
            return Err(TraceError::corrupt("a record exceeds 32 MiB"));
        }
        let mut bytes = vec![0; length];
        self.input.read_exact(&mut bytes)?;
        let record = Record::decode(Bytes::from(bytes)).map_err(TraceError::corrupt)?;
        let kind = Kind::try_from(record.kind).map_err(TraceError::corrupt)?;
        let is_valid = match kind {
            Kind::Key => !self.is_past_keys && !record.key.is_empty(),
            Kind::Lease => !self.is_past_keys,
            Kind::Put | Kind::Delete => !record.key.is_empty(),
            Kind::Compaction => true,
            Kind::End => self.input.read(&mut [0])? == 0,
        };
        if !is_valid {
            return Err(TraceError::corrupt("a record is misplaced or has no key"));
        }
        self.is_past_keys = !matches!(kind, Kind::Key | Kind::Lease);
        Ok(record)
    }
}
