//! etcd's v2 API as a layer over the v3 API.
//!
//! Each v2 key or directory is one v3 key below [`PREFIX`], and each v2 request becomes v3 requests with the caller's credentials.
//! v3 replication, snapshots, quota and permissions therefore also apply to v2 data. A v2 index is a v3 revision.
//!
//! - `request` parses a `/v2/keys` request. `rules` decides what the request changes, and does no I/O.
//! - `store` reads, writes, watches and expires keys through a [`Backend`].
//! - [`Service`] routes HTTP requests to the store, `members` and `stats`.
//! - [`client`] is a v2 client, for `reevectl` and for v2 discovery.
//! - [`import`] converts etcd's v2 store by replaying its WAL through the same `rules`, and [`export`] converts the keys back.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

mod backend;
pub mod client;
mod clock;
mod error;
pub mod export;
mod form;
pub mod import;
mod json;
mod keys;
mod login;
mod members;
mod message;
mod path;
mod record;
mod request;
mod rules;
mod service;
mod stats;
mod store;

pub use backend::{Backend, Credentials, LocalFuture, MemberStatus, Responses, RpcError};
pub use json::{ErrorBody, Event, Member, MemberList, Node, to_json};
pub use message::{Body, Request, Response};
pub use path::PREFIX;
pub use service::Service;
