//! Routes the requests below `/v2/`.

use crate::backend::{Backend, Credentials, Session};
use crate::error::Error;
use crate::form::invalid_escape;
use crate::json::lossy_text;
use crate::keys::Keys;
use crate::login::Logins;
use crate::message::{Request, Response};
use crate::request::KeysRequest;
use crate::{clock, members, stats, store};
use std::rc::Rc;

/// The space allowed in a request body for all form fields other than `value`.
const FORM_OVERHEAD_BYTES: usize = 64 * 1024;

/// The v2 API of one member, shared by all its threads.
pub struct Service {
    keys: Keys,
    logins: Logins,
    start_time: i64,
    max_body_bytes: usize,
}

enum Route<'a> {
    Keys(&'a [u8]),
    Members(&'a [u8]),
    Machines,
    Stats(&'a [u8]),
}

impl<'a> Route<'a> {
    fn find(path: &'a [u8]) -> Option<Self> {
        let mut parts = path.strip_prefix(b"/v2/")?.splitn(2, |byte| *byte == b'/');
        match (parts.next()?, parts.next()) {
            (b"keys", key) => Some(Route::Keys(key.unwrap_or_default())),
            (b"members", name) => Some(Route::Members(name.unwrap_or_default())),
            (b"machines", None) => Some(Route::Machines),
            (b"stats", Some(name @ (b"store" | b"self" | b"leader"))) => Some(Route::Stats(name)),
            _ => None,
        }
    }

    /// The `Allow` header.
    fn methods(&self) -> &'static str {
        match self {
            Route::Keys(_) => "HEAD,GET,PUT,POST,DELETE",
            Route::Members(_) => "GET,POST,DELETE,PUT",
            Route::Machines => "GET,HEAD",
            Route::Stats(_) => "GET",
        }
    }
}

impl Service {
    /// Creates the service for a member with this `--max-request-bytes`.
    #[must_use]
    pub fn new(max_request_bytes: usize) -> Self {
        // Percent-encoding takes up to three bytes per byte.
        let encoded = max_request_bytes.saturating_mul(3);
        Service {
            keys: Keys::default(),
            logins: Logins::default(),
            start_time: clock::now(),
            max_body_bytes: encoded.saturating_add(FORM_OVERHEAD_BYTES),
        }
    }

    /// The maximum size of a request body. The server must accept bodies up to this size.
    #[must_use]
    pub fn max_body_bytes(&self) -> usize {
        self.max_body_bytes
    }

    /// Deletes expired keys and never returns. Run it once per member.
    pub async fn expire_keys(&self, backend: Rc<dyn Backend>) {
        let session = Session {
            backend,
            credentials: Credentials::Member,
        };
        store::expire_forever(&session, &self.keys.locks, &self.keys.counters).await;
    }

    /// Serves one request.
    pub async fn respond(&self, backend: &Rc<dyn Backend>, request: &Request<'_>) -> Response {
        if invalid_escape(request.path.as_bytes()).is_some() {
            return Response::text(400, "400 Bad Request");
        }
        let path: Vec<u8> = percent_encoding::percent_decode_str(request.path).collect();
        let Some(route) = Route::find(&path) else {
            return Response::text(404, "404 page not found\n");
        };
        let mut methods = route.methods().split(',');
        if !methods.any(|method| method == request.method) {
            return Response::method_not_allowed(route.methods());
        }
        let respond = async |session: &Session| match route {
            Route::Keys(key) => {
                let parsed = KeysRequest::parse(request, key, clock::now())?;
                self.keys.respond(session, &parsed).await
            }
            Route::Members(name) => {
                Ok(members::respond(session, request, &lossy_text(name)).await?)
            }
            Route::Machines => Ok(members::machines(session).await?),
            Route::Stats(name) => {
                Ok(stats::respond(session, name, &self.keys.counters, self.start_time).await?)
            }
        };
        let result = self.logins.run(backend, request.authorization, respond);
        let response = result.await.unwrap_or_else(|error| match error {
            Error::Rpc(error) if !matches!(route, Route::Keys(_)) => members::rpc_error(&error),
            error => error.into_response(),
        });
        let cluster = backend.status().cluster;
        response.with("X-Etcd-Cluster-Id", format!("{cluster:x}"))
    }
}
