//! Connections to the other members. They run on the same reactor (event loop thread) as the sequencer, the task that drives Raft.
//!
//! This member opens two connections, called lanes, to every other member: one for urgent messages and one for bulk data. It sends
//! on the connections that it has dialed, and receives on those that its peers have dialed. This module runs the `reeve-peer`
//! protocol over sockets, with bounded queues, batched writes, reconnect backoff and pings. Messages to a slow or unreachable peer
//! are dropped, and Raft retransmits them. Such a peer therefore never holds unbounded memory or delays the others.
//!
//! It is enough that one of two members can dial the other; see `reverse`. `standing` keeps members with unrelated or lost data apart.
//!
//! `http` serves the HTTP/1 requests that members and tools send to the same port.
//!
//! If the peer URL's scheme requires it, all connections use TLS (`crate::runtime::tls`).

mod activity;
mod data_loss;
mod dial;
pub(crate) mod http;
mod inbox;
mod incoming;
mod links;
mod no_inbound;
mod origin;
mod outgoing;
mod pending;
mod port;
mod proof;
mod reverse;
mod standing;
mod statements;

pub(crate) use activity::Activity;
pub(crate) use data_loss::DataLoss;
pub(crate) use inbox::PeerEvent;
pub(crate) use links::{LinkOptions, Links, PeerAddress};
pub(crate) use origin::ForeignPeers;
pub(crate) use outgoing::REDIAL_PERIOD;
pub(crate) use port::{HttpHandler, PeerPort};
pub(crate) use proof::refuse_http;

#[cfg(test)]
mod dial_test;
#[cfg(test)]
mod peer_test;
#[cfg(test)]
mod ping_test;
#[cfg(test)]
mod port_test;
#[cfg(test)]
mod reverse_test;
