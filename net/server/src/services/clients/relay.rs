//! Carries the console's calls of the Clients service to the other members, through their peer ports.
//!
//! The caller's credentials travel with the call, and each member authorizes it itself. A member offers its peers only what its own
//! console offers.

use super::{Clients, register};
use crate::config::{Config, Url};
use crate::protocols::console::Console;
use crate::protocols::gateway::LocalCall;
use crate::protocols::grpc::{ConnectionInfo, Metadata, Router, Status};
use crate::protocols::survey::{PeerReply, RelayedCall};
use crate::replica::peer::http::{CLUSTER_ID, PeerClient, relayed_request};
use crate::runtime::client_load::ClientLoad;
use crate::runtime::thread_reply::ThreadReply;
use crate::runtime::tls::Credentials;
use crate::runtime::transport::RemoteAddress;
use crate::services::authorization::require_authorization;
use crate::services::cluster::Cluster;
use bytes::Bytes;
use futures_lite::StreamExt as _;
use reeve_api::clientspb::clients_methods::Method;
use reeve_node::MemberRecord;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a call to one peer URL. It covers the console's interval, and a member's attempt to confirm its auth state.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The calls to peers that one reactor may have in progress. Each has a thread.
const MAX_CALLS: usize = 64;

/// The sending side.
pub(in crate::services) struct Relay {
    client: PeerClient,
    /// Each call in progress holds a clone.
    calls: Arc<()>,
}

impl Relay {
    pub(in crate::services) fn new(credentials: &Arc<Credentials>) -> Self {
        let client = PeerClient {
            timeout: TIMEOUT,
            credentials: Arc::clone(credentials),
        };
        let calls = Arc::default();
        Relay { client, calls }
    }

    /// Calls all other members at once.
    pub(in crate::services) async fn call_peers(
        &self,
        cluster: &Cluster,
        call: RelayedCall,
    ) -> Result<Vec<PeerReply>, Status> {
        let identity = cluster.handle().identity;
        let start = |record: MemberRecord| {
            let is_peer = record.id != identity.member;
            let reply = is_peer.then(|| self.start(identity.cluster, &record, &call));
            (record.name, reply)
        };
        let started = Vec::from_iter(cluster.records().await?.into_iter().map(start));

        let mut replies = Vec::new();
        for (name, reply) in started {
            let outcome = match reply {
                Some(reply) => Some(reply.wait().await),
                None => None,
            };
            replies.push(PeerReply { name, outcome });
        }
        Ok(replies)
    }

    fn start(
        &self,
        cluster: u64,
        record: &MemberRecord,
        call: &RelayedCall,
    ) -> Arc<ThreadReply<Result<Bytes, String>>> {
        let reply = Arc::new(ThreadReply::default());
        let (sender, counted) = (Arc::clone(&reply), Arc::clone(&self.calls));
        if Arc::strong_count(&counted) - 1 > MAX_CALLS {
            reply.send(Err("too many calls to members are in progress".to_owned()));
            return reply;
        }

        let (client, record, call) = (self.client.clone(), record.clone(), call.clone());
        let run = move || {
            sender.send(call_peer(&client, cluster, &record, &call));
            drop(counted);
        };
        let thread = std::thread::Builder::new().name("relay".to_owned());
        if let Err(error) = thread.spawn(crate::runtime::scope::inherit(run)) {
            reply.send(Err(format!("cannot start a thread: {error}")));
        }
        reply
    }
}

fn call_peer(
    client: &PeerClient,
    cluster: u64,
    record: &MemberRecord,
    call: &RelayedCall,
) -> Result<Bytes, String> {
    let (path, body) = relayed_request(record.id, call);
    let cluster = format!("{cluster:x}");

    let mut error = "it has no peer URL".to_owned();
    for url in record
        .peer_urls
        .iter()
        .filter_map(|url| Url::parse(url).ok())
    {
        match client.request("POST", &url, &path, &[(CLUSTER_ID, &cluster)], &body) {
            Ok(response) if response.status == 200 => return Ok(response.body.into()),
            Ok(response) if response.status == 404 => {
                return Err("its release does not support this".to_owned());
            }
            Ok(response) => return Err(String::from_utf8_lossy(&response.body).trim().to_owned()),
            Err(failure) => error = failure.to_string().replace(&path, ""),
        }
    }
    Err(error)
}

/// The receiving side.
pub(crate) struct RelayTarget {
    clients: Rc<Clients>,
    router: Router,
    /// The name of the console's mode, unless it is disabled.
    console: Option<&'static str>,
    authenticates_peers: bool,
    requires_client_certificates: bool,
}

impl RelayTarget {
    pub(crate) fn new(clients: &Rc<Clients>, config: &Config, credentials: &Credentials) -> Self {
        let mut router = Router::new();
        register(&mut router, clients);
        require_authorization(&mut router, &clients.handle);

        let has_only_tls = config.listeners.listen_peer_urls.iter().all(Url::is_secure);
        let checks_certificates =
            has_only_tls && config.peer_transport_security.asks_for_certificates();
        RelayTarget {
            clients: Rc::clone(clients),
            router,
            console: Console::path_and_mode(config).map(|(_, mode)| mode),
            authenticates_peers: checks_certificates || credentials.has_peer_secret(),
            requires_client_certificates: config.client_transport_security.asks_for_certificates(),
        }
    }

    /// The reason why the peer port must not serve a call.
    fn refusal(&self, method: Option<Method>, call: &RelayedCall) -> Option<&'static str> {
        let only_reads = matches!(method, Some(Method::Sample | Method::List | Method::Limits));
        let relies_on_certificate = if self.clients.handle.published.auth().enabled {
            call.token.is_none() && call.certificate_name.is_some()
        } else {
            self.requires_client_certificates
        };

        match self.console {
            None => Some("its console is disabled"),
            Some(mode) if mode != "write" && !only_reads => Some("its console is read-only"),
            Some(_) if relies_on_certificate && !self.authenticates_peers => Some(
                "its peer port does not authenticate members, so it cannot accept a client certificate that another member has checked",
            ),
            Some(_) => None,
        }
    }

    /// Serves a call for the member with the ID `member`.
    pub(crate) async fn serve(&self, member: u64, call: RelayedCall) -> Result<Bytes, Status> {
        let handle = &self.clients.handle;
        if member != handle.identity.member {
            return Err(Status::unavailable(
                "its peer URL belongs to another member",
            ));
        }
        if let Some(reason) = self.refusal(Method::from_path(&call.method), &call) {
            return Err(Status::unavailable(reason));
        }

        let token = call
            .token
            .map(|token| ("authorization".to_owned(), token.into_bytes()));
        let metadata = Metadata::of_fields(token.into_iter().collect());
        let connection = Rc::new(ConnectionInfo {
            remote: RemoteAddress::Unix("(the console of another member)".into()),
            reactor: handle.reactor(),
            certificate_name: call.certificate_name.filter(|_| self.authenticates_peers),
            load: ClientLoad::new(handle.reactor()),
            read_observer: Default::default(),
        });
        let (method, request) = (&call.method, call.request);
        let mut responses = LocalCall::start(&self.router, method, request, metadata, connection)?;
        responses
            .next()
            .await
            .unwrap_or_else(|| Err(Status::canceled()))
    }
}
