//! `v3electionpb.Election`.

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
    election_methods::{CAMPAIGN, LEADER, OBSERVE, PROCLAIM, RESIGN},
};
use tokio::task::JoinHandle;
use tonic::Streaming;

use super::{
    BLOCKED_AFTER, Comparable, RESPONSE_TIMEOUT, Scenario, compare, describe, with_header,
};
use reeve_testing::scheduler;

with_header!(
    CampaignResponse,
    LeaderResponse,
    ProclaimResponse,
    ResignResponse,
);

fn candidate(lease: i64, value: &'static str) -> CampaignRequest {
    CampaignRequest {
        name: "chief".into(),
        lease,
        value: value.into(),
    }
}

fn key(lease: i64, rev: i64) -> Option<LeaderKey> {
    Some(LeaderKey {
        name: "chief".into(),
        key: format!("chief/{lease:x}").into(),
        rev,
        lease,
    })
}

impl Scenario {
    async fn campaign(&mut self, lease: i64, value: &'static str) {
        let request = candidate(lease, value);
        self.call::<CampaignResponse>(CAMPAIGN, &request).await;
    }

    async fn leader(&mut self) {
        let request = LeaderRequest {
            name: "chief".into(),
        };
        self.call::<LeaderResponse>(LEADER, &request).await;
    }

    async fn proclaim(&mut self, leader: Option<LeaderKey>, value: &'static str) {
        let value = value.into();
        let request = ProclaimRequest { leader, value };
        self.call::<ProclaimResponse>(PROCLAIM, &request).await;
    }

    async fn resign(&mut self, leader: Option<LeaderKey>) {
        let request = ResignRequest { leader };
        self.call::<ResignResponse>(RESIGN, &request).await;
    }

    /// Starts an `Observe` stream. The server sends no response until the election has a leader.
    async fn observe(&mut self) -> JoinHandle<Streaming<Bytes>> {
        let request = LeaderRequest {
            name: "chief".into(),
        };
        let request = Bytes::from(request.encode_to_vec());
        let mut client = self.client.clone();
        let observing = tokio::spawn(async move {
            let leaders = client
                .stream_raw(OBSERVE, tokio_stream::once(request))
                .await;
            leaders.expect("Observe failed")
        });
        tokio::time::sleep(BLOCKED_AFTER).await;
        observing
    }

    async fn observed(&mut self, leaders: &mut Streaming<Bytes>) {
        let message = tokio::time::timeout(RESPONSE_TIMEOUT, leaders.message()).await;
        let message = message.expect("no message in time");
        let message = message
            .expect("no message")
            .expect("the stream must be open");
        let leader = LeaderResponse::decode(message).expect("invalid response");
        self.record(describe(OBSERVE, Ok(leader)));
    }
}

#[test]
fn leadership_passes_to_the_next_candidate() {
    let _permit = scheduler::shared();
    compare("elections", async |scenario| {
        scenario.grant(&[1, 2, 3]).await;
        scenario.leader().await;
        scenario.campaign(1, "one").await;
        scenario.leader().await;
        scenario.campaign(1, "one").await;
        scenario.campaign(1, "one again").await;
        scenario.leader().await;
        let second = scenario
            .begin::<CampaignResponse>(CAMPAIGN, &candidate(2, "two"))
            .await;
        let third = scenario
            .begin::<CampaignResponse>(CAMPAIGN, &candidate(3, "three"))
            .await;
        scenario.proclaim(key(1, 2), "still one").await;
        scenario.leader().await;
        scenario.resign(key(1, 2)).await;
        scenario.end(second).await;
        scenario.leader().await;
        scenario.revoke(2).await;
        scenario.end(third).await;
        scenario.leader().await;
    });
}

#[test]
fn observers_see_every_leader() {
    let _permit = scheduler::shared();
    compare("observed elections", async |scenario| {
        scenario.grant(&[1, 2]).await;
        let early_observer = scenario.observe().await;
        scenario.campaign(1, "one").await;
        let mut early_observer = early_observer.await.expect("the task panicked");
        scenario.observed(&mut early_observer).await;
        let mut late_observer = scenario.observe().await.await.expect("the task panicked");
        scenario.observed(&mut late_observer).await;
        scenario.proclaim(key(1, 2), "more").await;
        scenario.observed(&mut early_observer).await;
        scenario.observed(&mut late_observer).await;
        let second = scenario
            .begin::<CampaignResponse>(CAMPAIGN, &candidate(2, "two"))
            .await;
        scenario.resign(key(1, 2)).await;
        scenario.end(second).await;
        scenario.observed(&mut early_observer).await;
        scenario.observed(&mut late_observer).await;
    });
}

#[test]
fn a_candidate_that_disconnects_resigns() {
    let _permit = scheduler::shared();
    compare("abandoned elections", async |scenario| {
        scenario.grant(&[1, 2, 3]).await;
        scenario.campaign(1, "one").await;
        let second = scenario
            .begin::<CampaignResponse>(CAMPAIGN, &candidate(2, "two"))
            .await;
        let third = scenario
            .begin::<CampaignResponse>(CAMPAIGN, &candidate(3, "three"))
            .await;
        second.abandon();
        scenario.await_deletion(b"chief/2").await;
        scenario.resign(key(1, 2)).await;
        scenario.end(third).await;
    });
}

#[test]
fn elections_are_refused_as_by_etcd() {
    let _permit = scheduler::shared();
    compare("refused elections", async |scenario| {
        scenario.campaign(77, "nobody").await;
        scenario.proclaim(None, "nobody").await;
        scenario.resign(None).await;
        scenario.proclaim(key(1, 2), "nobody").await;
        scenario.grant(&[1]).await;
        scenario.proclaim(key(1, 2), "nobody").await;
        scenario.resign(key(1, 2)).await;
        scenario.campaign(1, "one").await;
        scenario.proclaim(key(1, 1), "an old one").await;
        scenario.resign(key(1, 1)).await;
        scenario.leader().await;
    });
}
