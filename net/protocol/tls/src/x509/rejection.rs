//! The reasons for rejecting a certificate. Each message starts with Go's error text, which etcd operators search for.

use time::OffsetDateTime;

/// Why a certificate is rejected. Text taken from the certificate is escaped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The certificate cannot be parsed; the text names the defect.
    #[error("x509: malformed certificate: {0}")]
    Malformed(&'static str),
    /// The extension with this OID is critical and not implemented.
    #[error("x509: unhandled critical extension {0}")]
    CriticalExtension(String),
    /// The validity period ended at this Unix time.
    #[error("x509: certificate has expired or is not yet valid: it expired at {}", rfc3339(*.0))]
    Expired(i64),
    /// The validity period starts at this Unix time.
    #[error("x509: certificate has expired or is not yet valid: it is valid from {}", rfc3339(*.0))]
    NotYetValid(i64),
    /// No trusted or presented certificate has the issuer's name.
    #[error("x509: certificate signed by unknown authority")]
    UnknownAuthority,
    /// A certificate with the issuer's name was found but cannot be used.
    #[error(
        "x509: certificate signed by unknown authority (possibly because of \"{cause}\" while trying to verify candidate \
         authority certificate {issuer:?})"
    )]
    UnusableIssuer {
        /// The subject of that certificate.
        issuer: String,
        /// Why it cannot be used.
        cause: Box<Rejection>,
    },
    /// The issuer lacks `CA:TRUE` or the `keyCertSign` usage.
    #[error("x509: invalid signature: parent certificate cannot sign this kind of certificate")]
    NotACa,
    /// The chain is longer than a CA's `pathlen` allows.
    #[error("x509: too many intermediates for path length constraint")]
    PathLength,
    /// The certificate or one of its CAs lacks this extended key usage.
    #[error("x509: certificate specifies an incompatible key usage: {0} is required")]
    KeyUsage(&'static str),
    /// A name violates a CA's name constraints; the text says which.
    #[error(
        "x509: a root or intermediate certificate is not authorized to sign for this name: {0}"
    )]
    NameConstraint(String),
    /// A CA requires an explicit policy that the chain does not have.
    #[error("x509: no valid chains built: invalid certificate policies")]
    Policies,
    /// The issuer's key did not sign the certificate.
    #[error("x509: signature verification failure")]
    BadSignature,
    /// The signature uses this broken hash function.
    #[error("x509: cannot verify signature: insecure algorithm {0}")]
    InsecureAlgorithm(&'static str),
    /// The signature uses the algorithm with this OID, or unsupported parameters.
    #[error("x509: cannot verify signature: unsupported algorithm or parameters ({0})")]
    UnsupportedAlgorithm(String),
    /// The RSA key has an unsupported size, given in bits.
    #[error("x509: RSA key of {0} bits is not accepted: 2048 to 8192 bits are required")]
    RsaKeySize(usize),
    /// The key has an unsupported type; the text names it.
    #[error("x509: {0} key is not accepted: RSA, P-256, P-384, P-521 or Ed25519 is required")]
    KeyType(String),
    /// Building the chain needs more signature checks than the limit allows.
    #[error("x509: signature check attempts limit reached while verifying certificate chain")]
    SignatureLimit,
    /// The certificate is not valid for the host; the text lists the names that it is valid for.
    #[error("x509: {0}")]
    Hostname(String),
    /// The CRL lists this hexadecimal serial number.
    #[error("transport: certificate serial {0} revoked")]
    Revoked(String),
    /// The certificate has none of the allowed common names or host names; the text lists the allowed names.
    #[error("client certificate authentication failed: {0}")]
    NotAllowed(String),
    /// The peer did not prove that it has the certificate's private key.
    #[error("the handshake signature does not match the certificate's public key")]
    HandshakeSignature,
}

fn rfc3339(seconds: i64) -> String {
    let Ok(time) = OffsetDateTime::from_unix_timestamp(seconds) else {
        return format!("Unix time {seconds}");
    };
    let (hour, minute, second) = time.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}Z", time.date())
}
