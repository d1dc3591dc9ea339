//! All connections (links) between this member and its peers: the set of peers, and the messages to and from them.

use super::activity::Activity;
use super::data_loss::DataLoss;
use super::inbox::{Inbox, PeerEvent};
use super::incoming::Inbound;
use super::no_inbound::NoInboundWarning;
use super::origin::{ForeignPeers, OwnOrigin};
use super::outgoing::Outgoing;
use super::standing::Standing;
use crate::config::Url;
use crate::runtime::reactor::{self, NameResolver, Requester, Signal};
use crate::runtime::tls::Credentials;
use crate::runtime::transport::Rejections;
use reeve_engine::origin::LogOrigin;
use reeve_node::NodeMessage;
use reeve_peer::{Encoder, Hello, Lane, Local, refused_proposal};
use reeve_raft::{MemberId, Message};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;
use std::time::{Duration, Instant};

/// The maximum number of remotes. As in etcd, a remote is a connected peer that is not in the local membership.
const MAX_REMOTES: usize = 8;

/// How long a remote is kept after its last inbound link has closed.
const REMOTE_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often peers are pinged.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// A peer's ID and URLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerAddress {
    pub(crate) member: MemberId,
    /// Its peer URLs, tried in turn.
    pub(crate) urls: Vec<Url>,
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let urls: Vec<String> = self.urls.iter().map(Url::to_string).collect();
        to.write_str(&urls.join(","))
    }
}

/// Settings shared by all links.
#[derive(Clone, Debug)]
pub(crate) struct LinkOptions {
    /// The maximum accepted frame size: the largest request plus the other entries that may be batched with it.
    pub(crate) frame_bytes: usize,
    /// The seed for backoff jitter.
    pub(crate) seed: u64,
    /// The credentials for peers that use TLS.
    pub(crate) credentials: Arc<Credentials>,
    /// The source address for outbound connections; `None` lets the kernel choose.
    pub(crate) local_address: Option<IpAddr>,
    /// The resolver for peer host names.
    pub(crate) names: NameResolver,
    /// Where foreign peers are recorded.
    pub(crate) foreign: ForeignPeers,
    /// The sorted IDs of the members with which this member's flags have founded its cluster. Empty if it has joined or is forced.
    pub(crate) founders: Vec<MemberId>,
}

struct Peer {
    lanes: [Rc<Outgoing>; 2],
    /// Dropping these tasks closes the lanes.
    _tasks: Vec<reactor::Task<()>>,
}

impl Peer {
    fn lane(&self, lane: Lane) -> &Outgoing {
        &self.lanes[usize::from(lane.to_byte())]
    }

    /// Updates the peer's address.
    fn set_address(&self, address: &PeerAddress) {
        for lane in &self.lanes {
            lane.set_address(address.clone());
        }
    }
}

/// A member that is not in the local membership but claims to belong to the cluster; see [`Links::accepts_remote`].
struct Remote {
    peer: Peer,
    /// When it last had an inbound link.
    last_inbound_at: Instant,
}

pub(crate) struct Links {
    pub(super) local: Local,
    pub(super) origin: OwnOrigin,
    pub(super) standing: Cell<Standing>,
    /// This process has started with entries from a leader, and has yet to catch up.
    pub(super) is_returning: Cell<bool>,
    /// Raised after each handshake with a foreign peer.
    pub(crate) met_foreign_peer: Signal,
    data_loss: Cell<Option<DataLoss>>,
    found_data_loss: Signal,
    pub(super) options: LinkOptions,
    pub(super) inbox: Inbox,
    pub(super) inbound: RefCell<BTreeMap<MemberId, Vec<Rc<Inbound>>>>,
    /// See [`Links::take_arriving`].
    pub(super) arriving: RefCell<BTreeSet<MemberId>>,
    peers: RefCell<BTreeMap<MemberId, Peer>>,
    remotes: RefCell<BTreeMap<MemberId, Remote>>,
    removed: RefCell<BTreeSet<MemberId>>,
    /// This member's peer URLs.
    own_urls: RefCell<Vec<String>>,
    has_leader: Cell<bool>,
    pub(super) rejections: Rejections,
    no_inbound: NoInboundWarning,
    activity: Activity,
    encoder: RefCell<Encoder>,
}

