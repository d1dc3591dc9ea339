//! `/livez` and `/readyz`, the liveness and readiness probes. Each check also has its own path.

use super::{Check, Source};
use crate::metrics::record_check;
use crate::protocols::http::{Request, Response};
use std::fmt::Write as _;

type NamedCheck = (&'static str, Check);

const LIVENESS_CHECKS: [NamedCheck; 1] = [("serializable_read", Check::SerializableRead)];
const READINESS_CHECKS: [NamedCheck; 4] = [
    ("data_corruption", Check::DataCorruption),
    ("serializable_read", Check::SerializableRead),
    ("linearizable_read", Check::LinearizableRead),
    ("non_learner", Check::NonLearner),
];

/// The checks that a probe path runs.
pub(super) struct Probe {
    /// The probe's label in metrics.
    kind: &'static str,
    checks: &'static [NamedCheck],
    /// Whether this is the full probe, from which `?exclude=` may remove checks.
    is_full_probe: bool,
}

/// The probe for a path, if there is one.
pub(super) fn find(path: &str) -> Option<Probe> {
    for (kind, checks) in [
        ("livez", &LIVENESS_CHECKS[..]),
        ("readyz", &READINESS_CHECKS[..]),
    ] {
        let Some(rest) = path.strip_prefix('/')?.strip_prefix(kind) else {
            continue;
        };
        if rest.is_empty() {
            let is_full_probe = true;
            return Some(Probe {
                kind,
                checks,
                is_full_probe,
            });
        }
        let name = rest.strip_prefix('/')?;
        let at = checks.iter().position(|(known, _)| *known == name)?;
        return Some(Probe {
            kind,
            checks: checks.get(at..=at)?,
            is_full_probe: false,
        });
    }
    None
}

impl Probe {
    pub(super) async fn respond(&self, source: &dyn Source, request: &Request) -> Response {
        if request.method != "GET" {
            return Response::method_not_allowed("GET");
        }
        let is_excluded = |name: &str| {
            self.is_full_probe
                && request
                    .query_values("exclude")
                    .any(|excluded| excluded == name)
        };
        let (mut report, mut is_healthy) = (String::new(), true);
        for (name, check) in self.checks.iter().filter(|(name, _)| !is_excluded(name)) {
            let found = source.check(*check).await;
            record_check(self.kind, name, found.is_ok());
            // Writing to a string does not fail.
            let _ = match found {
                Ok(()) => writeln!(report, "[+]{name} ok"),
                Err(reason) => {
                    is_healthy = false;
                    writeln!(report, "[-]{name} failed: {reason}")
                }
            };
        }
        if !is_healthy {
            return Response::error(503, &report);
        }
        if request.query_values("verbose").next().is_none() {
            report.clear();
        }
        Response::error(200, &(report + "ok"))
    }
}
