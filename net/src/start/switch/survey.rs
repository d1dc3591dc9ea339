//! Asks every other member what it runs: etcd, Reeve in standby, or Reeve. One `GET /members` on the peer port shows all three.

use crate::config::Url;
use crate::peer::http::{CLUSTER_ID, PeerClient, PeerResponse, REEVE_VERSION, read_listing};
use reeve_import::election::Report;
use reeve_node::MemberRecord;

/// Marks the response of a member in standby, whose body is its [`Report`].
pub(super) const REPORT_HEADER: &str = "X-Reeve-Switch";

/// The members of this cluster that responded.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// Those that run etcd, each with its own member list.
    pub(super) etcd: Vec<(u64, Vec<MemberRecord>)>,
    /// Those in standby that have imported their data.
    pub(super) reports: Vec<Report>,
    /// The member lists of those that run Reeve and have data.
    pub(super) reeve: Vec<Vec<MemberRecord>>,
    /// Why others did not respond.
    pub(super) errors: Vec<String>,
}

impl Survey {
    /// Asks all `members` at once, and updates them from the responses: the cluster can change while this member waits.
    pub(super) fn take(
        cluster: u64,
        own: u64,
        members: &mut Vec<MemberRecord>,
        client: &PeerClient,
    ) -> Self {
        let mut survey = Survey::default();
        std::thread::scope(|scope| {
            let peers = members.iter().filter(|member| member.id != own);
            let asked: Vec<_> = peers
                .map(|peer| (peer.id, scope.spawn(|| ask(peer, client))))
                .collect();
            for (peer, thread) in asked {
                match thread.join() {
                    Ok(Ok(response)) => survey.add(cluster, peer, &response),
                    Ok(Err(error)) => survey.errors.push(error),
                    Err(panic) => std::panic::resume_unwind(panic),
                }
            }
        });
        let lists = survey
            .etcd
            .iter()
            .map(|(_, list)| list)
            .chain(&survey.reeve);
        for listed in lists.flatten() {
            members.retain(|known| known.id != listed.id);
            members.push(listed.clone());
        }
        survey
    }

    fn add(&mut self, cluster: u64, peer: u64, response: &PeerResponse) {
        if response.header(REPORT_HEADER).is_some() {
            let report = serde_json::from_slice::<Report>(&response.body).ok();
            self.reports
                .extend(report.filter(|report| report.cluster == cluster && report.member == peer));
            return;
        }
        let Some(other) = response
            .header(CLUSTER_ID)
            .filter(|_| response.status == 200)
        else {
            return;
        };
        if u64::from_str_radix(other, 16) != Ok(cluster) {
            self.errors
                .push(format!("member {peer:x} is in cluster {other}"));
            return;
        }
        let members = read_listing(&response.body).unwrap_or_default();
        if members.is_empty() {
            // It has joined and awaits its snapshot.
        } else if response.header(REEVE_VERSION).is_some() {
            self.reeve.push(members);
        } else {
            self.etcd.push((peer, members));
        }
    }

    /// The voters that run etcd, if they are a majority.
    fn etcd_quorum(&self) -> Option<Vec<&MemberRecord>> {
        let runs_etcd = |voter: &&MemberRecord| self.etcd.iter().any(|(id, _)| *id == voter.id);
        self.etcd.iter().find_map(|(_, members)| {
            let voters = members.iter().filter(|member| !member.learner);
            let running: Vec<&MemberRecord> = voters.clone().filter(runs_etcd).collect();
            (running.len() > voters.count() / 2).then_some(running)
        })
    }

    pub(super) fn etcd_has_quorum(&self) -> bool {
        self.etcd_quorum().is_some()
    }

    /// Where etcd serves clients; empty if it has no quorum.
    pub(super) fn etcd_client_urls(&self) -> Vec<Url> {
        let voters = self.etcd_quorum().unwrap_or_default();
        let urls = voters.into_iter().flat_map(|voter| &voter.client_urls);
        urls.filter_map(|url| Url::parse(url).ok()).collect()
    }
}

fn ask(peer: &MemberRecord, client: &PeerClient) -> Result<PeerResponse, String> {
    let mut last = format!("member {:x} has no valid peer URL", peer.id);
    for url in peer.peer_urls.iter().filter_map(|url| Url::parse(url).ok()) {
        match client.request("GET", &url, "/members") {
            Ok(response) => return Ok(response),
            Err(error) => last = error.to_string(),
        }
    }
    Err(last)
}
