//! The Cluster service: listing and changing the membership.
//!
//! A change is a Raft entry, which every member validates identically when it is applied. Before it is proposed,
//! `--strict-reconfig-check` verifies that the cluster would keep its quorum (`reconfiguration`). The response headers of this
//! service have no revision.

mod promotion;
mod reconfiguration;

pub(crate) use promotion::refusal;

use super::errors;
use super::require_leader::check_leader;
use crate::config::{Config, Url};
use crate::metrics::{Count, count, count_failed_promotion};
use crate::protocols::grpc::{RequestContext, Router, Status};
use crate::replica::failure::Failure;
use crate::replica::peer::http::{PeerClient, forwarded_promotion};
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::log::RepeatedLines;
use crate::runtime::reactor;
use crate::runtime::tls::{CertificateFiles, Credentials};
use promotion::{Forwarded, promote_at};
use reconfiguration::ReconfigCheck;
use reeve_api::etcdserverpb::{self as pb, cluster_methods};
use reeve_engine::auth::Need;
use reeve_engine::members::{MemberRecord, MemberTable};
use reeve_node::{MemberAction, identity};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A learner is in sync once it has this percentage of the leader's log, as in etcd.
const IN_SYNC_PERCENT: u64 = 90;

/// The delay before a change is retried while another one is in progress.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The delay before a forwarded promotion is retried. It is longer because each attempt occupies a thread.
const FORWARD_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The settings of the Cluster service.
#[derive(Clone, Debug)]
pub(crate) struct ClusterOptions {
    /// `--strict-reconfig-check`.
    pub(crate) strict: bool,
    /// `--max-learners`.
    pub(crate) max_learners: u32,
    /// The TLS credentials for requests to other members.
    pub(crate) credentials: Arc<Credentials>,
    /// Whether other hosts can use the peer port without a certificate or a secret.
    pub(crate) has_unprotected_peer_url: bool,
    /// The certificates whose expiry the metrics report.
    pub(crate) certificates: Arc<CertificateFiles>,
}

impl ClusterOptions {
    /// Takes the options from the configuration.
    pub(crate) fn new(config: &Config, credentials: &Arc<Credentials>) -> Self {
        ClusterOptions {
            strict: config.cluster.strict_reconfig_check,
            max_learners: u32::try_from(config.cluster.max_learners).unwrap_or(u32::MAX),
            credentials: Arc::clone(credentials),
            has_unprotected_peer_url: config.unprotected_peer_url().is_some(),
            certificates: Arc::new(CertificateFiles::new(config)),
        }
    }
}

/// The service on one reactor.
pub(crate) struct Cluster {
    handle: Rc<SequencerHandle>,
    options: ClusterOptions,
}

/// Registers the service.
pub(crate) fn register(router: &mut Router, cluster: &Rc<Cluster>) {
    let add = Rc::clone(cluster);
    router.unary_message(cluster_methods::MEMBER_ADD, move |context, request| {
        let cluster = Rc::clone(&add);
        async move { cluster.add(context, request).await }
    });
    let remove = Rc::clone(cluster);
    router.unary_message(cluster_methods::MEMBER_REMOVE, move |context, request| {
        let cluster = Rc::clone(&remove);
        async move { cluster.remove(context, request).await }
    });
    let update = Rc::clone(cluster);
    router.unary_message(cluster_methods::MEMBER_UPDATE, move |context, request| {
        let cluster = Rc::clone(&update);
        async move { cluster.update(context, request).await }
    });
    let list = Rc::clone(cluster);
    router.unary_message(cluster_methods::MEMBER_LIST, move |context, request| {
        let cluster = Rc::clone(&list);
        async move { cluster.list(context, request).await }
    });
    let promote = Rc::clone(cluster);
    router.unary_message(cluster_methods::MEMBER_PROMOTE, move |context, request| {
        let cluster = Rc::clone(&promote);
        async move { cluster.promote(context, request).await }
    });
}

impl Cluster {
    pub(super) fn options(&self) -> &ClusterOptions {
        &self.options
    }

    pub(crate) fn new(handle: &Rc<SequencerHandle>, options: ClusterOptions) -> Rc<Self> {
        Rc::new(Cluster {
            handle: Rc::clone(handle),
            options,
        })
    }

