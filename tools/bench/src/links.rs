//! A worker's connections ("links"), and the interface through which its driver sends requests.

use mio::Registry;

use super::clock::Nanos;
use super::error::BenchResult;
use super::http2::Connection;
use super::link::{Link, State};
use super::method::Method;
use super::target::Target;

/// The index of a connection within its worker.
pub type LinkId = usize;

/// The connections of one worker.
pub struct Links {
    pub(super) links: Vec<Link>,
    pub(super) dirty: Vec<LinkId>,
    pub(super) registry: Registry,
    pub(super) target: Target,
    /// Links that failed while a driver was using them, for the worker to report.
    pub(super) failed: Vec<(LinkId, String)>,
    /// The generation number of the auth token in use, and the time when it was adopted.
    pub(super) token_number: u64,
    pub(super) token_since: Nanos,
    /// The token was rejected and a new one has been requested.
    pub(super) logging_in: bool,
    /// At least one request has succeeded with this token.
    pub(super) token_works: bool,
    /// A stream message reported that the token was rejected.
    pub(super) login_wanted: bool,
}

impl Links {
    /// Creates `count` links, assigned to the endpoints round-robin starting at index `first`.
    pub(super) fn new(target: Target, registry: Registry, first: usize, count: usize) -> Self {
        let endpoints = target.endpoints.len();
        let links = (0..count)
            .map(|index| Link::new((first + index) % endpoints))
            .collect();
        Self {
            links,
            dirty: Vec::new(),
            registry,
            token_number: target
                .login
                .as_ref()
                .map_or(0, |login| login.token().number),
            token_since: 0,
            logging_in: false,
            token_works: false,
            login_wanted: false,
            target,
            failed: Vec::new(),
        }
    }

    /// Number of links, whether connected or not.
    #[must_use]
    pub fn len(&self) -> usize {
        self.links.len()
    }

    /// Whether there are no links at all.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    /// Whether calls can be made on the link.
    #[must_use]
    pub fn usable(&self, link: LinkId) -> bool {
        let link = &self.links[link];
        link.state == State::Up && !link.connection.is_going_away() && !self.logging_in
    }

    /// Requests a new auth token because a stream message reported the current one as invalid.
    pub fn want_login(&mut self) {
        self.login_wanted = true;
    }

    /// Whether to retry a request that was sent at `sent` and failed with an invalid token. That is the case if a newer token is
    /// available or has been requested.
    #[must_use]
    pub fn renews_token(&self, sent: Nanos) -> bool {
        self.logging_in || sent <= self.token_since
    }

    /// Number of links that are up.
    #[must_use]
    pub fn up(&self) -> usize {
        self.links
            .iter()
            .filter(|link| link.state == State::Up)
            .count()
    }

    /// The index of the link's endpoint.
    #[must_use]
    pub fn endpoint(&self, link: LinkId) -> usize {
        self.links[link].endpoint
    }

    /// When the link's current connection attempt started.
    #[must_use]
    pub fn opened_at(&self, link: LinkId) -> Nanos {
        self.links[link].opened_at
    }

    /// Starts a unary call; its events carry `tag`.
    pub fn unary(
        &mut self,
        link: LinkId,
        method: Method,
        tag: u32,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        self.touch(link).call(method, tag, true, encode);
    }

    /// Starts a streaming call with its first message.
    pub fn stream(
        &mut self,
        link: LinkId,
        method: Method,
        tag: u32,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        self.touch(link).call(method, tag, false, encode);
    }

    /// Sends another message on a streaming call. Returns false if the call has ended.
    pub fn send(&mut self, link: LinkId, tag: u32, encode: impl FnOnce(&mut Vec<u8>)) -> bool {
        self.touch(link).send(tag, false, encode)
    }

    /// Cancels a call. It produces no further events.
    pub fn cancel(&mut self, link: LinkId, tag: u32) {
        self.touch(link).cancel(tag);
    }

    /// Starts connecting a link that is down.
    ///
    /// # Errors
    /// Only for invalid TLS settings. Connection failures are reported to the driver instead.
    pub fn open(&mut self, link: LinkId, now: Nanos) -> BenchResult<()> {
        let Self {
            links,
            registry,
            target,
            failed,
            ..
        } = self;
        if let Err(error) = links[link].open(target, registry, link, now)? {
            failed.push((link, links[link].reason(target, &error)));
        }
        Ok(())
    }

    /// Closes a link at once; its calls yield no further events, and it stays down.
    pub fn close(&mut self, link: LinkId) {
        self.links[link].connection.abandon();
        self.links[link].close();
    }

    fn touch(&mut self, link: LinkId) -> &mut Connection {
        let slot = &mut self.links[link];
        if !slot.dirty {
            slot.dirty = true;
            self.dirty.push(link);
        }
        &mut slot.connection
    }
}
