//! The empty file whose name records that an operator lets one cluster replace another, or that the other one still runs.

use super::name::HistoryId;
use crate::{BackupError, ClusterLabel};
use std::fmt;

/// The value of `--adopt`: the identities of a cluster and of one that it replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Adoption(pub(super) u64, pub(super) u64);

impl std::str::FromStr for Adoption {
    type Err = BackupError;

    fn from_str(text: &str) -> Result<Self, BackupError> {
        let identity = |text: &str| text.parse().map(|ClusterLabel(identity)| identity);
        match text.split_once(':') {
            Some((new, old)) if new != old => Ok(Adoption(identity(new)?, identity(old)?)),
            _ => Err(BackupError::Settings("expected two identities".to_owned())),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Decision {
    /// The successor is not a drill from now on.
    Replaces,
    ReplacesDrill,
    /// The other cluster was backed up again. Unlike the times of its files, this holds whatever the clocks do.
    Void,
}

/// Of the records for two clusters, the greatest counts. It displays as the name of its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Consent {
    pub(super) successor: u64,
    pub(super) replaced: u64,
    pub(super) serial: u64,
    pub(super) decision: Decision,
    /// The time of the replaced cluster's last backup. A later one voids the consent, even if an earlier release stores it.
    pub(super) last_ms: i64,
}

impl Consent {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let hexadecimal = |text: &str| u64::from_str_radix(text, 16).ok();
        // Release 0.4.0 recorded in this form that a cluster still ran.
        if let Some(stem) = name.strip_suffix(".rival") {
            let (history, successor) = stem.split_once('_')?;
            let replaced = HistoryId::parse(history)?.identity;
            return Consent::parse(&format!("{successor}_{replaced:016x}_0_t0.void"));
        }
        let mut parts = name.split(['_', '.']);
        let consent = Consent {
            successor: hexadecimal(parts.next()?)?,
            replaced: hexadecimal(parts.next()?)?,
            serial: parts.next()?.parse().ok()?,
            last_ms: parts.next()?.strip_prefix('t')?.parse().ok()?,
            decision: match parts.next()? {
                "replaces" => Decision::Replaces,
                "replaces-drill" => Decision::ReplacesDrill,
                _ => Decision::Void,
            },
        };
        (consent.to_string() == name).then_some(consent)
    }
}

impl fmt::Display for Consent {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let extension = match self.decision {
            Decision::Replaces => "replaces",
            Decision::ReplacesDrill => "replaces-drill",
            Decision::Void => "void",
        };
        write!(formatter, "{:016x}_{:016x}", self.successor, self.replaced)?;
        write!(formatter, "_{}_t{}.{extension}", self.serial, self.last_ms)
    }
}
