//! The HTTP endpoints for operators on the client ports: health, metrics, versions, profiles and the console.

mod access;
mod debug;
mod probes;
#[cfg_attr(not(feature = "full"), path = "../../lean/profiles.rs")]
mod profiles;
mod redirect;
mod unavailable;

pub(crate) use profiles::is_cpu_profile;

use crate::config::Config;
use crate::metrics::{self, Count};
use crate::protocols::console::Console;
use crate::protocols::grpc::compress;
use crate::protocols::http::{Request, Response, refuse};
use crate::protocols::v2::V2Api;
use crate::runtime::log::Level;
use crate::runtime::reactor;
use reeve_platform::browser::BrowserAccess;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

/// The parameters of a health check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HealthRequest {
    /// Alarms to ignore (`?exclude=NOSPACE`).
    pub(crate) exclude: Vec<String>,
    /// Check only this member, without a quorum (`?serializable=true`).
    pub(crate) serializable: bool,
}

/// The outcome of a health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Health {
    /// Whether the member is healthy.
    pub(crate) healthy: bool,
    /// etcd's reason for an unhealthy member, such as `ALARM NOSPACE` or `RAFT NO LEADER`; empty if it is healthy.
    pub(crate) reason: String,
}

/// The response of `/version`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Versions {
    /// The etcd version that this server is compatible with.
    pub(crate) server: String,
    /// The version the cluster has agreed on; `not_decided` until then.
    pub(crate) cluster: String,
    /// The version of the data format; `unknown` until the cluster has agreed.
    pub(crate) storage: String,
}

/// One of the checks of `/livez` and `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    /// A local read succeeds.
    SerializableRead,
    /// A read through the quorum succeeds.
    LinearizableRead,
    /// No CORRUPT alarm is raised.
    DataCorruption,
    /// This member is a voter.
    NonLearner,
}

/// The properties of a client's connection that affect the response.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClientInfo<'a> {
    /// Whether the connection uses TLS.
    pub(crate) is_encrypted: bool,
    /// The common name of the client certificate, if certificate authentication is enabled.
    pub(crate) certificate_name: Option<&'a str>,
}

/// etcd's error for a gateway request with a client certificate. The gateway does not pass the certificate's identity on.
const COMMON_NAME_IGNORED: &str = "CommonName of client sending a request against gateway will be ignored and not used as expected";

/// A boxed future, as returned by the methods of [`Source`].
pub(crate) type SourceFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// The data source behind the endpoints.
pub(crate) trait Source {
    /// The result for `/health`.
    fn health(&self, request: HealthRequest) -> SourceFuture<Health>;
    /// The versions for `/version`.
    fn versions(&self) -> Versions;
    /// Whether authentication is enabled.
    fn has_authorization(&self) -> bool;
    /// Runs a check. The error says why it failed.
    fn check(&self, check: Check) -> SourceFuture<Result<(), String>>;
    /// The metrics that are read from the member's state at scrape time, in the Prometheus text format.
    fn readings(&self) -> SourceFuture<String>;
    /// The state of Raft as JSON, for `/debug/vars`.
    fn raft_status(&self) -> String;
}

/// The flags that affect the HTTP endpoints.
#[derive(Clone, Debug)]
pub(crate) struct HttpOptions {
    /// Whether the JSON gateway is enabled.
    pub(crate) gateway: bool,
    /// Whether only metrics and health checks are served. If so, no CORS headers are added.
    pub(crate) only_observes: bool,
    /// Whether `/debug/pprof` is enabled.
    pub(crate) profiles: bool,
    /// The allowed origins and host names.
    pub(crate) access: BrowserAccess,
}

