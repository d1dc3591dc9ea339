//! Streams the changes of a running etcd through a watch on all keys.

use super::source::Source;
use reeve_api::etcdserverpb as pb;
use reeve_api::mvccpb::Event;
use reeve_client::WatchStream;
use tonic::Status;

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
pub(super) struct Changes(WatchStream);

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
        WatchStream::create(&source.client, request)
            .await
            .map(Changes)
    }

    /// Waits for the next response. This is cancel-safe.
    pub(super) async fn next(&mut self) -> Result<WatchUpdate, Status> {
        let response = self.0.next().await?;
        if response.compact_revision > 0 {
            return Ok(WatchUpdate::Compacted);
        }
        if response.canceled {
            // If the cause is permanent, the next watch is refused.
            return Err(Status::unavailable(response.cancel_reason));
        }
        Ok(WatchUpdate::Changes {
            events: response.events,
            ends_revision: !response.fragment,
        })
    }
}
