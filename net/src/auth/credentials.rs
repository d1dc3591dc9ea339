//! What a call shows of its sender.

use crate::grpc::RequestContext;

/// What a token may have before it.
const BEARER: &[u8] = b"Bearer ";

/// A token, or the name in a client's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallCredentials<'a> {
    /// Whoever shows a token is judged by it alone.
    Token(&'a [u8]),
    /// The common name of a certificate that was verified.
    CommonName(&'a str),
    /// Nothing.
    None,
}

impl<'a> CallCredentials<'a> {
    /// The token in a header value.
    pub(crate) fn token(value: &'a [u8]) -> Self {
        CallCredentials::Token(value.strip_prefix(BEARER).unwrap_or(value))
    }

    /// Those of a call: its token, or else the certificate that its connection was made with, if certificates are asked for.
    pub(crate) fn shown(context: &'a RequestContext) -> Self {
        let metadata = context.metadata();
        let token = metadata.get_bytes("token");
        if let Some(token) = token.or_else(|| metadata.get_bytes("authorization")) {
            return CallCredentials::token(token);
        }
        match context.certificate_name() {
            // A gateway shows its own certificate, whoever asked it.
            Some(name) if metadata.get_bytes("grpcgateway-accept").is_none() => {
                CallCredentials::CommonName(name)
            }
            _ => CallCredentials::None,
        }
    }
}
