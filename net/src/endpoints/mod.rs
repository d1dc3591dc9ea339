//! What operators ask over HTTP on the ports for clients: health, metrics, versions, profiles, the console.

mod access;
mod debug;
mod probes;
mod profiles;
mod redirect;

pub use access::BrowserAccess;
pub(crate) use profiles::takes_long;

use crate::config::Config;
use crate::console::Console;
use crate::grpc::compress;
use crate::http::{Request, Response};
use crate::log::Level;
use crate::metrics::{self, Count};
use crate::reactor;
use crate::v2::V2Api;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

/// What a health check asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthRequest {
    /// Alarms that shall not count (`?exclude=NOSPACE`).
    pub exclude: Vec<String>,
    /// Ask this member alone, not the cluster (`?serializable=true`).
    pub serializable: bool,
}

/// The outcome of a health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// Whether the member serves.
    pub healthy: bool,
    /// Why not, in etcd's words, such as `ALARM NOSPACE` or `RAFT NO LEADER`; empty if it is healthy.
    pub reason: String,
}

/// What `/version` answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The etcd version that this server equals.
    pub server: String,
    /// The version the cluster has agreed on; `not_decided` until then.
    pub cluster: String,
    /// The version of the data format; `unknown` until the cluster has agreed.
    pub storage: String,
}

/// One thing that `/livez` or `/readyz` looks at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// This member reads what it has.
    SerializableRead,
    /// The cluster answers.
    LinearizableRead,
    /// No alarm CORRUPT is raised.
    DataCorruption,
    /// This member has a vote.
    NonLearner,
}

/// What counts of those who ask.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Asker<'a> {
    /// Whether they ask over TLS.
    pub(crate) is_encrypted: bool,
    /// The name in their certificate, if such names tell who somebody is.
    pub(crate) certificate_name: Option<&'a str>,
}

/// Whoever logs in by a certificate would be nobody behind the gateway: etcd's words for it.
const IGNORED_NAME: &str = "CommonName of client sending a request against gateway will be ignored and not used as expected";

/// What the paths ask, later.
pub type Later<T> = Pin<Box<dyn Future<Output = T>>>;

/// Who knows the answers.
pub trait Source {
    /// What `/health` answers.
    fn health(&self, request: HealthRequest) -> Later<Health>;
    /// What `/version` answers.
    fn versions(&self) -> Versions;
    /// Whether everybody has to log in.
    fn has_authorization(&self) -> bool;
    /// Why a check fails, if it does.
    fn check(&self, check: Check) -> Later<Result<(), String>>;
    /// The metrics that have to be looked up, as Prometheus reads them.
    fn readings(&self) -> Later<String>;
    /// The state of Raft as JSON, for `/debug/vars`.
    fn raft_status(&self) -> String;
}

/// What flags say about HTTP.
#[derive(Clone, Debug)]
pub struct HttpOptions {
    /// Whether the JSON gateway is there.
    pub gateway: bool,
    /// Whether there is nothing but metrics and health. Then anybody may ask, and browsers are told nothing.
    pub only_observes: bool,
    /// Whether there are profiles.
    pub profiles: bool,
    /// Who may ask from a browser.
    pub access: BrowserAccess,
}

