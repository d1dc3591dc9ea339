//! Bounds the memory of the responses that are on their way from the sequencer to the reactors.
//!
//! A write reserves memory for its response before it is proposed, but earlier entries in the Raft log can make the response larger
//! than estimated. Applying cannot wait for clients, so a response that does not fit is dropped.

use crate::replica::failure::Failure;
use crate::replica::sequencer::Reply;
use crate::runtime::budget::{Charge, UNRESERVED_BYTES, budget};
use reeve_engine::apply::Applied;
use reeve_engine::command::Refusal;
use reeve_engine::mvcc::{KeyValues, OperationResult, TxnResult};

/// The reply for the outcome of a command, and the charge to hold until the reply is delivered.
#[inline]
pub(super) fn reply(outcome: Result<Applied, Refusal>) -> (Result<Reply, Failure>, Option<Charge>) {
    let bytes = outcome.as_ref().map_or(0, response_bytes);
    let reply = outcome.map(Reply::Applied).map_err(Failure::Refused);
    if bytes <= UNRESERVED_BYTES {
        return (reply, None);
    }
    if budget().undelivered.used() >= budget().write_responses_ceiling() {
        return (Err(Failure::ResponseDropped), None);
    }
    let mut charge = budget().undelivered.charge();
    charge.set_exactly(bytes);
    (reply, Some(charge))
}

/// The size of the key-values in a response.
fn response_bytes(applied: &Applied) -> usize {
    match applied {
        Applied::Put { previous, .. } => previous.as_ref().map_or(0, KeyValues::encoded_bytes),
        Applied::DeleteRange { previous, .. } => previous.encoded_bytes(),
        Applied::Txn { result, .. } => txn_bytes(result),
        _ => 0,
    }
}

fn txn_bytes(txn: &TxnResult) -> usize {
    let bytes = |result: &OperationResult| match result {
        OperationResult::Range { pairs, .. } => pairs.encoded_bytes(),
        OperationResult::Put { previous, .. } => {
            previous.as_ref().map_or(0, KeyValues::encoded_bytes)
        }
        OperationResult::DeleteRange { previous, .. } => previous.encoded_bytes(),
        OperationResult::Txn(nested) => txn_bytes(nested),
    };
    txn.results.iter().map(bytes).sum()
}
