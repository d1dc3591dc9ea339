//! The metrics that are computed at scrape time.

use super::alarm;
use super::cluster::ClusterOptions;
use crate::config::{CLUSTER_VERSION, COMMIT, ETCD_VERSION, REEVE_VERSION};
use crate::metrics::{self, Exposition, Kind};
use crate::replica::journal::system_time_ms;
use crate::replica::published::Published;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::budget::budget;
use crate::runtime::reactor;
use crate::runtime::tls::CertificateFiles;
use reeve_api::etcdserverpb::AlarmType;
use reeve_engine::auth::AuthState;
use reeve_engine::btree::{TreeId, View as _};
use reeve_engine::jump::lead_over_clock;
use reeve_engine::mvcc::State;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The range end of [`reeve_v2::PREFIX`].
const V2_END: &[u8] = b"/_etcd/v20";

/// Computes the metrics, in the Prometheus text format.
pub(super) async fn collect(handle: &SequencerHandle, options: &ClusterOptions) -> String {
    let mut to = Exposition::default();
    let (published, own) = (&handle.published, handle.identity.member);
    member(published, own, &mut to);
    peers(published, own, &mut to);
    peer_port(published, options, &mut to);
    client_memory(&mut to);
    super::space_readings::expose(published, &mut to);
    super::settings::expose(&published.settings(), &mut to);
    super::clients::expose_limits(&published.clients, &mut to);
    to.single(
        Kind::Gauge,
        "reeve_warm_up_limit_bytes",
        "Size of the largest store that this member reads into the page cache after a start.",
        handle.store().reader().space().page_cache_bytes() as f64,
    );
    to.single(
        Kind::Gauge,
        reeve_doctor::MAX_LEARNERS_METRIC,
        "The value of --max-learners.",
        f64::from(options.max_learners),
    );
    certificate_expiries(Arc::clone(&options.certificates), &mut to).await;
    // The store's metrics are omitted if it cannot be read.
    let states = handle.read(|reader| {
        let view = reader.view();
        let keys = view.count_live(TreeId::Keys, &[], None)?;
        let v2_keys = view.count_live(TreeId::Keys, reeve_v2::PREFIX.as_bytes(), Some(V2_END))?;
        Ok((State::load(&view)?, AuthState::load(&view)?, keys, v2_keys))
    });
    if let Ok((state, auth, keys, v2_keys)) = states.await {
        store(&state, &auth, keys, &mut to);
        let help = "Keys of the v2 API if authentication is disabled, and otherwise 0.";
        let unprotected = if auth.enabled { 0 } else { v2_keys };
        to.single(
            Kind::Gauge,
            "reeve_v2_unprotected_keys",
            help,
            unprotected as f64,
        );
    }
    super::quotas::expose(handle, &mut to).await;
    if let Ok(alarms) = alarm::raised(handle).await {
        let name = "etcd_debugging_server_alarms";
        to.family(Kind::Gauge, name, "Active alarms, by member.");
        for raised in alarms {
            let member = format!("{:x}", raised.member);
            let kind = i32::try_from(raised.kind).map(AlarmType::try_from);
            let kind = match kind {
                Ok(Ok(kind)) => kind.as_str_name(),
                _ => "UNKNOWN",
            };
            let labels = [("server_id", &*member), ("alarm_type", kind)];
            to.sample(name, &labels, 1.0);
        }
    }
    to.finish()
}

async fn certificate_expiries(files: Arc<CertificateFiles>, to: &mut Exposition) {
    let name = "reeve_certificate_expiration_timestamp_seconds";
    let help = "Unix time at which the next certificate expires, by the flag that names its file.";
    to.family(Kind::Gauge, name, help);
    if !files.is_empty() {
        for (flag, expiry) in reactor::spawn_blocking(move || files.expiries()).await {
            to.sample(name, &[("flag", flag)], expiry as f64);
        }
    }
}

fn client_memory(to: &mut Exposition) {
    let name = "reeve_client_memory_bytes";
    to.family(
        Kind::Gauge,
        name,
        "Memory held on behalf of clients, by pool.",
    );
    for (label, pool) in budget().pools() {
        to.sample(name, &[("pool", label)], pool.used() as f64);
    }
    let name = "reeve_client_memory_limit_bytes";
    to.family(
        Kind::Gauge,
        name,
        "Size of each pool of the memory budget. Above it, clients are slowed down.",
    );
    for (label, pool) in budget().pools() {
        to.sample(name, &[("pool", label)], pool.limit() as f64);
    }
}

/// A version without its patch level, which is how etcd reports the cluster version.
fn major_minor(version: &str) -> &str {
    version
        .rsplit_once('.')
        .map_or(version, |(major_minor, _)| major_minor)
}

fn gauge_of(is_true: bool) -> f64 {
    f64::from(u8::from(is_true))
}

