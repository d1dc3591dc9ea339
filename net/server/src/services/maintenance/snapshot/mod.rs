//! The Snapshot RPC: streams the member's state as a bbolt file that etcd's tools can verify and restore.
//!
//! The file is generated while it is sent, from a pinned root (an immutable version of the store), and only as fast as the client
//! reads. It is never written to disk, and only a few pieces of it are in memory at a time.

use super::check_leader;
use super::permit::Permit;
use crate::metrics::{DurationHistogram, observe};
use crate::protocols::grpc::{
    Code, RequestContext, RequestStream, ResponseSink, Router, Status, decode,
};
use crate::replica::sequencer::SequencerHandle;
use crate::replica::store_reader::StoreReader;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::{self, yield_if_needed};
use crate::services::downgrade;
use crate::services::stream_guard::StreamGuard;
use aws_lc_rs::digest::{Context, SHA256};
use bytes::{Bytes, BytesMut};
use futures_lite::FutureExt as _;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, maintenance_methods};
use reeve_bbolt::{FileWriter, Layout};
use reeve_engine::auth::Need;
use reeve_engine::btree::Pinned;
use reeve_engine::mvcc::Budget;
use reeve_import::Version;
use reeve_import::export::{Contents, Halt};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The number of records that are processed per slice (one bounded step, after which the task may yield).
const RECORDS_PER_SLICE: u32 = 512;

/// The bytes per response message, as in etcd.
const PIECE_BYTES: usize = 32 * 1024;

/// The snapshot fails if the client reads nothing for this long, because its pinned pages cannot be reused meanwhile.
const SEND_TIMEOUT: Duration = Duration::from_secs(120);

/// The limit on concurrent snapshots, which also bounds pinned pages. Further requests wait.
const MAX_CONCURRENT: u32 = 3;

/// Registers the method.
pub(super) fn register(router: &mut Router, handle: &Rc<SequencerHandle>) {
    let handle = Rc::clone(handle);
    router.streaming(
        maintenance_methods::SNAPSHOT,
        move |context, requests, sink| snapshot(Rc::clone(&handle), context, requests, sink),
    );
}

async fn snapshot(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    requests: RequestStream,
    sink: ResponseSink,
) -> Result<(), Status> {
    check_leader(&handle, &context)?;
    let _: pb::SnapshotRequest = decode(requests.single().await?)?;
    let guard = StreamGuard::authorized(&handle, &context, &[Need::Root]).await?;
    guard
        .protect(&[Need::Root], send_file(handle, &guard, sink))
        .await
}

async fn send_file(
    handle: Rc<SequencerHandle>,
    guard: &StreamGuard,
    sink: ResponseSink,
) -> Result<(), Status> {
    let _permit = Permit::take(
        &handle.published,
        |published| &published.snapshots,
        MAX_CONCURRENT,
        || sink.is_closed(),
    )
    .await?;
    let started_at = Instant::now();
    // During a downgrade the file has the target's storage version, because that etcd version would reject a newer one.
    let target = downgrade::target(&handle).await?;
    let version = target.and_then(|target| Version::parse(&target));
    let version = version.unwrap_or(Version::NEWEST);
    let mut source = Source::new(handle.store());
    // The file has the writes that were applied while the call waited.
    guard.require(&[Need::Root]).await?;
    let layout = source.measure(&sink, version).await?;
    let mut sender = Sender::new(sink, layout.bytes(), version);
    let (mut writer, mut contents) = (FileWriter::writing(layout), Contents::new(true, version));
    loop {
        let is_complete = source.step(&mut contents, &mut writer).await?;
        if is_complete {
            writer.finish().map_err(internal_error)?;
        }
        if is_complete || writer.ready() >= PIECE_BYTES {
            sender.send(writer.take(), is_complete).await?;
        }
        if is_complete {
            sender.finish().await?;
            observe(DurationHistogram::Snapshot, started_at.elapsed());
            return Ok(());
        }
    }
}

