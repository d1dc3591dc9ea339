//! Finds out whether each other member runs etcd, is in standby during the migration, or runs Reeve. The response to one `GET
//! /members` on the peer port distinguishes the three cases.

use crate::config::Url;
use crate::replica::peer::http::{
    CLUSTER_ID, ORIGIN, PeerClient, PeerClientError, PeerResponse, REEVE_VERSION, RESTORED,
    STANDBY, read_listing,
};
use reeve_import::election::Report;
use reeve_import::origin::Origin;
use reeve_import::switch::Status;
use reeve_node::MemberRecord;
use std::net::IpAddr;

/// The responses of the other members of this cluster.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The ID and member list of each member that runs etcd.
    pub(super) etcd: Vec<(u64, Vec<MemberRecord>)>,
    /// The status of each member in standby that is ready for the election.
    pub(super) standby: Vec<Status>,
    /// The ID and member list of each member that runs Reeve and has data.
    pub(super) reeve: Vec<(u64, Vec<MemberRecord>)>,
    /// The ID and origin of each member in `reeve`. The origin is `None` if the member's data did not come from etcd.
    pub(super) origins: Vec<(u64, Option<Origin>)>,
    /// The ID of each member in standby that reports no status, because it is importing or has `--force-new-cluster`.
    pub(super) unreported: Vec<u64>,
    /// The errors of the requests that failed.
    pub(super) errors: Vec<String>,
}

impl Survey {
    /// Queries all `members` in parallel. Also updates `members` from the responses, because the membership can change while this
    /// member waits.
    pub(super) fn take(
        cluster: u64,
        own: u64,
        members: &mut Vec<MemberRecord>,
        client: &PeerClient,
    ) -> Self {
        let mut survey = Survey::default();
        std::thread::scope(|scope| {
            let peers = members.iter().filter(|member| member.id != own);
            let requests: Vec<_> = peers
                .map(|peer| (peer.id, scope.spawn(|| fetch_members(peer, client))))
                .collect();
            for (peer, thread) in requests {
                match thread.join() {
                    Ok(Ok(response)) => survey.add(cluster, peer, &response),
                    Ok(Err(error)) => survey.errors.push(error.to_string()),
                    Err(panic) => std::panic::resume_unwind(panic),
                }
            }
        });
        let lists = survey.etcd.iter().chain(&survey.reeve);
        for listed in lists.flat_map(|(_, list)| list) {
            members.retain(|known| known.id != listed.id);
            members.push(listed.clone());
        }
        survey
    }

