//! Pins a version of the store for a hash or a snapshot, both of which read the whole history.

use super::permit::Permit;
use crate::grpc::Status;
use crate::reactor;
use crate::sequencer::{Failure, SequencerHandle, StoreReader};
use reeve_engine::btree::Pinned;
use std::rc::Rc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Pins the current root, after the end of any background delete. Fails if that delete is stalled by a full disk.
pub(super) async fn pin_history(
    handle: &SequencerHandle,
    is_cancelled: impl Fn() -> bool,
) -> Result<(Rc<StoreReader>, Pinned), Status> {
    let published = &handle.published;
    let _waiting = Permit::take(
        published,
        |published| &published.history_waiters,
        u32::MAX,
        || false,
    )
    .await?;
    loop {
        let store = handle.store();
        if let Some(pin) = Some(store.pin()).filter(Pinned::has_complete_history) {
            return Ok((store, pin));
        }
        published.check_serving()?;
        if is_cancelled() {
            return Err(Status::canceled());
        }
        if published.waits_for_space() {
            return Err(Failure::NoSpace.into());
        }
        reactor::sleep(POLL_INTERVAL).await;
    }
}