fn internal_error(error: reeve_bbolt::WriteError) -> Status {
    Status::internal(error.to_string())
}

/// The pinned root that the file is generated from.
struct Source {
    store: Rc<StoreReader>,
    pin: Pinned,
}

impl Source {
    fn new(store: Rc<StoreReader>) -> Self {
        let pin = store.pin();
        Source { store, pin }
    }

    /// The first pass, which computes the file's layout from lengths only.
    async fn measure(&mut self, sink: &ResponseSink, version: Version) -> Result<Layout, Status> {
        let (mut writer, mut contents) = (FileWriter::measuring(), Contents::new(false, version));
        while !self.step(&mut contents, &mut writer).await? {
            if sink.is_closed() {
                return Err(Status::canceled());
            }
        }
        writer.finish().map_err(internal_error)
    }

    /// Runs one slice. Returns true when the pass is complete.
    async fn step(
        &mut self,
        contents: &mut Contents,
        writer: &mut FileWriter,
    ) -> Result<bool, Status> {
        let step = match self.store.view_pinned(&self.pin) {
            Some(view) => contents.step(
                &view,
                writer,
                &mut Budget::new(RECORDS_PER_SLICE),
                PIECE_BYTES,
            ),
            None => {
                return Err(Status::internal(
                    "the snapshot took too long: its pinned pages were released",
                ));
            }
        };
        match step {
            Ok(true) => Ok(true),
            Ok(false) => {
                yield_if_needed().await;
                Ok(false)
            }
            Err(Halt::Read(stop)) => {
                self.store.resolve(stop).await?;
                Ok(false)
            }
            Err(Halt::Write(error)) => Err(internal_error(error)),
        }
    }
}

/// Splits the file into response messages and computes its checksum.
struct Sender {
    sink: ResponseSink,
    digest: Context,
    /// The bytes of the file that have not been sent yet.
    remaining: u64,
    rest: BytesMut,
    version: Version,
}

impl Sender {
    fn new(sink: ResponseSink, bytes: u64, version: Version) -> Self {
        Sender {
            version,
            sink,
            digest: Context::new(&SHA256),
            remaining: bytes,
            rest: BytesMut::new(),
        }
    }

    /// Buffers `bytes` and sends all full messages. With `all`, also sends the remainder.
    async fn send(&mut self, bytes: Vec<u8>, all: bool) -> Result<(), Status> {
        self.rest.extend_from_slice(&bytes);
        drop(bytes);
        while self.rest.len() >= PIECE_BYTES || (all && !self.rest.is_empty()) {
            let length = self.rest.len().min(PIECE_BYTES);
            let blob = self.rest.split_to(length).freeze();
            self.digest.update(&blob);
            self.remaining = self.remaining.saturating_sub(length as u64);
            self.message(blob).await?;
        }
        if is_planted(Bug::SnapshotRemainderLost) {
            self.rest.clear();
        }
        Ok(())
    }

    /// Sends the SHA-256 checksum, with which clients verify the file.
    async fn finish(self) -> Result<(), Status> {
        let digest = self.digest.clone().finish();
        self.message(Bytes::copy_from_slice(digest.as_ref())).await
    }

    async fn message(&self, blob: Bytes) -> Result<(), Status> {
        let message = pb::SnapshotResponse {
            header: None,
            remaining_bytes: self.remaining,
            blob,
            version: self.version.to_string(),
        };
        let message = Bytes::from(message.encode_to_vec());
        let sent = async {
            self.sink
                .send(message)
                .await
                .map_err(|_| Status::canceled())
        };
        let timeout = async {
            reactor::sleep(SEND_TIMEOUT).await;
            let text = "timed out waiting for the client to read the snapshot";
            Err(Status::new(Code::DeadlineExceeded, text))
        };
        sent.or(timeout).await
    }
}
