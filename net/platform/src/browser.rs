//! Keeps web pages of other origins out of the store.
//!
//! A browser sends a page's requests to any address, so omitting the CORS headers would hide only the responses. A request from a
//! foreign origin is therefore refused. With DNS rebinding, a page makes its own host name resolve to the server, and then has the
//! same origin. Such a request is recognized by its `Host`.

mod refusal;

pub use refusal::{Refusal, RefusalLog};

use refusal::shortened;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Domains in which no public name can be registered: those of Kubernetes Services, and the one reserved for private networks.
const PRIVATE_DOMAINS: [&str; 3] = [".svc", ".cluster.local", ".internal"];

/// The headers that show where a request comes from.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    host: &'a str,
    origin: Option<&'a str>,
    /// `Sec-Fetch-Site`. Browsers send it only to HTTPS URLs and to loopback, and a page cannot set it.
    site: Option<&'a str>,
    user_agent: &'a str,
    is_navigation: bool,
    is_browser: bool,
}

impl<'a> Caller<'a> {
    /// Reads a request. `header` looks up a header by its lowercase name.
    pub fn new(method: &str, header: impl Fn(&str) -> Option<&'a str>) -> Self {
        let (origin, site) = (header("origin"), header("sec-fetch-site"));
        let mode = header("sec-fetch-mode");

        // Browsers omit `Origin` only from GET and HEAD. In Firefox, a page can replace `User-Agent`, but `Accept-Language` remains.
        // The `fetch` of Node.js sends that too, but with `Sec-Fetch-Mode`, which browsers send only with `Sec-Fetch-Site`.
        let has_browser_headers = header("user-agent")
            .is_some_and(|agent| agent.starts_with("Mozilla/"))
            || (header("accept-language").is_some() && mode.is_none());
        // WebSocket libraries send `Origin` too. A page can neither set this header nor remove `User-Agent` from a handshake.
        let is_websocket_library =
            header("sec-websocket-key").is_some() && header("user-agent").is_none();
        let is_browser = (origin.is_some() && !is_websocket_library)
            || site.is_some()
            || (matches!(method, "GET" | "HEAD") && has_browser_headers);

        Caller {
            host: header("host").unwrap_or_default(),
            origin,
            site,
            user_agent: header("user-agent").unwrap_or_default(),
            is_navigation: mode == Some("navigate"),
            is_browser,
        }
    }

    /// Whether a browser has sent the request.
    #[must_use]
    pub fn is_browser(&self) -> bool {
        self.is_browser
    }

    /// Whether a page of another origin has sent the request. A link that the user follows does not count.
    #[must_use]
    pub fn is_foreign(&self, is_encrypted: bool) -> bool {
        match (self.site, self.origin) {
            // This also holds behind a proxy that rewrites `Host`.
            (Some("same-origin"), _) | (Some("none") | None, None) => false,
            (Some(_), None) => !self.is_navigation,
            (Some(_), Some(_)) => true,
            (None, Some(origin)) => {
                // A plaintext listener may be behind a TLS proxy.
                let schemes = ["https", if is_encrypted { "https" } else { "http" }];
                let is_own =
                    |scheme| with_port(&format!("{scheme}://{}", self.host)) == with_port(origin);
                !schemes.into_iter().any(is_own)
            }
        }
    }

    /// Whether the browser has addressed an HTTPS URL or loopback, even if a proxy forwards the request in plaintext.
    #[must_use]
    pub fn has_secure_url(&self) -> bool {
        self.site.is_some()
    }
}

/// The origins and host names that a listener accepts besides its own. In each list, `*` allows all.
#[derive(Clone, Debug, Default)]
pub struct BrowserAccess {
    /// `--cors`.
    origins: BTreeSet<String>,
    /// `--browser-hosts`.
    browser_hosts: BTreeSet<String>,
    /// `--host-whitelist`.
    whitelist: BTreeSet<String>,
    own_names: BTreeSet<String>,
}

impl BrowserAccess {
    /// `advertised` are the host names that the server announces, with or without a port.
    pub fn new<'a>(
        origins: impl IntoIterator<Item = &'a String>,
        browser_hosts: impl IntoIterator<Item = &'a String>,
        advertised: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let node = host_name(&rustix::system::uname().nodename().to_string_lossy());
        let label = node.split('.').next().unwrap_or_default().to_owned();
        let mut own_names = BTreeSet::from([format!("{label}.local"), label, node]);
        own_names.extend(advertised.into_iter().map(host_name));
        own_names.remove("");

