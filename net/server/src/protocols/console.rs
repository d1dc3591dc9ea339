//! Serves `/console/`: the static files of the web console, and the checks that precede each call to its API.

use crate::config::Config;
use crate::protocols::grpc::RequestContext;
use crate::protocols::http::{Request, Response};
use crate::protocols::survey::Survey;
use reeve_console::{API, ApiError, GUARD_HEADER, HEADERS, Mode, ROOT};
use std::rc::Rc;

/// The console's mode, or `None` if it is disabled. Disabling the JSON gateway disables the console too.
fn console_mode(config: &Config) -> Option<Mode> {
    (config.api.enable_grpc_gateway && config.api.console != Mode::Off)
        .then_some(config.api.console)
}

/// The console handler of one reactor (event loop thread).
pub(crate) struct Console {
    pub(crate) mode: Mode,
    pub(crate) survey: Rc<dyn Survey>,
}

impl Console {
    /// The handler, unless the console is disabled.
    pub(crate) fn new(config: &Config, survey: Rc<impl Survey + 'static>) -> Option<Self> {
        console_mode(config).map(|mode| Console { mode, survey })
    }

    /// The path of the console's page and the name of its mode, unless it is disabled.
    pub(crate) fn path_and_mode(config: &Config) -> Option<(&'static str, &'static str)> {
        console_mode(config).map(|mode| (ROOT, mode.name()))
    }

    /// Whether a path belongs to the console.
    pub(crate) fn owns(path: &str) -> bool {
        path.starts_with(ROOT) || path == ROOT.trim_end_matches('/')
    }

    /// Whether a request is an API call with the header that a page of another origin cannot set.
    pub(crate) fn is_guarded_call(request: &Request) -> bool {
        request.method == "POST"
            && request.path.starts_with(API)
            && request.header(GUARD_HEADER).is_some()
    }

    /// Whether a gRPC call was made for the console's page.
    pub(crate) fn has_sent(context: &RequestContext) -> bool {
        context.metadata().get_bytes(GUARD_HEADER).is_some()
    }

    /// Responds to a request, or returns `None` for an API call that the gateway serves.
    pub(crate) fn respond(
        &self,
        request: &Request,
        certificate_name: Option<&str>,
    ) -> Option<Response> {
        let response = if let Some(route) = request.path.strip_prefix(API) {
            if !Self::is_guarded_call(request) {
                Self::failure(&ApiError::CrossSite)
            } else if route == "settings" {
                let user = certificate_name.filter(|name| !name.is_empty());
                Response::new(
                    200,
                    "application/json",
                    reeve_console::settings(self.mode, user),
                )
            } else {
                return None;
            }
        } else if !matches!(request.method.as_str(), "GET" | "HEAD") {
            Response::method_not_allowed("GET, HEAD")
        } else if let Some(asset) = reeve_console::asset(&request.path) {
            Response::new(200, asset.content_type, asset.body)
        } else if request.path.starts_with(ROOT) {
            Response::not_found()
        } else {
            // The redirect target is relative, so that it also works behind a reverse proxy with a path prefix.
            Response::empty(307).with("Location", ROOT.trim_start_matches('/'))
        };
        Some(Self::with_security_headers(response))
    }

    /// An error in the format of the JSON gateway.
    pub(crate) fn failure(error: &ApiError) -> Response {
        Response::new(error.http_status(), "application/json", error.to_json())
    }

    /// Adds the security headers. CORS headers are never added, so that no other origin can set the guard header.
    pub(crate) fn with_security_headers(response: Response) -> Response {
        let headers = HEADERS.into_iter();
        headers.fold(response, |response, (name, value)| {
            response.with(name, value)
        })
    }
}
