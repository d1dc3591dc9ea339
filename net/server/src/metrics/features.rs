//! The metric that shows which feature gates are enabled.

use super::{Exposition, Kind};
use crate::config::FeatureGates;
use crate::runtime::scope::MemberLocal;

static GATES: MemberLocal<Option<FeatureGates>> = MemberLocal::new();

/// Records the values from `--feature-gates`.
pub(crate) fn record_features(gates: &FeatureGates) {
    GATES.with(|recorded| *recorded = Some(gates.clone()));
}

pub(super) fn write(to: &mut Exposition) {
    let name = "etcd_server_feature_enabled";
    to.family(Kind::Gauge, name, "Whether a feature gate is on.");
    for (gate, stage, is_on) in GATES.get().iter().flat_map(FeatureGates::all) {
        let labels = [("name", gate), ("stage", stage)];
        to.sample(name, &labels, f64::from(u8::from(is_on)));
    }
}