        BrowserAccess {
            origins: origins
                .into_iter()
                .map(|origin| with_port(origin))
                .collect(),
            browser_hosts: host_names(browser_hosts),
            whitelist: BTreeSet::new(),
            own_names,
        }
    }

    /// Adds `--host-whitelist`. Browsers may use its names too.
    #[must_use]
    pub fn with_whitelist(mut self, whitelist: &BTreeSet<String>) -> Self {
        self.whitelist = host_names(whitelist);
        self.browser_hosts.extend(host_names(whitelist));
        self
    }

    /// Checks that a request is not from a page of another origin, unless `--cors` allows that origin.
    ///
    /// # Errors
    /// [`Refusal::Origin`].
    pub fn check_origin(&self, caller: &Caller<'_>, is_encrypted: bool) -> Result<(), Refusal> {
        if caller.is_foreign(is_encrypted) && self.allowed_origin(caller).is_none() {
            // Images, scripts and sandboxed pages state no origin, so only `*` allows them.
            let origin = caller.origin.filter(|origin| origin.contains("://"));
            let origin = origin.map_or("*".to_owned(), with_port);
            return Err(Refusal::Origin(shortened(&origin)));
        }
        Ok(())
    }

    /// The value of `Access-Control-Allow-Origin`, if `--cors` allows the request's origin.
    #[must_use]
    pub fn allowed_origin<'a>(&self, caller: &Caller<'a>) -> Option<&'a str> {
        if self.origins.contains("*") {
            return Some("*");
        }
        let is_listed = |origin: &&str| self.origins.contains(&with_port(origin));
        caller.origin.filter(is_listed)
    }

    /// Checks the `Host` of any client's plaintext request, if `--host-whitelist` is set.
    ///
    /// # Errors
    /// [`Refusal::Whitelist`].
    pub fn check_whitelist(&self, caller: &Caller<'_>) -> Result<(), Refusal> {
        if self.whitelist.is_empty() {
            return Ok(());
        }

        let name = host_name(caller.host);
        if self.is_known(&name, &self.whitelist) {
            Ok(())
        } else {
            Err(Refusal::Whitelist(shortened(&name)))
        }
    }

    /// Checks that a browser's plaintext request cannot be the result of DNS rebinding.
    ///
    /// # Errors
    /// [`Refusal::Host`].
    pub fn check_host(&self, caller: &Caller<'_>) -> Result<(), Refusal> {
        // The browser has verified the certificate of a proxy in front of this listener.
        let is_behind_tls = caller
            .origin
            .is_some_and(|origin| origin.starts_with("https://"))
            && caller.site == Some("same-origin");
        if is_behind_tls {
            return Ok(());
        }
        self.check_name(caller.host)
    }

    /// Checks that the page in `Origin` cannot have reached a proxy by DNS rebinding. A proxy that replaces `Host` leaves no other
    /// trace of the name that the browser has used.
    ///
    /// # Errors
    /// [`Refusal::Host`], or [`Refusal::Origin`] for a page that hides its origin.
    pub fn check_page_name(&self, caller: &Caller<'_>) -> Result<(), Refusal> {
        match caller.origin.and_then(|origin| origin.split_once("://")) {
            Some(("https", _)) => Ok(()),
            Some((_, host)) => self.check_name(host),
            None => Err(Refusal::Origin("*".to_owned())),
        }
    }

    fn check_name(&self, host: &str) -> Result<(), Refusal> {
        let name = host_name(host);
        if is_private(&name) || self.is_known(&name, &self.browser_hosts) {
            Ok(())
        } else {
            Err(Refusal::Host(shortened(&name)))
        }
    }

    fn is_known(&self, name: &str, listed: &BTreeSet<String>) -> bool {
        name.parse::<IpAddr>().is_ok()
            || name.rsplit('.').next() == Some("localhost")
            || self.own_names.contains(name)
            || listed.contains(name)
            || listed.contains("*")
    }
}

/// Whether only the local network's DNS can resolve a name, so that the owner of a web page cannot rebind it.
fn is_private(name: &str) -> bool {
    let is_single_label = !name.is_empty() && !name.contains('.');
    is_single_label || PRIVATE_DOMAINS.iter().any(|domain| name.ends_with(domain))
}

/// An origin in lowercase and with its port. Browsers omit a default port, which `--cors` requires.
fn with_port(origin: &str) -> String {
    let origin = origin.to_ascii_lowercase();
    match origin.split_once("://") {
        Some(("http", host)) if split_port(host).1.is_none() => origin + ":80",
        Some(("https", host)) if split_port(host).1.is_none() => origin + ":443",
        _ => origin,
    }
}

fn host_names<'a>(hosts: impl IntoIterator<Item = &'a String>) -> BTreeSet<String> {
    hosts.into_iter().map(|host| host_name(host)).collect()
}

