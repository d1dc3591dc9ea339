//! The client of the commands, made by the flags. Messages are bytes: what they say is the commands' business.

use crate::failure::Failure;
use crate::options::Globals;
use bytes::Bytes;
use prost::Message;
use reeve_cli::client::{self, ConnectError, Connection};
use std::path::PathBuf;
use std::time::Duration;
use tokio_stream::Stream;
use tonic::{Status, Streaming};

pub(crate) use reeve_cli::client::{UNLIMITED, is_unavailable};

/// A method's answer.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    /// The method.
    pub(crate) path: &'static str,
    /// The message.
    pub(crate) bytes: Bytes,
}

impl Answer {
    /// Reads the message.
    pub(crate) fn read<T: Message + Default>(&self) -> Result<T, Failure> {
        let read = T::decode(self.bytes.clone());
        read.map_err(|error| Failure::error(format!("{} answers no message: {error}", self.path)))
    }
}

/// A client of one cluster. It connects when it is first needed.
pub(crate) struct Client(client::Client);

impl Client {
    /// Connects to these endpoints, and logs in if a user is named.
    pub(crate) async fn new(globals: &Globals, endpoints: &[String]) -> Result<Self, Failure> {
        globals.check_files()?;
        let client = client::Client::connect(&connection(globals)?, endpoints).await;
        Ok(Client(client.map_err(|error| match error {
            ConnectError::Settings(text) => Failure::arguments(text),
            error @ ConnectError::NoEndpoint => Failure::error(error.to_string()).of_connection(),
            ConnectError::Login(status) => Failure::from(status).of_connection(),
        })?))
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

    /// The same without a limit of time for each request.
    pub(crate) fn without_timeout(self) -> Self {
        Client(self.0.without_timeout())
    }

    /// The same, for a look at a server that may well be down.
    pub(crate) fn with_connect_timeout(self, reach: Duration) -> Self {
        Client(self.0.with_connect_timeout(reach))
    }

    /// The same user on connections of their own.
    pub(crate) fn with_new_connections(&self) -> Self {
        Client(self.0.with_new_connections())
    }

    /// The client below, for what the tools have in common.
    pub(crate) fn plain(&self) -> &client::Client {
        &self.0
    }

    /// Sends a request and waits for the answer. A server that cannot be reached is tried again until the time is over.
    pub(crate) async fn call(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<Answer, Failure> {
        Ok(self.try_call(path, request).await?)
    }

    /// As [`Client::call`], with the server's own answer.
    pub(crate) async fn try_call(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<Answer, Status> {
        let bytes = self.0.call(path, request).await?;
        Ok(Answer { path, bytes })
    }

    /// Asks again while a cluster that has answered before is away: see [`client::Client::call_with_retry`].
    pub(crate) async fn call_with_retry(
        &self,
        path: &'static str,
        request: &impl Message,
        largest_answer: usize,
    ) -> Result<Answer, Status> {
        let bytes = self
            .0
            .call_with_retry(path, request, largest_answer)
            .await?;
        Ok(Answer { path, bytes })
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

/// What the flags say of the connection.
fn connection(globals: &Globals) -> Result<Connection, Failure> {
    let or = |bytes: usize, default| if bytes == 0 { default } else { bytes };
    let usual = Connection::default();
    Ok(Connection {
        is_secure: globals.is_secure_by_itself(),
        cacert: globals.cacert.clone().map(PathBuf::from),
        skips_verification: globals.insecure_skip_tls_verify,
        server_name: globals.server_name(),
        identity: globals.identity(),
        dial_timeout: globals.dial_timeout.0,
        keepalive_time: globals.keepalive_time.0,
        keepalive_timeout: globals.keepalive_timeout.0,
        waits_for_server: usual.waits_for_server,
        limit: globals.command_timeout.map_or(usual.limit, |it| it.0),
        largest_request: or(globals.max_request_bytes, usual.largest_request),
        largest_answer: or(globals.max_recv_bytes, usual.largest_answer),
        token: globals.auth_jwt_token.clone().filter(|it| !it.is_empty()),
        login: globals.login()?,
    })
}
