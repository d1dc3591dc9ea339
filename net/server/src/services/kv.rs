//! The KV service: Range, RangeStream, Put, DeleteRange, Txn, Compact.

use super::errors::unexpected;
use super::key_writes::KeyWrites;
use super::nested_txn::TxnDecoder;
use super::operations::Operations;
use super::require_leader::check_leader;
use super::write_response::WriteRequest;
use super::{convert, encode, range};
use crate::protocols::grpc::{self, RequestContext, Responder, Router, Status};
use crate::replica::failure::Failure;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::Priority;
use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb as pb;
use reeve_api::etcdserverpb::kv_methods;
use reeve_engine::apply::Applied;
use reeve_engine::auth::Need;
use reeve_engine::command::{Body, Compact, Refusal};
use reeve_engine::mvcc::{State, load_bump};
use std::rc::Rc;

/// Registers the service.
pub(crate) fn register(router: &mut Router, handle: &Rc<SequencerHandle>) {
    let service = Rc::new(WriteService {
        handle: Rc::clone(handle),
        writes: Rc::default(),
        txn_decoder: TxnDecoder::default(),
    });
    let puts = Rc::clone(&service);
    router.unary_deferred(kv_methods::PUT, move |context, message, responder| {
        puts.write::<pb::PutRequest>(&context, message, responder);
    });
    let deletes = Rc::clone(&service);
    router.unary_deferred(
        kv_methods::DELETE_RANGE,
        move |context, message, responder| {
            deletes.write::<pb::DeleteRangeRequest>(&context, message, responder);
        },
    );
    router.unary_deferred(kv_methods::TXN, move |context, message, responder| {
        service.txn(&context, message, responder);
    });

    let compact_handle = Rc::clone(handle);
    router.unary(kv_methods::COMPACT, move |context, message| {
        compact(Rc::clone(&compact_handle), context, message)
    });
    range::register(router, handle);
}

/// The methods that can change keys.
struct WriteService {
    handle: Rc<SequencerHandle>,
    writes: Rc<KeyWrites>,
    txn_decoder: TxnDecoder,
}

impl WriteService {
    /// Serves a put or a delete.
    fn write<R: WriteRequest + Message + Default>(
        &self,
        context: &RequestContext,
        message: Bytes,
        responder: Responder,
    ) {
        let WriteService { handle, writes, .. } = self;
        match check_leader(handle, context).and_then(|()| grpc::decode::<R>(message)) {
            Ok(request) => writes.serve(handle, context, &request, &request.body(), responder),
            Err(status) => responder.finish(Err(status)),
        }
    }

    fn txn(&self, context: &RequestContext, message: Bytes, responder: Responder) {
        let WriteService { handle, writes, .. } = self;
        let decode = |()| (self.txn_decoder).decode(message, handle.settings.txn_operations);
        let request = match check_leader(handle, context).and_then(decode) {
            Ok(request) => request,
            Err(status) => return responder.finish(Err(status)),
        };

        let mut command = convert::txn(&request);
        if is_planted(Bug::GuardedPutUnconditional) && command.success.len() == 1 {
            command.compares.clear();
        }
        let body = Body::Txn(command);
        if range::is_local_read(handle, &body) {
            return range::read_only_txn(handle, context, request, responder);
        }
        writes.serve(handle, context, &request, &body, responder);
        self.txn_decoder.recycle(request);
    }
}

async fn compact(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    message: Bytes,
) -> Result<Bytes, Status> {
    check_leader(&handle, &context)?;
    let request: pb::CompactionRequest = grpc::decode(message)?;
    let body = Body::Compact(Compact {
        revision: request.revision,
        physical: request.physical,
    });
    let proposed = handle.authorize_and_propose(&context, &[Need::Root], &body, Priority::System);
    let revision = match proposed.await? {
        Ok(Applied::Compacted { revision, .. }) => revision,
        Err(Failure::Refused(refusal @ Refusal::Compacted { .. })) => {
            let revision = revision_if_jumped_to(&handle, request.revision).await?;
            revision.ok_or(refusal)?
        }
        other => return Err(unexpected(other)),
    };

    if request.physical {
        handle.await_compaction(request.revision).await?;
    }
    // etcd counts a compaction as one range, because it reads the revision for the response.
    let operations = Operations {
        ranges: 1,
        ..Operations::default()
    };
    operations.count();
    Ok(encode::header_only(&handle.header(revision)))
}

/// The current revision, if the last compaction was a jump of the revision to `target`.
///
/// No client has asked for that compaction, so a request for it succeeds. Only the response differs: every release refuses the entry.
async fn revision_if_jumped_to(
    handle: &SequencerHandle,
    target: i64,
) -> Result<Option<i64>, Failure> {
    let read = handle.read(|reader| {
        let view = reader.view();
        Ok((State::load(&view)?, load_bump(&view)?))
    });
    let (state, bump) = read.await?;
    let has_jumped = state.compacted == target && bump.is_some_and(|bump| bump.main == target);
    Ok(has_jumped.then_some(state.revision))
}
