//! Tests that writes do not load pages in the lanes of readers or of applying.

use super::estimate::estimate;
use super::range::read_key_values;
use super::watch::{cold_store, test_handle};
use crate::metrics::MethodCounts;
use crate::protocols::grpc::{ConnectionInfo, Metadata, RequestContext};
use crate::replica::pager::{Pager, PagerLane};
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor;
use crate::runtime::transport::RemoteAddress;
use reeve_api::etcdserverpb::kv_methods;
use reeve_engine::command::RangeRequest;
use reeve_engine::disk::FileDisk;
use reeve_engine::mvcc::State;
use std::cell::OnceCell;
use std::net::SocketAddr;
use std::rc::Rc;

fn context() -> RequestContext {
    let connection = ConnectionInfo {
        remote: RemoteAddress::Ip(SocketAddr::from(([127, 0, 0, 1], 1))),
        reactor: 0,
        certificate_name: None,
        load: Rc::default(),
        read_observer: OnceCell::new(),
    };
    RequestContext {
        path: kv_methods::TXN,
        metadata: Metadata::of_fields(Vec::new()),
        deadline: None,
        connection: Rc::new(connection),
        counts: MethodCounts::of(kv_methods::TXN),
        passes: None,
    }
}

fn one_key() -> RangeRequest<'static> {
    RangeRequest {
        key: b"key",
        ..RangeRequest::default()
    }
}

/// The lanes in which `operation` loads pages from a cold store.
fn lanes_of(operation: impl AsyncFnOnce(&SequencerHandle) + 'static) -> Vec<PagerLane> {
    let folder = tempfile::tempdir().unwrap();
    let mut disk = FileDisk::for_this_host().unwrap();
    let store = cold_store(&mut disk, &folder.path().join("pages"));
    let handle = test_handle(&store);

    reactor::run_here(async move {
        operation(&handle).await;
        let mut lanes = Pager::take_used_lanes();
        lanes.dedup();
        lanes
    })
}

#[test]
fn the_estimate_of_a_response_uses_the_lane_of_writes() {
    let lanes = lanes_of(async |handle| {
        estimate(handle, &context(), &[one_key()]).await;
    });
    assert_eq!(lanes, [PagerLane::Write]);
}

#[test]
fn metadata_uses_the_lane_of_writes() {
    let lanes = lanes_of(async |handle| {
        let state = handle.read(|reader| State::load(&reader.view()));
        state.await.unwrap();
    });
    assert_eq!(lanes, [PagerLane::Write]);
}

#[test]
fn a_lock_or_election_reads_only_in_the_lane_that_it_names() {
    for lane in [PagerLane::Read, PagerLane::Write] {
        let lanes = lanes_of(async move |handle| {
            let read = read_key_values(handle, lane, one_key());
            read.await.unwrap();
        });
        assert_eq!(lanes, [lane]);
    }
}
