//! Tests of etcd's rules for revisions, requests, transactions, compaction and leases.
//!
//! The expected numbers and quirks were observed on etcd 3.7.3 with the same requests.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod alarms;
mod answers;
mod compaction;
mod interface;
mod leases;
mod quotas;
mod requests;
mod revisions;
mod server;
mod transactions;
