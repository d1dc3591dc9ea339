//! The configuration as it is logged at startup, with the fields and names of etcd's log line.

use super::settings::Config;
use super::url::Url;
use reeve_api::settings::DEFAULT_QUOTA_BYTES;
use reeve_api::settingspb::{ClusterSettings, Quota, Retention, Switch};
use reeve_node::AutoCompaction;
use reeve_platform::duration::format_duration;
use reeve_platform::log::LogValue;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// The name and value of a log field.
type Field = (&'static str, Box<dyn LogValue>);

impl Config {
    /// The space quota that the flags set; 0 if there is none.
    pub(crate) fn quota_bytes(&self) -> u64 {
        match self.storage.quota_backend_bytes {
            0 => DEFAULT_QUOTA_BYTES,
            bytes => u64::try_from(bytes).unwrap_or(0),
        }
    }

    /// The flags that a setting of the cluster can override, where they differ from their defaults.
    pub(crate) fn overridable_flags(&self) -> ClusterSettings {
        let retention = |mode| match mode {
            AutoCompaction::Periodic(age) => Retention {
                milliseconds: age.as_nanos().div_ceil(1_000_000) as u64,
                revisions: 0,
            },
            AutoCompaction::Revision(revisions) => Retention {
                milliseconds: 0,
                revisions,
            },
        };
        let bytes = self.quota_bytes();

        ClusterSettings {
            quota: (self.storage.quota_backend_bytes != 0).then_some(Quota { bytes }),
            retention: self.auto_compaction().unwrap_or_default().map(retention),
            compact_by_space: (self.storage.compact_by_space).then_some(Switch { is_on: true }),
            ..ClusterSettings::default()
        }
    }

    /// The configuration as log fields, without any secrets.
    #[must_use]
    pub fn described(&self) -> Vec<Field> {
        let mut fields = self.describe_member();
        fields.extend(self.describe_cluster());
        fields.extend(self.describe_discovery());
        fields
    }

    fn describe_member(&self) -> Vec<Field> {
        let milliseconds = |count| format_duration(Duration::from_millis(count));
        // etcd rounds the election timeout down to a multiple of the heartbeat interval.
        let heartbeat = self.raft.heartbeat_interval.max(1);
        let election = self.raft.election_timeout / heartbeat * heartbeat;
        let quota = match self.storage.quota_backend_bytes {
            0 => DEFAULT_QUOTA_BYTES as i64,
            bytes => bytes,
        };
        vec![
            ("name", Box::new(self.member.name.clone())),
            ("data-dir", Box::new(self.data_directory())),
            ("wal-dir", Box::new(self.member.wal_dir.clone())),
            (
                "force-new-cluster",
                Box::new(self.recovery.force_new_cluster),
            ),
            ("heartbeat-interval", Box::new(milliseconds(heartbeat))),
            ("election-timeout", Box::new(milliseconds(election))),
            (
                "initial-election-tick-advance",
                Box::new(self.raft.initial_election_tick_advance),
            ),
            ("snapshot-count", Box::new(self.raft.snapshot_count)),
            (
                "snapshot-catchup-entries",
                Box::new(self.raft.snapshot_catchup_entries),
            ),
            ("listen-peer-urls", urls(&self.listeners.listen_peer_urls)),
            (
                "listen-client-urls",
                urls(&self.listeners.listen_client_urls),
            ),
            (
                "listen-metrics-urls",
                urls(&self.listeners.listen_metrics_urls),
            ),
            ("cors", names(&self.security.cors)),
            ("host-whitelist", names(&self.security.host_whitelist)),
            ("quota-backend-bytes", Box::new(quota)),
            ("max-request-bytes", Box::new(self.api.max_request_bytes)),
            (
                "max-concurrent-streams",
                Box::new(self.api.max_concurrent_streams),
            ),
        ]
    }

    fn describe_cluster(&self) -> Vec<Field> {
        let retention = match self.auto_compaction() {
            Ok(Some(AutoCompaction::Periodic(age))) => age,
            Ok(Some(AutoCompaction::Revision(revisions))) => Duration::from_nanos(revisions),
            _ => Duration::ZERO,
        };
        let members = self.initial_members().unwrap_or_default();
        let pairs = members
            .iter()
            .flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")));
        let mut pairs: Vec<String> = pairs.collect();
        pairs.sort();
        vec![
            (
                "initial-advertise-peer-urls",
                urls(&self.cluster.initial_advertise_peer_urls),
            ),
            (
                "advertise-client-urls",
                urls(&self.cluster.advertise_client_urls),
            ),
            ("initial-cluster", Box::new(pairs.join(","))),
            (
                "initial-cluster-state",
                Box::new(self.cluster.initial_cluster_state.to_string()),
            ),
            (
                "initial-cluster-token",
                Box::new(self.cluster.initial_cluster_token.clone()),
            ),
            ("pre-vote", Box::new(self.raft.pre_vote)),
            (
                "corrupt-check-time-interval",
                Box::new(self.recovery.corrupt_check_time),
            ),
            (
                "compact-check-time-interval",
                Box::new(self.recovery.compact_hash_check_time),
            ),
            (
                "auto-compaction-mode",
                Box::new(self.storage.auto_compaction_mode.clone()),
            ),
            ("auto-compaction-retention", Box::new(retention)),
            ("max-learners", Box::new(self.cluster.max_learners)),
            // As in etcd, this is fixed regardless of the flag.
            ("v2-deprecation", Box::new("write-only")),
        ]
    }

    fn describe_discovery(&self) -> Vec<Field> {
        let discovery = &self.discovery;
        let path = |path: &Path| Box::new(path.to_path_buf());
        vec![
            ("discovery-token", Box::new(discovery.token.clone())),
            (
                "discovery-endpoints",
                Box::new(discovery.endpoints.join(",")),
            ),
            ("discovery-dial-timeout", Box::new(discovery.dial_timeout)),
            (
                "discovery-request-timeout",
                Box::new(discovery.request_timeout),
            ),
            (
                "discovery-keepalive-time",
                Box::new(discovery.keepalive_time),
            ),
            (
                "discovery-keepalive-timeout",
                Box::new(discovery.keepalive_timeout),
            ),
            (
                "discovery-insecure-transport",
                Box::new(discovery.insecure_transport),
            ),
            (
                "discovery-insecure-skip-tls-verify",
                Box::new(discovery.insecure_skip_tls_verify),
            ),
            ("discovery-cert", path(&discovery.cert)),
            ("discovery-key", path(&discovery.key)),
            ("discovery-cacert", path(&discovery.cacert)),
            (
                "discovery-user",
                Box::new(discovery.login().map_or("", |(name, _)| name).to_owned()),
            ),
        ]
    }
}

fn urls(urls: &[Url]) -> Box<dyn LogValue> {
    Box::new(urls.iter().map(Url::to_string).collect::<Vec<_>>())
}

fn names(names: &BTreeSet<String>) -> Box<dyn LogValue> {
    Box::new(names.iter().cloned().collect::<Vec<_>>())
}
