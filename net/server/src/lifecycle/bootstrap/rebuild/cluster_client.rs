//! The membership requests that a rebuild sends to the client ports of the other members.

use super::error::RebuildError;
use crate::config::urls_equivalent;
use crate::lifecycle::bootstrap::joining::RemoteCluster;
use crate::runtime::client::{Client, ClientError, Connection};
use reeve_api::etcdserverpb::{
    LeaseGrantRequest, LeaseRevokeRequest, Member, MemberAddRequest, MemberAddResponse,
    MemberListRequest, MemberListResponse, MemberRemoveRequest, MemberRemoveResponse,
    StatusRequest, StatusResponse, cluster_methods, lease_methods, maintenance_methods,
};
use reeve_node::MemberRecord;
use std::time::{Duration, Instant};

/// How long, and at what interval, a request is retried while the cluster is unhealthy. After a restart this lasts at least five
/// seconds, because only then do members count a peer as connected.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Enough steps for a removal, an addition and a final check, each possibly repeated after a lost response.
const MAX_STEPS: u32 = 8;

/// The lease that is the lock of self-repairs. Only one grant of an ID succeeds, and a lease without keys creates no revision.
const REPAIR_LEASE: LeaseGrantRequest = LeaseGrantRequest {
    id: i64::from_be_bytes(*b"repair\0\0"),
    // Long enough for a removal and an addition that are each retried until their timeout.
    ttl: 4 * RETRY_TIMEOUT.as_secs().cast_signed(),
};

/// Keeps other members from starting a self-repair, until it is dropped or its lease expires.
pub(super) struct RepairLock<'a>(&'a Client);

impl Drop for RepairLock<'_> {
    fn drop(&mut self) {
        let id = REPAIR_LEASE.id;
        // After a failure, the lease expires.
        let _ = (self.0).call::<()>(lease_methods::LEASE_REVOKE, &LeaseRevokeRequest { id });
    }
}

/// A client for the other members of the cluster.
pub(super) struct ClusterClient {
    client: Client,
    cluster: u64,
    /// The peer URLs of the member being rebuilt.
    own_urls: Vec<String>,
}

/// The next step of a rebuild. The goal is a new learner that has this member's peer URLs and has not started yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Remove the old member.
    Remove(u64),
    /// No member has these peer URLs: add the learner.
    Add,
    /// The learner exists and has this ID.
    Done(u64),
}

impl ClusterClient {
    /// Creates a client for the other voters that have published client URLs.
    ///
    /// # Errors
    /// There are no such voters.
    pub(super) fn new(
        remote: &RemoteCluster,
        own_urls: &[String],
        connection: Connection,
    ) -> Result<Self, RebuildError> {
        let voters = remote.members.iter().filter(|member| !member.learner);
        let others = voters.filter(|member| !urls_equivalent(&member.peer_urls, own_urls));
        let endpoints: Vec<String> = others
            .flat_map(|member| member.client_urls.clone())
            .collect();
        if endpoints.is_empty() {
            return Err(RebuildError::NoServingVoter);
        }
        let connection = Connection {
            keepalive_timeout: Duration::from_secs(10),
            limit: Duration::from_secs(10),
            ..connection
        };
        let client = Client::new(&connection, &endpoints);
        Ok(ClusterClient {
            client: client?,
            cluster: remote.id,
            own_urls: own_urls.to_vec(),
        })
    }

    /// Fetches the member list with a linearizable request, because a single member's view may be stale.
    ///
    /// # Errors
    /// Why the list is unavailable, as a message for the operator.
    pub(super) fn members(&self) -> Result<Vec<MemberRecord>, RebuildError> {
        let request = MemberListRequest { linearizable: true };
        let end = Instant::now() + RETRY_TIMEOUT;
        let response: MemberListResponse = loop {
            match self.client.call(cluster_methods::MEMBER_LIST, &request) {
                Ok(response) => break response,
                Err(error) if error.is_retryable() && Instant::now() < end => wait(&error),
                Err(error) => {
                    return Err(RebuildError::MemberList { error });
                }
            }
        };
        match response.header.map(|header| header.cluster_id) {
            Some(cluster) if cluster == self.cluster => {
                Ok(response.members.into_iter().map(record).collect())
            }
            other => Err(RebuildError::Misrouted {
                cluster: self.cluster,
                other: other.unwrap_or_default(),
            }),
        }
    }

    /// The bytes in use in another member's store.
    ///
    /// # Errors
    /// Why the size is unavailable, as a message for the operator.
    pub(super) fn store_bytes(&self) -> Result<u64, RebuildError> {
        let end = Instant::now() + RETRY_TIMEOUT;
        loop {
            match self
                .client
                .call::<StatusResponse>(maintenance_methods::STATUS, &StatusRequest {})
            {
                Ok(status) => return Ok(status.db_size_in_use.unsigned_abs()),
                Err(error) if error.is_retryable() && Instant::now() < end => wait(&error),
                Err(error) => {
                    return Err(RebuildError::Size { error });
                }
            }
        }
    }

