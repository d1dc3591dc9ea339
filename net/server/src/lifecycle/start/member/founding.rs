//! Keeps a founder that has lost its disk from serving an empty store.
//!
//! If its flags list only itself, it has no peer to ask, and leads at once. Only the dial of a former peer shows that it has run
//! before (see `peer::standing`), so it waits for one before it serves. A marker file carries that wait across restarts.
//! Once the loss is known, the marker holds its description, because a recovery stops the peers that could show it again.

use super::Member;
use crate::replica::peer::{DataLoss, REDIAL_PERIOD};
use crate::replica::storage::FatalError;
use crate::runtime::log::DisplayValue;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor;
use reeve_datadir::failure::Failure;
use reeve_datadir::files;
use reeve_datadir::names::UNCONFIRMED;

impl Member {
    /// Whether this start founds a cluster alone, at an address that the members of an earlier one may still dial.
    pub(super) fn may_have_former_peers(&self) -> bool {
        let is_new = !self.bootstrap.begun && !is_planted(Bug::FormerPeersIgnored);
        is_new && self.bootstrap.founders.len() == 1 && self.config.has_remote_peer_url()
    }

    /// Makes every start wait for former peers, until one of them has heard from none.
    pub(super) fn mark_unconfirmed(&self) {
        warn_of(files::replace(&self.directory().join(UNCONFIRMED), b""));
    }

    /// Keeps this member from serving until the operator deletes the marker. Returns the error of this start and of later ones.
    pub(super) fn record_loss(&self, loss: DataLoss) -> FatalError {
        let text = format!(
            "{loss}. To serve the empty cluster instead, stop the other one, and delete member/{UNCONFIRMED}"
        );
        let marker = self.directory().join(UNCONFIRMED);
        warn_of(files::replace(&marker, text.as_bytes()));
        FatalError::NeedsRepair(text)
    }

    pub(super) fn is_unconfirmed(&self) -> bool {
        self.directory().join(UNCONFIRMED).exists()
    }

    /// Waits until every running peer of an earlier cluster has had time to dial.
    pub(super) async fn wait_for_former_peers(&self) -> Result<(), FatalError> {
        let marker = self.directory().join(UNCONFIRMED);
        if let Some(loss) = std::fs::read_to_string(&marker)
            .ok()
            .filter(|text| !text.is_empty())
        {
            return Err(FatalError::NeedsRepair(loss));
        }

        crate::info!(
            "waiting for peers that know this member from an earlier cluster, before it serves the one that it has founded",
            "duration" => REDIAL_PERIOD,
        );
        reactor::sleep(REDIAL_PERIOD).await;
        if let Some(error) = self.published.fatal_error() {
            return Err(error);
        }
        // After a restore or a change of its URL, the flags give other IDs, so the peer cannot recognize this member.
        let is_alone = self.bootstrap.founders.len() == 1;
        if let Some(witness) = self.published.foreign.refused_dialer().filter(|_| is_alone) {
            return Err(self.record_loss(DataLoss::Expected { witness }));
        }

        warn_of(files::remove(&marker));
        Ok(())
    }
}

/// The peers can show a loss again without the marker, so a failure need not end the start.
fn warn_of(outcome: Result<(), Failure>) {
    if let Err(failure) = outcome {
        crate::warn!("failed to update a marker in the data directory", "error" => DisplayValue(failure));
    }
}
