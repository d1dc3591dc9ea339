//! The metric that shows which feature gates are enabled.

use super::text::{Exposition, Kind};
use crate::config::FeatureGates;
use std::sync::OnceLock;

/// A process runs one server, whose gates never change.
static GATES: OnceLock<FeatureGates> = OnceLock::new();

/// Records the values from `--feature-gates`.
pub(crate) fn record_features(gates: &FeatureGates) {
    GATES.get_or_init(|| gates.clone());
}

pub(super) fn write(to: &mut Exposition) {
    let name = "etcd_server_feature_enabled";
    to.family(Kind::Gauge, name, "Whether a feature gate is on.");
    for (gate, stage, is_on) in GATES.get().into_iter().flat_map(FeatureGates::all) {
        let labels = [("name", gate), ("stage", stage)];
        to.sample(name, &labels, f64::from(u8::from(is_on)));
    }
}
