//! A small client of the etcd v3 API: for the command-line tools, for tests, and for what a member asks of other clusters. Messages
//! are bytes: what they say is the caller's business.

mod address;
mod connection;
mod deprecated;
mod endpoint;
mod error_text;
mod http;
mod preface;
mod race;
mod raw;
mod size;
mod tls;

pub use address::{Address, with_default_host};
pub use connection::{ConnectError, Connection};
#[allow(deprecated)]
pub use deprecated::{anybody, comes_from, described, harmless, is_lost, plain};
pub use error_text::{
    describe_io_error, describe_status, escape_controls, is_caused_by, is_unavailable,
};
pub use http::http_get;
pub use raw::Raw;
pub use reeve_tls::AnyCertificate;
pub use size::human_bytes;
pub use tls::insecure_tls_config;

use bytes::Bytes;
use endpoint::Endpoint;
use error_text::Unreached;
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
use tonic::{Code, Request, Status, Streaming};

/// For how long a cluster that has answered before is asked again, by [`Client::call_with_retry`].
const PATIENCE: Duration = Duration::from_secs(60);

/// Between two attempts to connect.
const PAUSE: Duration = Duration::from_millis(50);

/// Time for what has no limit of its own.
pub const UNLIMITED: Duration = Duration::from_secs(1 << 30);

/// What etcd answers to a login where there are no users.
const NO_LOGIN_NEEDED: &str = "authentication is not enabled";

/// A client of one cluster. It connects when it is first needed, and again when a connection breaks.
#[derive(Clone, Debug)]
pub struct Client {
    endpoints: Vec<Endpoint>,
    /// The endpoint that is asked next.
    current: Cell<usize>,
    has_answered: Cell<bool>,
    waits_for_server: bool,
    /// Name and password.
    login: Option<(String, String)>,
    /// Whether the server has been told who the user is, or does not want to know.
    knows_user: Cell<bool>,
    token: RefCell<Option<String>>,
    limit: Duration,
    /// Time in which one of the endpoints has to be reached.
    reach: Duration,
    largest_request: usize,
    largest_answer: usize,
}

impl Client {
    /// A client of these endpoints, which connects and logs in with the first request.
    ///
    /// # Errors
    /// [`ConnectError`]; that nobody answers is not among them.
    pub fn new(connection: &Connection, endpoints: &[String]) -> Result<Self, ConnectError> {
        if endpoints.is_empty() {
            return Err(ConnectError::NoEndpoint);
        }
        let all = endpoints.iter().map(|it| Endpoint::new(it, connection));
        // Half a login is none for etcd's client either, and a token says it all.
        let is_whole = |(name, password): &(String, String)| {
            !name.is_empty() && !password.is_empty() && connection.token.is_none()
        };
        let login = connection.login.clone().filter(is_whole);
        // Any may be the first, as with etcd's client, so that many short runs are spread over all members.
        let any = RandomState::new().hash_one(()) as usize;
        Ok(Client {
            endpoints: all.collect::<Result<_, ConnectError>>()?,
            current: Cell::new(any % endpoints.len()),
            has_answered: Cell::new(false),
            waits_for_server: connection.waits_for_server,
            login,
            knows_user: Cell::new(false),
            token: RefCell::new(connection.token.clone()),
            limit: connection.limit,
            reach: connection.limit,
            largest_request: connection.largest_request,
            largest_answer: connection.largest_answer,
        })
    }

    /// The same, and logs in at once if a user is named.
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

    /// Gets a token, if there is a user of whom the server does not know.
    async fn log_in(&self) -> Result<(), Status> {
        let Some((name, password)) = self.login.clone() else {
            return Ok(());
        };
        if self.knows_user.get() {
            return Ok(());
        }
        self.token.replace(None);
        let request = AuthenticateRequest { name, password }.encode_to_vec();
        let path = auth_methods::AUTHENTICATE;
        match self.send(path, request.into(), self.largest_answer).await {
            Ok(answer) => {
                let answer = AuthenticateResponse::decode(answer).map_err(unreadable)?;
                self.token.replace(Some(answer.token));
            }
            Err(status) if status.message().contains(NO_LOGIN_NEEDED) => {}
            Err(status) => return Err(status),
        }
        self.knows_user.set(true);
        Ok(())
    }

