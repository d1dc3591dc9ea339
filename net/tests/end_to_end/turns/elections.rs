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

use super::{MOMENT, PATIENCE, Shown, Story, compare, shown, with_header};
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

impl Story {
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

    /// Begins to observe. The answer begins when there is a leader.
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
            leaders.expect("it is observed")
        });
        tokio::time::sleep(MOMENT).await;
        observing
    }

    async fn observed(&mut self, leaders: &mut Streaming<Bytes>) {
        let message = tokio::time::timeout(PATIENCE, leaders.message()).await;
        let message = message.expect("a message in time");
        let message = message.expect("a message").expect("no end");
        let leader = LeaderResponse::decode(message).expect("a leader");
        self.note(shown(OBSERVE, Ok(leader)));
    }
}

#[test]
fn leaders_follow_each_other() {
    let _permit = scheduler::shared();
    compare("elections", async |story| {
        story.grant(&[1, 2, 3]).await;
        story.leader().await;
        story.campaign(1, "one").await;
        story.leader().await;
        story.campaign(1, "one").await;
        story.campaign(1, "one again").await;
        story.leader().await;
        let second = story
            .begin::<CampaignResponse>(CAMPAIGN, &candidate(2, "two"))
            .await;
        let third = story
            .begin::<CampaignResponse>(CAMPAIGN, &candidate(3, "three"))
            .await;
        story.proclaim(key(1, 2), "still one").await;
        story.leader().await;
        story.resign(key(1, 2)).await;
        story.end(second).await;
        story.leader().await;
        story.revoke(2).await;
        story.end(third).await;
        story.leader().await;
    });
}

#[test]
fn who_observes_is_told_of_each_leader() {
    let _permit = scheduler::shared();
    compare("observed elections", async |story| {
        story.grant(&[1, 2]).await;
        let early = story.observe().await;
        story.campaign(1, "one").await;
        let mut early = early.await.expect("no panic");
        story.observed(&mut early).await;
        let mut late = story.observe().await.await.expect("no panic");
        story.observed(&mut late).await;
        story.proclaim(key(1, 2), "more").await;
        story.observed(&mut early).await;
        story.observed(&mut late).await;
        let second = story
            .begin::<CampaignResponse>(CAMPAIGN, &candidate(2, "two"))
            .await;
        story.resign(key(1, 2)).await;
        story.end(second).await;
        story.observed(&mut early).await;
        story.observed(&mut late).await;
    });
}

#[test]
fn a_candidate_that_goes_away_resigns() {
    let _permit = scheduler::shared();
    compare("abandoned elections", async |story| {
        story.grant(&[1, 2, 3]).await;
        story.campaign(1, "one").await;
        let second = story
            .begin::<CampaignResponse>(CAMPAIGN, &candidate(2, "two"))
            .await;
        let third = story
            .begin::<CampaignResponse>(CAMPAIGN, &candidate(3, "three"))
            .await;
        second.abandon();
        story.until_gone(b"chief/2").await;
        story.resign(key(1, 2)).await;
        story.end(third).await;
    });
}

#[test]
fn elections_are_refused_as_by_etcd() {
    let _permit = scheduler::shared();
    compare("refused elections", async |story| {
        story.campaign(77, "nobody").await;
        story.proclaim(None, "nobody").await;
        story.resign(None).await;
        story.proclaim(key(1, 2), "nobody").await;
        story.grant(&[1]).await;
        story.proclaim(key(1, 2), "nobody").await;
        story.resign(key(1, 2)).await;
        story.campaign(1, "one").await;
        story.proclaim(key(1, 1), "an old one").await;
        story.resign(key(1, 1)).await;
        story.leader().await;
    });
}