#[rustfmt::skip]
fn member(published: &Published, own: u64, to: &mut Exposition) {
    let leader = published.leader();
    let long_reads = published.hashes.load(Ordering::Relaxed) + published.snapshots.load(Ordering::Relaxed);
    for (name, help, value) in [
        ("etcd_server_has_leader", "Whether this member has a leader.", gauge_of(leader != 0)),
        ("etcd_server_is_leader", "Whether this member is the leader.", gauge_of(leader == own)),
        ("etcd_server_is_learner", "Whether this member is a learner.", gauge_of(published.is_learner())),
        ("etcd_server_proposals_committed_total", "Raft entries committed.", published.committed() as f64),
        ("etcd_server_proposals_applied_total", "Raft entries applied by this member.", published.applied() as f64),
        ("etcd_server_quota_backend_bytes", "Storage quota, in bytes.", published.reported_quota() as f64),
        ("reeve_backup_archived_timestamp_seconds", "Time up to which a continuous backup has stored all changes, as reported to this member; 0 if none has reported.", published.journal.archived_time_ms() as f64 / 1000.0),
        ("reeve_server_stalled", "Whether this member has work but makes no progress.", gauge_of(published.stall.is_stalled())),
        (reeve_doctor::reported::OUT_OF_SPACE, "Whether this member has raised NOSPACE because its quota or disk is full. That alarm clears by itself.", gauge_of(published.is_space_alarm_raised())),
        ("etcd_mvcc_db_open_read_transactions", "Snapshots and hashes in progress; the pages they pin cannot be reused.", f64::from(long_reads)),
        ("etcd_mvcc_db_total_size_in_bytes", "Used and freed bytes of the page file. As in etcd, preallocated space is not counted.", published.file_bytes() as f64),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", "Bytes of the page file that are in use.", published.used_bytes() as f64),
    ] {
        to.single(Kind::Gauge, name, help, value);
    }
    let id = format!("{own:x}");
    let cluster_version = published.is_version_settled().then_some(major_minor(CLUSTER_VERSION));
    for (name, help, label, value) in [
        ("etcd_server_id", "The ID of this member.", "server_id", Some(id.as_str())),
        ("etcd_server_version", "The etcd version that this server is compatible with.", "server_version", Some(ETCD_VERSION)),
        ("etcd_cluster_version", "The version that the cluster has agreed on.", "cluster_version", cluster_version),
        ("reeve_version", "The version of Reeve.", "version", Some(REEVE_VERSION)),
        ("reeve_commit", "The commit that this server was built from.", "commit", Some(COMMIT)),
    ] {
        to.family(Kind::Gauge, name, help);
        if let Some(value) = value {
            to.sample(name, &[(label, value)], 1.0);
        }
    }
}

fn peers(published: &Published, own: u64, to: &mut Exposition) {
    let own = format!("{own:x}");
    let peers = published.activity.all();
    for (name, help, counts_all) in [
        (
            "etcd_network_active_peers",
            "Peers that are connected.",
            false,
        ),
        (
            "etcd_network_known_peers",
            "Peers in this member's view of the cluster.",
            true,
        ),
    ] {
        to.family(Kind::Gauge, name, help);
        for (peer, is_active) in &peers {
            let peer = format!("{peer:x}");
            let labels = [("Local", &*own), ("Remote", &*peer)];
            to.sample(name, &labels, gauge_of(counts_all || *is_active));
        }
    }
    let name = reeve_doctor::ORIGIN_METRIC;
    let help = "Whether a peer is refused because its data has another origin or cluster ID.";
    to.family(Kind::Gauge, name, help);
    for (peer, _) in &peers {
        let is_foreign = published.foreign.contains(*peer);
        let labels = [("Local", &*own), ("Remote", &*format!("{peer:x}"))];
        to.sample(name, &labels, gauge_of(is_foreign));
    }
    let name = "etcd_network_disconnected_peers_total";
    to.family(Kind::Counter, name, "Peer disconnections.");
    for (peer, _) in &peers {
        let disconnection_count = metrics::peer(*peer).disconnections();
        let peer = format!("{peer:x}");
        let labels = [("Local", &*own), ("Remote", &*peer)];
        to.sample(name, &labels, disconnection_count as f64);
    }
}

fn peer_port(published: &Published, options: &ClusterOptions, to: &mut Exposition) {
    to.single(
        Kind::Gauge,
        "reeve_peer_secret_enabled",
        "Whether this member has a peer secret.",
        gauge_of(options.credentials.has_peer_secret()),
    );
    to.single(
        Kind::Gauge,
        "reeve_peer_port_bypasses_auth",
        "Whether authentication is enabled, but other hosts need neither a certificate nor a secret on the peer port.",
        gauge_of(published.auth().enabled && options.has_unprotected_peer_url),
    );
}

#[rustfmt::skip]
fn store(state: &State, auth: &AuthState, keys: u64, to: &mut Exposition) {
    let lead = lead_over_clock(state.revision, system_time_ms()).unwrap_or_default();
    for (name, help, value) in [
        ("etcd_debugging_mvcc_current_revision", "The revision of the store.", state.revision),
        ("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction.", state.compacted),
        ("reeve_history_revisions", "Revisions since the last compaction.", state.revision - state.compacted.max(1)),
        ("reeve_revision_ahead_of_clock_seconds", "Time until the revision jump of a recovery can pass the current revision; 0 up to a minute.", lead.as_secs().cast_signed()),
        ("etcd_debugging_mvcc_keys_total", "Number of keys.", i64::try_from(keys).unwrap_or(i64::MAX)),
        ("etcd_debugging_auth_revision", "The revision of users and roles.", i64::try_from(auth.revision).unwrap_or(i64::MAX)),
    ] {
        to.single(Kind::Gauge, name, help, value as f64);
    }
}
