//! Puts the cluster's settings into effect on this member.

use crate::metrics::TimedDisk;
use crate::replica::published::{Published, Settings};
use prost::Message as _;
use reeve_api::settingspb::{ClusterSettings, Retention};
use reeve_client::settings::{Setting, summary};
use reeve_node::{AutoCompaction, Node};
use std::sync::Arc;
use std::time::Duration;

/// Notices when the node has applied a change of settings, or installed a snapshot with other settings.
#[derive(Debug)]
pub(super) struct SettingsWatch {
    flags: ClusterSettings,
    /// The hash of the settings in effect; `None` before the first check.
    hash: Option<u64>,
}

impl SettingsWatch {
    pub(super) fn start(
        flags: ClusterSettings,
        node: &mut Node<TimedDisk>,
        published: &Published,
    ) -> Self {
        let mut watch = SettingsWatch { flags, hash: None };
        watch.check(node, published);
        watch
    }

    /// Call this before a turn's replies are sent, so that a change is in effect on the member that acknowledges it.
    pub(super) fn check(&mut self, node: &mut Node<TimedDisk>, published: &Published) {
        let hash = node.settings().hash();
        let previous = self.hash.replace(hash);
        if previous == Some(hash) {
            return;
        }

        // Settings are checked before they are proposed or restored.
        let cluster = ClusterSettings::decode(node.settings().encoded().clone());
        let cluster = cluster.unwrap_or_else(|error| {
            crate::error!("the cluster's settings are unreadable, so the flags apply", "error" => error.to_string());
            ClusterSettings::default()
        });
        let settings = Settings::new(cluster, self.flags.clone());
        if previous.unwrap_or_default() != hash {
            log(&settings);
        }
        apply(Arc::new(settings), node, published);
    }
}

fn apply(settings: Arc<Settings>, node: &mut Node<TimedDisk>, published: &Published) {
    let effective = &settings.effective;
    node.set_auto_compaction(effective.retention.and_then(auto_compaction));
    node.set_quota(effective.quota.unwrap_or_default().bytes);
    node.set_compact_by_space(effective.compact_by_space.unwrap_or_default().is_on);
    (published.clients).change(|rules| rules.set_permanent_limits(&effective.client_limits));
    published.set_settings(settings);
}

fn auto_compaction(retention: Retention) -> Option<AutoCompaction> {
    match (retention.milliseconds, retention.revisions) {
        (0, 0) => None,
        (0, revisions) => Some(AutoCompaction::Revision(revisions)),
        (age, _) => Some(AutoCompaction::Periodic(Duration::from_millis(age))),
    }
}

fn log(settings: &Settings) {
    crate::info!("applied the cluster's settings", "settings" => summary(&settings.cluster));

    // etcd's runbook raises the quota with the flag, which then seems to have no effect.
    for setting in Setting::ALL {
        if let Some(value) = setting.overridden_flag(&settings.cluster, &settings.flags) {
            let name = setting.name();
            crate::warn!(
                format!("--{name} has no effect, because the cluster's setting overrides it; change that with `reevectl setting set {name}`, or reset it"),
                "flag-value" => value,
                "setting-value" => setting.value(&settings.cluster).unwrap_or_default(),
            );
        }
    }
}