    /// The same without a limit of time for each answer. Somebody has to be reached in time all the same.
    #[must_use]
    pub fn without_timeout(mut self) -> Self {
        self.limit = UNLIMITED;
        self
    }

    /// The same, but with less time to reach somebody: for looks at servers that may well be down.
    #[must_use]
    pub fn with_connect_timeout(mut self, reach: Duration) -> Self {
        self.reach = self.reach.min(reach);
        self
    }

    /// The same user on connections of their own.
    #[must_use]
    pub fn with_new_connections(&self) -> Self {
        let client = self.clone();
        client.endpoints.iter().for_each(Endpoint::forget);
        client
    }

    /// Sends a request and waits for the answer. Unless the [`Connection`] says otherwise, a server that cannot be reached is tried
    /// again until the time is over.
    ///
    /// # Errors
    /// What the server answers, or why there is no answer; whether the request had its effect is open then.
    pub async fn call(&self, path: &'static str, request: &impl Message) -> Result<Bytes, Status> {
        self.call_up_to(path, request, self.largest_answer).await
    }

    /// Asks again while a cluster that has answered before is away: for long work, and for what may happen twice. A longer answer is
    /// refused with [`Code::OutOfRange`] before it takes any memory.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn call_with_retry(
        &self,
        path: &'static str,
        request: &impl Message,
        largest_answer: usize,
    ) -> Result<Bytes, Status> {
        let end = Instant::now() + PATIENCE;
        loop {
            let outcome = self.call_up_to(path, request, largest_answer).await;
            match outcome {
                Err(status)
                    if is_away(&status) && self.has_answered.get() && Instant::now() < end =>
                {
                    sleep(PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn call_up_to(
        &self,
        path: &'static str,
        request: &impl Message,
        largest_answer: usize,
    ) -> Result<Bytes, Status> {
        let request = Bytes::from(request.encode_to_vec());
        if request.len() > self.largest_request {
            return Err(Status::resource_exhausted(format!(
                "trying to send message larger than max ({} vs. {})",
                request.len(),
                self.largest_request
            )));
        }
        self.log_in().await?;
        let answer = self.send(path, request.clone(), largest_answer).await;
        if self.login.is_none() || !answer.as_ref().is_err_and(wants_login) {
            return answer;
        }
        self.knows_user.set(false);
        self.log_in().await?;
        self.send(path, request, largest_answer).await
    }

    async fn send(
        &self,
        path: &'static str,
        request: Bytes,
        largest_answer: usize,
    ) -> Result<Bytes, Status> {
        let end = Instant::now() + self.limit;
        let method = PathAndQuery::from_static(path);
        loop {
            let (at, grpc) = self.ready().await?;
            let mut grpc = grpc.max_decoding_message_size(largest_answer.min(self.largest_answer));
            let exchange = grpc.unary(self.request(request.clone())?, method.clone(), Raw);
            match self.answer(at, end, exchange).await {
                // The connection was lost before, and there is no other: the server has not seen the request.
                Err(status) if is_unsent(&status) && Instant::now() < end => {}
                Err(status) => return Err(status),
                Ok(answer) => {
                    self.has_answered.set(true);
                    return Ok(answer.into_inner());
                }
            }
        }
    }

    /// As [`Client::call`], with the message that the answer is.
    ///
    /// # Errors
    /// As there.
    pub async fn ask<T: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<T, Status> {
        T::decode(self.call(path, request).await?).map_err(unreadable)
    }

    /// Opens a stream.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn stream(
        &self,
        path: &'static str,
        requests: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Streaming<Bytes>, Status> {
        self.log_in().await?;
        let end = Instant::now() + self.limit;
        let (at, mut grpc) = self.ready().await?;
        let request = self.request(requests)?;
        let opened = grpc.streaming(request, PathAndQuery::from_static(path), Raw);
        let answer = self.answer(at, end, opened).await;
        if answer.as_ref().is_err_and(wants_login) {
            // Nobody has the requests any more, but the next stream logs in.
            self.knows_user.set(false);
        }
        Ok(answer?.into_inner())
    }

    /// What an exchange comes to until `end`. An endpoint that cannot serve, or does not answer in time, is left: the next request
    /// goes to another one.
    async fn answer<T>(
        &self,
        at: usize,
        end: Instant,
        exchange: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let answer = timeout_at(end, exchange).await.unwrap_or_else(|_| {
            let text = format!("no answer within {:?}", self.limit);
            Err(Status::deadline_exceeded(text))
        });
        if answer.as_ref().is_err_and(is_of_endpoint) {
            self.leave(at);
        }
        answer
    }

    /// Waits until one of the endpoints can be reached, and says which. One that answers, but not as it should, is not waited for.
    async fn ready(&self) -> Result<(usize, Grpc<Channel>), Status> {
        let last = RefCell::new(String::new());
        let last = &last;
        let attempt = |at: usize| async move {
            match self.endpoints[at].grpc().await {
                Ok(grpc) => Ok((at, grpc)),
                Err(trouble) => {
                    self.endpoints[at].forget();
                    last.replace(trouble.text);
                    Err(trouble.may_pass)
                }
            }
        };
        let reached = async {
            loop {
                let (current, count) = (self.current.get(), self.endpoints.len());
                let all = (current..current + count).map(|at| attempt(at % count));
                match race::first(all).await {
                    Ok(reached) => return Some(reached),
                    Err(may_pass) if self.waits_for_server && may_pass.contains(&true) => {
                        sleep(PAUSE).await;
                    }
                    Err(_) => return None,
                }
            }
        };
        match timeout(self.reach, reached).await {
            Ok(Some((at, grpc))) => {
                self.current.set(at);
                let grpc = grpc
                    .max_decoding_message_size(self.largest_answer)
                    .max_encoding_message_size(usize::MAX);
                Ok((at, grpc))
            }
            Ok(None) => Err(Status::unavailable(last.take())),
            Err(_) => {
                let mut why = last.take();
                if why.is_empty() {
                    why = format!("{}: i/o timeout", self.endpoints[self.current.get()].name);
                }
                let unreached = Unreached(why);
                let mut status = Status::deadline_exceeded(unreached.to_string());
                status.set_source(Arc::new(unreached));
                Err(status)
            }
        }
    }

    /// Has the next request go to the next endpoint, unless somebody else has seen to that.
    fn leave(&self, at: usize) {
        if self.current.get() == at {
            self.endpoints[at].forget();
            self.current.set((at + 1) % self.endpoints.len());
        }
    }

    fn request<T>(&self, message: T) -> Result<Request<T>, Status> {
        let mut request = Request::new(message);
        if let Some(token) = &*self.token.borrow() {
            let token = MetadataValue::try_from(token.as_str());
            let token = token.map_err(|_| Status::invalid_argument("the token cannot be sent"))?;
            request.metadata_mut().insert("token", token);
        }
        Ok(request)
    }
}

fn unreadable(error: prost::DecodeError) -> Status {
    Status::internal(format!("the answer is no message: {error}"))
}

/// Whether a request has never left, because there was no connection.
fn is_unsent(status: &Status) -> bool {
    is_caused_by::<tonic::ConnectError>(status)
}

/// Whether a server does not know the user, or not any more: tokens run out, and rights may have been switched on since.
fn wants_login(refusal: &Status) -> bool {
    let texts = [
        "etcdserver: user name is empty",
        "etcdserver: revision of auth store is old",
    ];
    refusal.code() == Code::Unauthenticated || texts.contains(&refusal.message())
}

/// Whether a failure is about the endpoint, and not about the request: another one may do better.
fn is_of_endpoint(status: &Status) -> bool {
    is_away(status)
        || matches!(
            status.code(),
            Code::Unknown | Code::Internal | Code::DataLoss
        )
}

/// Whether nobody was reached, or nobody answered in time.
fn is_away(status: &Status) -> bool {
    is_unavailable(status) || status.code() == Code::DeadlineExceeded
}

#[cfg(test)]
mod client_test;
#[cfg(test)]
mod test_server;
