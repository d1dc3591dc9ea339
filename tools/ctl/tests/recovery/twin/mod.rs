//! Twin runs for the tools: every long-running command runs with etcdctl and with `reevectl`, on one cluster and through the same
//! disturbances. `reevectl` must come through all of them. etcdctl must pass each check at least once, which validates the check.

mod bulk;
mod commands;
mod etcd;
pub mod relay;
mod scripts;
mod site;

use crate::tools::has_programs;
use bulk::BulkJobs;
use commands::{Jobs, Tool};
use reeve_testing::programs::Oracle;
use site::{Disturbance, Product, SHORT_TOKEN_TTL, Site};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

fn find_etcdctl() -> Option<PathBuf> {
    let oracle = Oracle::find("twin runs of the tools").filter(|_| has_programs())?;
    Some(oracle.etcdctl())
}

fn assert_no_command_is_lost(site: &mut Site, etcdctl: &Path, disturbances: &[Disturbance]) {
    let mut losses = Vec::new();
    let mut control_passes = BTreeMap::new();

    for &disturbance in disturbances {
        site.begin(&format!("{disturbance:?}"));
        let mut control = Jobs::start(site, Tool::Etcdctl(etcdctl.to_owned()));
        let mut subject = Jobs::start(site, Tool::Reevectl);
        if disturbance == Disturbance::StalledLeader {
            control.start_short_lock(site);
            subject.start_short_lock(site);
        }
        let bulk = BulkJobs::start(site);

        site.disturb(disturbance);
        site.write(0);
        control.conclude(site);
        subject.conclude(site);
        bulk.finish(site);

        let lost = subject.lost(site, commands::TIMEOUT);
        // etcdctl has had that time too, and some of its commands stall for good.
        let control_lost = control.lost(site, Duration::from_millis(500));
        println!(
            "{disturbance:?}: reevectl lost {:?}, etcdctl {:?}",
            lost.keys(),
            control_lost.keys()
        );

        losses.extend(
            lost.iter()
                .map(|(name, output)| format!("{disturbance:?}, {name}: {output}")),
        );
        for name in control.names() {
            *control_passes.entry(name).or_insert(false) |= !control_lost.contains_key(name);
        }
    }

    assert!(losses.is_empty(), "{}", losses.join("\n"));
    // etcdctl may lose the short lock in its only run.
    control_passes.remove("lock, short");
    assert!(
        control_passes.values().all(|passes| *passes),
        "{control_passes:?}"
    );
}

#[test]
fn reevectl_loses_no_long_command() {
    reeve_testing::tier::require!(Release);
    let Some(etcdctl) = find_etcdctl() else {
        return;
    };
    let mut site = Site::start(Product::Reeve, SHORT_TOKEN_TTL);
    let disturbances = [
        Disturbance::Compaction,
        Disturbance::ExpiredToken,
        Disturbance::RollingRestart,
        Disturbance::Crash,
        Disturbance::Outage,
    ];
    assert_no_command_is_lost(&mut site, &etcdctl, &disturbances);
}
