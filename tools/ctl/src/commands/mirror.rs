//! `make-mirror`: copies the keys under a prefix to another cluster, then replicates each change.

use super::pages::Pages;
use super::watch::ResumingWatch;
use super::{Context, prefix_end};
use crate::client::Client;
use crate::failure::Failure;
use crate::options::{Globals, Mirror};
use crate::output::print;
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op::Request};
use reeve_api::mvccpb::{Event, KeyValue, event::EventType};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

pub(super) async fn mirror(context: &Context, mirror: Mirror) -> Result<(), Failure> {
    let destination =
        super::single_argument(&mirror.args, "make-mirror takes one destination argument")?;
    if mirror.no_dest_prefix && !mirror.dest_prefix.is_empty() {
        let text =
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one";
        return Err(Failure::arguments(text));
    }
    let globals = Globals {
        cert: mirror.dest_cert.clone(),
        key: mirror.dest_key.clone(),
        cacert: mirror.dest_cacert.clone(),
        insecure_transport: mirror.dest_insecure_transport,
        insecure_skip_tls_verify: false,
        user: mirror.dest_user.clone(),
        password: mirror.dest_password.clone(),
        auth_jwt_token: None,
        discovery_srv: String::new(),
        prompted_password: Rc::default(),
        prompt: "Destination Password: ",
        ..context.globals.clone()
    };
    let copy = Replicator {
        destination: Client::new(&globals, &[destination.to_owned()]).await?,
        total: Cell::new(0),
        mirror: &mirror,
    };
    let (source, _) = context.connect().await?;
    tokio::select! {
        outcome = copy.run(&source) => outcome,
        () = copy.report(mirror.report_interval.0) => Ok(()),
    }
}

struct Replicator<'a> {
    destination: Client,
    total: Cell<u64>,
    mirror: &'a Mirror,
}

impl Replicator<'_> {
    async fn report(&self, interval: Duration) {
        loop {
            tokio::time::sleep(interval).await;
            print(self.total.get().to_string());
        }
    }

    async fn run(&self, source: &Client) -> Result<(), Failure> {
        let (key, range_end) = match self.mirror.prefix.as_bytes() {
            [] => (vec![0], vec![0]),
            prefix => (prefix.to_vec(), prefix_end(prefix)),
        };
        let revision = match self.mirror.rev {
            // Copy the keys at one revision, then watch from the next.
            ..=1 => self.copy_all(source, &key, &range_end).await? + 1,
            revision => revision,
        };
        let request = pb::WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: revision,
            ..pb::WatchCreateRequest::default()
        };
        let mut watcher = ResumingWatch::new(source, request);
        loop {
            let update = watcher.next().await?;
            if update.compact_revision != 0 {
                let text = "etcdserver: mvcc: required revision has been compacted";
                return Err(Failure::error(text));
            }
            for events in update
                .events
                .chunk_by(|one, other| revision_of(one) == revision_of(other))
            {
                for events in events.chunks(self.mirror.max_txn_ops.max(1)) {
                    self.apply(events).await?;
                }
            }
        }
    }

    /// Copies all keys and returns the revision at which they were read.
    async fn copy_all(&self, source: &Client, key: &[u8], end: &[u8]) -> Result<i64, Failure> {
        let range = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(end));
        // Only the header is needed, so count one key rather than the whole range.
        let request = pb::RangeRequest {
            key: range.0.clone(),
            count_only: true,
            ..pb::RangeRequest::default()
        };
        let response = source.call(kv_methods::RANGE, &request).await?;
        let found: pb::RangeResponse = response.read()?;
        let revision = found.header.map_or(0, |header| header.revision);
        let mut pages = Pages::new(source, range, revision).with_short_pages();
        loop {
            let page = pages.next().await?;
            if page.is_empty() {
                return Ok(revision);
            }
            for kv in &page {
                let request = self.put(kv);
                self.destination.call(kv_methods::PUT, &request).await?;
                self.total.set(self.total.get() + 1);
            }
        }
    }

    async fn apply(&self, events: &[Event]) -> Result<(), Failure> {
        let operation = |event: &Event| {
            let kv = event.kv.clone().unwrap_or_default();
            let request = match event.r#type() {
                EventType::Put => Request::RequestPut(self.put(&kv)),
                EventType::Delete => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                    key: self.destination_key(&kv.key),
                    ..pb::DeleteRangeRequest::default()
                }),
            };
            pb::RequestOp {
                request: Some(request),
            }
        };
        let request = pb::TxnRequest {
            success: events.iter().map(operation).collect(),
            ..pb::TxnRequest::default()
        };
        self.destination.call(kv_methods::TXN, &request).await?;
        self.total.set(self.total.get() + events.len() as u64);
        Ok(())
    }

    fn put(&self, kv: &KeyValue) -> pb::PutRequest {
        pb::PutRequest {
            key: self.destination_key(&kv.key),
            value: kv.value.clone(),
            ..pb::PutRequest::default()
        }
    }

    /// Maps a key to the destination prefix, which defaults to the source prefix.
    fn destination_key(&self, key: &Bytes) -> Bytes {
        let Mirror {
            prefix,
            dest_prefix,
            no_dest_prefix,
            ..
        } = self.mirror;
        match key.strip_prefix(prefix.as_bytes()) {
            Some(rest) if *no_dest_prefix || !dest_prefix.is_empty() => {
                [dest_prefix.as_bytes(), rest].concat().into()
            }
            _ => key.clone(),
        }
    }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
