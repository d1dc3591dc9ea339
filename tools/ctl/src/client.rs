//! The commands' API client, configured from the global flags. Responses stay encoded until a command decodes them.

use crate::failure::Failure;
use crate::options::Globals;
use crate::output::print_stderr;
use crate::response::RawResponse;
use bytes::Bytes;
use prost::Message;
use reeve_api::journalpb::{RevisionTimesRequest, RevisionTimesResponse, journal_methods};
use reeve_cli::client::{self, ConnectError, Connection};
use std::path::PathBuf;
use std::time::Duration;
use tokio_stream::Stream;
use tonic::{Status, Streaming};

pub(crate) use reeve_cli::client::UNLIMITED;

/// How long a bulk command, which ends by itself, waits for the cluster.
pub(crate) const BULK_RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// A client of one cluster. It connects on first use.
pub(crate) struct Client(client::Client);

impl Client {
    /// Creates a client for these endpoints, and logs in if a user is configured.
    pub(crate) async fn new(globals: &Globals, endpoints: &[String]) -> Result<Self, Failure> {
        let client = Client::before_login(globals, endpoints)?;
        client.0.log_in().await.map_err(login_failure)?;
        Ok(client)
    }

    /// Like [`Client::new`], for a long-running command: from the login on, it waits out outages of up to `timeout`.
    pub(crate) async fn retrying(
        globals: &Globals,
        endpoints: &[String],
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let client = Client::before_login(globals, endpoints)?.0;
        let client = client.retrying_for(timeout);
        let login = client.retry(async || client.log_in().await).await;
        login.map_err(login_failure)?;
        Ok(Client(client))
    }

    /// Like [`Client::new`], for the URLs of one member. It may be down, so the connection timeout is short, and it may be a learner.
    pub(crate) async fn for_member(globals: &Globals, urls: &[String]) -> Result<Self, Failure> {
        let client = Client::before_login(globals, urls)?.0;
        let client = client.with_connect_timeout(globals.dial_timeout.0);
        let voters = Client::before_login(globals, &globals.endpoints)?.0;
        client.log_in_or_ask(&voters).await.map_err(login_failure)?;
        Ok(Client(client))
    }

    /// A client that logs in with its first request.
    pub(crate) fn before_login(globals: &Globals, endpoints: &[String]) -> Result<Self, Failure> {
        globals.check_files()?;
        match client::Client::new(&connection(globals)?, endpoints) {
            Ok(client) => Ok(Client(client.with_warnings(print_stderr))),
            Err(ConnectError::Settings(text)) => Err(Failure::arguments(text)),
            Err(error) => Err(Failure::error(error.to_string()).into_connection_error()),
        }
    }

    /// A client that connects on first use and fails at once if no endpoint is up. A `token` overrides the flags' credentials.
    pub(crate) fn unconnected(
        globals: &Globals,
        endpoints: &[String],
        token: Option<String>,
    ) -> Result<client::Client, Failure> {
        let mut connection = connection(globals)?;
        connection.token = token.or(connection.token);
        connection.waits_for_server = false;
        let client = client::Client::new(&connection, endpoints);
        client.map_err(|error| Failure::arguments(error.to_string()))
    }

    /// Waits out an outage of any length, for a command that runs until it is stopped.
    pub(crate) fn retrying_forever(self) -> Self {
        Client(self.0.retrying_forever())
    }

    /// Removes the request timeout.
    pub(crate) fn without_timeout(self) -> Self {
        Client(self.0.without_timeout())
    }

    /// Removes the default timeout, for a request whose work grows with the store. Keepalives still detect a dead server.
    pub(crate) fn for_whole_store(self, globals: &Globals) -> Self {
        match globals.command_timeout {
            Some(_) => self,
            None => self.without_timeout(),
        }
    }

    /// Returns a client with the same credentials and its own connections.
    pub(crate) fn with_new_connections(&self) -> Self {
        Client(self.0.with_new_connections())
    }

    /// The underlying client.
    pub(crate) fn inner(&self) -> &client::Client {
        &self.0
    }

    /// Sends a request and waits for the response. Connecting is retried until the timeout.
    pub(crate) async fn call(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<RawResponse, Failure> {
        Ok(self.try_call(path, request).await?)
    }

    /// Like [`Client::call`], but returns the gRPC status on failure.
    pub(crate) async fn try_call(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<RawResponse, Status> {
        let bytes = self.0.call(path, request).await?;
        Ok(RawResponse { path, bytes })
    }

    /// Retries while the cluster is unavailable; see [`client::Client::call_with_retry`].
    pub(crate) async fn call_with_retry(
        &self,
        path: &'static str,
        request: &impl Message,
        max_response_bytes: usize,
    ) -> Result<RawResponse, Status> {
        let bytes = self
            .0
            .call_with_retry(path, request, max_response_bytes)
            .await?;
        Ok(RawResponse { path, bytes })
    }

    /// The random number that a cluster got when it was created, restored or imported. `None` for etcd, for a cluster that has not
    /// committed the number yet, and after an error.
    pub(crate) async fn cluster_identity(&self) -> Option<u64> {
        let request = RevisionTimesRequest::default();
        let call = self
            .0
            .call_decoded(journal_methods::REVISION_TIMES, &request);
        let response: RevisionTimesResponse = call.await.ok()?;
        Some(response.cluster_identity).filter(|identity| *identity != 0)
    }

    /// Opens a stream.
    pub(crate) async fn stream(
        &self,
        path: &'static str,
        requests: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Streaming<Bytes>, Status> {
        self.0.stream(path, requests).await
    }
}

impl From<client::Client> for Client {
    fn from(client: client::Client) -> Self {
        Client(client)
    }
}

pub(crate) fn login_failure(status: Status) -> Failure {
    Failure::from(status).into_connection_error()
}

/// The connection settings from the flags.
fn connection(globals: &Globals) -> Result<Connection, Failure> {
    let or = |bytes: usize, default| if bytes == 0 { default } else { bytes };
    let defaults = Connection::default();
    Ok(Connection {
        is_secure: globals.uses_tls_by_default(),
        cacert: globals.cacert.clone().map(PathBuf::from),
        skips_verification: globals.insecure_skip_tls_verify,
        server_name: globals.server_name(),
        identity: globals.identity(),
        dial_timeout: globals.dial_timeout.0,
        keepalive_time: globals.keepalive_time.0,
        keepalive_timeout: globals.keepalive_timeout.0,
        waits_for_server: defaults.waits_for_server,
        limit: globals
            .command_timeout
            .map_or(defaults.limit, |timeout| timeout.0),
        largest_request: or(globals.max_request_bytes, defaults.largest_request),
        largest_answer: or(globals.max_recv_bytes, defaults.largest_answer),
        token: globals
            .auth_jwt_token
            .clone()
            .filter(|token| !token.is_empty()),
        login: globals.login()?,
    })
}
