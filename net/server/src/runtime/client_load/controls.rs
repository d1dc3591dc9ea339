//! What the reactors of a member share: the operator's rules, and a mailbox for each reactor's inquiries about its connections.

use super::bucket::Rates;
use super::limit::{Limit, Terms};
use super::selector::Selector;
use super::usage::Usage;
use crate::runtime::reactor::{Capacity, MailboxReceiver, MailboxSender, Priority, mailbox};
use crate::runtime::thread_reply::ThreadReply;
use bytes::Bytes;
use reeve_api::clientspb::{self as pb, list_request::Order};
use reeve_platform::log::Level;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The maximum number of concurrent samples.
pub(crate) const MAX_SAMPLES: usize = 16;

const INQUIRIES: Capacity = Capacity {
    system: 1,
    client: 1024,
};

/// The operator's rules. A temporary one ends at its `Instant`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    pub(crate) limits: Vec<Arc<Limit>>,
    /// The clients whose requests are logged.
    pub(crate) logged: Vec<(Selector, Instant)>,
    pub(crate) level: Option<(Level, Instant)>,
    /// A task is running that ends the rules.
    pub(crate) has_timer: bool,
    last_id: u64,
}

impl Rules {
    pub(crate) fn is_empty(&self) -> bool {
        self.limits.is_empty() && self.logged.is_empty() && self.level.is_none()
    }

    /// Changes the terms of a client's limit. The limit exists while it has any. Returns its state after the change.
    pub(crate) fn change_limit(
        &mut self,
        client: &Selector,
        change: impl FnOnce(&mut Terms),
    ) -> pb::Limit {
        let index = self.limits.iter().position(|limit| limit.client == *client);
        let index = index.unwrap_or_else(|| {
            self.last_id += 1;
            self.limits.push(Limit::new(self.last_id, client.clone()));
            self.limits.len() - 1
        });

        let limit = Arc::clone(&self.limits[index]);
        let mut terms = limit.terms();
        change(&mut terms);
        limit.set_terms(terms);
        if terms == Terms::default() {
            self.limits.remove(index);
        }
        limit.to_message()
    }

    /// Replaces all permanent limits by those of the cluster's settings.
    pub(crate) fn set_permanent_limits(&mut self, limits: &[pb::Limit]) {
        let parse = |limit: &pb::Limit| {
            let client = Selector::parse(limit.client.as_ref()?).ok()?;
            Some((client, Rates::from(limit)))
        };
        let wanted = Vec::from_iter(limits.iter().filter_map(parse));

        for limit in self.limits.clone() {
            if wanted.iter().all(|(client, _)| *client != limit.client) {
                self.change_limit(&limit.client, |terms| terms.permanent = None);
            }
        }
        for (client, rates) in wanted {
            self.change_limit(&client, |terms| terms.permanent = Some(rates));
        }
    }

    /// The limits with temporary terms, and when those end.
    pub(crate) fn temporary_limits(&self) -> impl Iterator<Item = (&Arc<Limit>, Instant)> {
        let limits = self.limits.iter();
        limits.filter_map(|limit| Some((limit, limit.terms().temporary?.1)))
    }

    /// Lifts the temporary limits that `ends` selects by client and end, and returns their last state.
    pub(crate) fn lift_limits(
        &mut self,
        ends: impl Fn(&Selector, Instant) -> bool,
    ) -> Vec<pb::Limit> {
        let ended = self.temporary_limits();
        let ended = ended.filter(|(limit, until)| ends(&limit.client, *until));
        let ended = Vec::from_iter(ended.map(|(limit, _)| Arc::clone(limit)));

        let lift = |limit: Arc<Limit>| {
            let message = limit.to_message();
            self.change_limit(&limit.client, |terms| terms.temporary = None);
            message
        };
        ended.into_iter().map(lift).collect()
    }
}