impl HttpOptions {
    /// Takes the options from a configuration.
    #[must_use]
    pub(crate) fn new(config: &Config) -> Self {
        let advertised = config.cluster.advertise_client_urls.iter();
        let advertised = advertised.chain(&config.cluster.initial_advertise_peer_urls);
        let names = advertised.map(|url| url.host.as_str());
        let security = &config.security;
        HttpOptions {
            gateway: config.api.enable_grpc_gateway,
            only_observes: false,
            // As in etcd, debug logging also enables profiles.
            profiles: config.monitoring.enable_pprof || config.logging.log_level == Level::Debug,
            access: BrowserAccess::new(&security.cors, &security.browser_hosts, names)
                .with_whitelist(&security.host_whitelist),
        }
    }
}

impl Default for HttpOptions {
    fn default() -> Self {
        HttpOptions {
            gateway: true,
            only_observes: false,
            profiles: false,
            access: BrowserAccess::default(),
        }
    }
}

/// The HTTP/1 endpoints of one reactor (event loop thread).
pub(crate) struct Endpoints {
    pub(super) source: Rc<dyn Source>,
    /// The options from the flags.
    pub(crate) options: HttpOptions,
    /// The v2 API, with `--enable-v2`.
    pub(crate) v2: Option<V2Api>,
    /// The web console, unless it is disabled.
    pub(crate) console: Option<Console>,
    /// With [`HttpOptions::only_observes`], why other requests get a temporary error instead of 404.
    pub(crate) unavailable: Option<&'static str>,
}

impl std::fmt::Debug for Endpoints {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("Endpoints").finish_non_exhaustive()
    }
}

impl Endpoints {
    /// Creates endpoints that query `source` on each request.
    pub(crate) fn new(source: Rc<dyn Source>) -> Self {
        Endpoints {
            source,
            options: HttpOptions::default(),
            v2: None,
            console: None,
            unavailable: None,
        }
    }

    /// The endpoints for a port that serves only metrics and health checks.
    pub(crate) fn for_metrics(&self) -> Self {
        Endpoints {
            source: Rc::clone(&self.source),
            v2: None,
            console: None,
            unavailable: None,
            options: HttpOptions {
                gateway: false,
                only_observes: true,
                profiles: false,
                access: self.options.access.clone(),
            },
        }
    }

    /// Responds to a request, or returns `None` if it is for the JSON gateway or the v2 API.
    pub(crate) async fn respond(
        &self,
        request: &Request,
        client_info: ClientInfo<'_>,
    ) -> Option<Response> {
        if let Err(refusal) = self.admit(request, client_info.is_encrypted) {
            return Some(refuse(request, &refusal));
        }

        let options = &self.options;
        if options.only_observes {
            return Some(match redirect::find(request, false) {
                Some(redirect) => redirect,
                None => self.route(request).await,
            });
        }
        if let Some(console) = self.console_for(request) {
            return console.respond(request, client_info.certificate_name);
        }
        let is_for_gateway = options.gateway && request.is_for_gateway();
        if is_for_gateway
            && client_info
                .certificate_name
                .is_some_and(|name| !name.is_empty())
            && self.source.has_authorization()
        {
            return Some(Response::error(400, COMMON_NAME_IGNORED));
        }
        let response = if request.method == "OPTIONS" {
            Response::empty(200)
        } else if let Some(redirect) = redirect::find(request, options.gateway) {
            redirect
        } else if is_for_gateway || (self.v2.is_some() && request.is_for_v2()) {
            return None;
        } else {
            self.route(request).await
        };
        Some(self.add_cors_headers(request, response))
    }

    /// The console, if it is enabled and the request is for it.
    pub(crate) fn console_for(&self, request: &Request) -> Option<&Console> {
        self.console
            .as_ref()
            .filter(|_| Console::owns(&request.path))
    }

    async fn route(&self, request: &Request) -> Response {
        if let Some(probe) = probes::find(&request.path) {
            return probe.respond(&*self.source, request).await;
        }
        if self.options.profiles
            && let Some(profile) = profiles::respond(request).await
        {
            return profile;
        }
        match request.path.as_str() {
            "/health" => self.health(request).await,
            "/metrics" => self.metrics(request).await,
            _ if self.options.only_observes => match self.unavailable {
                Some(reason) => unavailable::respond(request, reason),
                None => Response::not_found(),
            },
            "/version" => self.version(request),
            // Other clients get etcd's 404, which some probes expect.
            "/" if self.console.is_some() && accepts_html(request) => {
                Response::empty(302).with("Location", "console/")
            }
            "/debug/vars" => debug::vars(&*self.source, request).await,
            _ => Response::not_found(),
        }
    }