impl Links {
    /// Creates the links of member `local`, initially without peers.
    pub(crate) fn new(local: Local, options: LinkOptions, activity: Activity) -> Rc<Self> {
        let links = Rc::new(Links {
            local,
            origin: OwnOrigin::default(),
            standing: Cell::default(),
            is_returning: Cell::default(),
            met_foreign_peer: Signal::default(),
            data_loss: Cell::default(),
            found_data_loss: Signal::default(),
            options,
            inbox: Inbox::default(),
            inbound: RefCell::default(),
            arriving: RefCell::default(),
            peers: RefCell::default(),
            remotes: RefCell::default(),
            removed: RefCell::default(),
            own_urls: RefCell::default(),
            has_leader: Cell::new(false),
            rejections: Rejections::default(),
            no_inbound: NoInboundWarning::default(),
            activity,
            encoder: RefCell::default(),
        });
        let weak = Rc::downgrade(&links);
        reactor::spawn(async move {
            loop {
                reactor::sleep_with_slack(PING_INTERVAL).await;
                match weak.upgrade() {
                    Some(links) => links.check(),
                    None => return,
                }
            }
        })
        .detach();
        links
    }

    /// Replaces the set of peers. Connects to new ones and disconnects from those no longer listed.
    pub(crate) fn set_peers(self: &Rc<Self>, addresses: Vec<PeerAddress>) {
        let mut peers = self.peers.borrow_mut();
        let own = self.local.member;
        let others = || {
            addresses
                .iter()
                .map(|address| address.member)
                .filter(|id| *id != own)
        };
        let wanted: BTreeSet<MemberId> = others().collect();
        self.activity.set_peers(&wanted);
        let gone: Vec<MemberId> = peers
            .keys()
            .filter(|id| !wanted.contains(id))
            .copied()
            .collect();
        for id in gone {
            peers.remove(&id);
            self.close_inbound(id);
            crate::info!("stopped remote peer", "remote-peer-id" => format!("{id:x}"));
        }
        // Do this first, because every hello contains this member's URLs.
        if let Some(itself) = addresses.iter().find(|address| address.member == own) {
            *self.own_urls.borrow_mut() = itself.urls.iter().map(Url::to_string).collect();
        }
        for address in addresses.iter().filter(|address| address.member != own) {
            let id = address.member;
            match peers.get(&id) {
                Some(peer) => peer.set_address(address),
                None => {
                    crate::info!("starting remote peer", "remote-peer-id" => format!("{id:x}"));
                    peers.insert(id, self.become_peer(address));
                }
            }
        }
    }

    /// Returns the lanes for a new peer, reusing the existing ones if it was a remote.
    fn become_peer(self: &Rc<Self>, address: &PeerAddress) -> Peer {
        let remote = self.remotes.borrow_mut().remove(&address.member);
        let Some(Remote { peer, .. }) = remote else {
            return self.start_peer(address, Requester::Member);
        };
        peer.lanes.iter().for_each(|lane| lane.became_member());
        peer.set_address(address);
        if peer.lane(Lane::Prompt).is_connected() {
            self.activity.became_active(address.member);
        }
        peer
    }

    /// Records whether this member knows a leader, which may be itself.
    pub(crate) fn set_has_leader(&self, has_leader: bool) {
        self.has_leader.set(has_leader);
    }

    pub(crate) fn report_data_loss(&self, loss: DataLoss) {
        self.data_loss.set(Some(loss));
        self.found_data_loss.raise();
    }

    /// Waits until a loss is reported.
    pub(crate) async fn data_loss(&self) -> DataLoss {
        loop {
            if let Some(loss) = self.data_loss.get() {
                return loss;
            }
            self.found_data_loss.wait().await;
        }
    }

    pub(super) fn set_origin(
        &self,
        origin: Option<LogOrigin>,
        flags: u64,
        started: impl Iterator<Item = MemberId> + Clone,
    ) {
        if !self.origin.update(origin, flags, started) {
            return;
        }
        let (peers, remotes) = (self.peers.borrow(), self.remotes.borrow());
        let remotes = remotes.values().map(|remote| &remote.peer);
        for lane in peers.values().chain(remotes).flat_map(|peer| &peer.lanes) {
            lane.restate_origin(self.origin.stated_to(lane.peer));
        }
    }

