//! Reports what may be unexpected about the revision at which a member starts to serve.

use super::node::StartKind;
use crate::replica::journal::system_time_ms;
use crate::replica::sequencer::SequencerHandle;
use reeve_engine::jump::lead_over_clock;
use reeve_engine::mvcc::State;

pub(super) async fn report(handle: &SequencerHandle, start: StartKind) {
    // An unreadable store is reported by the requests that need it.
    let Ok(state) = handle.read(|reader| State::load(&reader.view())).await else {
        return;
    };

    if (start.revision_before_jump).is_some_and(|before| state.compacted > before) {
        crate::info!(format!(
            "the revision has jumped after the restore: it is {}, and revisions before {} are compacted",
            state.revision, state.compacted,
        ));
    }
    if let Some(lead) = lead_over_clock(state.revision, system_time_ms()) {
        crate::warn!(
            "the revision is ahead of the clock, so two recoveries from the same backup would issue the same revisions",
            "revision" => state.revision,
            "ahead-by" => lead,
            "what-to-do" => "correct the clock; if it is right, pass a larger amount to --bump-revision-exactly or --force-new-cluster-bump-exactly at each recovery",
        );
    }
}
