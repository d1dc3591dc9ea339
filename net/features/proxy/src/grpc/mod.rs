//! `reeve grpc-proxy start`: an API-aware proxy between many clients and a cluster.
//!
//! It caches serializable reads, coalesces identical watches and lease renewals, and forwards everything else.

mod cache;
mod decompression;
mod keys;
mod leases;
mod members;
mod methods;
mod metrics;
mod pages;
mod queues;
mod router;
mod serve;
mod txn_size;

use crate::discovery::discover;
use crate::memory::Memory;
use crate::namespace::Namespace;
use crate::options::GrpcProxy;
use crate::process::{listen, stop_signal};
use crate::tls::{ClientTls, ServerTls};
use crate::upstream::{Cluster, DialOptions};
use crate::watch::Watches;
use cache::Cache;
use decompression::DecompressionBudget;
use leases::Renewals;
use members::Advertisement;
use metrics::Metrics;
use reeve_platform::log;
use reeve_platform::names::{ClientEndpoint, Lookup};
use reeve_platform::systemd;
use serve::Server;
use std::pin::pin;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// How long shutdown waits for requests in flight.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// The default of `--dial-keepalive-time`.
const DEFAULT_KEEPALIVE_TIME: Duration = Duration::from_secs(30);

/// The minimum keepalive interval, as in etcd's client. Members close connections that ping too often.
const MIN_KEEPALIVE_TIME: Duration = Duration::from_secs(10);

/// The request and response size limits if the flags are not positive, as in etcd's client.
const DEFAULT_SIZE_LIMITS: (usize, usize) = (2 << 20, i32::MAX as usize);

/// State shared by all connections.
pub(crate) struct Proxy {
    cluster: Arc<Cluster>,
    namespace: Namespace,
    cache: Mutex<Cache>,
    memory: Arc<Memory>,
    decompression: DecompressionBudget,
    max_send_bytes: usize,
    watches: Arc<Watches>,
    renewals: Arc<Renewals>,
    metrics: Metrics,
    advertisement: Advertisement,
    /// Whether serializable reads must never return an older revision than an earlier response.
    monotonic_reads: bool,
    /// The highest revision seen so far.
    newest_revision: AtomicI64,
    logs_requests: bool,
    /// Becomes true on shutdown.
    shutdown: watch::Receiver<bool>,
}

impl Proxy {
    fn new(
        options: &GrpcProxy,
        cluster: Arc<Cluster>,
        shutdown: watch::Receiver<bool>,
        memory: Option<u64>,
    ) -> Self {
        let namespace = Namespace::new(&options.namespace);
        Proxy {
            watches: Arc::new(Watches::new(Arc::clone(&cluster), namespace.clone())),
            renewals: Arc::new(Renewals::new(Arc::clone(&cluster))),
            cluster,
            namespace,
            cache: Mutex::default(),
            memory: Memory::new(memory),
            decompression: DecompressionBudget::new(memory),
            max_send_bytes: size_limit(options.max_send_bytes, DEFAULT_SIZE_LIMITS.0),
            metrics: Metrics::new(),
            advertisement: Advertisement {
                url: options.advertise_client_url.clone(),
                prefix: options.resolver_prefix.clone(),
                ttl: options.resolver_ttl,
            },
            monotonic_reads: options.experimental_serializable_ordering,
            newest_revision: AtomicI64::new(0),
            logs_requests: options.experimental_enable_grpc_logging,
            shutdown,
        }
    }
}

/// Runs the proxy until it receives a stop signal.
pub(crate) async fn run(
    options: GrpcProxy,
    lookup: Lookup,
    memory: Option<u64>,
) -> Result<(), String> {
    options.check()?;
    let server_tls = ServerTls::new(&options)?.map(Arc::new);
    let listener = listen(&options.listen_addr).await?;
    let mut stopped = pin!(stop_signal());
    let cluster = tokio::select! {
        cluster = connect(&options, lookup) => Arc::new(cluster?),
        () = &mut stopped => return Ok(()),
    };
    if options.enable_pprof {
        log::warn!("--enable-pprof has no effect: the proxy has no profiles");
    }

    let shutdown = watch::Sender::new(false);
    let proxy = Proxy::new(&options, Arc::clone(&cluster), shutdown.subscribe(), memory);
    let proxy = Arc::new(proxy);
    let server = Server::new(&options, Arc::clone(&proxy));
    if let Some((address, is_secure)) = metrics_address(&options.metrics_addr)? {
        if is_secure && server_tls.is_none() {
            let text = "--metrics-addr with https needs --cert-file and --key-file, or --auto-tls";
            return Err(text.to_owned());
        }
        let metrics_tls = server_tls.clone().filter(|_| is_secure);
        tokio::spawn(
            server
                .http_only()
                .accept(listen(&address).await?, metrics_tls),
        );
        log::info!("gRPC proxy listening for metrics", "address" => options.metrics_addr);
    }
    let accept_task = tokio::spawn(server.accept(listener, server_tls));

    let sync_interval = options.endpoints_auto_sync_interval.0;
    if !sync_interval.is_zero() {
        tokio::spawn(members::auto_sync_endpoints(cluster, sync_interval));
    }
    let mut shutdown_receiver = shutdown.subscribe();
    let should_register = !options.resolver_prefix.is_empty();
    let registration_task = should_register.then(|| {
        let shutdown_signal = async move {
            let _ = shutdown_receiver.wait_for(|shutdown| *shutdown).await;
        };
        tokio::spawn(members::register(proxy, shutdown_signal))
    });

    log::info!("started gRPC proxy", "address" => options.listen_addr);
    systemd::notify(systemd::READY);
    stopped.await;

    shutdown.send_replace(true);
    let drained = async {
        if let Some(registration_task) = registration_task {
            let _ = registration_task.await;
        }
        let _ = accept_task.await;
    };
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, drained).await;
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
    let keepalive_time = options
        .dial_keepalive_time
        .map_or(DEFAULT_KEEPALIVE_TIME, |time| time.0);
    let keepalive_timeout = options.dial_keepalive_timeout.0;
    let cluster = Cluster::new(
        endpoints,
        DialOptions {
            tls: ClientTls::new(options)?,
            is_secure: ClientTls::is_enabled(options),
            keepalive: (!keepalive_time.is_zero()).then_some((
                keepalive_time.max(MIN_KEEPALIVE_TIME),
                keepalive_timeout.max(Duration::from_secs(1)),
            )),
            keepalive_while_idle: options.permit_without_stream,
            max_request_bytes: size_limit(options.max_send_bytes, DEFAULT_SIZE_LIMITS.0),
            max_response_bytes: size_limit(options.max_recv_bytes, DEFAULT_SIZE_LIMITS.1),
        },
    )?;
    log::info!("ready to proxy client requests", "endpoints" => endpoints);
    Ok(cluster)
}

/// The value of a size flag, or `unset` if it is not positive.
fn size_limit(flag: i64, unset: usize) -> usize {
    let set = usize::try_from(flag).ok().filter(|bytes| *bytes > 0);
    set.unwrap_or(unset)
}

/// Parses `--metrics-addr` into an address and whether it uses TLS.
fn metrics_address(url: &str) -> Result<Option<(String, bool)>, String> {
    if url.is_empty() {
        return Ok(None);
    }
    let parts = url.split_once("://");
    let parts = parts.filter(|(scheme, _)| ["http", "https"].contains(scheme));
    let (scheme, address) =
        parts.ok_or_else(|| format!("cannot parse {url:?}: expected http://HOST:PORT"))?;
    Ok(Some((
        address.trim_end_matches('/').to_owned(),
        scheme == "https",
    )))
}