    /// Records a refused handshake. It says nothing about a peer that is connected, because another process may be using its ID.
    pub(super) fn note_foreign(&self, peer: MemberId) {
        if self.is_peer(peer) && self.activity.active_since(peer).is_none() {
            self.options.foreign.insert(peer);
            self.met_foreign_peer.raise();
        }
    }

    /// Whether any peer is currently unreachable.
    pub(crate) fn has_unreachable_peer(&self) -> bool {
        !self.activity.unreachable().is_empty()
    }

    /// The shortest round trip to a connected peer, on either lane.
    pub(crate) fn shortest_round_trip(&self, member: MemberId) -> Option<Duration> {
        let peers = self.peers.borrow();
        let lanes = peers.get(&member)?.lanes.iter();
        lanes.filter_map(|lane| lane.shortest_round_trip()).min()
    }

    /// This member's peer URLs.
    pub(super) fn own_urls(&self) -> Vec<String> {
        self.own_urls.borrow().clone()
    }

    /// Whether to accept a link from a member that is not in the local membership (a "remote" in etcd).
    ///
    /// A member that was down during membership changes may not know any current member. It can learn the new membership only from
    /// the leader, so it must accept links from unknown peers, and replies at the URLs in their hello. A remote can exchange
    /// messages but does not count towards a quorum. A member that has a leader accepts no new remotes, and members known to be
    /// removed are always rejected.
    pub(super) fn accepts_remote(&self, hello: &Hello) -> bool {
        let remotes = self.remotes.borrow();
        if remotes.contains_key(&hello.from.member) {
            return true;
        }
        !self.has_leader.get() && remotes.len() < MAX_REMOTES && !remote_urls(hello).is_empty()
    }

    /// Connects back to a remote at the URLs in its hello, or updates its address.
    pub(super) fn add_remote(self: &Rc<Self>, hello: &Hello) {
        let address = PeerAddress {
            member: hello.from.member,
            urls: remote_urls(hello),
        };
        let mut remotes = self.remotes.borrow_mut();
        if address.urls.is_empty() {
            return;
        }
        if let Some(known) = remotes.get(&address.member) {
            known.peer.set_address(&address);
            return;
        }
        crate::info!(
            "added remote peer",
            "local-member-id" => format!("{:x}", self.local.member),
            "remote-peer-id" => format!("{:x}", address.member),
            "remote-peer-urls" => address.to_string(),
        );
        let remote = Remote {
            peer: self.start_peer(&address, Requester::UnknownPeer),
            last_inbound_at: Instant::now(),
        };
        remotes.insert(address.member, remote);
    }

    fn start_peer(self: &Rc<Self>, address: &PeerAddress, requester: Requester) -> Peer {
        let lanes = Lane::ALL.map(|lane| Outgoing::new(lane, address.clone(), requester));
        let start = |lane: &Rc<Outgoing>| {
            let seed = self.options.seed ^ address.member.rotate_left(lane.lane.to_byte().into());
            let (lane, links) = (Rc::clone(lane), Rc::downgrade(self));
            reactor::spawn(async move { lane.run(links, seed).await })
        };
        let tasks = lanes.iter().map(start).collect();
        Peer {
            lanes,
            _tasks: tasks,
        }
    }

    /// Sets the removed members. Their links are closed, and they are told of their removal when they dial.
    pub(crate) fn set_removed(&self, removed: impl IntoIterator<Item = MemberId>) {
        let removed: BTreeSet<MemberId> = removed.into_iter().collect();
        for id in &removed {
            self.close_inbound(*id);
            self.remotes.borrow_mut().remove(id);
        }
        *self.removed.borrow_mut() = removed;
    }

    pub(super) fn is_peer(&self, member: MemberId) -> bool {
        self.peers.borrow().contains_key(&member)
    }

    /// Whether `member` is a peer or a remote.
    pub(super) fn has_lanes_to(&self, member: MemberId) -> bool {
        self.outgoing(member, Lane::Prompt).is_some()
    }

