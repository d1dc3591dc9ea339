//! The interface that the server and `reevectl console` implement to give the console access to the cluster.

use bytes::Bytes;
use reeve_doctor::ClusterState;

/// The largest response that [`Backend::call`] accepts. Scans shrink their pages to stay below it.
pub const MAX_PAGE_BYTES: usize = 32 << 20;

/// Access to the cluster with the credentials of one request.
pub trait Backend {
    /// Calls a unary gRPC method. A response above [`MAX_PAGE_BYTES`] fails with [`ApiError::ResponseTooLarge`].
    fn call(
        &self,
        method: &'static str,
        request: Bytes,
    ) -> impl Future<Output = Result<Bytes, ApiError>>;

    /// Calls a method of the Clients service on every member. Fails if the user is not an administrator.
    fn call_members(
        &self,
        method: &'static str,
        request: Bytes,
    ) -> impl Future<Output = Result<Vec<MemberReply>, ApiError>>;

    /// Collects the state of all members. Fails unless the user is allowed to call the Status RPC.
    fn cluster_state(&self) -> impl Future<Output = Result<ClusterState, ApiError>>;
}

/// One member's part of [`Backend::call_members`].
#[derive(Clone, Debug)]
pub struct MemberReply {
    /// The member's name.
    pub name: String,
    /// Its response, or why there is none.
    pub outcome: Result<Bytes, String>,
}

/// The error of a console API request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    /// The cluster returned an error.
    #[error("{message}")]
    Rpc {
        /// The gRPC status code.
        code: u8,
        /// The gRPC status message.
        message: String,
    },
    /// No such route.
    #[error("not found")]
    NotFound,
    /// The request is not a POST with [`GUARD_HEADER`](crate::GUARD_HEADER), so it may be a cross-site request.
    #[error("the console API only accepts POST requests from the console's own page")]
    CrossSite,
    /// The request has no session token that `reevectl console` issued.
    #[error("invalid console session: open the link that reevectl console printed")]
    NoSession,
    /// The request would write, and the console is read-only.
    #[error("the console is read-only")]
    ReadOnly,
    /// The request is malformed.
    #[error("{0}")]
    Invalid(String),
    /// The response exceeds [`MAX_PAGE_BYTES`].
    #[error("the response is larger than {MAX_PAGE_BYTES} bytes")]
    ResponseTooLarge,
    /// The cluster's response cannot be decoded.
    #[error("invalid response from the cluster")]
    BadResponse,
}

impl ApiError {
    /// The gRPC status code.
    #[must_use]
    pub fn code(&self) -> u8 {
        match self {
            ApiError::Rpc { code, .. } => *code,
            ApiError::Invalid(_) => 3,
            ApiError::NotFound => 5,
            ApiError::CrossSite | ApiError::NoSession | ApiError::ReadOnly => 7,
            ApiError::ResponseTooLarge => 8,
            ApiError::BadResponse => 13,
        }
    }

    /// The HTTP status, mapped as in the JSON gateway.
    #[must_use]
    pub fn http_status(&self) -> u16 {
        match self.code() {
            3 | 9 | 11 => 400,
            4 => 504,
            5 => 404,
            6 | 10 => 409,
            7 => 403,
            8 => 429,
            14 => 503,
            16 => 401,
            _ => 500,
        }
    }

    /// The response body, in the format of the JSON gateway.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::json!({ "code": self.code(), "message": self.to_string() }).to_string()
    }
}
