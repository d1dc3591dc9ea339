//! Compares the CPU time of a replay with that of the recording.

use std::fmt;

use serde::Serialize;

use super::script::Script;
use crate::metrics::product;
use crate::report::number::number;
use crate::result::RunResult;

/// A replay represents the recording if their CPU times differ by at most this factor.
const TOLERANCE: f64 = 2.0;

/// The replayed CPU time divided by the recorded one, if both are known for the same product.
#[derive(Clone, Copy, Serialize)]
pub(crate) struct Fidelity(Option<f64>);

impl Script {
    pub(crate) fn fidelity<'a>(&self, mut runs: impl Iterator<Item = &'a RunResult>) -> Fidelity {
        let source = &self.contents.source;
        let recorded = source.cores * self.contents.seconds;
        // Traces of 0.5.0 do not name the product.
        let recorded_product = if source.server.is_empty() {
            "etcd"
        } else {
            product(&source.server)
        };

        let run = runs.find(|run| {
            product(&run.server_name()) == recorded_product && run.ended_early.is_none()
        });
        let servers = run.into_iter().flat_map(|run| &run.servers);
        let replayed: f64 = servers.map(|server| server.cpu_seconds).sum();
        Fidelity((recorded > 0.0 && replayed > 0.0).then(|| replayed / recorded))
    }
}

impl Fidelity {
    pub(super) fn is_too_cheap(self) -> bool {
        self.0.is_some_and(|ratio| ratio < 1.0 / TOLERANCE)
    }

    pub(crate) fn alert(self) -> Option<String> {
        let direction = if self.is_too_cheap() {
            "lighter"
        } else {
            "heavier"
        };
        (self.is_too_cheap() || self.0? > TOLERANCE).then(|| {
            format!("WARNING: This replay is much {direction} than the recorded load, so its figures do not predict production. {self}")
        })
    }
}

impl fmt::Display for Fidelity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(ratio) => write!(out, "On the recorded kind of server, the replay took {} times the recorded CPU time.", number(ratio)),
            None => out.write_str("The replay may cost less than the recording: comparing them needs the CPU time of the same kind of server in both."),
        }
    }
}
