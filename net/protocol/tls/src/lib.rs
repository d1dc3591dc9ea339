//! TLS for every Reeve program: the server, the proxies, the client library and the load generator.
//!
//! rustls implements the protocol, AWS-LC the cryptography and `x509-parser` the ASN.1. This crate
//! loads the PEM files and decides which certificates are accepted, by the rules of Go's `crypto/x509`, so that a PKI made for etcd
//! works unchanged. `tests/certificates` compares the verdicts with etcd's.
//!
//! Only TLS 1.2 and 1.3 are supported. Sessions are never resumed, so every connection is verified against the current files.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

mod client;
mod config;
mod error_text;
mod files;
mod protocol;
mod verifier;
mod x509;

pub use client::ClientOptions;
pub use config::{Loader, Peer, RevocationCheck, Settings, Tls};
pub use error_text::{Reason, describe, describe_io, with_description};
pub use files::{FileError, SelfSigned, pem, read_certificates};
pub use protocol::{Protocol, ProtocolError, Version, provider};
pub use verifier::{AnyCertificate, Verification};
pub use x509::{Certificate, Rejection};
