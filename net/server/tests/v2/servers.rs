//! Starts Reeve and etcd 3.4 with the v2 API.

use reeve_testing::cluster::{form, start_all};
use reeve_testing::server::{Launch, Server};
use std::path::PathBuf;

/// The path of `etcd` or `etcdctl` 3.4. If it is missing, returns `None` so that the test is skipped.
pub fn etcd_program(name: &str) -> Option<PathBuf> {
    reeve_testing::programs::fetched(&format!("etcd-3.4/{name}"))
}

pub fn etcd() -> Option<Launch> {
    Some(Launch::program(etcd_program("etcd")?).argument("--enable-v2"))
}

pub fn reeve() -> Launch {
    Launch::under_test().argument("--enable-v2")
}

pub fn cluster(launches: Vec<Launch>) -> Vec<Server> {
    start_all(form(launches))
}