    pub(super) fn outgoing(&self, member: MemberId, lane: Lane) -> Option<Rc<Outgoing>> {
        let (peers, remotes) = (self.peers.borrow(), self.remotes.borrow());
        let peer = find(&peers, &remotes, member)?;
        Some(Rc::clone(&peer.lanes[usize::from(lane.to_byte())]))
    }

    pub(super) fn is_removed(&self, member: MemberId) -> bool {
        self.removed.borrow().contains(&member)
    }

    fn close_inbound(&self, member: MemberId) {
        let closed = self.inbound.borrow_mut().remove(&member);
        closed.iter().flatten().for_each(|inbound| inbound.close());
    }

    /// Queues messages for the next [`flush`](Self::flush). Messages to peers that are disconnected or too slow are dropped. For
    /// each dropped proposal, a rejection like the leader's is added to `refused`.
    pub(crate) fn send(&self, messages: impl Iterator<Item = Message>, refused: &mut Vec<Message>) {
        let (peers, remotes) = (self.peers.borrow(), self.remotes.borrow());
        let mut encoder = self.encoder.borrow_mut();
        for message in messages {
            let lane = Lane::of(&message);
            let sent = find(&peers, &remotes, message.to)
                .is_some_and(|peer| peer.lane(lane).push_message(&message, &mut encoder));
            if !sent {
                refused.extend(refused_proposal(&message));
            }
        }
    }

    /// Queues node messages (messages outside Raft) for the next [`flush`](Self::flush). Node messages to peers that are
    /// disconnected or too slow are dropped.
    pub(crate) fn send_node_messages(&self, node_messages: impl Iterator<Item = NodeMessage>) {
        let (peers, remotes) = (self.peers.borrow(), self.remotes.borrow());
        for node_message in node_messages {
            let lane = if node_message.bulk {
                Lane::Bulk
            } else {
                Lane::Prompt
            };
            if let Some(peer) = find(&peers, &remotes, node_message.to) {
                peer.lane(lane).push_node_message(&node_message.bytes);
            }
        }
    }

    /// Writes the queued messages, with one write per lane.
    pub(crate) fn flush(&self) {
        for (id, peer) in self.peers.borrow().iter() {
            self.flush_peer(*id, peer);
        }
        for (id, remote) in self.remotes.borrow().iter() {
            self.flush_peer(*id, &remote.peer);
        }
        self.inbox.wake_sequencer();
    }

    fn flush_peer(&self, id: MemberId, peer: &Peer) {
        for lane in &peer.lanes {
            lane.flush();
            if lane.take_dropped() {
                self.inbox.put(lane.lane, PeerEvent::Unreachable(id));
            }
        }
    }

    /// Whether the inbox has items. If it is empty, the current task is woken when an item arrives.
    pub(crate) fn poll_arrived(&self, context: &Context<'_>) -> bool {
        self.inbox.poll(context)
    }

    /// The peers from which part of a large message has arrived since the last call.
    pub(crate) fn take_arriving(&self) -> BTreeSet<MemberId> {
        self.arriving.take()
    }

    /// Takes up to `budget` items from the inbox. Returns whether there may be more.
    pub(crate) fn take_events(&self, budget: usize, mut visit: impl FnMut(PeerEvent)) -> bool {
        let mut left = budget;
        while left > 0 {
            let Some(event) = self.inbox.take() else {
                break;
            };
            visit(event);
            left -= 1;
        }
        self.inbox.wake_readers();
        left == 0
    }

    fn check(self: &Rc<Self>) {
        let (peers, remotes) = (self.peers.borrow(), self.remotes.borrow());
        let all = peers
            .values()
            .chain(remotes.values().map(|remote| &remote.peer));
        for lane in all.flat_map(|peer| &peer.lanes) {
            lane.check(self.origin.stated_to(lane.peer));
            self.check_reverse(lane);
        }
        drop((peers, remotes));
        let mut inbound = self.inbound.borrow_mut();
        inbound.retain(|_, connections| {
            connections.retain(|connection| connection.check());
            !connections.is_empty()
        });
        self.warn_if_no_inbound(!inbound.is_empty());
        self.remotes.borrow_mut().retain(|id, remote| {
            if inbound.contains_key(id) {
                remote.last_inbound_at = Instant::now();
            }
            let should_keep = remote.last_inbound_at.elapsed() < REMOTE_IDLE_TIMEOUT;
            if !should_keep {
                crate::info!("removed remote peer", "remote-peer-id" => format!("{id:x}"));
            }
            should_keep
        });
    }

