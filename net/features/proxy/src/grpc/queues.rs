//! The Lock and Election services behind a namespace. Clients that build a lock from plain keys must meet in the same queue.

use super::Proxy;
use super::keys::{modify, read};
use crate::upstream::Call;
use bytes::Bytes;
use prost::Message;
use reeve_api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ResignRequest, election_methods,
};
use reeve_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, lock_methods};
use tonic::Status;

/// Decodes a request, modifies it and encodes it again.
fn rewrite<T: Message + Default>(
    message: Bytes,
    change: impl FnOnce(&mut T) -> Result<(), Status>,
) -> Result<Bytes, Status> {
    let mut request: T = read(message)?;
    change(&mut request)?;
    Ok(request.encode_to_vec().into())
}

impl Proxy {
    /// Adds the namespace to a request of either service. Any other request stays as it is.
    pub(super) fn prefix_queue_request(
        &self,
        call: &Call,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        let namespace = &self.namespace;
        // Unlike a key, a name may be empty.
        let prefix_name = |name: &mut Bytes| {
            namespace.add_to_range(name, &mut Bytes::new());
            Ok(())
        };
        let prefix_key = |key: &mut Bytes| namespace.add_to_request(key, &mut Bytes::new());
        let prefix_leader = |leader: &mut Option<LeaderKey>| match leader {
            Some(leader) => prefix_name(&mut leader.name).and(prefix_key(&mut leader.key)),
            None => Ok(()),
        };

        match call.path {
            _ if namespace.is_empty() => Ok(message),
            lock_methods::LOCK => rewrite(message, |lock: &mut LockRequest| {
                prefix_name(&mut lock.name)
            }),
            lock_methods::UNLOCK => rewrite(message, |unlock: &mut UnlockRequest| {
                prefix_key(&mut unlock.key)
            }),
            election_methods::CAMPAIGN => rewrite(message, |campaign: &mut CampaignRequest| {
                prefix_name(&mut campaign.name)
            }),
            election_methods::PROCLAIM => rewrite(message, |proclaim: &mut ProclaimRequest| {
                prefix_leader(&mut proclaim.leader)
            }),
            election_methods::RESIGN => rewrite(message, |resign: &mut ResignRequest| {
                prefix_leader(&mut resign.leader)
            }),
            election_methods::LEADER | election_methods::OBSERVE => {
                rewrite(message, |leader: &mut LeaderRequest| {
                    prefix_name(&mut leader.name)
                })
            }
            _ => Ok(message),
        }
    }

    /// Strips the namespace from a response of either service. Any other response stays as it is.
    pub(super) fn strip_queue_response(&self, path: &str, message: Bytes) -> Result<Bytes, Status> {
        let namespace = &self.namespace;
        match path {
            _ if namespace.is_empty() => Ok(message),
            lock_methods::LOCK => modify(message, |lock: &mut LockResponse| {
                namespace.strip(&mut lock.key);
            }),
            election_methods::CAMPAIGN => modify(message, |campaign: &mut CampaignResponse| {
                if let Some(leader) = &mut campaign.leader {
                    namespace.strip(&mut leader.name);
                    namespace.strip(&mut leader.key);
                }
            }),
            election_methods::LEADER | election_methods::OBSERVE => {
                modify(message, |leader: &mut LeaderResponse| {
                    namespace.strip_from_kvs(&mut leader.kv);
                })
            }
            _ => Ok(message),
        }
    }
}
