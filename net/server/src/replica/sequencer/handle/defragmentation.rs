//! Starts a defragmentation from a reactor and waits for it.

use super::SequencerHandle;
use crate::replica::failure::Failure;
use crate::replica::sequencer::Submission;
use crate::runtime::reactor;
use std::time::Duration;

/// How often to check whether the defragmentation has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl SequencerHandle {
    /// Returns unused space in this member's page file to the file system. If a defragmentation is already running, waits for that
    /// one instead. Dropping the future does not cancel it.
    ///
    /// # Errors
    /// [`Failure::Stopped`].
    pub(crate) async fn defragment(&self) -> Result<(), Failure> {
        self.submit(|sequence| Submission::Defragment { sequence })
            .await?;
        while self.published.is_defragmenting() {
            self.published.check_serving()?;
            reactor::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
