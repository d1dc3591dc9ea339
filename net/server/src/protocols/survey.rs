//! The console's access to the other members.

use crate::protocols::grpc::Status;
use bytes::Bytes;
use reeve_doctor::ClusterState;
use std::pin::Pin;
use std::rc::Rc;

/// A future that resolves to the state of all members.
pub(crate) type SurveyFuture = Pin<Box<dyn Future<Output = Result<ClusterState, Status>>>>;

/// A call of the Clients service, with the credentials of the console's user.
#[derive(Clone)]
pub(crate) struct RelayedCall {
    pub(crate) method: String,
    pub(crate) request: Bytes,
    pub(crate) token: Option<String>,
    pub(crate) certificate_name: Option<String>,
}

/// One member's response to a [`RelayedCall`], or why there is none.
pub(crate) struct PeerReply {
    pub(crate) name: String,
    /// `None` for this member, which is not called.
    pub(crate) outcome: Option<Result<Bytes, String>>,
}

/// A future that resolves to a reply for each member.
pub(crate) type RelayFuture = Pin<Box<dyn Future<Output = Result<Vec<PeerReply>, Status>>>>;

/// Queries all members.
pub(crate) trait Survey {
    /// The state of the cluster, at most a second old.
    fn cluster_state(self: Rc<Self>) -> SurveyFuture;
    /// Sends a call to all other members.
    fn call_peers(self: Rc<Self>, call: RelayedCall) -> RelayFuture;
}
