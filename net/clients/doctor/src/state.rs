//! The observed state of a cluster.

use crate::certificates::Certificate;
use crate::metrics::{self, Latency};
use crate::reported::{FSYNC, RECENT_FSYNCS};
use reeve_api::etcdserverpb as pb;
use std::time::{SystemTime, UNIX_EPOCH};

/// The seconds since the Unix epoch.
pub(crate) fn unix_time() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |elapsed| {
        i64::try_from(elapsed.as_secs()).unwrap_or(i64::MAX)
    })
}

/// The input of [`findings`](crate::findings).
#[derive(Clone, Debug, Default)]
pub struct ClusterState {
    /// All members, reachable or not.
    pub members: Vec<Member>,
    /// Active alarms.
    pub alarms: Vec<pb::AlarmMember>,
    /// The client and CA certificates of the tool that collected this state.
    pub own_certificates: Vec<Certificate>,
}

/// The observed state of one member.
#[derive(Clone, Debug)]
pub struct Member {
    /// The member ID.
    pub id: u64,
    /// The member name; empty until its first start.
    pub name: String,
    /// The name in a form that is safe to print.
    pub label: String,
    /// Whether the member is a learner.
    pub is_learner: bool,
    /// Its client URL; empty until its first start.
    pub endpoint: String,
    /// Its status, or the error from querying it.
    pub status: Result<pb::StatusResponse, String>,
    /// The response bodies of its HTTP endpoints (`metrics`, `health`, `version`), by endpoint name.
    pub http_responses: Vec<(&'static str, Result<String, String>)>,
    /// The offset of its clock from the local clock, in seconds, accurate to half a second.
    pub clock_offset_seconds: Option<f64>,
    /// Its limits on clients, if the caller may see them.
    pub client_limits: Vec<reeve_api::clientspb::Limit>,
    /// Its certificates.
    pub certificates: Vec<Certificate>,
    /// The client whose watcher lags most, apart from backups, if any lags and the caller may list clients.
    pub most_lagging_client: Option<LaggingClient>,
    /// The last watcher that a compaction has overtaken, if there is one and the caller may see it.
    pub overtaken_watcher: Option<reeve_api::spacepb::OvertakenResponse>,
}

/// A client that does not keep up with the events of a watcher.
#[derive(Clone, Debug)]
pub struct LaggingClient {
    /// Its address and port.
    pub address: String,
    /// Its users, and the common name of its certificate.
    pub names: Vec<String>,
    /// How many revisions the watcher is behind.
    pub revisions: u64,
}

impl Member {
    /// A member that has not been queried yet.
    #[must_use]
    pub fn new(id: u64, name: &str, is_learner: bool) -> Self {
        Member {
            id,
            name: name.to_owned(),
            label: reeve_client::escape_controls(name),
            is_learner,
            endpoint: String::new(),
            status: Err("it has never been started".to_owned()),
            http_responses: Vec::new(),
            clock_offset_seconds: None,
            client_limits: Vec::new(),
            certificates: Vec::new(),
            most_lagging_client: None,
            overtaken_watcher: None,
        }
    }

    /// The name to use in findings.
    #[must_use]
    pub fn display_name(&self) -> String {
        if self.name.is_empty() {
            "(not started)".to_owned()
        } else {
            self.label.clone()
        }
    }

    /// Its metrics in the Prometheus text format.
    #[must_use]
    pub fn metrics(&self) -> Option<&str> {
        let page = self
            .http_responses
            .iter()
            .find(|(name, _)| *name == "metrics");
        page.and_then(|(_, page)| page.as_deref().ok())
    }

    /// WAL fsync latency in the last minute. For etcd, it is since the member started.
    #[must_use]
    pub fn wal_fsync_latency(&self) -> Option<Latency> {
        let text = self.metrics()?;
        if metrics::has(text, RECENT_FSYNCS) {
            return metrics::recent_latency(text, RECENT_FSYNCS);
        }
        metrics::latency(text, FSYNC)
    }

    /// Whether the member runs Reeve rather than etcd.
    #[must_use]
    pub fn is_reeve(&self) -> bool {
        self.metrics()
            .is_some_and(|text| metrics::has(text, "reeve_version"))
    }

    /// Whether the member is known to run etcd. Without metrics, the product is unknown.
    pub(crate) fn is_etcd(&self) -> bool {
        self.metrics().is_some() && !self.is_reeve()
    }

    /// The bytes that count against the quota: the whole file on etcd, and otherwise the pages in use.
    #[must_use]
    pub fn quota_usage(&self, status: &pb::StatusResponse) -> i64 {
        if self.is_etcd() {
            status.db_size
        } else {
            status.db_size_in_use
        }
    }
}

impl ClusterState {
    /// Whether any member knows a leader.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.statuses().any(|status| status.leader != 0)
    }

    /// The number of entries that the leader has committed but that the member with this `status` has not applied.
    #[must_use]
    pub fn apply_lag(&self, status: &pb::StatusResponse) -> Option<u64> {
        let is_leader = |status: &&pb::StatusResponse| {
            let header = status.header;
            header.is_some_and(|header| header.member_id == status.leader)
        };
        let leaders = self.statuses().filter(is_leader);
        let committed = leaders.map(|leader| leader.raft_index).max()?;
        Some(committed.saturating_sub(status.raft_applied_index))
    }

    /// The alarms listed in the members' statuses. Unlike the Alarm RPC, this needs no quorum and appends nothing to the Raft log.
    #[must_use]
    pub fn alarms_in_statuses(&self) -> Vec<pb::AlarmMember> {
        let mut alarms = Vec::new();
        for error in self.statuses().flat_map(|status| &status.errors) {
            let field = |name: &str| {
                let (_, rest) = error.split_once(name)?;
                rest.split_whitespace().next()
            };
            let Some(kind) = field("alarm:").and_then(pb::AlarmType::from_str_name) else {
                continue;
            };
            let member_id = field("memberID:").and_then(|id| id.parse().ok());
            let alarm = pb::AlarmMember {
                member_id: member_id.unwrap_or(0),
                alarm: kind.into(),
            };
            if !alarms.contains(&alarm) {
                alarms.push(alarm);
            }
        }
        alarms
    }

    fn statuses(&self) -> impl Iterator<Item = &pb::StatusResponse> {
        let members = self.members.iter();
        members.filter_map(|member| member.status.as_ref().ok())
    }
}
