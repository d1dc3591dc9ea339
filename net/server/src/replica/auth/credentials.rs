//! Extracts the credentials from a request, and defines the identity that they prove.

use crate::protocols::grpc::RequestContext;
use aws_lc_rs::digest::{SHA256, digest};
use reeve_engine::auth::UserRecord;
use std::time::SystemTime;

/// The optional prefix of a token.
const BEARER: &[u8] = b"Bearer ";

/// A token, or the common name of a client certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallCredentials<'a> {
    /// A token, which takes precedence over any certificate.
    Token(&'a [u8]),
    /// The common name of a verified client certificate.
    CommonName(&'a str),
    /// No credentials.
    None,
}

impl<'a> CallCredentials<'a> {
    /// The token in a header value.
    pub(crate) fn token(value: &'a [u8]) -> Self {
        CallCredentials::Token(value.strip_prefix(BEARER).unwrap_or(value))
    }

    /// A request's credentials: its token, or else its connection's client certificate if certificate authentication is enabled.
    pub(crate) fn from_request(context: &'a RequestContext) -> Self {
        let metadata = context.metadata();
        let token = metadata.get_bytes("token");
        if let Some(token) = token.or_else(|| metadata.get_bytes("authorization")) {
            return CallCredentials::token(token);
        }
        match context.certificate_name() {
            // Ignore the certificate on requests from a gRPC gateway, because it is the gateway's own and not the client's.
            Some(name) if metadata.get_bytes("grpcgateway-accept").is_none() => {
                CallCredentials::CommonName(name)
            }
            _ => CallCredentials::None,
        }
    }
}

/// The authenticated sender of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CallerIdentity {
    /// The user name; empty for an anonymous caller.
    pub(crate) user: Vec<u8>,
    /// The auth revision at which the credentials are valid; 0 for an anonymous caller.
    pub(crate) revision: u64,
    /// When the credentials expire, if they carry an expiry.
    pub(crate) expires_at: Option<SystemTime>,
    /// The password with which a JWT was obtained, if the token names it.
    pub(crate) password: Option<PasswordId>,
}

/// Tells a user's password from earlier and later ones. It is a digest of the bcrypt hash, whose random salt stays secret, so it is
/// of no use for guessing the password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PasswordId(pub(super) u64);

impl PasswordId {
    pub(crate) fn of(user: &UserRecord) -> Self {
        let digest = digest(&SHA256, &user.password.0);
        let first = digest.as_ref().iter().take(size_of::<u64>());
        PasswordId(first.fold(0, |id, byte| id << 8 | u64::from(*byte)))
    }
}
