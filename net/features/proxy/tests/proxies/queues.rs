//! The Lock and Election services behind `--namespace`.

use super::support::{Client, Etcd, grpc_proxy};
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{RangeRequest, RangeResponse, kv_methods};
use reeve_api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderRequest, LeaderResponse, ProclaimRequest,
    ResignRequest, election_methods,
};
use reeve_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, lock_methods};
use reeve_testing::run;

async fn keys(client: &Client) -> Vec<Bytes> {
    let all = RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..RangeRequest::default()
    };
    let found: RangeResponse = client.call(kv_methods::RANGE, &all).await.unwrap();
    found.kvs.into_iter().map(|kv| kv.key).collect()
}

async fn lock_and_unlock(proxy: &Client) {
    let lock = LockRequest {
        name: "lock".into(),
        lease: 0,
    };
    let LockResponse { key, .. } = proxy.call(lock_methods::LOCK, &lock).await.unwrap();
    assert!(key.starts_with(b"lock/"), "{key:?}");
    // A client that builds its lock from keys, as etcdctl does, finds the holder.
    assert_eq!(keys(proxy).await, std::slice::from_ref(&key));

    let unlock = UnlockRequest { key };
    let unlocked = proxy.call::<()>(lock_methods::UNLOCK, &unlock).await;
    unlocked.unwrap();
}

async fn lead_and_resign(proxy: &Client) {
    let campaign = CampaignRequest {
        name: "election".into(),
        ..CampaignRequest::default()
    };
    let elected = proxy.call(election_methods::CAMPAIGN, &campaign).await;
    let CampaignResponse { leader, .. } = elected.unwrap();
    let (name, key) = leader.clone().map(|own| (own.name, own.key)).unwrap();
    assert_eq!(name, "election");
    assert_eq!(keys(proxy).await, std::slice::from_ref(&key));

    let proclaim = ProclaimRequest {
        leader: leader.clone(),
        value: "value".into(),
    };
    let proclaimed = proxy.call::<()>(election_methods::PROCLAIM, &proclaim);
    proclaimed.await.unwrap();

    let request = LeaderRequest { name };
    let read = proxy.call::<LeaderResponse>(election_methods::LEADER, &request);
    let requests = tokio_stream::once(Bytes::from(request.encode_to_vec()));
    let observed = proxy.stream(election_methods::OBSERVE, requests).await;
    let observed = observed.unwrap().message().await.unwrap().unwrap();
    for response in [
        read.await.unwrap(),
        LeaderResponse::decode(observed).unwrap(),
    ] {
        let kv = response.kv.unwrap();
        assert_eq!((&kv.key, &kv.value), (&key, &proclaim.value));
    }

    let resign = ResignRequest { leader };
    let resigned = proxy.call::<()>(election_methods::RESIGN, &resign).await;
    resigned.unwrap();
}

#[test]
fn locks_and_elections_stay_in_the_namespace() {
    let directory = tempfile::tempdir().unwrap();
    let Some(etcd) = Etcd::start(directory.path(), &[]) else {
        return;
    };
    for namespace in ["--namespace=ns/", "--namespace="] {
        let (_proxy, address) = grpc_proxy(&[&format!("--endpoints={}", etcd.address), namespace]);
        run(async {
            let proxy = Client::new(&address);
            lock_and_unlock(&proxy).await;
            lead_and_resign(&proxy).await;
            assert!(keys(&Client::new(&etcd.address)).await.is_empty());
        });
    }
}