    async fn add(
        &self,
        context: RequestContext,
        request: pb::MemberAddRequest,
    ) -> Result<pb::MemberAddResponse, Status> {
        check_leader(&self.handle, &context)?;
        let peer_urls = read_urls(&request.peer_ur_ls)?;
        self.handle.require(&context, &[Need::Root]).await?;
        let seconds = SystemTime::now().duration_since(UNIX_EPOCH);
        let seconds = seconds.map_or(0, |since| since.as_secs());
        let record = MemberRecord {
            peer_urls: peer_urls.clone(),
            learner: request.is_learner,
            ..MemberRecord::bare(identity::added_member_id(
                &peer_urls,
                i64::try_from(seconds).unwrap_or(i64::MAX),
            ))
        };
        let table = self.table().await?;
        self.check(|safety| safety.check_addition(&table, request.is_learner))?;
        self.handle.require_current_root(&context).await?;
        let member = to_message(&record);
        let action = MemberAction::Add {
            record,
            max_learners: self.options.max_learners,
        };
        self.change(member.id, action).await?;
        Ok(pb::MemberAddResponse {
            header: Some(self.handle.header(0)),
            member: Some(member),
            members: self.members().await?,
        })
    }

    async fn remove(
        &self,
        context: RequestContext,
        request: pb::MemberRemoveRequest,
    ) -> Result<pb::MemberRemoveResponse, Status> {
        check_leader(&self.handle, &context)?;
        let table = self.table().await?;
        self.check(|safety| safety.check_removal(&table, request.id))?;
        self.handle.require_current_root(&context).await?;
        self.change(request.id, MemberAction::Remove).await?;
        Ok(pb::MemberRemoveResponse {
            header: Some(self.handle.header(0)),
            members: self.members().await?,
        })
    }

    async fn update(
        &self,
        context: RequestContext,
        request: pb::MemberUpdateRequest,
    ) -> Result<pb::MemberUpdateResponse, Status> {
        check_leader(&self.handle, &context)?;
        self.handle.require_current_root(&context).await?;
        // As in etcd, the URLs are not validated.
        let peer_urls = request.peer_ur_ls;
        self.change(request.id, MemberAction::Update { peer_urls })
            .await?;
        Ok(pb::MemberUpdateResponse {
            header: Some(self.handle.header(0)),
            members: self.members().await?,
        })
    }

    async fn list(
        &self,
        context: RequestContext,
        request: pb::MemberListRequest,
    ) -> Result<pb::MemberListResponse, Status> {
        check_leader(&self.handle, &context)?;
        if request.linearizable {
            self.handle.linearizable().await?;
            self.handle.require_user(&context)?;
        }
        Ok(pb::MemberListResponse {
            header: Some(self.handle.header(0)),
            members: self.members().await?,
        })
    }

    async fn promote(
        &self,
        context: RequestContext,
        request: pb::MemberPromoteRequest,
    ) -> Result<pb::MemberPromoteResponse, Status> {
        check_leader(&self.handle, &context)?;
        self.handle.require_current_root(&context).await?;
        self.promote_anywhere(request.id).await?;
        Ok(pb::MemberPromoteResponse {
            header: Some(self.handle.header(0)),
            members: self.members().await?,
        })
    }

    /// Promotes a learner, and returns when this member has applied the promotion. The caller must have authorized the request.
    ///
    /// Only the leader knows whether the learner is in sync, so a follower forwards the request. With auth enabled, the leader's
    /// peer port requires an administrator's token to promote. There is no token if the client authenticated with a certificate, or
    /// if a rebuilt member promotes itself. So with auth enabled the leader only checks the learner, and this member proposes the
    /// change.
    pub(crate) async fn promote_anywhere(&self, id: u64) -> Result<(), Status> {
        let deadline = Instant::now() + self.handle.settings.timeout;
        // Log each error only once, however often the request is retried.
        let warnings = RepeatedLines::every(Duration::MAX);
        loop {
            match self.promote_as_leader(id).await {
                Err(status) if status == errors::not_leader() => {}
                outcome => return outcome,
            }
            let table = self.table().await?;
            if let Some(leader) = table.members.get(&self.handle.published.leader()) {
                let timeout = deadline.saturating_duration_since(Instant::now());
                let client = PeerClient {
                    timeout,
                    credentials: Arc::clone(&self.options.credentials),
                };
                let check_only = self.handle.published.auth().enabled;
                let path = forwarded_promotion(id, check_only);
                if let Some(outcome) = promote_at(client, leader, &path, &warnings).await {
                    return match outcome? {
                        Forwarded::Promoted => self.await_promotion(id, deadline).await,
                        Forwarded::Ready => {
                            count_promotion(self.change(id, MemberAction::Promote).await)
                        }
                    };
                }
            }
            if Instant::now() >= deadline {
                return Err(errors::timed_out());
            }
            reactor::sleep(FORWARD_RETRY_DELAY).await;
        }
    }