    /// Makes the new member keep the peer URLs of the last of `records` that describes it. They may have a host name where the flags
    /// have an address, which can change.
    pub(super) fn keeping_urls<'a>(
        mut self,
        records: impl Iterator<Item = &'a MemberRecord>,
    ) -> Self {
        let records: Vec<&MemberRecord> = records.collect();
        let is_own = |record: &&MemberRecord| urls_equivalent(&record.peer_urls, &self.own_urls);
        if let Some(own) = records.into_iter().rfind(is_own) {
            self.own_urls.clone_from(&own.peer_urls);
        }
        self
    }

    /// Takes the lock of self-repairs. Returns `None` if the cluster grants no leases, as under an alarm, which must not prevent a
    /// repair.
    ///
    /// # Errors
    /// Another member has the lock, or the cluster is unavailable.
    pub(super) fn lock_repairs(&self) -> Result<Option<RepairLock<'_>>, RebuildError> {
        match self.client.call(lease_methods::LEASE_GRANT, &REPAIR_LEASE) {
            Ok(()) => Ok(Some(RepairLock(&self.client))),
            Err(error) if error.is_existing_lease() => Err(RebuildError::OtherRepair),
            Err(error) if error.is_retryable() => Err(RebuildError::RepairLock { error }),
            Err(_) => Ok(None),
        }
    }

    /// Removes `member_to_remove`, if any, and adds a learner with this member's peer URLs, unless an unstarted one already
    /// exists. Returns the learner's ID and the new member list. The list is fetched again before each step, so a lost response is
    /// harmless.
    ///
    /// # Errors
    /// The replacement failed. The message is meant for the operator. Completed steps are not undone.
    pub(super) fn replace_member(
        &self,
        member_to_remove: Option<u64>,
    ) -> Result<(u64, Vec<MemberRecord>), RebuildError> {
        for _ in 0..MAX_STEPS {
            let members = self.members()?;
            match next_step(&members, &self.own_urls, member_to_remove)? {
                Step::Done(id) => return Ok((id, members)),
                Step::Remove(id) => {
                    let request = MemberRemoveRequest { id };
                    change(|| -> Result<MemberRemoveResponse, ClientError> {
                        self.client.call(cluster_methods::MEMBER_REMOVE, &request)
                    })
                    .map_err(|error| RebuildError::Removal { id, error })?;
                }
                Step::Add => {
                    let request = MemberAddRequest {
                        peer_ur_ls: self.own_urls.clone(),
                        is_learner: true,
                    };
                    let added = change(|| -> Result<MemberAddResponse, ClientError> {
                        self.client.call(cluster_methods::MEMBER_ADD, &request)
                    });
                    match added {
                        Ok(()) => {}
                        // A member ID is derived from the peer URLs and the current time in seconds. The new ID therefore collides
                        // with that of a member that was added and removed within the same second.
                        Err(error) if error.is_not_found() => wait(&error),
                        Err(error) => {
                            return Err(RebuildError::Addition { error });
                        }
                    }
                }
            }
        }
        Err(RebuildError::ConcurrentChange)
    }
}

/// Chooses the next step, based on which member currently has the peer URLs `own_urls`.
///
/// # Errors
/// An unexpected member has joined with these URLs.
pub(super) fn next_step(
    members: &[MemberRecord],
    own_urls: &[String],
    member_to_remove: Option<u64>,
) -> Result<Step, RebuildError> {
    let own = members
        .iter()
        .find(|member| urls_equivalent(&member.peer_urls, own_urls));
    match own {
        None => Ok(Step::Add),
        Some(own) if Some(own.id) == member_to_remove => Ok(Step::Remove(own.id)),
        Some(own) if own.learner && !own.is_started() => Ok(Step::Done(own.id)),
        Some(own) => Err(RebuildError::JustJoined { member: own.id }),
    }
}

/// Sends a membership change, retrying temporary errors until the timeout. After a lost response, a rejection may mean that the
/// change was already applied, so this returns `Ok` and the caller checks the member list.
pub(super) fn change<Response>(
    mut send: impl FnMut() -> Result<Response, ClientError>,
) -> Result<(), ClientError> {
    let end = Instant::now() + RETRY_TIMEOUT;
    let mut lost = false;
    loop {
        match send() {
            Ok(_) => return Ok(()),
            Err(error) if error.is_retryable() && Instant::now() < end => {
                lost |= !error.is_unhealthy();
                wait(&error);
            }
            Err(error) if error.is_retryable() || !lost => return Err(error),
            Err(_) => return Ok(()),
        }
    }
}

fn wait(error: &ClientError) {
    crate::warn!("the cluster is temporarily unavailable; retrying", "error" => error.to_string());
    std::thread::sleep(RETRY_INTERVAL);
}

fn record(member: Member) -> MemberRecord {
    MemberRecord {
        name: member.name,
        peer_urls: member.peer_ur_ls,
        client_urls: member.client_ur_ls,
        learner: member.is_learner,
        ..MemberRecord::bare(member.id)
    }
}
