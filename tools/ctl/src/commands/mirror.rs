//! `make-mirror`: copies the keys under a prefix to another cluster, then replicates each change.

mod destination;
mod leases;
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
use destination::{Destination, Outcome, Write};
use leases::Leases;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_api::mvccpb::{Event, KeyValue, event::EventType};
use reeve_client::Watch;
use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// How often a mirror looks for leases to renew, and an idle one checks that the destination still has its data.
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
    let destination = Destination::new(destination);
    let (source, _) = context.connect_retrying(UNLIMITED).await?;

    let range = interval(&mirror.prefix, true, false);
    let total = Cell::new(0);
    let mut replicator = Replicator {
        mirror: &mirror,
        source: &source,
        destination: &destination,
        leases: Leases::new(&source, destination.client(), range.0.clone()),
        last_renewal: Instant::now(),
        range,
        total: &total,
    };
    tokio::select! {
        outcome = replicator.run() => outcome,
        () = report(&total, mirror.report_interval.0) => Ok(()),
    }
}

async fn report(total: &Cell<u64>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        print(total.get().to_string());
    }
}

/// Renewals run between the writes, so that the leases always describe what the destination has.
struct Replicator<'a> {
    mirror: &'a Mirror,
    source: &'a Client,
    destination: &'a Destination,
    leases: Leases<'a>,
    last_renewal: Instant,
    /// The mirrored keys of the source.
    range: (Bytes, Bytes),
    total: &'a Cell<u64>,
}

impl Replicator<'_> {
    async fn run(&mut self) -> Result<(), Failure> {
        let copies_all = self.mirror.rev <= 1;
        let revision = if copies_all {
            self.copy_all().await? + 1
        } else {
            self.mirror.rev
        };
        let (key, range_end) = self.range.clone();
        let request = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: revision,
            ..pb::WatchCreateRequest::default()
        };
        let mut watcher = BufferedWatch::new(Watch::new(self.source.inner(), request));

        if !copies_all {
            // The leases of an earlier run are no longer renewed, and the watch does not report their keys.
            let is_older = |kv: &KeyValue| kv.lease != 0 && kv.mod_revision < revision;
            let copying = self.copy(self.range.clone(), 0, is_older);
            watcher.receive_during(copying).await?;
        }

        loop {
            watcher.receive_during(self.keep_leased_copies()).await?;
            let Ok(update) = tokio::time::timeout(CHECK_INTERVAL, watcher.next()).await else {
                watcher.receive_during(self.destination.check()).await?;
                continue;
            };
            let update = update?;
            if update.canceled {
                return Err(Failure::error(reason(&update)));
            }

            let max_changes = self.mirror.max_txn_ops.max(1);
            for events in by_revision(&update.events) {
                let mut events = Cow::Borrowed(events);
                if events.len() > max_changes {
                    // With the deletes first, no part exceeds a quota that the whole fits.
                    let is_put = |event: &Event| event.r#type() == EventType::Put;
                    events.to_mut().sort_by_key(is_put);
                }
                for events in events.chunks(max_changes) {
                    watcher.receive_during(self.apply(events)).await?;
                }
            }
        }
    }

    /// Copies all keys at one revision, and returns it.
    async fn copy_all(&mut self) -> Result<i64, Failure> {
        let source = self.source;
        // Only the header is needed, so count one key rather than the whole range.
        let request = pb::RangeRequest {
            key: self.range.0.clone(),
            count_only: true,
            ..pb::RangeRequest::default()
        };
        let response = source
            .call_with_retry(kv_methods::RANGE, &request, usize::MAX)
            .await?;
        let found: pb::RangeResponse = response.read()?;
        let revision = found.header.map_or(0, |header| header.revision);

        let surplus =
            surplus::keys_to_delete(self.mirror, source, revision, self.destination).await?;
        for keys in surplus.chunks(self.mirror.max_txn_ops.max(1)) {
            let deletions = keys.iter().map(|key| {
                let kv = KeyValue {
                    key: key.clone(),
                    ..KeyValue::default()
                };
                event(EventType::Delete, kv)
            });
            self.apply(&Vec::from_iter(deletions)).await?;
        }

        self.copy(self.range.clone(), revision, |_| true).await?;
        Ok(revision)
    }

    /// Copies the selected keys of a range, as of `revision`, or of the latest if that is 0.
    async fn copy(
        &mut self,
        range: (Bytes, Bytes),
        revision: i64,
        is_selected: impl Fn(&KeyValue) -> bool,
    ) -> Result<(), Failure> {
        let mut pages = Pages::new(self.source, range, revision).with_short_pages();
        loop {
            self.renew_if_due().await?;
            let page = pages.next().await?;
            if page.is_empty() {
                return Ok(());
            }
            for kv in page.into_iter().filter(&is_selected) {
                self.apply(&[event(EventType::Put, kv)]).await?;
            }
        }
    }

    /// Renews the leases, and puts back the copies that have expired.
    async fn keep_leased_copies(&mut self) -> Result<(), Failure> {
        self.renew_if_due().await?;
        let expired = self.leases.take_expired();
        let Some((first, last)) = expired.keys().next().zip(expired.keys().next_back()) else {
            return Ok(());
        };

        // If the source has changed a key since, the watch still has to deliver that change, in its order.
        let is_unchanged = |kv: &KeyValue| expired.get(&kv.key) == Some(&kv.mod_revision);
        let range = (first.clone(), [&last[..], &[0]].concat().into());
        self.copy(range, 0, is_unchanged).await
    }

    async fn renew_if_due(&mut self) -> Result<(), Failure> {
        if self.last_renewal.elapsed() >= CHECK_INTERVAL {
            self.leases.renew().await?;
            self.last_renewal = Instant::now();
        }
        Ok(())
    }

    /// Applies changes of the source in one transaction.
    async fn apply(&mut self, events: &[Event]) -> Result<(), Failure> {
        self.renew_if_due().await?;
        let changes = || {
            let events = events.iter();
            events.filter_map(|event| Some((event.r#type(), event.kv.as_ref()?)))
        };

        loop {
            let mut writes = Vec::new();
            for (kind, kv) in changes() {
                writes.push(Write {
                    key: self.destination_key(&kv.key),
                    value: (kind == EventType::Put).then(|| kv.value.clone()),
                    lease: self.leases.counterpart(kv.lease).await?,
                });
            }
            if self.destination.apply(&writes).await? == Outcome::Applied {
                break;
            }
            changes().for_each(|(_, kv)| self.leases.forget(kv.lease));
        }

        changes().for_each(|(_, kv)| self.leases.record(kv));
        self.total.set(self.total.get() + events.len() as u64);
        Ok(())
    }

    fn destination_key(&self, key: &[u8]) -> Bytes {
        replace_prefix(key, &self.mirror.prefix, destination_prefix(self.mirror))
    }
}

fn event(kind: EventType, kv: KeyValue) -> Event {
    Event {
        r#type: kind.into(),
        kv: Some(kv),
        prev_kv: None,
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
