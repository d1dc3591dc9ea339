//! `reeve grpc-proxy start`: stands between many clients and a cluster, and understands their requests.
//!
//! Serializable reads are answered from a cache, equal watches and the renewals of leases are sent once for all clients, and
//! everything else is passed on.

mod cache;
mod keys;
mod leases;
mod members;
mod methods;
mod metrics;
mod pages;
mod router;
mod serve;

use crate::discovery::discover;
use crate::namespace::Namespace;
use crate::options::GrpcProxy;
use crate::process::{asked_to_stop, listen, tell_ready};
use crate::tls::{Accepting, Dialled};
use crate::upstream::{Cluster, Dialling};
use crate::watch::Watches;
use cache::Cache;
use leases::Renewals;
use members::Own;
use metrics::Metrics;
use reeve_log as log;
use reeve_names::{ClientEndpoint, Lookup};
use serve::Server;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// How long the end waits for requests that are under way.
const GRACE: Duration = Duration::from_secs(5);

/// A member that has something to answer and is silent is checked after this time, unless a flag sets another one.
const SILENCE: Duration = Duration::from_secs(30);

/// Members take it amiss if they are checked more often, so etcd's client does not do so either.
const LEAST_SILENCE: Duration = Duration::from_secs(10);

/// Limits of messages that are set to nothing, as in etcd's client.
const UNSET: (usize, usize) = (2 << 20, i32::MAX as usize);

/// What all connections share.
pub(crate) struct Proxy {
    cluster: Arc<Cluster>,
    namespace: Namespace,
    cache: Mutex<Cache>,
    watches: Arc<Watches>,
    renewals: Arc<Renewals>,
    metrics: Metrics,
    own: Own,
    /// Serializable reads never go back to an older revision.
    keeps_order: bool,
    /// The newest revision that was seen.
    newest: AtomicI64,
    logs_requests: bool,
    /// Says that the proxy ends.
    ends: watch::Receiver<bool>,
}

impl Proxy {
    fn new(options: &GrpcProxy, cluster: Arc<Cluster>, ends: watch::Receiver<bool>) -> Self {
        let namespace = Namespace::new(&options.namespace);
        Proxy {
            watches: Arc::new(Watches::new(Arc::clone(&cluster), namespace.clone())),
            renewals: Arc::new(Renewals::new(Arc::clone(&cluster))),
            cluster,
            namespace,
            cache: Mutex::default(),
            metrics: Metrics::new(),
            own: Own {
                url: options.advertise_client_url.clone(),
                prefix: options.resolver_prefix.clone(),
                ttl: options.resolver_ttl,
            },
            keeps_order: options.experimental_serializable_ordering,
            newest: AtomicI64::new(0),
            logs_requests: options.experimental_enable_grpc_logging,
            ends,
        }
    }
}

/// Runs the proxy until it is asked to stop.
pub(crate) async fn run(options: GrpcProxy, lookup: Lookup) -> Result<(), String> {
    options.check()?;
    let accepting = Accepting::new(&options)?.map(Arc::new);
    let listener = listen(&options.listen_addr).await?;
    let cluster = Arc::new(connect(&options, lookup).await?);
    if options.enable_pprof {
        log::warn!("--enable-pprof has no effect: the proxy has no profiles");
    }
    let ends = watch::Sender::new(false);
    let proxy = Proxy::new(&options, Arc::clone(&cluster), ends.subscribe());
    let proxy = Arc::new(proxy);
    let server = Server::new(&options, Arc::clone(&proxy));
    if let Some((address, is_secure)) = pages_address(&options.metrics_addr)? {
        if is_secure && accepting.is_none() {
            let text = "--metrics-addr with https needs --cert-file and --key-file, or --auto-tls";
            return Err(text.to_owned());
        }
        let greeting = accepting.clone().filter(|_| is_secure);
        tokio::spawn(
            server
                .pages_only()
                .accept(listen(&address).await?, greeting),
        );
        log::info!("gRPC proxy listening for metrics", "address" => options.metrics_addr);
    }
    let accepts = tokio::spawn(server.accept(listener, accepting));
    let syncs = options.endpoints_auto_sync_interval.0;
    if !syncs.is_zero() {
        tokio::spawn(members::follow(cluster, syncs));
    }
    let mut asked = ends.subscribe();
    let registers = !options.resolver_prefix.is_empty();
    let registered = registers.then(|| {
        let ended = async move {
            let _ = asked.wait_for(|ends| *ends).await;
        };
        tokio::spawn(members::register(proxy, ended))
    });
    log::info!("started gRPC proxy", "address" => options.listen_addr);
    tell_ready();
    asked_to_stop().await?;
    ends.send_replace(true);
    let rest = async {
        if let Some(registered) = registered {
            let _ = registered.await;
        }
        let _ = accepts.await;
    };
    let _ = tokio::time::timeout(GRACE, rest).await;
    Ok(())
}

async fn connect(options: &GrpcProxy, lookup: Lookup) -> Result<Cluster, String> {
    let members = &options.members;
    let found = discover(
        &members.discovery_srv,
        &members.discovery_srv_name,
        members.insecure_discovery,
        lookup,
    );
    let found: Vec<String> = found.await?.iter().map(ClientEndpoint::url).collect();
    let endpoints = if found.is_empty() {
        &members.endpoints
    } else {
        &found
    };
    let silence = options.dial_keepalive_time.map_or(SILENCE, |it| it.0);
    let patience = options.dial_keepalive_timeout.0;
    let limit = |flag: i64, unset| {
        let set = usize::try_from(flag).ok().filter(|it| *it > 0);
        set.unwrap_or(unset)
    };
    let cluster = Cluster::new(
        endpoints,
        Dialling {
            tls: Dialled::new(options)?,
            is_secure: Dialled::is_wanted(options),
            keepalive: (!silence.is_zero()).then_some((
                silence.max(LEAST_SILENCE),
                patience.max(Duration::from_secs(1)),
            )),
            keepalive_while_idle: options.permit_without_stream,
            largest_request: limit(options.max_send_bytes, UNSET.0),
            largest_answer: limit(options.max_recv_bytes, UNSET.1),
        },
    )?;
    log::info!("ready to proxy client requests", "endpoints" => endpoints);
    Ok(cluster)
}

/// Where pages are served besides, and whether by TLS.
fn pages_address(url: &str) -> Result<Option<(String, bool)>, String> {
    if url.is_empty() {
        return Ok(None);
    }
    let parts = url.split_once("://");
    let parts = parts.filter(|(scheme, _)| ["http", "https"].contains(scheme));
    let (scheme, address) =
        parts.ok_or_else(|| format!("cannot parse {url:?}: it has to be http://HOST:PORT"))?;
    Ok(Some((
        address.trim_end_matches('/').to_owned(),
        scheme == "https",
    )))
}
