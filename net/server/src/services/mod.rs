//! The gRPC services. They translate requests into commands and reads, and results into responses.

mod alarm;
mod auth;
mod authorization;
mod clients;
mod cluster;
mod command_format;
mod delivery;
mod downgrade;
mod election;
mod encode;
pub(crate) mod errors;
mod estimate;
mod failover;
mod health;
mod journal;
mod keep_alive;
mod key_writes;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod nested_txn;
mod operations;
mod peer;
mod pinned_read;
mod prefetch_window;
mod queues;
mod quotas;
mod range;
mod readings;
mod require_leader;
mod settings;
mod slow;
mod space;
mod space_readings;
mod stream_guard;
mod survey;
mod watch;
mod watch_guard;
mod write_message;
mod write_response;

pub(crate) use auth::require_authentication;
pub(crate) use clients::{Clients, RelayTarget};
pub(crate) use cluster::{Cluster, ClusterOptions};
pub(crate) use delivery::spawn_delivery;
pub(crate) use lease::LeaseIds;
pub(crate) use peer::PeerService;
pub(crate) use slow::log_slow_entry;
pub(crate) use survey::Surveyor;
pub(crate) use watch::{Hub, run as run_watches};

use crate::protocols::endpoints::Endpoints;
use crate::protocols::grpc::Router;
use crate::replica::sequencer::SequencerHandle;
use authorization::require_authorization;
use queues::LockElectionContext;
use reeve_api::policy::{Members, policy};
use reeve_node::requests as convert;
use std::rc::Rc;

/// Builds the router and the HTTP endpoints of one reactor.
pub(crate) fn serve(
    handle: &Rc<SequencerHandle>,
    hub: &Rc<Hub>,
    cluster: &Rc<Cluster>,
    clients: &Rc<Clients>,
    lease_ids: LeaseIds,
) -> (Router, Endpoints) {
    let mut router = Router::new();
    guard(&mut router, handle);
    let shutdown_handle = Rc::clone(handle);
    router.on_shutdown = Some(Box::new(move || shutdown_handle.begin_shutdown()));
    router.report_slow_calls(slow::calls(handle));
    kv::register(&mut router, handle);
    watch::register(&mut router, hub);
    let lease_ids = Rc::new(lease_ids);
    lease::register(&mut router, handle, &lease_ids);
    let queues = Rc::new(LockElectionContext {
        handle: Rc::clone(handle),
        hub: Rc::clone(hub),
        lease_ids,
    });
    lock::register(&mut router, &queues);
    election::register(&mut router, &queues);
    clients::register(&mut router, clients);
    journal::register(&mut router, handle);
    settings::register(&mut router, handle);
    quotas::register(&mut router, handle);
    cluster::register(&mut router, cluster);
    maintenance::register(&mut router, handle);
    auth::register(&mut router, handle);
    space::register(&mut router, handle, cluster.options());
    health::register(&mut router, handle);
    require_authorization(&mut router, handle);
    clients::admit_requests(&mut router, clients);
    (router, health::endpoints(handle, cluster.options().clone()))
}

/// Restricts a learner to the methods that any member may serve.
fn guard(router: &mut Router, handle: &Rc<SequencerHandle>) {
    let published = std::sync::Arc::clone(&handle.published);
    router.guard(move |path| {
        if published.is_learner()
            && policy(path).is_none_or(|policy| policy.members != Members::Any)
        {
            return Err(errors::learner());
        }
        Ok(())
    });
}

#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod lanes_test;
