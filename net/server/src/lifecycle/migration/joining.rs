//! The last step of a migration on a member other than the seed. The member starts as a learner without data, and becomes a voter
//! again once it has caught up. It forwards its clients to the voters while it waits.

use super::arrivals::Arrivals;
use super::bridge::Inspector;
use super::forward::{self, Entrance, MAX_CLIENTS, OpenSockets, Route};
use super::survey::Survey;
use super::{PEER_TIMEOUT, STANDBY_INTERVAL};
use crate::config::Config;
use crate::lifecycle::bootstrap::Bootstrap;
use crate::replica::peer::http::PeerClient;
use crate::runtime::log::RepeatedLines;
use crate::runtime::reactor;
use crate::runtime::tls::Credentials;
use crate::runtime::transport::{Listener, UrlListener};
use crate::services::{Cluster, errors};
use futures_lite::FutureExt as _;
use reeve_datadir::names::PENDING_PROMOTION;
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Forwarding starts after this delay. A small store arrives sooner, and its clients then need not reconnect.
const FORWARDING_DELAY: Duration = Duration::from_secs(2);

const PROMOTION_RETRY_INTERVAL: Duration = Duration::from_millis(100);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// A member that was a voter in etcd, and may not have been promoted in the Reeve cluster yet.
pub(in crate::lifecycle) struct JoiningMember {
    marker: PathBuf,
    /// Duplicates of the client listeners.
    listeners: Mutex<Vec<UrlListener>>,
    inspector: Arc<Mutex<Inspector>>,
}

impl JoiningMember {
    /// Returns `None` unless the directory `member` records a pending promotion.
    pub(in crate::lifecycle) fn find(member: &Path, config: &Config) -> Option<Self> {
        let marker = member.join(PENDING_PROMOTION);
        marker.exists().then(|| JoiningMember {
            marker,
            listeners: Mutex::default(),
            inspector: Arc::new(Mutex::new(Inspector::new(config))),
        })
    }

    /// Sets the listeners whose clients are forwarded. The clients of a Unix socket wait instead.
    pub(in crate::lifecycle) fn share_listeners(&self, bound: &[UrlListener]) {
        let duplicate = |bound: &UrlListener| {
            let Listener::Tcp(socket) = &bound.listener else {
                return None;
            };
            Some(UrlListener {
                listener: Listener::Tcp(socket.try_clone().ok()?),
                ..*bound
            })
        };
        let listeners = self.listeners.lock();
        *listeners.unwrap_or_else(PoisonError::into_inner) =
            bound.iter().filter_map(duplicate).collect();
    }

    /// Forwards client connections to the voters until `joined` completes, and then closes those connections.
    pub(in crate::lifecycle) async fn forward_until<T>(
        &self,
        joined: impl Future<Output = T>,
        bootstrap: &Bootstrap,
        credentials: &Arc<Credentials>,
    ) -> T {
        let listeners = self.listeners.lock();
        let listeners = std::mem::take(&mut *listeners.unwrap_or_else(PoisonError::into_inner));
        let client = PeerClient {
            timeout: PEER_TIMEOUT,
            credentials: Arc::clone(credentials),
        };
        let open = Rc::new(OpenSockets::default());
        let forwarding =
            async { forward_clients(listeners, bootstrap, client, &self.inspector, &open).await };
        let outcome = joined.or(forwarding).await;
        open.close_all();
        outcome
    }

    /// Promotes this member to a voter. The member must have caught up, because writes then wait for its acknowledgements.
    pub(in crate::lifecycle) async fn promote(&self, cluster: &Cluster) {
        let (handle, warnings) = (cluster.handle(), RepeatedLines::every(WARNING_INTERVAL));
        while handle.published.is_learner() {
            if handle.published.check_serving().is_err() {
                return;
            }
            match cluster.promote_anywhere(handle.identity.member).await {
                Ok(()) if !handle.published.is_learner() => break,
                Err(status)
                    if status != errors::learner_not_ready()
                        && warnings.should_log(()).is_some() =>
                {
                    let error = status.message.into_owned();
                    crate::warn!("failed to promote this member back to a voter; retrying", "error" => error);
                }
                _ => {}
            }
            reactor::sleep(PROMOTION_RETRY_INTERVAL).await;
        }
        crate::info!("this member has the cluster's data and is a voter again");
        // If the marker remains, the next start finds that the member is a voter, and removes it then.
        let _ = std::fs::remove_file(&self.marker);
    }
}

async fn forward_clients(
    listeners: Vec<UrlListener>,
    bootstrap: &Bootstrap,
    client: PeerClient,
    inspector: &Arc<Mutex<Inspector>>,
    open: &Rc<OpenSockets>,
) -> ! {
    reactor::sleep(FORWARDING_DELAY).await;
    let (cluster, own) = (bootstrap.cluster, bootstrap.member);
    let own_addresses = forward::addresses(&listeners);
    let find_voters = || {
        let (mut members, client) = (bootstrap.peers.clone(), client.clone());
        let (own_addresses, inspector) = (own_addresses.clone(), Arc::clone(inspector));
        reactor::spawn_blocking(move || {
            let survey = Survey::take(cluster, own, &mut members, &client);
            let mut inspector = inspector.lock().unwrap_or_else(PoisonError::into_inner);
            forward::resolve(
                &survey.reeve_client_urls(own),
                &own_addresses,
                |url, address| inspector.inspect(url, address),
            )
        })
    };
    let upstreams = RefCell::new(find_voters().await);
    let refresh = async {
        loop {
            reactor::sleep(STANDBY_INTERVAL).await;
            let found = find_voters().await;
            upstreams.replace(found);
        }
    };
    crate::info!("forwarding clients to the voters until this member has the cluster's data");
    let mut acceptors = Vec::new();
    let mut clients = Arrivals::accept(listeners, forward::max_clients(), &mut acceptors);
    let serve = async {
        let mut turn = 0;
        loop {
            clients.drain(MAX_CLIENTS, |arrival| {
                turn += 1;
                // Without a matching address the connection is closed, so that the client tries another member.
                let route = Entrance::of(&arrival).route(&upstreams.borrow(), turn);
                if let Some(Route::Direct(addresses)) = route {
                    reactor::spawn(forward::forward(arrival, addresses, Rc::clone(open))).detach();
                }
            });
            clients.ready().await;
            reactor::yield_if_needed().await;
        }
    };
    serve.or(refresh).await
}
