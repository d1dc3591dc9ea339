//! Publishes this member's attributes (name, client URLs and command format) to the cluster after each start, and requests the
//! promotion of a rebuilt member.

use super::command_format::command_format;
use crate::config::{Config, Url};
use crate::replica::auth::Proposer;
use crate::replica::failure::Failure;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::log::DisplayValue;
use crate::runtime::reactor::{self, Priority};
use crate::services::{Cluster, errors};
use reeve_engine::command::{Body, MemberAttributes, Refusal};
use reeve_node::MemberAction;
use std::rc::Rc;
use std::time::Duration;

/// The interval between attempts to publish.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Publishes the attributes, retrying until they are applied.
pub(crate) async fn publish(handle: &SequencerHandle, config: &Config) {
    let client_urls = url_strings(&config.cluster.advertise_client_urls);
    let joined = client_urls.join("\n");
    let body = Body::MemberAttributes(MemberAttributes {
        member: handle.identity.member,
        name: config.member.name.as_bytes(),
        client_urls: joined.as_bytes(),
        format: command_format(),
    });
    let own = format!("{:x}", handle.identity.member);
    loop {
        let failure = match handle
            .propose(Proposer::Member, &body, Priority::System)
            .await
        {
            Ok(_) => {
                crate::info!(
                    "published local member to cluster through raft",
                    "local-member-id" => own,
                    "local-member-attributes" => format!("{{Name:{} ClientURLs:[{}]}}", config.member.name, client_urls.join(" ")),
                    "cluster-id" => format!("{:x}", handle.identity.cluster),
                    "publish-timeout" => handle.settings.timeout,
                );
                return;
            }
            Err(Failure::Stopped) => return,
            Err(failure) => failure,
        };
        if failure == Failure::Refused(Refusal::MemberNotFound) {
            // The cluster was bootstrapped by an early release that stored no member records.
            let peer_urls = url_strings(&config.cluster.initial_advertise_peer_urls);
            let update = MemberAction::Update { peer_urls };
            if handle
                .change_member(handle.identity.member, update)
                .await
                .is_ok()
            {
                continue;
            }
        }
        crate::warn!(
            "failed to publish local member to cluster through raft",
            "local-member-id" => own,
            "publish-timeout" => handle.settings.timeout,
            "error" => DisplayValue(failure),
        );
        reactor::sleep(RETRY_INTERVAL).await;
    }
}

/// The interval between promotion attempts. It is longer than `RETRY_INTERVAL`, because the learner needs time to catch up.
const PROMOTION_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Promotes a rebuilt member back to a voter once it has caught up.
pub(crate) async fn request_promotion(handle: Rc<SequencerHandle>, cluster: Rc<Cluster>) {
    let own = handle.identity.member;
    while handle.published.is_learner() {
        if handle.published.check_serving().is_err() {
            return;
        }
        match cluster.promote_anywhere(own).await {
            Ok(()) => {
                crate::info!(
                    "promoted the rebuilt member back to a voter",
                    "local-member-id" => format!("{own:x}"),
                );
                return;
            }
            Err(status) if status == errors::learner_not_ready() => {}
            Err(status) => crate::warn!(
                "failed to promote the rebuilt member; retrying",
                "local-member-id" => format!("{own:x}"),
                "error" => status.message.into_owned(),
            ),
        }
        reactor::sleep(PROMOTION_RETRY_INTERVAL).await;
    }
}

fn url_strings(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}
