//! Whether a snapshot has all writes that were acknowledged before it was requested.

use crate::{BackupError, check};
use std::fs::File;

/// What the member could confirm before it sent a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// A linearizable read has succeeded.
    Confirmed {
        /// The revision of that read.
        revision: i64,
    },
    /// The member may be cut off from its cluster.
    Unconfirmed {
        /// The reason, for the user.
        reason: String,
    },
}

impl Freshness {
    /// Why the snapshot in `file` may lack acknowledged writes, if it may.
    ///
    /// # Errors
    /// The file is not a snapshot.
    pub fn doubt(&self, file: &File) -> Result<Option<String>, BackupError> {
        let confirmed = match self {
            Freshness::Unconfirmed { reason } => return Ok(Some(reason.clone())),
            Freshness::Confirmed { revision } => *revision,
        };

        // A proxy or a load balancer can send the read and the snapshot request to different members.
        let saved = check::revision(file)?;
        Ok((saved < confirmed).then(|| {
            format!(
                "it has revision {saved}, but the cluster had reached {confirmed}. Pass the members' own URLs as endpoints, \
                 instead of a proxy or load balancer"
            )
        }))
    }
}
