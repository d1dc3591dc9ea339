//! The gRPC client, and the dialing of its connections.

mod address;
mod dial;
mod duplex;
mod endpoint;
mod error_text;
mod lease;
mod no_proxy;
mod preface;
mod race;
mod raw;
mod retry;
mod tls;
mod watch;

pub use address::{Address, with_default_host};
pub use dial::dial_tcp;
pub use error_text::{ConnectError, describe_status, is_caused_by, is_unavailable};
pub use lease::{LeaseError, LeaseKeeper};
pub use no_proxy::is_direct;
pub use raw::Raw;
pub use tonic::Status;
pub use watch::{Watch, WatchStream};

use crate::Connection;
use bytes::Bytes;
use endpoint::Endpoint;
use error_text::{Incompatible, Unreachable, with_etcd_code};
use prost::Message;
use reeve_api::etcdserverpb::{AuthenticateRequest, AuthenticateResponse, auth_methods};
use std::cell::{Cell, RefCell};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_stream::Stream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Streaming};

/// How long temporary failures are retried by default.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The first delay between attempts to connect, or to send a request.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The delay between attempts doubles up to this limit.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);

/// A timeout that never expires in practice.
pub const UNLIMITED: Duration = Duration::from_secs(1 << 30);

/// etcd's error for an Authenticate request while authentication is disabled.
const AUTH_NOT_ENABLED: &str = "authentication is not enabled";

/// etcd's error for a request that only voters serve.
const NOT_FOR_LEARNER: &str = "etcdserver: rpc not supported for learner";

/// etcd's error for a request that was not executed because a user or role changed after it was authenticated.
const OLD_AUTH_REVISION: &str = "etcdserver: revision of auth store is old";

/// The maximum number of retries of a request that fails with [`OLD_AUTH_REVISION`]. Each retry can race with another change.
const MAX_AUTH_REVISION_RETRIES: usize = 10;

/// Whether a member without a leader may serve a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leader {
    Optional,
    Required,
}

/// A client of one cluster. It connects on first use and reconnects when a connection fails.
#[derive(Clone, Debug)]
pub struct Client {
    endpoints: Vec<Endpoint>,
    /// The index of the endpoint for the next request.
    current: Cell<usize>,
    has_responded: Cell<bool>,
    waits_for_server: bool,
    /// User name and password.
    login: Option<(String, String)>,
    /// Whether the client has authenticated, or has learned that authentication is disabled.
    is_logged_in: Cell<bool>,
    token: RefCell<Option<String>>,
    request_timeout: Duration,
    /// Timeout for connecting to any of the endpoints.
    connect_timeout: Duration,
    retry_timeout: Duration,
    /// Whether failures are retried before the cluster has responded.
    awaits_start: bool,
    warn: Option<fn(&str)>,
    warned_at: Cell<Option<Instant>>,
    largest_request: usize,
    largest_answer: usize,
}

impl Client {
    /// Creates a client that connects and authenticates on the first request.
    ///
    /// # Errors
    /// [`ConnectError`] for invalid settings. An unreachable endpoint is not an error here.
    pub fn new(connection: &Connection, endpoints: &[String]) -> Result<Self, ConnectError> {
        if endpoints.is_empty() {
            return Err(ConnectError::NoEndpoint);
        }
        let all = endpoints
            .iter()
            .map(|endpoint| Endpoint::new(endpoint, connection));
        // As in etcd's client, authentication needs both a user name and a password, and a configured token takes precedence.
        let is_usable = |(name, password): &(String, String)| {
            !name.is_empty() && !password.is_empty() && connection.token.is_none()
        };
        let login = connection.login.clone().filter(is_usable);
        // Like etcd's client, start with a random endpoint, so that short-lived clients spread over all members.
        let random = RandomState::new().hash_one(()) as usize;
        Ok(Client {
            endpoints: all.collect::<Result<_, ConnectError>>()?,
            current: Cell::new(random % endpoints.len()),
            has_responded: Cell::new(false),
            waits_for_server: connection.waits_for_server,
            login,
            is_logged_in: Cell::new(false),
            token: RefCell::new(connection.token.clone()),
            request_timeout: connection.limit,
            connect_timeout: connection.limit,
            retry_timeout: RETRY_TIMEOUT,
            awaits_start: false,
            warn: None,
            warned_at: Cell::new(None),
            largest_request: connection.largest_request,
            largest_answer: connection.largest_answer,
        })
    }

