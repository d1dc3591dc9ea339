//! Reverse links, for a peer that cannot dial this member because of a firewall, NAT, a wrong peer URL or a failing resolver.
//!
//! If a lane to a peer is connected and that peer's own lane does not arrive, this member opens one more connection and hands it
//! over. From then on both ends treat it as if the peer had dialed it.
//!
//! The peer's lane is also missing if this member's peer port rejects it, so a reverse link must not accept such a peer either.

use super::dial::{Connected, dial};
use super::incoming::{self, AcceptedLink};
use super::links::Links;
use super::outgoing::Outgoing;
use crate::config::Url;
use crate::runtime::reactor;
use reeve_peer::{Direction, Hello};
use std::cell::Cell;
use std::rc::Rc;

/// The state of one lane's attempts to open a reverse link.
#[derive(Clone, Copy, Default)]
enum Attempt {
    #[default]
    NotNeeded,
    /// The peer's lane was missing at the last check. A peer that can dial back does so before the next one.
    Due,
    Dialing,
}

#[derive(Default)]
pub(super) struct ReverseDialer(Cell<Attempt>);

impl Links {
    /// Opens a reverse link if the peer's counterpart of `lane` is missing at two consecutive calls.
    pub(super) fn check_reverse(self: &Rc<Self>, lane: &Rc<Outgoing>) {
        let attempt = &lane.reverse.0;
        let is_missing = self.live_sender(lane.peer, lane.lane).is_none();
        let allows_plaintext = !self.options.credentials.requires_certificates();
        let is_usable = |url: &Url| is_missing && (url.is_secure() || allows_plaintext);
        match (attempt.get(), lane.dialed_url().filter(is_usable)) {
            (Attempt::Dialing, _) => {}
            (_, None) => attempt.set(Attempt::NotNeeded),
            (Attempt::NotNeeded, Some(_)) => attempt.set(Attempt::Due),
            (Attempt::Due, Some(url)) => {
                attempt.set(Attempt::Dialing);
                reactor::spawn(open(Rc::clone(self), Rc::clone(lane), url)).detach();
            }
        }
    }
}

/// Opens a reverse link and receives on it until it closes.
async fn open(links: Rc<Links>, lane: Rc<Outgoing>, url: Url) {
    let hello = Hello {
        direction: Direction::Reverse,
        ..Hello::new(&links.local, lane.peer, lane.lane)
    };
    let dialed = dial(&url, hello, &links, lane.requester.get()).await;
    lane.reverse.0.set(Attempt::NotNeeded);
    // A failure needs no log line: either the peer has dialed in the meantime, or `no_inbound` reports it.
    let Ok(Connected {
        stream,
        welcome,
        origin,
        rest,
    }) = dialed
    else {
        return;
    };
    if !links.has_lanes_to(lane.peer)
        || links.is_removed(lane.peer)
        || links.is_duplicate(lane.peer, welcome.from.process)
    {
        return;
    }
    crate::warn!(
        "the peer does not connect to this member's peer URLs; receiving over a connection that this member opened",
        "local-member-id" => format!("{:x}", links.local.member),
        "remote-peer-id" => format!("{:x}", lane.peer),
        "lane" => lane.lane.to_string(),
        "known-peer-urls" => links.own_urls(),
        "what-to-do" => "check the firewall and the peer's DNS; if this member has moved, run etcdctl member update",
    );
    let link = AcceptedLink::register(&links, &welcome.from, origin, lane.lane, stream, rest);
    drop(lane);
    incoming::serve(&links, link).await;
}
