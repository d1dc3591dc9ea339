//! Keeps a member at `http://localhost:2380` if it is known there, although it listens on all addresses.
//!
//! A member ID is derived from the peer URLs, so the address of the default route would make it another member. etcd refuses such a
//! `--initial-cluster`, but data directories of Reeve's earlier releases have such IDs.

use super::joining::url_strings;
use super::{Bootstrap, find_by_srv};
use crate::config::{Config, urls_equivalent};
use std::path::Path;

/// The configuration with the peer URL under which the member in the directory `member` is known. May query DNS, which blocks.
pub(crate) fn with_known_peer_url(config: &Config, member: &Path) -> Config {
    let localhost = config.with_localhost_as_peer();
    let known = localhost.filter(|localhost| is_known_as(localhost, member));
    known.unwrap_or_else(|| config.clone())
}

/// The flags decide before the record, because they may describe a new member in the place of a wiped one.
fn is_known_as(config: &Config, member: &Path) -> bool {
    let urls = url_strings(&config.cluster.initial_advertise_peer_urls);
    if let Some(listed) = config.listed_peer_urls() {
        return urls_equivalent(&url_strings(&listed), &urls);
    }

    // The start and the rebuild report an unreadable record if they need it.
    match Bootstrap::load(member).unwrap_or_default() {
        Some(saved) => {
            let own = saved.peers.iter().find(|peer| peer.id == saved.member);
            own.is_some_and(|own| urls_equivalent(&own.peer_urls, &urls))
        }
        None => !config.discovery.srv.is_empty() && find_by_srv(config).is_ok(),
    }
}