    fn add(&mut self, cluster: u64, peer: u64, response: &PeerResponse) {
        if response.header(STANDBY).is_some() {
            let status = serde_json::from_slice::<Status>(&response.body).ok();
            if status.is_none() {
                self.unreported.push(peer);
            }
            let is_expected =
                |status: &Status| status.report.cluster == cluster && status.report.member == peer;
            self.standby.extend(status.filter(is_expected));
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
        let is_restored = response.header(RESTORED).is_some() && response.header(ORIGIN).is_none();
        if members.is_empty() {
            // The peer has joined the Reeve cluster, but has not received its snapshot yet.
        } else if is_restored && members.iter().all(|member| member.client_urls.is_empty()) {
            // Its cluster has never served, so it counts as down, and cannot keep a majority from migrating.
            self.errors
                .push(format!("member {peer:x} was restored from a snapshot"));
        } else if response.header(REEVE_VERSION).is_some() {
            let origin = response.header(ORIGIN).map(str::as_bytes);
            self.origins
                .push((peer, origin.and_then(Origin::from_json)));
            self.reeve.push((peer, members));
        } else {
            self.etcd.push((peer, members));
        }
    }

    /// The IDs of the members in standby, including those that report no status.
    pub(super) fn in_standby(&self) -> impl Iterator<Item = u64> {
        let reported = self.standby.iter().map(|status| status.report.member);
        reported.chain(self.unreported.iter().copied())
    }

    /// Whether peers have served under etcd, and the member `own` has never started in their cluster.
    pub(super) fn has_etcd_log_that_awaits(&self, own: u64) -> bool {
        let is_migrated = self.origins.iter().any(|(_, origin)| origin.is_some());
        let migrated = self.reeve.iter().filter(|_| is_migrated);
        let has_started = |record: &MemberRecord| !record.client_urls.is_empty();
        // An etcd member that has never had a leader will be imported as a restore too.
        let served = self
            .etcd
            .iter()
            .filter(|(_, list)| list.iter().any(has_started));
        let records = served.chain(migrated).flat_map(|(_, list)| list);
        let listed = records.filter(|record| record.id == own).map(has_started);
        let reported = self.standby.iter().filter_map(|peer| peer.has_started(own));
        let started: Vec<bool> = listed.chain(reported).collect();
        !started.is_empty() && !started.contains(&true)
    }

    /// The election reports of the members in standby.
    pub(super) fn reports(&self) -> Vec<Report> {
        let standby = self.standby.iter();
        standby.map(|status| status.report.clone()).collect()
    }

    /// The client URLs of the voters that run Reeve and list the member `own` as a learner. Connections are thus forwarded only
    /// from learners to voters, and never in a loop.
    pub(super) fn reeve_client_urls(&self, own: u64) -> Vec<Url> {
        let voters = self.reeve.iter().filter_map(|(peer, members)| {
            let record = |id: u64| members.iter().find(|member| member.id == id);
            record(own).filter(|own| own.learner)?;
            record(*peer).filter(|peer| !peer.learner)
        });
        voters.flat_map(|voter| self.client_urls(voter)).collect()
    }

    /// The client URLs to which this host may forward for `member`. A URL such as `localhost:2379` can lead to another cluster, so it
    /// counts only if the member is on this host and no other member advertises it.
    fn client_urls(&self, member: &MemberRecord) -> Vec<Url> {
        let mut peer_urls = member.peer_urls.iter();
        let is_on_this_host = peer_urls.any(|url| Url::parse(url).is_ok_and(|url| is_local(&url)));
        let is_shared = |text: &String| {
            let lists = self.etcd.iter().chain(&self.reeve);
            let mut listed = lists.flat_map(|(_, list)| list);
            listed.any(|other| other.id != member.id && other.client_urls.contains(text))
        };
        let usable = |text: &String| {
            let url = Url::parse(text).ok()?;
            (!is_local(&url) || (is_on_this_host && !is_shared(text))).then_some(url)
        };
        member.client_urls.iter().filter_map(usable).collect()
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

    /// The members that run etcd and list themselves as voters.
    pub(super) fn etcd_voters(&self) -> Vec<&MemberRecord> {
        let lists = self.etcd.iter();
        let records = lists.filter_map(|(id, list)| list.iter().find(|member| member.id == *id));
        records.filter(|member| !member.learner).collect()
    }

    pub(super) fn etcd_has_quorum(&self) -> bool {
        self.etcd_quorum().is_some()
    }

    /// The client URLs of the voters that run etcd; empty if etcd has no quorum.
    pub(super) fn etcd_client_urls(&self) -> Vec<Url> {
        let voters = self.etcd_quorum().unwrap_or_default();
        let urls = voters.into_iter().flat_map(|voter| self.client_urls(voter));
        urls.collect()
    }
}

/// Whether a URL leads to the host that dials it.
fn is_local(url: &Url) -> bool {
    let address = url.host.parse::<IpAddr>();
    url.is_unix()
        || url.host.eq_ignore_ascii_case("localhost")
        || address.is_ok_and(|address| address.is_loopback() || address.is_unspecified())
}

/// Why a member has not responded.
#[derive(Debug, thiserror::Error)]
enum SurveyError {
    #[error(transparent)]
    Request(#[from] PeerClientError),
    #[error("member {member:x} has no valid peer URL")]
    NoUrl { member: u64 },
}

fn fetch_members(peer: &MemberRecord, client: &PeerClient) -> Result<PeerResponse, SurveyError> {
    let mut last_error = SurveyError::NoUrl { member: peer.id };
    for url in peer.peer_urls.iter().filter_map(|url| Url::parse(url).ok()) {
        match client.get(&url, "/members") {
            Ok(response) => return Ok(response),
            Err(error) => last_error = error.into(),
        }
    }
    Err(last_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The URLs to forward to, for two etcd members with these peer hosts and client addresses.
    fn forwarded(members: [(&str, &str); 2]) -> String {
        let record = |((peer, client), id): ((&str, &str), u64)| MemberRecord {
            peer_urls: vec![format!("http://{peer}:{id}")],
            client_urls: vec![format!("http://{client}")],
            ..MemberRecord::bare(id)
        };
        let list: Vec<MemberRecord> = members.into_iter().zip(1..).map(record).collect();
        let survey = Survey {
            etcd: vec![(1, list.clone()), (2, list)],
            ..Survey::default()
        };
        let urls = survey.etcd_client_urls();
        let urls: Vec<String> = urls.iter().map(Url::to_string).collect();
        urls.join(",")
    }

    #[test]
    fn a_local_url_is_used_only_for_the_one_member_on_this_host_that_advertises_it() {
        for local in ["localhost:7", "127.0.0.1:7", "0.0.0.0:7", "[::1]:7"] {
            assert_eq!(forwarded([("a", local), ("b", "b:7")]), "http://b:7");
            assert_eq!(forwarded([("localhost", local), ("localhost", local)]), "");
        }
        assert_eq!(
            forwarded([("127.0.0.1", "127.0.0.1:7"), ("localhost", "localhost:8")]),
            "http://127.0.0.1:7,http://localhost:8"
        );
    }
}
