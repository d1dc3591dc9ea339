//! Tests of `reevectl` against Reeve and etcd servers: comparisons with etcdctl, and the additional commands.
#![allow(clippy::unwrap_used, clippy::print_stdout, unreachable_pub)]

mod clients;
mod compare_etcdctl;
mod data;
mod lease_ids;
mod locks;
mod members;
mod mirror;
mod mirrored_leases;
mod older_etcdctl;
mod servers;
mod space;
mod store;
mod surface;