/// A validated request to list connections.
#[derive(Default)]
pub(crate) struct ListQuery {
    pub(crate) interval: Duration,
    pub(crate) limit: usize,
    pub(crate) order: Order,
    pub(crate) client: Option<Selector>,
    /// Empty selects all watchers, and 0 all leases.
    pub(crate) watched_key: Bytes,
    pub(crate) lease: i64,
    pub(crate) details: bool,
    /// Only the usage of the active connections is wanted.
    pub(crate) is_usage_only: bool,
    /// The counters of the caller's connection, if it is to be left out.
    pub(crate) caller: Option<Arc<Usage>>,
}

/// A validated request to close connections.
pub(crate) struct CloseQuery {
    pub(crate) client: Selector,
    pub(crate) is_dry_run: bool,
    /// The counters of the caller's connection, which stays open.
    pub(crate) caller: Arc<Usage>,
}

/// A question to one reactor, with the slot for its answer.
pub(crate) enum Inquiry {
    List(Arc<ListQuery>, Arc<ThreadReply<pb::ListResponse>>),
    Close(Arc<CloseQuery>, Arc<ThreadReply<pb::CloseResponse>>),
}

#[derive(Debug, Default)]
pub(crate) struct Controls {
    rules: Mutex<Rules>,
    /// Counts the changes of `rules`, so that a reactor can keep a copy.
    version: AtomicU64,
    has_rules: AtomicBool,
    reactors: Mutex<Vec<MailboxSender<Inquiry>>>,
    /// Each sample in progress holds a clone.
    samples: Arc<()>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Controls {
    #[inline]
    pub(crate) fn has_rules(&self) -> bool {
        self.has_rules.load(Ordering::Acquire)
    }

    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    pub(crate) fn rules(&self) -> Rules {
        lock(&self.rules).clone()
    }

    /// Changes the rules. Every request that starts afterwards sees the change.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Rules) -> T) -> T {
        let mut rules = lock(&self.rules);
        let outcome = change(&mut rules);
        self.version.fetch_add(1, Ordering::AcqRel);
        self.has_rules.store(!rules.is_empty(), Ordering::Release);
        outcome
    }

    /// Whether a sample of the clients' load is in progress.
    #[inline]
    pub(crate) fn is_sampling(&self) -> bool {
        Arc::strong_count(&self.samples) > 1
    }

    /// Returns a permit to keep during a sample, unless [`MAX_SAMPLES`] are in progress.
    pub(crate) fn begin_sample(&self) -> Option<Arc<()>> {
        let permit = Arc::clone(&self.samples);
        (Arc::strong_count(&permit) - 1 <= MAX_SAMPLES).then_some(permit)
    }

    /// Adds a reactor, which must answer the inquiries that it receives.
    pub(crate) fn add_reactor(&self) -> MailboxReceiver<Inquiry> {
        let (sender, receiver) = mailbox(INQUIRIES);
        lock(&self.reactors).push(sender);
        receiver
    }

    /// Asks every reactor. Returns `None` if one has too many inquiries waiting.
    pub(crate) async fn ask<T>(
        &self,
        inquiry: impl Fn(Arc<ThreadReply<T>>) -> Inquiry,
    ) -> Option<Vec<T>> {
        let reactors = lock(&self.reactors).clone();
        let mut replies = Vec::new();
        for reactor in reactors {
            let reply = Arc::new(ThreadReply::default());
            let inquiry = inquiry(Arc::clone(&reply));
            reactor.send(Priority::Client, inquiry).ok()?;
            replies.push(reply);
        }

        let mut answers = Vec::new();
        for reply in replies {
            answers.push(reply.wait().await);
        }
        Some(answers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_samples_are_limited() {
        let controls = Controls::default();
        let samples: Vec<_> = std::iter::from_fn(|| controls.begin_sample()).collect();
        assert_eq!(samples.len(), MAX_SAMPLES);
        drop(samples);
        assert!(controls.begin_sample().is_some());
    }
}