/// The name or address of a `Host` header, in lowercase and without port, brackets and final dot.
fn host_name(host: &str) -> String {
    let name = split_port(host).0.trim_matches(['[', ']']);
    name.trim_end_matches('.').to_ascii_lowercase()
}

fn split_port(host: &str) -> (&str, Option<&str>) {
    match host.rsplit_once(':') {
        Some((name, port)) if name.ends_with(']') || !name.contains(':') => (name, Some(port)),
        _ => (host, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `headers` are `name=value` pairs, separated by spaces.
    fn caller<'a>(method: &str, headers: &'a str) -> Caller<'a> {
        Caller::new(method, |name| {
            let mut pairs = headers.split(' ').filter_map(|pair| pair.split_once('='));
            pairs.find(|pair| pair.0 == name).map(|pair| pair.1)
        })
    }

    #[test]
    fn only_pages_of_other_origins_are_foreign() {
        #[rustfmt::skip]
        let cases = [
            ("host=a:1", false),
            ("host=a:1 origin=http://A:1", false),
            ("host=[::1]:1 origin=http://[::1]:1", false),
            ("host=a:443 origin=https://a", false),
            ("host=backend:1 origin=https://a sec-fetch-site=same-origin", false),
            ("host=a:1 sec-fetch-site=none", false),
            ("host=a:1 sec-fetch-site=cross-site sec-fetch-mode=navigate", false),
            ("host=a:1 origin=http://a:2", true),
            ("host=a:1 origin=http://a", true),
            ("host=a:1 origin=null", true),
            ("host=a origin=http://a sec-fetch-site=cross-site", true),
            ("host=a:1 origin=http://b sec-fetch-site=cross-site sec-fetch-mode=navigate", true),
            ("host=a:1 sec-fetch-site=same-site sec-fetch-mode=no-cors", true),
        ];
        for (headers, is_foreign) in cases {
            assert_eq!(
                caller("GET", headers).is_foreign(false),
                is_foreign,
                "{headers}"
            );
        }
        assert!(caller("GET", "host=a origin=http://a").is_foreign(true));
    }

    #[test]
    fn client_libraries_are_not_browsers() {
        #[rustfmt::skip]
        let cases = [
            ("GET", "user-agent=curl/8", false),
            ("GET", "user-agent=node accept-language=* sec-fetch-mode=cors", false),
            ("POST", "user-agent=Mozilla/5.0", false),
            ("GET", "user-agent=Mozilla/5.0", true),
            ("GET", "user-agent=curl/8 accept-language=*", true),
            ("POST", "origin=null", true),
            ("GET", "origin=http://a sec-websocket-key=k", false),
            ("GET", "origin=http://a sec-websocket-key=k user-agent=any", true),
            ("GET", "origin=http://a sec-websocket-key=k accept-language=en", true),
        ];
        for (method, headers, is_browser) in cases {
            assert_eq!(
                caller(method, headers).is_browser(),
                is_browser,
                "{headers}"
            );
        }
    }

    #[test]
    fn the_origin_in_a_refusal_is_the_one_that_cors_needs() {
        let page = caller("POST", "host=a origin=https://b.example");
        let origin = "https://b.example:443".to_owned();
        let refused = BrowserAccess::default().check_origin(&page, false);
        assert_eq!(refused, Err(Refusal::Origin(origin.clone())));

        let access = BrowserAccess::new([&origin], [], []);
        assert_eq!(access.check_origin(&page, false), Ok(()));
        assert_eq!(access.allowed_origin(&page), Some("https://b.example"));
    }

    #[test]
    fn only_addresses_and_known_or_private_names_are_accepted_hosts() {
        let listed = ["listed.example".to_owned()];
        let access = BrowserAccess::new([], &listed, ["advertised.example:2379"]);
        let accepts = |host: &str| {
            let headers = format!("host={host}");
            access.check_host(&caller("GET", &headers)).is_ok()
        };

        let node = rustix::system::uname();
        let known =
            "10.0.0.1:1 [::1]:1 [::1] localhost a.localhost:1 Listed.example.:1 advertised.example";
        for host in known.split(' ').chain(node.nodename().to_str()) {
            assert!(accepts(host), "{host}");
        }
        for host in "db DB.:1 db.team.svc db.team.svc.cluster.local.:1 db.corp.internal".split(' ')
        {
            assert!(accepts(host), "{host}");
        }
        for host in [
            "",
            "other.example",
            "db.svc.example",
            "db.internal.example",
            "db.notinternal",
            "mycluster.local",
            "listed.example.org",
            "localhost.example",
            "10.0.0.1.example",
        ] {
            assert!(!accepts(host), "{host}");
        }
    }
}