impl HttpOptions {
    /// Those of a configuration.
    #[must_use]
    pub fn new(config: &Config) -> Self {
        HttpOptions {
            gateway: config.enable_grpc_gateway,
            only_observes: false,
            // As with etcd.
            profiles: config.enable_pprof || config.log_level == Level::Debug,
            access: BrowserAccess {
                origins: config.cors.clone(),
                hosts: config.host_whitelist.clone(),
            },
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

/// The HTTP/1 endpoints of a reactor.
pub struct Endpoints {
    pub(super) source: Rc<dyn Source>,
    /// What flags say about them.
    pub options: HttpOptions,
    /// The v2 API, with `--enable-v2`.
    pub(crate) v2: Option<V2Api>,
    /// The web console, unless it is disabled.
    pub(crate) console: Option<Console>,
}

impl std::fmt::Debug for Endpoints {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("Endpoints").finish_non_exhaustive()
    }
}

impl Endpoints {
    /// Endpoints that ask `source` each time.
    pub fn new(source: Rc<dyn Source>) -> Self {
        Endpoints {
            source,
            options: HttpOptions::default(),
            v2: None,
            console: None,
        }
    }

    /// The same for a port for metrics and health alone.
    pub(crate) fn for_metrics(&self) -> Self {
        Endpoints {
            source: Rc::clone(&self.source),
            v2: None,
            console: None,
            options: HttpOptions {
                gateway: false,
                only_observes: true,
                profiles: false,
                access: BrowserAccess::default(),
            },
        }
    }

    /// Responds to a request, or returns `None` if it is for the JSON gateway or the v2 API.
    pub(crate) async fn answer(&self, request: &Request, asker: Asker<'_>) -> Option<Response> {
        let options = &self.options;
        if options.only_observes {
            return Some(match redirect::find(request, false) {
                Some(elsewhere) => elsewhere,
                None => self.look_up(request).await,
            });
        }
        // A page cannot make a browser believe a certificate, so it is the plain connections that need this.
        if !asker.is_encrypted
            && let Some(refusal) = options.access.refusal(request)
        {
            return Some(refusal);
        }
        if let Some(console) = self.console_for(request) {
            return console.answer(request, asker.certificate_name);
        }
        let is_for_gateway = options.gateway && request.is_for_gateway();
        if is_for_gateway
            && asker.certificate_name.is_some_and(|name| !name.is_empty())
            && self.source.has_authorization()
        {
            return Some(Response::error(400, IGNORED_NAME));
        }
        let response = if request.method == "OPTIONS" {
            Response::empty(200)
        } else if let Some(elsewhere) = redirect::find(request, options.gateway) {
            elsewhere
        } else if is_for_gateway || (self.v2.is_some() && request.is_for_v2()) {
            return None;
        } else {
            self.look_up(request).await
        };
        Some(options.access.mark(request, response))
    }

    /// The console, if it is enabled and the request is for it.
    pub(crate) fn console_for(&self, request: &Request) -> Option<&Console> {
        self.console
            .as_ref()
            .filter(|_| Console::owns(&request.path))
    }

    async fn look_up(&self, request: &Request) -> Response {
        if let Some(probe) = probes::find(&request.path) {
            return probe.answer(&*self.source, request).await;
        }
        if self.options.profiles
            && let Some(profile) = profiles::answer(request).await
        {
            return profile;
        }
        match request.path.as_str() {
            "/health" => self.health(request).await,
            "/metrics" => self.metrics(request).await,
            _ if self.options.only_observes => Response::not_found(),
            "/version" => self.version(request),
            "/debug/vars" => debug::vars(&*self.source, request).await,
            _ => Response::not_found(),
        }
    }

    /// Adding up, writing and packing takes some milliseconds, which no client of this reactor shall wait for.
    async fn metrics(&self, request: &Request) -> Response {
        let takes_gzip = takes_gzip(request.header("accept-encoding").unwrap_or_default());
        let readings = self.source.readings().await;
        let made = reactor::spawn_blocking(move || {
            let text = metrics::expose(readings).into_bytes();
            match takes_gzip.then(|| compress(&text)).flatten() {
                Some(packed) => (packed.into(), true),
                None => (text, false),
            }
        });
        let (body, is_packed): (Vec<u8>, bool) = made.await;
        let kind = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";
        let response = Response::new(200, kind, body);
        match is_packed {
            true => response.with("Content-Encoding", "gzip"),
            false => response,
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
        let outcome = match health.healthy {
            true => Count::HealthSuccesses,
            false => Count::HealthFailures,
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
        self.source.versions().answer()
    }
}

/// Whether a client takes what is packed with gzip, by its `Accept-Encoding`.
fn takes_gzip(accepted: &str) -> bool {
    accepted.split(',').any(|encoding| {
        let (name, weight) = encoding.split_once(';').unwrap_or((encoding, ""));
        let weight = weight.trim().strip_prefix("q=").map(str::parse::<f32>);
        name.trim().eq_ignore_ascii_case("gzip") && !matches!(weight, Some(Ok(0.0)))
    })
}

impl Versions {
    /// The answer of `/version`, on either port.
    pub(crate) fn answer(&self) -> Response {
        let Versions {
            server,
            cluster,
            storage,
        } = self;
        let [server, cluster, storage] =
            [server, cluster, storage].map(|it| serde_json::Value::from(it.as_str()));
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
    use super::takes_gzip;

    #[test]
    fn gzip_is_for_those_who_take_it() {
        for accepted in ["gzip", "deflate, gzip;q=0.5", "identity,GZIP; q=1"] {
            assert!(takes_gzip(accepted), "{accepted}");
        }
        for refused in ["", "identity", "gzip;q=0", "xgzip", "br, gzip; q=0.0"] {
            assert!(!takes_gzip(refused), "{refused}");
        }
    }
}
