//! Compares the data of etcd's voters. One member's data replaces that of all others, so a difference would become permanent.
//!
//! A member that imports its data asks each voter that runs etcd for its `HashKV` at the revision of the member's own database. The
//! member that completes the majority normally imports nothing. It relies on that comparison, and on its revision being consistent
//! with its peers'. If no comparison was possible, it imports and compares its own data. A difference is published as a dispute, so that it stops the other members too.

use super::survey::Survey;
use crate::config::Url;
use crate::replica::peer::http::{CLUSTER_ID, PeerClient, PeerClientError, PeerResponse};
use reeve_import::election::{Imported, Stage, Step};
use reeve_import::switch::{Status, VoterHash};
use reeve_node::MemberRecord;
use std::collections::BTreeMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// etcd reads its whole history for a hash, and reports no progress. It gets this time and another second per MiB of its database,
/// as long as it responds to other requests.
const HASH_TIMEOUT: Duration = Duration::from_secs(60);

/// The least time between two checks of whether a dispute still has its cause.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A voter that is behind gets this many intervals to catch up before it counts as an obstacle.
const LAG_POLLS: u32 = 20;
const LAG_INTERVAL: Duration = Duration::from_millis(100);

/// Why the data of the voters cannot be migrated.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Difference {
    #[error(
        "etcd members {0:x} and {1:x} have different data, and continuing could overwrite the correct data. Replace no further \
         member. Start etcd again on those that run Reeve (after `reeveutl rollback`, if etcd refuses), find the diverged member with \
         `etcdctl endpoint hashkv --cluster`, and remove it and add it again with an empty data directory"
    )]
    Data(u64, u64),
    #[error(
        "etcd member {member:x} has not reached revision {revision}, which another member has. If it does not catch up, it has lost \
         data: start etcd on this member again, and remove that member and add it again with an empty data directory"
    )]
    Behind { member: u64, revision: i64 },
}

/// Why a voter cannot be compared with this member.
#[derive(Debug, thiserror::Error)]
enum HashError {
    #[error("it has compacted other revisions")]
    Compacted,
    #[error("it has no valid peer URL")]
    NoUrl,
    #[error("the thread for the request has failed")]
    Thread,
    #[error(transparent)]
    Request(#[from] PeerClientError),
    #[error("the response is {0:.100}")]
    Response(String),
}

/// A voter that has not reached a revision.
#[derive(Clone, Copy)]
struct Lag {
    revision: i64,
    next_poll: Instant,
}

/// The hashes that this member has collected. They are kept when a voter stops, so that a difference does not go away with it.
pub(super) struct Comparison {
    client: PeerClient,
    /// Each voter's hash and its revision at that time, if it has returned one. A hash can delay etcd's writes, so a voter is not
    /// asked again.
    hashes: BTreeMap<u64, Option<(VoterHash, i64)>>,
    behind: BTreeMap<u64, Lag>,
    /// The highest revision that any member is known to have had.
    revision: i64,
    next_recheck: Instant,
}

impl Comparison {
    pub(super) fn new(client: &PeerClient, database_bytes: u64) -> Self {
        Comparison {
            client: PeerClient {
                timeout: HASH_TIMEOUT + Duration::from_secs(database_bytes >> 20),
                ..client.clone()
            },
            hashes: BTreeMap::new(),
            behind: BTreeMap::new(),
            revision: 0,
            next_recheck: Instant::now(),
        }
    }

    /// Collects the missing hashes from the voters that run etcd. Blocks. Returns a warning for each voter that cannot be compared
    /// with this member.
    pub(super) fn collect(&mut self, own: &Status, survey: &Survey) -> Vec<String> {
        let mut voters = survey.etcd_voters();
        // A rehearsal also asks this member's etcd. It comes last, so that it must have the revision of all others.
        voters.sort_by_key(|voter| voter.id == own.report.member);
        self.revision = self.revision.max(own.database_revisions().0);
        let mut warnings = Vec::new();
        let is_running = |id: &u64| voters.iter().any(|voter| voter.id == *id);
        self.behind.retain(|id, _| is_running(id));
        let has_quorum = survey.etcd_has_quorum();
        for _ in 0..LAG_POLLS {
            for voter in &voters {
                let is_due = match self.behind.get(&voter.id) {
                    // Without a quorum, a voter cannot catch up.
                    Some(lag) => has_quorum && Instant::now() >= lag.next_poll,
                    None => !self.hashes.contains_key(&voter.id),
                };
                if is_due && let Err(error) = self.poll(own, voter) {
                    self.hashes.entry(voter.id).or_default();
                    warnings.push(format!(
                        "cannot compare the data of etcd member {:x} with this member's: {error}. If no voter can be compared, \
                         writes pause for a whole import; to avoid that, start etcd on this member again and repeat the step",
                        voter.id
                    ));
                }
            }
            if self.behind.is_empty() || !has_quorum {
                break;
            }
            std::thread::sleep(LAG_INTERVAL);
        }
        warnings
    }

