//! Explains, in the log and in `/readyz`, what a member in standby is waiting for.

use super::forward::{Entrance, Upstream};
use super::obstacles::Obstacle;
use super::survey::Survey;
use crate::lifecycle::notify;
use crate::runtime::transport::Traffic;
use reeve_import::election::{Report, Stage};
use reeve_node::MemberRecord;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(30);

const FORWARDING: &str = "forwarding clients to etcd until a majority runs Reeve; the cluster tolerates one failure fewer";
const WAITING: &str = "waiting for a majority of the members to run Reeve; not serving clients";
const REFUSING: &str = "refusing to switch from etcd";
const UNREPORTED: &str = "--force-new-cluster: waiting for a member to report its Raft log; it is still importing, or also has the flag";

/// The only reason to wait that needs no action from the operator.
const ELECTING: &str =
    "enough members run Reeve, but they have not finished their import and the election yet";

/// Why a member that cannot forward its clients to etcd has no next step, and what the operator can do.
pub(super) fn explain(own: &Report, survey: &Survey, members: &[MemberRecord]) -> String {
    if survey.etcd_has_quorum() {
        return "etcd has a majority, but none of its advertised client URLs leads to another member. Replace the next member \
                without waiting for this one"
            .to_owned();
    }
    let voters = members.iter().filter(|member| !member.learner);
    let voters: Vec<u64> = voters.map(|member| member.id).collect();
    let is_voter = |id: &u64| voters.contains(id);
    let on_reeve = survey.in_standby().chain([own.member]);
    let on_reeve = on_reeve.filter(is_voter).count();
    let on_etcd = survey.etcd.iter().map(|(id, _)| *id);
    let on_etcd = on_etcd.filter(is_voter).count();
    let (total, majority) = (voters.len(), voters.len() / 2 + 1);
    if on_reeve >= majority {
        return ELECTING.to_owned();
    }
    let way_back = if own.stage == Stage::Ready {
        ", or start etcd on it again"
    } else {
        ""
    };
    format!(
        "neither etcd nor Reeve has a majority, so writes fail: {majority} of {total} voters are needed (Reeve: {on_reeve}, etcd: \
         {on_etcd}, unreachable: {}). Start Reeve on {} more without waiting for this member{way_back}",
        total.saturating_sub(on_reeve + on_etcd),
        majority - on_reeve,
    )
}

/// Why a member that forwards to etcd does not serve the clients of this listener. `reeve-kubeadm` looks for the last sentence.
pub(super) fn explain_unserved(listener: Entrance, upstreams: &[Upstream]) -> String {
    let mut supports = upstreams
        .iter()
        .filter_map(|upstream| upstream.tls.as_ref());
    let untrusted = supports.find_map(|tls| tls.bridge_error.as_ref()).map(|error| {
        format!(
            "this member cannot connect to the others on behalf of clients ({error}). Without --trusted-ca-file, it trusts the \
             system's CAs: set SSL_CERT_FILE for a private CA"
        )
    });
    let cause = match (listener.traffic, untrusted.as_deref()) {
        (Traffic::Http, _) => "etcd does not advertise its HTTP-only ports",
        (_, Some(cause)) => cause,
        _ if listener.is_secure => {
            "the other members have no TLS port with a certificate for this member's address and the same client authentication"
        }
        _ => {
            "the other members advertise only TLS, and this member cannot connect to them on behalf of clients"
        }
    };
    let address = listener.address.map(|address| address.to_string());
    let address = address.unwrap_or("a Unix socket".to_owned());
    format!(
        "clients at {address} cannot be forwarded, because {cause}. Replace the next member without waiting for this one"
    )
}

/// Logs a message when it changes, and repeats it periodically.
#[derive(Default)]
pub(super) struct Reminder(Option<(&'static str, Instant)>);

impl Reminder {
    /// Whether to log `message` now. If so, restarts the interval.
    fn is_due(&mut self, message: &'static str) -> bool {
        let is_recent =
            |(last, when): (&str, Instant)| last == message && when.elapsed() < INTERVAL;
        if self.0.is_some_and(is_recent) {
            return false;
        }
        self.0 = Some((message, Instant::now()));
        true
    }

    pub(super) fn log_unreported(&mut self, peer: u64) {
        if self.is_due(UNREPORTED) {
            crate::warn!(UNREPORTED, "remote-member-id" => format!("{peer:x}"));
        }
    }

    pub(super) fn log_obstacle(&mut self, obstacle: &Obstacle) {
        if self.is_due(REFUSING) {
            crate::error!(REFUSING, "error" => obstacle.to_string());
        }
    }

    pub(super) fn log_forwarding(&mut self, survey: &Survey) {
        if self.is_due(FORWARDING) {
            crate::warn!(
                FORWARDING,
                "etcd-peers" => survey.etcd.len() as u64,
                "reeve-peers" => survey.standby.len() as u64,
                "unreachable" => survey.errors.join("; "),
            );
        }
        // `systemctl restart` returns now, so that the operator can go on to the next member.
        notify::ready_once();
    }

    pub(super) fn log_waiting(&mut self, reason: &str, report: &Report, survey: &Survey) {
        if reason != ELECTING {
            notify::ready_once();
        }
        if self.is_due(WAITING) {
            crate::warn!(
                WAITING,
                "reason" => reason,
                "stage" => format!("{:?}", report.stage),
                "last-term" => report.position.term,
                "last-index" => report.position.index,
                "etcd-peers" => survey.etcd.len() as u64,
                "reeve-peers" => survey.standby.len() as u64,
                "unreachable" => survey.errors.join("; "),
            );
        }
    }
}
