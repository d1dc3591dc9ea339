//! Applies the rules for web browsers to the requests of the client and metrics ports.

use super::{Endpoints, probes};
use crate::protocols::console::Console;
use crate::protocols::http::{Request, Response};
use reeve_platform::browser::Refusal;

const METHODS: &str = "POST, GET, OPTIONS, PUT, DELETE";
const HEADERS: &str = "accept, content-type, authorization";

impl Endpoints {
    /// Checks the `Origin` and the `Host` of a request.
    pub(super) fn admit(&self, request: &Request, is_encrypted: bool) -> Result<(), Refusal> {
        let (access, caller) = (&self.options.access, request.caller());
        // As in etcd, a whitelist applies to every plaintext client of a client port.
        if !is_encrypted && !self.options.only_observes {
            access.check_whitelist(&caller)?;
        }

        // DNS rebinding fails at the verification of the certificate.
        if !is_encrypted && self.needs_known_name(request) {
            access.check_host(&caller)?;
        }

        // Only a page of the console's own origin can set the guard header, so a proxy has changed `Host` if the two differ.
        let is_console_call =
            self.console_for(request).is_some() && Console::is_guarded_call(request);
        match access.check_origin(&caller, is_encrypted) {
            Err(_) if is_console_call && self.source.has_authorization() => Ok(()),
            Err(_) if is_console_call => access.check_page_name(&caller),
            checked => checked,
        }
    }

    /// Whether a plaintext request must use a name that rules out DNS rebinding.
    fn needs_known_name(&self, request: &Request) -> bool {
        let (caller, path) = (request.caller(), request.path.as_str());
        // Some monitoring services pose as browsers.
        let is_monitoring =
            matches!(path, "/health" | "/metrics" | "/version") || probes::find(path).is_some();
        // The console's page behind a TLS proxy. Its API calls have an `Origin`, which shows the scheme.
        let is_page = request.method == "GET"
            && caller.has_secure_url()
            && (path == "/" || self.console_for(request).is_some());
        caller.is_browser() && !is_monitoring && !is_page && !self.source.has_authorization()
    }

    /// Adds the CORS headers, if `--cors` allows the request's origin.
    pub(crate) fn add_cors_headers(&self, request: &Request, response: Response) -> Response {
        let Some(origin) = self.options.access.allowed_origin(&request.caller()) else {
            return response;
        };
        response
            .with("Access-Control-Allow-Methods", METHODS)
            .with("Access-Control-Allow-Origin", origin.to_owned())
            .with("Access-Control-Allow-Headers", HEADERS)
    }
}