    /// Like [`Client::new`], but authenticates immediately if a user is configured.
    ///
    /// # Errors
    /// [`ConnectError`].
    pub async fn connect(
        connection: &Connection,
        endpoints: &[String],
    ) -> Result<Self, ConnectError> {
        let client = Client::new(connection, endpoints)?;
        client.log_in().await.map_err(ConnectError::Login)?;
        Ok(client)
    }

    /// Obtains a token if a user is configured and has not been authenticated yet. Requests do this on their own.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub async fn log_in(&self) -> Result<(), Status> {
        let Some((name, password)) = self.login.clone() else {
            return Ok(());
        };
        if self.is_logged_in.get() {
            return Ok(());
        }

        // The old token stays until there is a new one, so that a concurrent request is never sent without a user.
        let request = AuthenticateRequest { name, password }.encode_to_vec();
        let path = auth_methods::AUTHENTICATE;
        match self.send(path, request.into(), self.largest_answer).await {
            Ok(response) => {
                let response = AuthenticateResponse::decode(response).map_err(decode_error)?;
                self.token.replace(Some(response.token));
            }
            Err(status) if status.message().contains(AUTH_NOT_ENABLED) => {
                self.token.replace(None);
            }
            Err(status) => return Err(status),
        }
        self.is_logged_in.set(true);
        Ok(())
    }

    /// Like [`Client::log_in`], but a learner's refusal is not final: `voters`, a client of the same cluster, then obtains the token.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub async fn log_in_or_ask(&self, voters: &Client) -> Result<(), Status> {
        match self.log_in().await {
            Err(status) if status.message() == NOT_FOR_LEARNER => {
                voters.log_in().await?;
                self.token.replace(voters.token.borrow().clone());
                self.is_logged_in.set(true);
                Ok(())
            }
            login => login,
        }
    }

    /// Removes the request timeout. The connection timeout still applies.
    #[must_use]
    pub fn without_timeout(mut self) -> Self {
        self.request_timeout = UNLIMITED;
        self
    }

    /// Shortens the connection timeout, for probing servers that may be down.
    #[must_use]
    pub fn with_connect_timeout(mut self, connect_timeout: Duration) -> Self {
        self.connect_timeout = self.connect_timeout.min(connect_timeout);
        self
    }

    /// Returns a client with the same credentials and its own connections.
    #[must_use]
    pub fn with_new_connections(&self) -> Self {
        let client = self.clone();
        client.endpoints.iter().for_each(Endpoint::disconnect);
        client
    }

    /// Sends a request and waits for the response. Unless [`Connection::waits_for_server`] is false, connecting is retried until
    /// the timeout.
    ///
    /// # Errors
    /// The server's error, or the reason why there is no response. In the latter case the request may still have taken effect.
    pub async fn call(&self, path: &'static str, request: &impl Message) -> Result<Bytes, Status> {
        self.call_with_size_limit(path, request, self.largest_answer)
            .await
    }

    /// Like [`Client::call`], but retries while the cluster is unavailable; see [`Client::should_retry`].
    /// Use it for idempotent requests in long-running jobs. A response over the size limit fails with [`Code::OutOfRange`] before
    /// it is buffered.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub async fn call_with_retry(
        &self,
        path: &'static str,
        request: &impl Message,
        max_response_bytes: usize,
    ) -> Result<Bytes, Status> {
        self.retry(async || {
            self.call_with_size_limit(path, request, max_response_bytes)
                .await
        })
        .await
    }

    /// One attempt of [`Client::call_with_retry`].
    ///
    /// # Errors
    /// See [`Client::call`].
    pub async fn call_with_size_limit(
        &self,
        path: &'static str,
        request: &impl Message,
        max_response_bytes: usize,
    ) -> Result<Bytes, Status> {
        let request = Bytes::from(request.encode_to_vec());
        if request.len() > self.largest_request {
            return Err(Status::resource_exhausted(format!(
                "trying to send message larger than max ({} vs. {})",
                request.len(),
                self.largest_request
            )));
        }
        let mut retries = 0;
        loop {
            self.log_in().await?;
            match self.send(path, request.clone(), max_response_bytes).await {
                Err(status) if retries < self.max_auth_retries(&status) => retries += 1,
                response => return response,
            }
            self.is_logged_in.set(false);
        }
    }

    /// How many times to authenticate again and resend a request that the server rejected with this status.
    fn max_auth_retries(&self, rejection: &Status) -> usize {
        let has_fixed_token = self.login.is_none() && self.token.borrow().is_some();
        // A client that is identified by its certificate has no token, but gets this error too.
        if rejection.message() == OLD_AUTH_REVISION && !has_fixed_token {
            return MAX_AUTH_REVISION_RETRIES;
        }
        usize::from(self.login.is_some() && needs_login(rejection))
    }

    async fn send(
        &self,
        path: &'static str,
        request: Bytes,
        max_response_bytes: usize,
    ) -> Result<Bytes, Status> {
        let end = Instant::now() + self.request_timeout;
        let method = PathAndQuery::from_static(path);
        let mut untried_endpoints = self.endpoints.len() - 1;
        loop {
            let (index, grpc) = self.ready().await?;
            let mut grpc =
                grpc.max_decoding_message_size(max_response_bytes.min(self.largest_answer));
            let mut request = self.request(path, request.clone())?;
            if self.request_timeout < UNLIMITED {
                // A server that holds the request back can then say why, before the time is up. The header is rounded down.
                let remaining = end.saturating_duration_since(Instant::now());
                request.set_timeout(remaining + Duration::from_millis(1));
            }

            let exchange = grpc.unary(request, method.clone(), Raw);
            match self.await_response(index, end, exchange).await {
                // Reconnecting failed, so the server has not seen the request and it is safe to retry.
                Err(status) if is_unsent(&status) && Instant::now() < end => {}
                // A learner rejects the request without executing it, and the next endpoint may be a voter.
                Err(status) if status.message() == NOT_FOR_LEARNER && untried_endpoints > 0 => {
                    untried_endpoints -= 1;
                }
                Err(status) => return Err(status),
                Ok(response) => {
                    self.has_responded.set(true);
                    return Ok(response.into_inner());
                }
            }
        }
    }

    /// Like [`Client::call`], but decodes the response.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub async fn call_decoded<T: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<T, Status> {
        T::decode(self.call(path, request).await?).map_err(decode_error)
    }

    /// Opens a stream.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub async fn stream(
        &self,
        path: &'static str,
        requests: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Streaming<Bytes>, Status> {
        let (_, responses) = self.open_stream(path, requests, Leader::Optional).await?;
        Ok(responses)
    }

    /// Also returns the index of the stream's endpoint.
    async fn open_stream(
        &self,
        path: &'static str,
        requests: impl Stream<Item = Bytes> + Send + 'static,
        leader: Leader,
    ) -> Result<(usize, Streaming<Bytes>), Status> {
        self.log_in().await?;
        let end = Instant::now() + self.request_timeout;
        let (index, mut grpc) = self.ready().await?;
        let mut request = self.request(path, requests)?;
        if leader == Leader::Required {
            request
                .metadata_mut()
                .insert("hasleader", MetadataValue::from_static("true"));
        }

        let opened = grpc.streaming(request, PathAndQuery::from_static(path), Raw);
        let response = self.await_response(index, end, opened).await;
        if response.as_ref().is_err_and(needs_login) {
            // The request stream has been consumed, so this call cannot be retried. The next call authenticates again.
            self.is_logged_in.set(false);
        }
        Ok((index, response?.into_inner()))
    }

    /// Waits for a response until `end`. If the endpoint fails or times out, the next request goes to another one.
    async fn await_response<T>(
        &self,
        index: usize,
        end: Instant,
        exchange: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        // The channel and the server enforce the deadline too, and may notice it first.
        let is_timeout = |status: &Status| {
            matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded)
                && Instant::now() >= end
        };
        let response = timeout_at(end, exchange).await.ok();
        let response = response.filter(|response| !response.as_ref().is_err_and(is_timeout));
        let response = response.unwrap_or_else(|| {
            let text = format!("no response within {:?}", self.request_timeout);
            Err(Status::deadline_exceeded(text))
        });
        let response = response.map_err(with_etcd_code);
        if response.as_ref().is_err_and(is_endpoint_failure) {
            self.fail_over(index);
        }
        response
    }

    /// Waits until an endpoint is reachable and returns its index. Permanent failures, such as TLS errors, are not retried.
    async fn ready(&self) -> Result<(usize, Grpc<Channel>), Status> {
        let last_error = RefCell::new(String::new());
        let last_error = &last_error;
        let is_incompatible = &Cell::new(false);
        let attempt = |index: usize| async move {
            match self.endpoints[index].grpc().await {
                Ok(grpc) => Ok((index, grpc)),
                Err(failure) => {
                    self.endpoints[index].disconnect();
                    // A wrong certificate explains more than another member that is down.
                    if !failure.is_retryable || !is_incompatible.get() {
                        last_error.replace(failure.text);
                        is_incompatible.set(!failure.is_retryable);
                    }
                    Err(failure.is_retryable)
                }
            }
        };
        let connect_to_any = async {
            // Each round tries every endpoint, so the delay does not slow a failover.
            let mut delay = RETRY_DELAY;
            loop {
                let (current, count) = (self.current.get(), self.endpoints.len());
                let all = (current..current + count).map(|index| attempt(index % count));
                match race::first(all).await {
                    Ok(connection) => return Ok(connection),
                    Err(is_retryable) if self.waits_for_server && is_retryable.contains(&true) => {
                        sleep(delay).await;
                        delay = MAX_RETRY_DELAY.min(delay * 2);
                    }
                    Err(_) => return Err(()),
                }
            }
        };
        match timeout(self.connect_timeout, connect_to_any).await {
            Ok(Ok((index, grpc))) => {
                self.current.set(index);
                let grpc = grpc
                    .max_decoding_message_size(self.largest_answer)
                    .max_encoding_message_size(usize::MAX);
                Ok((index, grpc))
            }
            Ok(Err(())) => {
                let mut status = Status::unavailable(last_error.take());
                if is_incompatible.get() {
                    status.set_source(Arc::new(Incompatible));
                }
                Err(status)
            }
            Err(_) => {
                let mut reason = last_error.take();
                if reason.is_empty() {
                    reason = format!("{}: i/o timeout", self.endpoints[self.current.get()].name);
                }
                let unreachable =
                    Unreachable(reason, is_incompatible.get().then_some(Incompatible));
                let mut status = Status::deadline_exceeded(unreachable.to_string());
                status.set_source(Arc::new(unreachable));
                Err(status)
            }
        }
    }

    /// Switches to the next endpoint, unless a concurrent request has already done so.
    fn fail_over(&self, index: usize) {
        if self.current.get() == index {
            self.endpoints[index].disconnect();
            self.current.set((index + 1) % self.endpoints.len());
        }
    }

    fn request<T>(&self, path: &str, message: T) -> Result<Request<T>, Status> {
        let mut request = Request::new(message);
        if let Some(token) = &*self.token.borrow()
            && path != auth_methods::AUTHENTICATE
        {
            let token = MetadataValue::try_from(token.as_str());
            let token = token
                .map_err(|_| Status::invalid_argument("the token contains invalid characters"))?;
            request.metadata_mut().insert("token", token);
        }
        Ok(request)
    }
}

fn decode_error(error: prost::DecodeError) -> Status {
    Status::internal(format!("failed to decode the response: {error}"))
}

/// Whether the request was never sent because there was no connection.
fn is_unsent(status: &Status) -> bool {
    is_caused_by::<tonic::ConnectError>(status)
}

/// Whether the client must authenticate again, because its token expired or authentication was enabled in the meantime.
fn needs_login(rejection: &Status) -> bool {
    let texts = ["etcdserver: user name is empty", OLD_AUTH_REVISION];
    rejection.code() == Code::Unauthenticated || texts.contains(&rejection.message())
}

/// Whether the failure is caused by the endpoint rather than the request, so that another endpoint may succeed.
fn is_endpoint_failure(status: &Status) -> bool {
    retry::is_temporary(status)
        || status.message() == NOT_FOR_LEARNER
        || matches!(
            status.code(),
            Code::Unknown | Code::Internal | Code::DataLoss
        )
}

#[cfg(test)]
mod client_test;
#[cfg(test)]
mod resume_test;
#[cfg(test)]
mod test_server;