    /// Waits until this member has applied the promotion.
    async fn await_promotion(&self, id: u64, deadline: Instant) -> Result<(), Status> {
        while self
            .table()
            .await?
            .members
            .get(&id)
            .is_some_and(|member| member.learner)
        {
            if Instant::now() >= deadline {
                return Err(errors::timed_out());
            }
            reactor::sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    /// Promotes a learner if this member is the leader. Only the leader knows the learner's progress.
    pub(crate) async fn promote_as_leader(&self, id: u64) -> Result<(), Status> {
        let promotion = async {
            self.check_promotion(id).await?;
            self.change(id, MemberAction::Promote).await
        };
        count_promotion(promotion.await)
    }

    /// Fails unless this member is the leader and the learner may be promoted now.
    pub(crate) async fn check_promotion(&self, id: u64) -> Result<(), Status> {
        let progress = self.handle.learner_progress(id).await?;
        let Some(learner) = progress.member else {
            return Err(errors::member_not_found());
        };
        if learner.saturating_mul(100) < progress.leader.saturating_mul(IN_SYNC_PERCENT) {
            return Err(errors::learner_not_ready());
        }
        let table = self.table().await?;
        self.check(|safety| safety.check_promotion(&table))
    }

    /// Proposes a change and waits until this member has applied it. Retries while another change is in progress or there is no
    /// leader.
    async fn change(&self, member: u64, action: MemberAction) -> Result<(), Status> {
        let deadline = Instant::now() + self.handle.settings.timeout;
        loop {
            match self.handle.change_member(member, action.clone()).await {
                Ok(()) => return Ok(()),
                Err(Failure::Busy) if Instant::now() < deadline => {
                    reactor::sleep(RETRY_DELAY).await;
                }
                Err(Failure::Busy) => return Err(errors::timed_out()),
                Err(failure) => return Err(failure.into()),
            }
        }
    }

    fn check(
        &self,
        rule: impl FnOnce(&ReconfigCheck<'_>) -> Result<(), Status>,
    ) -> Result<(), Status> {
        if !self.options.strict {
            return Ok(());
        }
        let verdict = rule(&ReconfigCheck {
            own: self.handle.identity.member,
            active_since: &|peer| self.handle.published.activity.active_since(peer),
            now: Instant::now(),
        });
        if verdict == Err(errors::unhealthy()) {
            crate::warn!(
                "rejected a membership change that could cause loss of quorum: a member counts as connected \
                 after five seconds, even if it was just promoted or started; retry later"
            );
        }
        verdict
    }

    async fn table(&self) -> Result<MemberTable, Failure> {
        self.handle
            .read(|reader| MemberTable::load(&reader.view()))
            .await
    }

    /// The members, ordered by ID.
    pub(crate) async fn records(&self) -> Result<Vec<MemberRecord>, Failure> {
        Ok(self.table().await?.members.into_values().collect())
    }

    async fn members(&self) -> Result<Vec<pb::Member>, Failure> {
        let records = self.records().await?;
        Ok(records.iter().map(to_message).collect())
    }

    /// The reactor's handle to the sequencer.
    pub(crate) fn handle(&self) -> &SequencerHandle {
        &self.handle
    }
}

/// Records the outcome of a promotion in the metrics.
fn count_promotion(outcome: Result<(), Status>) -> Result<(), Status> {
    match &outcome {
        Ok(()) => count(Count::LearnerPromotions, 1),
        // Not a failure: the request will be forwarded to the leader.
        Err(status) if *status == errors::not_leader() => {}
        Err(status) => count_failed_promotion(&status.message),
    }
    outcome
}

/// Validates and sorts peer URLs, as etcd does. There must be at least one.
fn read_urls(texts: &[String]) -> Result<Vec<String>, Status> {
    let urls: Result<Vec<Url>, _> = texts.iter().map(|text| Url::parse(text)).collect();
    let mut urls: Vec<String> = match urls {
        Ok(urls) if !urls.is_empty() => urls.iter().map(Url::to_string).collect(),
        _ => return Err(errors::bad_member_urls()),
    };
    urls.sort();
    Ok(urls)
}

/// Converts a member record to its API message.
fn to_message(record: &MemberRecord) -> pb::Member {
    pb::Member {
        id: record.id,
        name: record.name.clone(),
        peer_ur_ls: record.peer_urls.clone(),
        client_ur_ls: record.client_urls.clone(),
        is_learner: record.learner,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_are_validated_and_sorted() {
        let read = |texts: &[&str]| {
            let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
            read_urls(&texts)
        };
        let sorted = vec!["http://a:1".to_owned(), "http://b:1".to_owned()];
        assert_eq!(read(&["http://b:1", " http://a:1"]), Ok(sorted));
        for bad in [
            &[][..],
            &["a:1"],
            &["http://a:1", "http://a"],
            &["http://a:1/x"],
        ] {
            assert_eq!(read(bad), Err(errors::bad_member_urls()), "{bad:?}");
        }
    }
}
