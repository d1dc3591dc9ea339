//! Exchanges HTTP Basic credentials for v3 tokens.

use crate::backend::{Backend, Credentials, RpcError, Session};
use crate::error::Error;
use base64::Engine as _;
use reeve_api::etcdserverpb::{self as pb, auth_methods};
use ring::digest::{SHA256, digest};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The cache is emptied when it holds this many tokens.
const MAX_CACHED_LOGINS: usize = 10_000;

/// A cache of v3 tokens by credentials. v2 clients send their password with every request, and without the cache each request would
/// cost a bcrypt comparison and a Raft entry.
#[derive(Default)]
pub(crate) struct Logins(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    /// The auth revision of the tokens. Any change to users or roles empties the cache.
    auth_revision: u64,
    /// Keyed by the SHA-256 hash of `name:password`, so that no password is retained.
    tokens: HashMap<Vec<u8>, String>,
}

impl Logins {
    /// Runs `request` with the identity in the `Authorization` header.
    ///
    /// If a cached token has expired, this authenticates again and repeats the request. Repeating is safe because only the last v3
    /// call of a request has a visible effect, and a call with an invalid token has no effect.
    pub(crate) async fn run<T>(
        &self,
        backend: &Rc<dyn Backend>,
        authorization: Option<&str>,
        request: impl AsyncFn(&Session) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut session = Session {
            backend: Rc::clone(backend),
            credentials: Credentials::Anonymous,
        };
        let (Some(auth_revision), Some(header)) = (backend.status().auth_revision, authorization)
        else {
            return request(&session).await;
        };
        let Some(basic) = basic_credentials(header) else {
            session.credentials = Credentials::Token(header.to_owned());
            return request(&session).await;
        };
        let id = digest(&SHA256, basic.as_bytes()).as_ref().to_vec();
        let cached = self.cache(auth_revision).tokens.get(&id).cloned();
        if let Some(token) = cached {
            session.credentials = Credentials::Token(token);
            match request(&session).await {
                Err(Error::Rpc(RpcError::InvalidToken(_))) => {}
                result => return result,
            }
        }
        session.credentials = Credentials::Anonymous;
        let token = authenticate(&session, &basic).await?;
        self.cache_token(auth_revision, id, &token);
        session.credentials = Credentials::Token(token);
        request(&session).await
    }

    fn cache_token(&self, auth_revision: u64, id: Vec<u8>, token: &str) {
        let mut cache = self.cache(auth_revision);
        if cache.tokens.len() >= MAX_CACHED_LOGINS {
            cache.tokens.clear();
        }
        cache.tokens.insert(id, token.to_owned());
    }

    fn cache(&self, auth_revision: u64) -> MutexGuard<'_, Cache> {
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.auth_revision != auth_revision {
            cache.auth_revision = auth_revision;
            cache.tokens.clear();
        }
        cache
    }
}

/// The `name:password` of a Basic header.
fn basic_credentials(header: &str) -> Option<String> {
    let (scheme, encoded) = header.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = base64::engine::general_purpose::STANDARD.decode(encoded.trim());
    String::from_utf8(decoded.ok()?).ok()
}

async fn authenticate(session: &Session, basic: &str) -> Result<String, RpcError> {
    let (name, password) = basic.split_once(':').unwrap_or((basic, ""));
    let request = pb::AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    };
    let response: pb::AuthenticateResponse =
        session.call(auth_methods::AUTHENTICATE, &request).await?;
    Ok(response.token)
}
