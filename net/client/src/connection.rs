//! How a cluster is reached.

use crate::describe_status;
use std::path::PathBuf;
use std::time::Duration;
use tonic::Status;

/// How a cluster is reached. The default is that of etcdctl.
#[derive(Clone, Debug)]
pub struct Connection {
    /// Whether an endpoint without a scheme speaks TLS.
    pub is_secure: bool,
    /// The file with the authorities that are believed; those of the system without it.
    pub cacert: Option<PathBuf>,
    /// Whether any certificate is to be believed.
    pub skips_verification: bool,
    /// The name that a certificate has to have, if it is not that of the endpoint.
    pub server_name: Option<String>,
    /// The files with the certificate to show and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Time to connect.
    pub dial_timeout: Duration,
    /// Between two questions whether the server is still there; at least ten seconds.
    pub keepalive_time: Duration,
    /// Time for the answer to that.
    pub keepalive_timeout: Duration,
    /// Whether a request waits, as long as it may take, until a server can be reached; or else fails when none can.
    pub waits_for_server: bool,
    /// Time for one request.
    pub limit: Duration,
    /// Bytes that a request may have.
    pub largest_request: usize,
    /// Bytes that an answer may have.
    pub largest_answer: usize,
    /// A token that somebody has already.
    pub token: Option<String>,
    /// Name and password.
    pub login: Option<(String, String)>,
}

impl Default for Connection {
    fn default() -> Self {
        Connection {
            is_secure: false,
            cacert: None,
            skips_verification: false,
            server_name: None,
            identity: None,
            dial_timeout: Duration::from_secs(2),
            keepalive_time: Duration::from_secs(10),
            keepalive_timeout: Duration::from_secs(6),
            waits_for_server: true,
            limit: Duration::from_secs(5),
            largest_request: 2 << 20,
            largest_answer: i32::MAX as usize,
            token: None,
            login: None,
        }
    }
}

/// Why there is no connection.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    /// No endpoint is named.
    #[error("etcdclient: no available endpoints")]
    NoEndpoint,
    /// The settings make no sense, or a file that they name cannot be read.
    #[error("{0}")]
    Settings(String),
    /// The server does not let the user in.
    #[error("{}", describe_status(.0))]
    Login(Status),
}
