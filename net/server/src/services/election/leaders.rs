//! Encodes leaders for Observe responses. The observers on a reactor share one copy of a large key-value.

use crate::protocols::grpc::{ResponseSink, Status};
use crate::runtime::budget::budget;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_api::mvccpb::KeyValue;
use reeve_api::v3electionpb::LeaderResponse;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// A key-value up to this size is copied for each observer.
const MAX_COPIED_BYTES: usize = 2 * 1024;

/// A mod revision and a key.
type LeaderId = (i64, Vec<u8>);

/// The large key-values that observers have not read yet.
#[derive(Default)]
pub(super) struct SharedLeaders(RefCell<BTreeMap<LeaderId, Weak<Bytes>>>);

/// The encoded `kv` field of a `LeaderResponse`.
pub(super) struct EncodedLeader(Arc<Bytes>);

impl SharedLeaders {
    /// Encodes `leader`, or returns the copy that another observer holds.
    pub(super) fn encode(&self, leader: KeyValue) -> EncodedLeader {
        let id = (leader.mod_revision, leader.key.to_vec());
        let field = LeaderResponse {
            header: None,
            kv: Some(leader),
        };
        if field.encoded_len() <= MAX_COPIED_BYTES {
            return EncodedLeader(Arc::new(field.encode_to_vec().into()));
        }
        let mut shared = self.0.borrow_mut();
        if let Some(encoded) = shared.get(&id).and_then(Weak::upgrade) {
            return EncodedLeader(encoded);
        }
        shared.retain(|_, encoded| encoded.strong_count() > 0);
        let encoded = Arc::new(budget().responses.count(field.encode_to_vec()));
        shared.insert(id, Arc::downgrade(&encoded));
        EncodedLeader(encoded)
    }
}

impl EncodedLeader {
    /// Waits until the sink has capacity, then queues a response with this leader.
    pub(super) async fn send(
        self,
        header: Option<ResponseHeader>,
        sink: &ResponseSink,
    ) -> Result<(), Status> {
        sink.ready().await?;
        let mut head = LeaderResponse { header, kv: None }.encode_to_vec();
        if self.0.len() <= MAX_COPIED_BYTES {
            head.extend_from_slice(&self.0);
            return Ok(sink.push(head.into())?);
        }
        sink.begin(head.len() + self.0.len(), head.into())?;
        // The piece owns the `Arc`, so later observers find the copy for as long as it is queued.
        Ok(sink.push_piece(Bytes::from_owner(self))?)
    }
}

impl AsRef<[u8]> for EncodedLeader {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}
