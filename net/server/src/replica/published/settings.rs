//! The settings in force on this member.

use super::Published;
use reeve_api::settingspb::ClusterSettings;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

/// The cluster's settings, and this member's flags that they can override.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    pub(crate) cluster: ClusterSettings,
    /// The flags that differ from their defaults.
    pub(crate) flags: ClusterSettings,
    /// The cluster's value of each setting, otherwise the flag's, otherwise the default.
    pub(crate) effective: ClusterSettings,
}

impl Settings {
    pub(crate) fn new(cluster: ClusterSettings, flags: ClusterSettings) -> Self {
        let own = ClusterSettings::defaults().overridden_by(&flags);
        Settings {
            effective: own.overridden_by(&cluster),
            cluster,
            flags,
        }
    }
}

impl Published {
    /// The settings as of the applied index. This takes a lock, so it is not for the path of every request.
    pub(crate) fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn set_settings(&self, settings: Arc<Settings>) {
        let quota = settings.effective.quota.unwrap_or_default();
        self.quota_bytes.store(quota.bytes, Ordering::Relaxed);
        *self.settings.lock().unwrap_or_else(PoisonError::into_inner) = settings;
    }
}
