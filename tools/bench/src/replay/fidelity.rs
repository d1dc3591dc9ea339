//! Compares the CPU time of a replay with that of the recording.

use std::fmt;

use reeve_cli::counted;
use serde::{Serialize, Serializer};

use super::script::Script;
use crate::metrics::product;
use crate::report::number::number;
use crate::result::RunResult;

/// A replay represents the recording if their CPU times differ by at most this factor.
const TOLERANCE: f64 = 2.0;

/// How well a replay represents the recording.
#[derive(Clone, Copy)]
pub(crate) enum Fidelity {
    /// The replayed CPU time divided by the recorded one.
    Ratio(f64),
    /// CPU times are sums over the members, so those of unequal clusters are not comparable.
    OtherMembers { recorded: usize, replayed: usize },
    /// The CPU time of the same product is not known for both.
    Unknown,
}

impl Script {
    pub(crate) fn fidelity<'a>(&self, runs: impl Iterator<Item = &'a RunResult>) -> Fidelity {
        let source = &self.contents.source;
        let runs = Vec::from_iter(runs);

        // With --target-leader, a run has one endpoint, but measures the CPU time of every local member.
        let mut sizes = runs
            .iter()
            .map(|run| run.endpoints.len().max(run.servers.len()));
        // Traces of 0.5.0 do not have the number of members.
        let members = source.members as usize;
        if members > 0
            && let Some(replayed) = sizes.find(|size| *size != members)
        {
            return Fidelity::OtherMembers {
                recorded: members,
                replayed,
            };
        }

        let recorded = source.cores * self.contents.seconds;
        // Traces of 0.5.0 do not name the product.
        let recorded_product = if source.server.is_empty() {
            "etcd"
        } else {
            product(&source.server)
        };

        let run = runs.into_iter().find(|run| {
            product(&run.server_name()) == recorded_product && run.ended_early.is_none()
        });
        let servers = run.into_iter().flat_map(|run| &run.servers);
        let replayed: f64 = servers.map(|server| server.cpu_seconds).sum();
        if recorded > 0.0 && replayed > 0.0 {
            Fidelity::Ratio(replayed / recorded)
        } else {
            Fidelity::Unknown
        }
    }
}

impl Fidelity {
    /// Whether the capacity may be given as a multiple of the recorded load.
    pub(super) fn allows_multiple(self) -> bool {
        match self {
            Self::Ratio(ratio) => ratio >= 1.0 / TOLERANCE,
            Self::OtherMembers { .. } => false,
            Self::Unknown => true,
        }
    }

    pub(crate) fn alert(self) -> Option<String> {
        let direction = match self {
            Self::Ratio(ratio) if ratio < 1.0 / TOLERANCE => "lighter",
            Self::Ratio(ratio) if ratio > TOLERANCE => "heavier",
            Self::OtherMembers { .. } => return Some(format!("WARNING: {self}")),
            Self::Ratio(_) | Self::Unknown => return None,
        };
        Some(format!(
            "WARNING: This replay is much {direction} than the recorded load, so its figures do not predict production. {self}"
        ))
    }
}

impl Serialize for Fidelity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Ratio(ratio) => serializer.serialize_f64(*ratio),
            Self::OtherMembers { .. } | Self::Unknown => serializer.serialize_none(),
        }
    }
}

impl fmt::Display for Fidelity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Ratio(ratio) => write!(out, "On the recorded kind of server, the replay took {} times the recorded CPU time.", number(ratio)),
            Self::OtherMembers { recorded, replayed } => write!(out, "Use versus --members {recorded} to compare with the recording. It had {}, and this replay measured {replayed}.", counted(recorded, "member")),
            Self::Unknown => out.write_str("The replay may cost less than the recording: comparing them needs the CPU time of the same kind of server in both."),
        }
    }
}
