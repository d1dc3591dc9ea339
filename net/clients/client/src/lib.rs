//! A small client of the etcd v3 API, for the command-line tools, tests and cluster discovery. Responses are returned as bytes for
//! the caller to decode. Without the default feature `grpc`, only the HTTP/1.1 client and the settings remain.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

mod connection;
#[cfg(feature = "grpc")]
mod grpc;
mod http;
mod insecure_tls;
pub mod settings;
mod size;
mod text;

pub use connection::Connection;
#[cfg(feature = "grpc")]
pub use grpc::*;
pub use http::{BlockingHttp, HttpError, HttpSocket, http_get, http_request};
pub use insecure_tls::insecure_tls_config;
pub use reeve_tls::AnyCertificate;
pub use size::human_bytes;
pub use text::{check_not_tls, describe_io_error, escape_controls};
