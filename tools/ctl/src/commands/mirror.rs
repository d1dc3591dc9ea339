//! `make-mirror`: copies the keys under a prefix to another cluster, then replicates each change.

mod destination;
mod surplus;

use super::Context;
use super::buffered_watch::BufferedWatch;
use super::pages::Pages;
use super::watch::{by_revision, reason};
use crate::client::{Client, UNLIMITED};
use crate::failure::Failure;
use crate::key_range::interval;
use crate::options::{Globals, Mirror};
use crate::output::print;
use bytes::Bytes;
use destination::{Destination, Write};
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_api::mvccpb::{Event, event::EventType};
use reeve_client::Watch;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// How often an idle mirror checks that the destination still has its data.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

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
    // Both prompts come before any wait for a cluster.
    globals.login()?;
    context.globals.login()?;

    let destination = Client::retrying(&globals, &[destination.to_owned()], UNLIMITED).await?;
    let copy = Replicator {
        destination: Destination::new(destination),
        total: Cell::new(0),
        mirror: &mirror,
    };
    let (source, _) = context.connect_retrying(UNLIMITED).await?;
    tokio::select! {
        outcome = copy.run(&source) => outcome,
        () = copy.report(mirror.report_interval.0) => Ok(()),
    }
}

struct Replicator<'a> {
    destination: Destination,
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
        let (key, range_end) = interval(&self.mirror.prefix, true, false);
        let revision = match self.mirror.rev {
            // Copy the keys at one revision, then watch from the next.
            ..=1 => self.copy_all(source).await? + 1,
            revision => revision,
        };
        let request = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: revision,
            ..pb::WatchCreateRequest::default()
        };
        let mut watcher = BufferedWatch::new(Watch::new(source.inner(), request));
        loop {
            let Ok(update) = tokio::time::timeout(CHECK_INTERVAL, watcher.next()).await else {
                watcher.receive_during(self.destination.check()).await?;
                continue;
            };
            let update = update?;
            if update.canceled {
                return Err(Failure::error(reason(&update)));
            }

            for events in by_revision(&update.events) {
                for events in events.chunks(self.mirror.max_txn_ops.max(1)) {
                    let writes: Vec<_> = events.iter().map(|event| self.write(event)).collect();
                    watcher.receive_during(self.apply(&writes)).await?;
                }
            }
        }
    }

    /// Makes the destination equal to the source, and returns the revision at which the source was read.
    async fn copy_all(&self, source: &Client) -> Result<i64, Failure> {
        let range = interval(&self.mirror.prefix, true, false);
        // Only the header is needed, so count one key rather than the whole range.
        let request = pb::RangeRequest {
            key: range.0.clone(),
            count_only: true,
            ..pb::RangeRequest::default()
        };
        let response = source
            .call_with_retry(kv_methods::RANGE, &request, usize::MAX)
            .await?;
        let found: pb::RangeResponse = response.read()?;
        let revision = found.header.map_or(0, |header| header.revision);

        let stale =
            surplus::keys_to_delete(self.mirror, source, revision, &self.destination).await?;
        for keys in stale.chunks(self.mirror.max_txn_ops.max(1)) {
            let deletes = keys.iter().map(|key| Write {
                key: self.destination_key(key),
                value: None,
            });
            self.apply(&Vec::from_iter(deletes)).await?;
        }

        let mut pages = Pages::new(source, range, revision).with_short_pages();
        loop {
            let page = pages.next().await?;
            if page.is_empty() {
                return Ok(revision);
            }
            for kv in page {
                let write = Write {
                    key: self.destination_key(&kv.key),
                    value: Some(kv.value),
                };
                self.apply(&[write]).await?;
            }
        }
    }

    async fn apply(&self, writes: &[Write]) -> Result<(), Failure> {
        self.destination.apply(writes).await?;
        self.total.set(self.total.get() + writes.len() as u64);
        Ok(())
    }

    fn write(&self, event: &Event) -> Write {
        let kv = event.kv.clone().unwrap_or_default();
        Write {
            key: self.destination_key(&kv.key),
            value: (event.r#type() == EventType::Put).then_some(kv.value),
        }
    }

    fn destination_key(&self, key: &[u8]) -> Bytes {
        replace_prefix(key, &self.mirror.prefix, destination_prefix(self.mirror))
    }
}

fn destination_prefix(mirror: &Mirror) -> &str {
    if mirror.no_dest_prefix || !mirror.dest_prefix.is_empty() {
        &mirror.dest_prefix
    } else {
        &mirror.prefix
    }
}

fn replace_prefix(key: &[u8], old: &str, new: &str) -> Bytes {
    let rest = key.strip_prefix(old.as_bytes()).unwrap_or(key);
    [new.as_bytes(), rest].concat().into()
}