    fn poll(&mut self, own: &Status, voter: &MemberRecord) -> Result<(), HashError> {
        let (wanted, begun) = (own.database_revisions(), Instant::now());
        let needs_hash = !self.hashes.contains_key(&voter.id);
        let request = |revision| request_hash(&self.client, own.report.cluster, voter, revision);
        // etcd refuses a future or compacted revision, and 3.4 does not say why. At the revision of a compaction, it may return the
        // hash from before it. The current revision always works.
        let comparable = || {
            let response = needs_hash.then(|| request(wanted.0))?.ok();
            response.filter(|(hash, _)| hash.revisions == wanted)
        };
        let lag = self.behind.remove(&voter.id);
        let (hash, current) = match comparable() {
            Some(response) => response,
            None => match request(0)? {
                // It may have passed the revision between the two requests.
                latest if latest.1 > wanted.0 => comparable().unwrap_or(latest),
                latest => latest,
            },
        };
        let revision = lag.map_or(self.revision, |lag| lag.revision);
        if current < revision {
            // The voter spends at most a tenth of its time on these requests.
            let next_poll = Instant::now() + 10 * begun.elapsed();
            let lag = Lag {
                revision,
                next_poll,
            };
            self.behind.insert(voter.id, lag);
        }
        self.revision = self.revision.max(current);
        if needs_hash && current >= wanted.0 {
            self.hashes.insert(voter.id, Some((hash, current)));
            if hash.revisions != wanted {
                return Err(HashError::Compacted);
            }
        }
        Ok(())
    }

    fn all_hashes(&self, own: &Status, survey: &Survey) -> Vec<(u64, VoterHash)> {
        let standby = voter_statuses(own, survey);
        let standby = standby.filter_map(|status| Some((status.report.member, status.hash?)));
        let etcd = self.hashes.iter();
        let etcd = etcd.filter_map(|(id, response)| Some((*id, response.as_ref()?.0)));
        standby.chain(etcd).collect()
    }

    /// Whether another voter has this member's hash.
    pub(super) fn has_match(&self, own: &Status, survey: &Survey) -> bool {
        let mut hashes = self.all_hashes(own, survey).into_iter();
        hashes.any(|(id, hash)| id != own.report.member && Some(hash) == own.hash)
    }

    /// Two voters that have different data, according to this member's own evidence.
    pub(super) fn find_dispute(&self, own: &Status, survey: &Survey) -> Option<(u64, u64)> {
        let hashes = self.all_hashes(own, survey);
        let by_hash = hashes.iter().find_map(|(id, hash)| {
            let mut others = hashes.iter();
            let (other, _) = others.find(|(_, other)| hash.contradicts(*other))?;
            Some((*id, *other))
        });
        by_hash.or_else(|| {
            let mut peers = voter_statuses(own, survey).filter(|_| own.report.is_voter());
            let peer = peers.find(|peer| own.revision_contradicts(peer))?;
            Some((own.report.member, peer.report.member))
        })
    }

    /// Whether the cause of this member's dispute is gone: a peer in it was removed from the cluster, or both members now have this
    /// member's data. If so, their old hashes are dropped. A member that has merely stopped ends no dispute. Blocks.
    pub(super) fn settle_dispute(&mut self, own: &Status, survey: &Survey) -> bool {
        let begun = Instant::now();
        let Some((one, other)) = own.dispute.filter(|_| begun >= self.next_recheck) else {
            return false;
        };
        let peers = [one, other]
            .into_iter()
            .filter(|id| *id != own.report.member);
        let is_removed = |id| {
            let mut listed = survey.etcd.iter().flat_map(|(_, list)| list);
            survey.etcd_has_quorum() && listed.all(|member| member.id != id)
        };
        // A fenced member may have found the difference in entries that no hash covers.
        let is_settled = peers.clone().any(is_removed)
            || (own.report.stage == Stage::Ready
                && peers.clone().all(|id| self.has_same_data(own, id, survey)));
        self.next_recheck = Instant::now() + RECHECK_INTERVAL.max(10 * begun.elapsed());
        if is_settled {
            self.hashes.retain(|id, _| ![one, other].contains(id));
        }
        is_settled
    }

    fn has_same_data(&self, own: &Status, peer: u64, survey: &Survey) -> bool {
        let Some(hash) = own.hash else {
            return false;
        };
        if let Some(status) = survey
            .standby
            .iter()
            .find(|status| status.report.member == peer)
        {
            return status.hash == own.hash && !own.revision_contradicts(status);
        }
        let Some(voter) = survey
            .etcd_voters()
            .into_iter()
            .find(|voter| voter.id == peer)
        else {
            return false;
        };
        // See `poll` for why the current revision is tried too.
        [hash.revisions.0, 0].into_iter().any(|revision| {
            request_hash(&self.client, own.report.cluster, voter, revision)
                .is_ok_and(|(found, _)| found == hash)
        })
    }

