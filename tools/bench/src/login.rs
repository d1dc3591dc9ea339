//! Authentication. All connections of a run share one token, which is renewed when the server rejects it: after it expires, the
//! server restarts, or users change.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::client::Client;
use super::clock::{Nanos, SECOND, now};
use super::error::{BenchError, BenchResult};
use super::http2::Code;
use super::target::Target;

/// How long to keep retrying a login while the servers are unavailable.
const RENEWAL_TIMEOUT: Nanos = 5 * SECOND;
/// Delay between login attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// An auth token and its generation number, which increases with each authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Token {
    /// 1 for the first login.
    pub(crate) number: u64,
    /// The token as sent in requests.
    pub(crate) text: String,
}

/// A user's name, password and current token.
pub(crate) struct Login {
    name: String,
    password: String,
    state: Mutex<State>,
    /// The generation number of the newest token, which can be read without taking the lock.
    newest: AtomicU64,
    /// Held during a login, so that only one thread logs in at a time.
    renewal: Mutex<()>,
}

struct State {
    token: Token,
    refused: Option<String>,
}

/// Whether a login error is transient: no server was reachable, or the cluster has no leader.
fn is_retryable(error: &BenchError) -> bool {
    match error {
        BenchError::Unreachable(_) => true,
        BenchError::Refused { status, .. } => status.code == Code::UNAVAILABLE,
        _ => false,
    }
}

/// The state of a token renewal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// No newer token yet.
    UnderWay,
    /// A newer token is available.
    Done(Token),
    /// The login was rejected, or no server could be reached.
    Refused(String),
}

impl Login {
    /// Logs in at the first server of `target`.
    ///
    /// # Errors
    /// [`BenchError::Refused`] for a wrong user or password, [`BenchError::Unreachable`].
    pub(crate) fn new(target: &Target, name: &str, password: &str) -> BenchResult<Self> {
        let mut client = Client::connect(target, &target.endpoints[0], target.dial_timeout)?;
        let text = client.authenticate(name, password)?;
        Ok(Self {
            name: name.to_owned(),
            password: password.to_owned(),
            state: Mutex::new(State {
                token: Token { number: 1, text },
                refused: None,
            }),
            newest: AtomicU64::new(1),
            renewal: Mutex::new(()),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state
            .lock()
            .unwrap_or_else(|poison| poison.into_inner())
    }

    /// The newest token.
    #[must_use]
    pub(crate) fn token(&self) -> Token {
        self.state().token.clone()
    }

    /// The state of the renewal that replaces token number `seen`.
    #[must_use]
    pub(crate) fn since(&self, seen: u64) -> Renewal {
        let state = self.state();
        match &state.refused {
            _ if state.token.number > seen => Renewal::Done(state.token.clone()),
            Some(why) => Renewal::Refused(why.clone()),
            None => Renewal::UnderWay,
        }
    }

    /// Number of the newest token.
    #[must_use]
    pub(crate) fn newest(&self) -> u64 {
        self.newest.load(Ordering::Acquire)
    }

    /// Logs in again at one of `target`'s servers, unless another thread has already replaced token number `seen`.
    ///
    /// # Errors
    /// [`BenchError::Refused`] if the user or password is no longer valid, or [`BenchError::Unreachable`] if no server responds for
    /// 5 s.
    pub(crate) fn renew(&self, target: &Target, seen: u64) -> BenchResult<Token> {
        let _renewal_guard = self
            .renewal
            .lock()
            .unwrap_or_else(|poison| poison.into_inner());
        match self.since(seen) {
            Renewal::Done(token) => return Ok(token),
            Renewal::Refused(why) => return Err(BenchError::Unreachable(why)),
            Renewal::UnderWay => {}
        }
        let started_at = now();
        let outcome = loop {
            match self.authenticate(target) {
                Err(error) if is_retryable(&error) && now() - started_at < RENEWAL_TIMEOUT => {
                    std::thread::sleep(RETRY_DELAY);
                }
                other => break other,
            }
        };
        let mut state = self.state();
        match outcome {
            Ok(text) => {
                state.token = Token {
                    number: state.token.number + 1,
                    text,
                };
                self.newest.store(state.token.number, Ordering::Release);
                Ok(state.token.clone())
            }
            Err(error) => {
                state.refused = Some(error.to_string());
                Err(error)
            }
        }
    }

    /// Tries each endpoint in turn until one returns a token.
    fn authenticate(&self, target: &Target) -> BenchResult<String> {
        // Send no token, because the server rejects an invalid token even on an Authenticate request.
        let mut anonymous_target = target.clone();
        anonymous_target.login = None;
        let mut last = BenchError::Unreachable("no endpoint".into());
        for endpoint in &anonymous_target.endpoints {
            let timeout = target.dial_timeout;
            let result = Client::connect(&anonymous_target, endpoint, timeout)
                .and_then(|mut client| client.authenticate(&self.name, &self.password));
            match result {
                Err(error) if is_retryable(&error) => last = error,
                other => return other,
            }
        }
        Err(last)
    }

    /// Runs [`Login::renew`] on a new thread. Poll [`Login::since`] for the outcome.
    pub(crate) fn begin_renewal(self: &Arc<Self>, target: &Target, seen: u64) {
        let (login, target) = (Arc::clone(self), target.clone());
        std::thread::spawn(move || login.renew(&target, seen));
    }
}
