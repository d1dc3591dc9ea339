//! Reads past events from the cluster's uncompacted history.

use crate::client::Client;
use crate::commands::past_events::{PastEvents, Replayed, Unconfirmed};
use crate::failure::Failure;
use crate::output::print_stderr;
use reeve_api::etcdserverpb as pb;
use reeve_api::mvccpb::Event;

/// Folds the events of a watch up to `revision`, and possibly some later ones. Starts again at the compact revision
/// if events have been compacted. Returns the result and the first revision that it covers.
pub(super) async fn replay<T: Default>(
    client: &Client,
    mut request: pb::WatchCreateRequest,
    revision: i64,
    observe: impl Fn(&mut T, &Event),
) -> Result<(T, i64), Failure> {
    let mut past = PastEvents::new(client, request.clone(), revision);
    let mut state = T::default();
    loop {
        match past.next().await? {
            Replayed::Events(events) => events.iter().for_each(|event| observe(&mut state, event)),
            Replayed::Compacted(compact_revision) => {
                request.start_revision = compact_revision;
                past = PastEvents::new(client, request.clone(), revision);
                state = T::default();
            }
            Replayed::CaughtUp => break,
            Replayed::Silent(reason @ Unconfirmed::OldRelease) => {
                print_stderr(&format!("Warning: {reason}"));
                break;
            }
            Replayed::Silent(reason @ Unconfirmed::Proxy) => {
                return Err(Failure::error(format!(
                    "{reason}: pass a member as --endpoints"
                )));
            }
        }
    }
    Ok((state, request.start_revision))
}
