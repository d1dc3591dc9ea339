//! The interface through which the v2 layer uses the v3 server.

use bytes::Bytes;
use futures_lite::{Stream, StreamExt as _};
use prost::Message;
use std::pin::Pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A boxed future that is not `Send`.
pub type LocalFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// The encoded responses of a v3 call. Dropping the stream cancels the call.
pub type Responses = Pin<Box<dyn Stream<Item = Result<Bytes, RpcError>>>>;

/// The identity with which a v3 call is authorized.
#[derive(Clone)]
pub enum Credentials {
    /// No identity.
    Anonymous,
    /// A v3 auth token.
    Token(String),
    /// The member itself. Used only to delete expired keys and old values, never for a client request.
    Member,
}

/// The member's view of its cluster.
#[derive(Clone, Copy, Debug)]
pub struct MemberStatus {
    /// Cluster ID.
    pub cluster: u64,
    /// This member's ID.
    pub member: u64,
    /// The leader's ID, or 0 during an election.
    pub leader: u64,
    /// When the most recent leader became known to this member.
    pub leader_since: Option<Instant>,
    /// Raft term.
    pub term: u64,
    /// Raft commit index.
    pub commit_index: u64,
    /// The auth revision, or `None` while authentication is disabled.
    pub auth_revision: Option<u64>,
}

/// The v3 API and the async runtime services that the server provides.
pub trait Backend {
    /// Calls a gRPC method with one request message.
    fn call(&self, method: &'static str, request: Bytes, credentials: &Credentials) -> Responses;
    /// The member's current status.
    fn status(&self) -> MemberStatus;
    /// Completes after `duration`.
    fn sleep(&self, duration: Duration) -> LocalFuture<()>;
    /// Lets other tasks run if this one has used up its time slice.
    fn yield_if_needed(&self) -> LocalFuture<()>;
    /// Runs CPU-heavy work on a thread that serves no connections.
    fn offload(&self, work: Box<dyn FnOnce() -> Vec<u8> + Send>) -> LocalFuture<Vec<u8>>;
    /// Waits for the memory that a large directory listing needs, and returns the size limit for that listing. The memory stays
    /// reserved until the response has been sent.
    fn reserve_for_listing(&self) -> LocalFuture<usize>;
    /// Logs a warning.
    fn warn(&self, message: &'static str, error: &str);
    /// Counts an expired node in the server's metrics.
    fn count_expiry(&self);
    /// The bytes in use and the quota; `None` without a quota.
    fn space(&self) -> Option<(u64, u64)>;
}

/// A failed v3 call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// The token is unknown, expired or older than the auth revision.
    #[error("{0}")]
    InvalidToken(String),
    /// The credentials are missing or wrong, or lack a permission.
    #[error("{0}")]
    Denied(String),
    /// The revision is compacted.
    #[error("{0}")]
    Compacted(String),
    /// The revision does not exist yet.
    #[error("{0}")]
    FutureRevision(String),
    /// The request exceeds `--max-request-bytes`.
    #[error("{0}")]
    TooLarge(String),
    /// The quota of the store or of a prefix is exhausted.
    #[error("{0}")]
    NoSpace(String),
    /// No member has this ID.
    #[error("{0}")]
    MemberNotFound(String),
    /// Another member has this ID.
    #[error("{0}")]
    MemberExists(String),
    /// Another member has one of these peer URLs.
    #[error("{0}")]
    PeerUrlExists(String),
    /// A member URL is invalid.
    #[error("{0}")]
    InvalidMemberUrls(String),
    /// Any other error.
    #[error("{0}")]
    Other(String),
}

impl RpcError {
    /// Classifies a gRPC status by its message, as etcd's clients do: the codes are too coarse.
    #[must_use]
    pub fn from_message(message: &str) -> Self {
        let text = message.rsplit("etcdserver: ").next().unwrap_or_default();
        let variant = match text {
            _ if message.starts_with(reeve_api::quota::EXCEEDED) => RpcError::NoSpace,
            "invalid auth token" | "revision of auth store is old" => RpcError::InvalidToken,
            "permission denied" | "user name is empty" | "user name not found" => RpcError::Denied,
            _ if text.contains("authentication failed") => RpcError::Denied,
            "mvcc: required revision has been compacted" => RpcError::Compacted,
            "mvcc: required revision is a future revision" => RpcError::FutureRevision,
            "request is too large" => RpcError::TooLarge,
            "mvcc: database space exceeded" => RpcError::NoSpace,
            "member not found" => RpcError::MemberNotFound,
            "member ID already exist" => RpcError::MemberExists,
            "Peer URLs already exists" => RpcError::PeerUrlExists,
            "given member URLs are invalid" => RpcError::InvalidMemberUrls,
            _ => RpcError::Other,
        };
        variant(message.to_owned())
    }
}

/// A backend and the credentials of one caller.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) backend: Rc<dyn Backend>,
    pub(crate) credentials: Credentials,
}

impl Session {
    pub(crate) fn open(&self, method: &'static str, request: &impl Message) -> Responses {
        let request = request.encode_to_vec().into();
        self.backend.call(method, request, &self.credentials)
    }

    pub(crate) async fn call<T: Message + Default>(
        &self,
        method: &'static str,
        request: &impl Message,
    ) -> Result<T, RpcError> {
        next_message(&mut self.open(method, request)).await
    }
}

/// Decodes the next response. This is cancel-safe: dropping the future loses no response.
pub(crate) async fn next_message<T: Message + Default>(
    responses: &mut Responses,
) -> Result<T, RpcError> {
    let ended = || RpcError::Other("the call ended without a response".to_owned());
    let message = responses.next().await.ok_or_else(ended)??;
    T::decode(message).map_err(|error| RpcError::Other(error.to_string()))
}
