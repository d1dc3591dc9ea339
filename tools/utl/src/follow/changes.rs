//! Streams the changes of a running etcd through a watch on all keys.

use super::source::Source;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, watch_methods, watch_request::RequestUnion};
use reeve_api::mvccpb::Event;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};

/// A response of the watch.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum WatchUpdate {
    /// Events in revision order.
    Changes {
        events: Vec<Event>,
        /// Whether the last event completes its revision, that is, the response is not a fragment.
        ends_revision: bool,
    },
    /// The next revision was compacted before etcd sent it.
    Compacted,
}

/// An open watch.
#[derive(Debug)]
pub(super) struct Changes {
    responses: Streaming<Bytes>,
    /// Kept open because the server ends the watch when the request stream closes.
    _requests: UnboundedSender<Bytes>,
}

impl Changes {
    /// Watches all keys, starting at `revision`.
    pub(super) async fn from(source: &Source, revision: i64) -> Result<Self, Status> {
        let request = pb::WatchCreateRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            start_revision: revision,
            fragment: true,
            ..pb::WatchCreateRequest::default()
        };
        let request = pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(request)),
        };
        let (requests, receiver) = unbounded_channel();
        let _ = requests.send(request.encode_to_vec().into());
        let stream = UnboundedReceiverStream::new(receiver);
        let responses = source.client.stream(watch_methods::WATCH, stream).await?;
        Ok(Changes {
            responses,
            _requests: requests,
        })
    }

    /// Waits for the next response. This is cancel-safe.
    pub(super) async fn next(&mut self) -> Result<WatchUpdate, Status> {
        let response = self.responses.message().await?;
        let response = response.ok_or_else(|| Status::unavailable("the watch has ended"))?;
        let response = pb::WatchResponse::decode(response);
        let response = response.map_err(|error| Status::internal(error.to_string()))?;
        if response.compact_revision > 0 {
            return Ok(WatchUpdate::Compacted);
        }
        if response.canceled {
            return Err(Status::aborted(response.cancel_reason));
        }
        Ok(WatchUpdate::Changes {
            events: response.events,
            ends_revision: !response.fragment,
        })
    }
}
