//! Passes each node message (a peer message outside Raft) to the component that handles its kind.

use super::StepRefusal;
use crate::node::Node;
use crate::node::auth_state::{KIND_AUTH_STATE_REQUEST, KIND_AUTH_STATE_RESPONSE};
use crate::node::corruption_check::{
    DigestRequest, DigestResponse, KIND_DIGEST_REQUEST, KIND_DIGEST_RESPONSE, KIND_REPORT, Report,
};
use crate::node::leases::{
    KIND_LEASE_REQUESTS, KIND_LEASE_RESPONSES, KIND_STAMP_REFUSALS, KIND_STAMPED_LEASE_REQUESTS,
};
use crate::node::progress::{
    KIND_DELIVERY_QUERY, KIND_DELIVERY_REPORT, KIND_RANK_QUERY, KIND_RANK_REPORT,
    KIND_TRANSFER_NOTICE,
};
use crate::node::snapshots::{
    Ack, KIND_ACK, KIND_PART, KIND_PROBE_REPORT, ProbeReport, TransferMessage,
};
use crate::node_message::{NodeMessageError, open};
use bytes::Bytes;
use reeve_engine::disk::Disk;
use reeve_raft::MemberId;

impl<D: Disk> Node<D> {
    /// Handles a node message (a peer message outside Raft) from the member `from`.
    ///
    /// # Errors
    /// [`StepRefusal`]; the node message had no effect.
    pub fn step_node_message(&mut self, from: MemberId, bytes: &Bytes) -> Result<(), StepRefusal> {
        let handled = self.dispatch_node_message(from, bytes);
        handled.map_err(|source| StepRefusal::NodeMessage { from, source })
    }

    fn dispatch_node_message(
        &mut self,
        from: MemberId,
        bytes: &Bytes,
    ) -> Result<(), NodeMessageError> {
        let (raft, storage) = (&mut self.raft, &self.storage);
        let (checks, pipeline) = (&mut self.corruption_checks, &storage.pipeline);
        let delivery = &mut self.progress.delivery;

        let (kind, body) = open(bytes)?;
        match kind {
            KIND_PART => {
                let message = TransferMessage::decode(body.clone())
                    .inspect_err(|_| self.incoming.handle_unreadable_part(from, &body))?;
                delivery.note_arrival(raft, from);
                let (incoming, options) = (&mut self.incoming, &self.options);
                match message {
                    TransferMessage::Part(part) => {
                        incoming.handle_part(from, part, raft, storage, options)
                    }
                    TransferMessage::Probe(probe) => incoming.handle_probe(from, probe, options),
                }
            }
            KIND_ACK => {
                let ack = Ack::decode(body)?;
                delivery.note_parts(from, ack.accepted_parts);
                self.outgoing.handle_ack(raft, from, ack);
            }
            KIND_PROBE_REPORT => self
                .outgoing
                .handle_report(from, ProbeReport::decode(&body)?),
            KIND_DELIVERY_QUERY => delivery.handle_query(raft, from, &body),
            KIND_DELIVERY_REPORT => delivery.handle_report(from),
            KIND_RANK_QUERY | KIND_RANK_REPORT | KIND_TRANSFER_NOTICE => {
                (self.progress.ranks).handle_message(raft, from, kind, &body)?;
            }
            KIND_LEASE_REQUESTS | KIND_STAMPED_LEASE_REQUESTS => {
                let appended = &self.leases.appended;
                (self.leases.answering).handle_requests(raft, appended, from, kind, &body)?;
            }
            KIND_STAMP_REFUSALS => self.leases.requests.handle_refusals(&body)?,
            KIND_LEASE_RESPONSES => self.leases.requests.handle_responses(&body)?,
            KIND_AUTH_STATE_REQUEST => self.reads.auth.handle_request(raft, from),
            KIND_AUTH_STATE_RESPONSE => self.reads.auth.handle_response(&body)?,
            KIND_DIGEST_REQUEST => {
                checks.handle_digest_request(raft, from, &DigestRequest::decode(body)?)
            }
            KIND_DIGEST_RESPONSE => {
                checks.handle_digest_response(raft, from, &DigestResponse::decode(body)?)
            }
            KIND_REPORT => checks.handle_report(raft, pipeline, from, &Report::decode(body)?),
            kind => return Err(NodeMessageError::Kind(kind)),
        }
        Ok(())
    }
}
