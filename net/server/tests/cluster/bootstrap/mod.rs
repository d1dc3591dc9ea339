//! Bootstrapping without `--initial-cluster`, through a discovery cluster or DNS SRV records. The tests also run etcd with the same
//! keys and records.

mod discovery;
mod discovery_client;
mod name_server;
mod srv;

use reeve_testing::server::{Launch, Membership};
use reeve_testing::{ports, programs};
use std::path::PathBuf;

/// A member without `--initial-cluster`.
pub fn without_initial_cluster(
    program: PathBuf,
    name: &str,
    ports: (u16, u16),
    host: &str,
) -> Launch {
    let peer_url = format!("http://{host}:{}", ports.1);
    Launch::program(program)
        .client_port(ports.0)
        .peer_port(ports.1)
        .membership(Membership {
            name: name.to_owned(),
            peer_url,
            initial_cluster: String::new(),
        })
}

/// A client port and a peer port for each member.
pub fn ports_for(members: usize) -> Vec<(u16, u16)> {
    (0..members)
        .map(|_| (ports::free(), ports::free()))
        .collect()
}

/// The server under test, and etcd if it is available.
pub fn programs_for(test: &str) -> Vec<PathBuf> {
    let etcd = programs::Oracle::find(test).map(|oracle| oracle.etcd());
    [programs::under_test()].into_iter().chain(etcd).collect()
}