    /// Serves `/metrics`. Summing, formatting and compressing the metrics takes milliseconds, so it is done on a blocking thread to
    /// avoid delaying this reactor's clients.
    async fn metrics(&self, request: &Request) -> Response {
        let accepts_gzip = accepts_gzip(request.header("accept-encoding").unwrap_or_default());
        let readings = self.source.readings().await;
        let render_task = reactor::spawn_blocking(move || {
            let text = metrics::expose(readings).into_bytes();
            match accepts_gzip.then(|| compress(&text)).flatten() {
                Some(compressed) => (compressed.into(), true),
                None => (text, false),
            }
        });
        let (body, is_compressed): (Vec<u8>, bool) = render_task.await;
        let kind = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";
        let response = Response::new(200, kind, body);
        if is_compressed {
            response.with("Content-Encoding", "gzip")
        } else {
            response
        }
    }

    async fn health(&self, request: &Request) -> Response {
        if request.method != "GET" {
            return Response::method_not_allowed("GET");
        }
        let exclude = request.query_values("exclude").map(str::to_owned);
        let health = self.source.health(HealthRequest {
            exclude: exclude.collect(),
            serializable: request.query_values("serializable").next() == Some("true"),
        });
        let health = health.await;
        let outcome = if health.healthy {
            Count::HealthSuccesses
        } else {
            Count::HealthFailures
        };
        metrics::count(outcome, 1);
        let reason = serde_json::Value::from(health.reason);
        let body = format!("{{\"health\":\"{}\",\"reason\":{reason}}}", health.healthy);
        if health.healthy {
            Response::new(200, "text/plain; charset=utf-8", body)
        } else {
            Response::error(503, &body)
        }
    }

    fn version(&self, request: &Request) -> Response {
        if request.method != "GET" {
            return Response::method_not_allowed("GET");
        }
        self.source.versions().respond()
    }
}

/// Whether an `Accept-Encoding` header allows gzip.
fn accepts_gzip(accepted: &str) -> bool {
    accepted.split(',').any(|encoding| {
        let (name, weight) = encoding.split_once(';').unwrap_or((encoding, ""));
        let weight = weight.trim().strip_prefix("q=").map(str::parse::<f32>);
        name.trim().eq_ignore_ascii_case("gzip") && !matches!(weight, Some(Ok(0.0)))
    })
}

fn accepts_html(request: &Request) -> bool {
    request
        .header("accept")
        .is_some_and(|accepted| accepted.contains("text/html"))
}

impl Versions {
    /// The response of `/version`, on both the client and the peer port.
    pub(crate) fn respond(&self) -> Response {
        let Versions {
            server,
            cluster,
            storage,
        } = self;
        let [server, cluster, storage] =
            [server, cluster, storage].map(|version| serde_json::Value::from(version.as_str()));
        let body =
            format!("{{\"etcdserver\":{server},\"etcdcluster\":{cluster},\"storage\":{storage}}}");
        Response::new(200, "application/json", body)
    }
}

#[cfg(test)]
mod endpoints_test;
#[cfg(test)]
mod test_source;
#[cfg(test)]
pub(crate) use test_source::FixedSource;

#[cfg(test)]
mod tests {
    use super::accepts_gzip;

    #[test]
    fn gzip_is_used_only_if_the_client_accepts_it() {
        for accepted in ["gzip", "deflate, gzip;q=0.5", "identity,GZIP; q=1"] {
            assert!(accepts_gzip(accepted), "{accepted}");
        }
        for refused in ["", "identity", "gzip;q=0", "xgzip", "br, gzip; q=0.0"] {
            assert!(!accepts_gzip(refused), "{refused}");
        }
    }
}