    fn warn_if_no_inbound(&self, is_reached: bool) {
        let peers = self.peers.borrow();
        let mut lanes = peers.values().map(|peer| peer.lane(Lane::Prompt));
        let reaches_others = !self.has_leader.get() && lanes.any(|lane| lane.is_connected());
        if !self
            .no_inbound
            .should_warn(reaches_others, is_reached, Instant::now())
        {
            return;
        }
        let (id, urls) = (self.local.member, self.own_urls());
        crate::warn!(
            "this member can reach its peers, but no peer connects to it at its registered peer URLs",
            "local-member-id" => format!("{id:x}"),
            "known-peer-urls" => urls,
            "what-to-do" => format!(
                "make it listen on those URLs (--listen-peer-urls), or register its current address: etcdctl member update \
                 {id:x} --peer-urls=..., with --endpoints of another member"
            ),
        );
    }

    /// Redials a peer immediately, because its inbound connection shows that it is up.
    pub(super) fn redial_now(&self, member: MemberId) {
        let (peers, remotes) = (self.peers.borrow(), self.remotes.borrow());
        if let Some(peer) = find(&peers, &remotes, member) {
            peer.lanes.iter().for_each(|lane| lane.redial_now.raise());
        }
    }

    /// Tells the sequencer that a peer is down, if the peer refuses connections and all its inbound links have closed. The peer's
    /// last messages are already in the inbox by then, so none can arrive after this event and make the peer look alive again.
    pub(super) fn report_if_down(&self, member: MemberId) {
        let peers = self.peers.borrow();
        let peer = peers.get(&member);
        let is_refused = peer.is_some_and(|peer| peer.lane(Lane::Prompt).is_refused.get());
        let inbound = self.inbound.borrow();
        let mut connections = inbound.get(&member).into_iter().flatten();
        if is_refused && connections.all(|connection| connection.has_ended()) {
            self.inbox.put(Lane::Prompt, PeerEvent::Down(member));
            self.inbox.wake_sequencer();
        }
    }

    pub(super) fn connected(&self, peer: MemberId, lane: Lane, release: &str) {
        crate::info!(
            "established TCP streaming connection with remote peer",
            "stream-writer-type" => lane.to_string(),
            "local-member-id" => format!("{:x}", self.local.member),
            "remote-peer-id" => format!("{peer:x}"),
            "remote-release" => release.to_owned(),
        );
        if lane == Lane::Prompt {
            crate::info!("peer became active", "peer-id" => format!("{peer:x}"));
            self.activity.became_active(peer);
            self.options.foreign.remove(peer);
        }
    }

    pub(super) fn disconnected(&self, peer: MemberId, lane: Lane, reason: &str) {
        crate::warn!(
            "lost TCP streaming connection with remote peer",
            "stream-writer-type" => lane.to_string(),
            "local-member-id" => format!("{:x}", self.local.member),
            "remote-peer-id" => format!("{peer:x}"),
            "error" => reason.to_owned(),
        );
        if lane == Lane::Prompt {
            crate::warn!(
                "peer became inactive (message send to peer failed)",
                "peer-id" => format!("{peer:x}"),
                "error" => reason.to_owned(),
            );
            self.activity.became_inactive(peer);
        }
        self.inbox.put(lane, PeerEvent::Unreachable(peer));
        self.inbox.wake_sequencer();
    }
}

fn find<'a>(
    peers: &'a BTreeMap<MemberId, Peer>,
    remotes: &'a BTreeMap<MemberId, Remote>,
    member: MemberId,
) -> Option<&'a Peer> {
    let remote = || remotes.get(&member).map(|remote| &remote.peer);
    peers.get(&member).or_else(remote)
}

/// The valid peer URLs in a hello.
fn remote_urls(hello: &Hello) -> Vec<Url> {
    let urls = hello.peer_urls.iter();
    urls.filter_map(|url| Url::parse(url).ok()).collect()
}