    /// After a dispute, no member fences its directory. A member that is already fenced provides the cluster's data only if a
    /// majority of the voters has the same.
    pub(super) fn check(
        &self,
        own: &Status,
        next: Option<Step>,
        survey: &Survey,
    ) -> Result<(), Difference> {
        let is_ready = own.report.stage == Stage::Ready;
        let provides_data =
            matches!(next, Some(Step::CompleteFrom(_))) && own.report.imported != Imported::Nothing;
        let mut statuses = [own].into_iter().chain(&survey.standby);
        let dispute = statuses.find_map(|status| status.dispute);
        if let Some((one, other)) = dispute.or_else(|| self.find_dispute(own, survey))
            && (is_ready || (provides_data && !self.is_confirmed(own, survey)))
        {
            return Err(Difference::Data(one, other));
        }
        match self.behind.first_key_value() {
            Some((&member, &Lag { revision, .. })) if is_ready && survey.etcd_has_quorum() => {
                Err(Difference::Behind { member, revision })
            }
            _ => Ok(()),
        }
    }

    /// A member that has lost its latest writes has the right hash for its revision, so the others must have no later one.
    fn is_confirmed(&self, own: &Status, survey: &Survey) -> bool {
        let Some(hash) = own.hash else {
            return false;
        };
        let agrees = |&&voter: &&u64| {
            let mut standby = voter_statuses(own, survey);
            standby.any(|status| status.report.member == voter && status.confirms(own))
                || self.hashes.get(&voter) == Some(&Some((hash, hash.revisions.0)))
        };
        let mut voter_sets = own.report.voter_sets.iter();
        voter_sets.all(|voters| voters.iter().filter(agrees).count() > voters.len() / 2)
    }
}

/// The voters in standby, including this member.
fn voter_statuses<'a>(own: &'a Status, survey: &'a Survey) -> impl Iterator<Item = &'a Status> {
    let statuses = [own].into_iter().chain(&survey.standby);
    statuses.filter(|status| status.report.is_voter())
}

/// An etcd member's hash up to `revision`, or up to its current revision if that is 0. Also returns the current revision.
fn request_hash(
    client: &PeerClient,
    cluster: u64,
    voter: &MemberRecord,
    revision: i64,
) -> Result<(VoterHash, i64), HashError> {
    let mut reason = HashError::NoUrl;
    for url in voter.peer_urls.iter().flat_map(|url| Url::parse(url)) {
        match await_hash(client, &url, cluster, revision, HASH_TIMEOUT) {
            Ok(response) => return read_hash(&response.body, revision),
            Err(error) => reason = error,
        }
    }
    Err(reason)
}

/// Requests a hash, and checks after each `interval` that the member still responds within that time.
fn await_hash(
    client: &PeerClient,
    url: &Url,
    cluster: u64,
    revision: i64,
    interval: Duration,
) -> Result<PeerResponse, HashError> {
    let (sender, responses) = mpsc::channel();
    let request = {
        let client = client.clone();
        let url = url.clone();
        move || {
            let cluster = format!("{cluster:x}");
            let body = format!(r#"{{"revision":{revision}}}"#);
            let headers = [(CLUSTER_ID, &*cluster)];
            let response = client.request("GET", &url, "/members/hashkv", &headers, &body);
            // The caller may have given up.
            let _ = sender.send(response);
        }
    };
    std::thread::Builder::new()
        .spawn(request)
        .map_err(|_| HashError::Thread)?;
    let probe = PeerClient {
        timeout: interval,
        ..client.clone()
    };
    loop {
        match responses.recv_timeout(interval) {
            Ok(response) => return Ok(response?),
            Err(RecvTimeoutError::Disconnected) => return Err(HashError::Thread),
            Err(RecvTimeoutError::Timeout) => probe.get(url, "/members")?,
        };
    }
}

fn read_hash(body: &[u8], revision: i64) -> Result<(VoterHash, i64), HashError> {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    // etcd omits fields that are 0.
    let number = |path| json.pointer(path).and_then(serde_json::Value::as_i64);
    let Some(current) = number("/header/revision") else {
        let text = String::from_utf8_lossy(body);
        return Err(HashError::Response(text.trim_end().to_owned()));
    };
    let hashed = if revision == 0 { current } else { revision };
    let hash = VoterHash {
        revisions: (hashed, number("/compact_revision").unwrap_or(0).max(0)),
        value: number("/hash").unwrap_or(0) as u32,
    };
    Ok((hash, current))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::runtime::tls::Credentials;
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    fn respond(mut stream: TcpStream) {
        assert!(stream.read(&mut [0; 1024]).unwrap() > 0);
        stream
            .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
            .unwrap();
    }

    #[test]
    fn a_slow_hash_is_awaited_only_while_the_member_responds() {
        let client = PeerClient {
            timeout: Duration::ZERO,
            credentials: Credentials::for_peers(&Config::default()).unwrap(),
        };
        let client = Comparison::new(&client, 8 << 30).client;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = Url::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let [hash, probe] = [(); 2].map(|()| listener.accept().unwrap().0);
                respond(hash);
                respond(probe);
            });
            await_hash(&client, &url, 1, 0, Duration::from_secs(3)).unwrap();
        });
        let error = await_hash(&client, &url, 1, 0, Duration::from_millis(50)).unwrap_err();
        assert!(error.to_string().contains("/members: "), "{error}");
    }
}
