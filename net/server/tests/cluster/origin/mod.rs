//! Members replicate only with members whose data has the same origin.

mod copied;
mod jump;
mod random;
mod runbooks;
mod upgrade;

use std::path::{Path, PathBuf};
use std::time::Duration;

use reeve_api::etcdserverpb::{
    AuthUserListRequest, AuthUserListResponse, LeaseLeasesRequest, LeaseLeasesResponse,
    RangeRequest, RangeResponse, auth_methods, kv_methods, lease_methods,
};
use tempfile::TempDir;

use crate::bad_input::{LeaderView, assert_logs, identifiers};
use crate::members::{Cluster, Plan};
use crate::rebuild::await_three_voters;
use reeve_testing::command::{self, Output};
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::server::Server;
use reeve_testing::{assert_success, ports, programs, run, scheduler, wait};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The default of `--initial-cluster-token`. A restore with it repeats the cluster ID and the member IDs.
const SAME_TOKEN: &str = "etcd-cluster";

const OUTVOTED: &str = "this member cannot serve, because a majority of the voters";

/// Runs `reevectl` and `reeveutl`, and keeps the snapshots.
struct Operator {
    reevectl: PathBuf,
    reeveutl: PathBuf,
    snapshots: TempDir,
}

impl Operator {
    /// Returns `None` if the test is skipped.
    fn new(test: &str) -> Option<Operator> {
        programs::only_for_reeve(test).then_some(())?;
        Some(Operator {
            reevectl: programs::built_program("reevectl")?,
            reeveutl: programs::built_program("reeveutl")?,
            snapshots: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory"),
        })
    }

    fn run(&self, program: &Path, arguments: &str) -> Output {
        let mut command = command::isolated(program);
        command.current_dir(self.snapshots.path());
        command::run(command.args(arguments.split(' ')), b"", TIMEOUT)
    }

    fn try_ctl(&self, server: &Server, command: &str) -> Output {
        let arguments = format!("--endpoints={} {command}", server.endpoint());
        self.run(&self.reevectl, &arguments)
    }

    fn ctl(&self, server: &Server, command: &str) -> String {
        let output = self.try_ctl(server, &format!("--command-timeout=30s {command}"));
        assert_success!(output.code, "{command}: {}", output.stderr);
        output.stdout
    }

    /// Kills a member, and replaces its data with a snapshot.
    fn restore(&self, server: &mut Server, snapshot: &str, token: &str) {
        self.restore_with(&self.reeveutl, server, snapshot, token);
    }

    /// Like [`Operator::restore`], with this tool. Further flags may follow the name in `snapshot`.
    fn restore_with(&self, tool: &Path, server: &mut Server, snapshot: &str, token: &str) {
        server.kill();
        std::fs::remove_dir_all(server.data_dir()).expect("a data directory");
        let member = server.launch().cluster_config();
        let arguments = format!(
            "snapshot restore {snapshot} --data-dir={} --name={} --initial-cluster={} --initial-advertise-peer-urls={} \
             --initial-cluster-token={token}",
            server.data_dir().display(),
            member.name,
            member.initial_cluster,
            member.peer_url
        );
        let output = self.run(tool, &arguments);
        assert_success!(output.code, "{}", output.stderr);
    }

    /// Restores these members from one snapshot, and waits until they serve.
    fn restore_all(&self, cluster: &mut Cluster, members: &[usize], snapshot: &str, token: &str) {
        for member in members {
            self.restore(&mut cluster.members[*member], snapshot, token);
        }
        members.iter().for_each(|member| cluster.respawn(*member));
        await_ready(cluster, members);
    }
}

fn await_ready(cluster: &mut Cluster, members: &[usize]) {
    for member in members {
        let is_ready = cluster.members[*member].wait_until_ready();
        assert!(is_ready, "timed out: {}", cluster.printed());
    }
}

fn put(server: &Server, key: &str) {
    let put = || {
        run(async {
            Client::connect(&server.endpoint())
                .await
                .put(key.as_bytes(), b"v")
                .await
        })
    };
    wait::until_ok(TIMEOUT, put);
}

/// The keys with their revisions, the users and the leases that a linearizable client sees.
fn contents(server: &Server) -> String {
    let read = || {
        run(async {
            let mut client = Client::connect(&server.endpoint()).await;
            let all = RangeRequest {
                key: vec![0].into(),
                range_end: vec![0].into(),
                ..RangeRequest::default()
            };
            let keys: RangeResponse = client.call(kv_methods::RANGE, &all).await?;
            let (users, leases) = (AuthUserListRequest {}, LeaseLeasesRequest {});
            let users: AuthUserListResponse = client.call(auth_methods::USER_LIST, &users).await?;
            let leases: LeaseLeasesResponse =
                client.call(lease_methods::LEASE_LEASES, &leases).await?;
            let mut leases = Vec::from_iter(leases.leases.iter().map(|lease| lease.id));
            leases.sort_unstable();
            Ok::<_, tonic::Status>(format!("{:?}", (keys.kvs, users.users, leases)))
        })
    };
    wait::until_ok(TIMEOUT, read)
}

/// Asserts that a member has met a foreign peer, and has not served.
fn assert_kept_out(server: &Server) {
    assert_logs(server, &["failed to reach the peer", " mismatch: "]);
    let log = server.stderr.lines_so_far().concat();
    assert!(
        !log.contains(r#""ready to serve client requests""#),
        "{log}"
    );
}

fn assert_stops_serving(server: &mut Server) {
    let exit = server.wait_for_exit();
    assert!(
        exit.code == Some(1) && exit.stderr.contains(OUTVOTED),
        "{exit:?}"
    );
}

/// Follows the advice in [`OUTVOTED`] for the third member.
fn rebuild_third(cluster: &mut Cluster, old_id: u64) {
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.members[2].data_dir()).expect("a data directory");
    let exit = cluster.members[2]
        .launch()
        .subcommand("rebuild")
        .run_until_exit();
    assert_success!(exit.code, "{}", exit.stderr);
    cluster.restart(2);
    await_three_voters(cluster, 0, old_id);
    assert_eq!(contents(&cluster.members[2]), contents(&cluster.members[0]));
}

#[test]
fn one_restored_member_neither_serves_nor_disturbs_the_others() {
    let _permit = scheduler::shared();
    let Some(operator) = Operator::new("origin::one_restored") else {
        return;
    };
    let mut cluster = Plan::new(3).without_proxies().stable_leader().start();
    cluster.make_leader(0);
    let (_, ids) = identifiers(&cluster);
    put(&cluster.members[0], "before");
    operator.ctl(&cluster.members[0], "snapshot save backup");
    put(&cluster.members[0], "after");
    let before = LeaderView::of(&cluster, &[0, 1]);

    operator.restore(&mut cluster.members[2], "backup", SAME_TOKEN);
    let metrics = format!("127.0.0.1:{}", ports::free());
    let launch = cluster.members[2].launch().argument("--self-repair");
    cluster.members[2] = launch
        .argument(format!("--listen-metrics-urls=http://{metrics}"))
        .spawn();
    assert_logs(&cluster.members[2], &[OUTVOTED, "reeve rebuild"]);
    assert_logs(&cluster.members[0], &["origin mismatch", "created empty"]);
    for path in ["/readyz", "/health"] {
        let response = Http::connect(&metrics).request("GET", path, &[], "");
        let body = &response.body;
        assert!(response.status == 503 && body.contains(OUTVOTED), "{body}");
    }
    let report = operator.try_ctl(&cluster.members[0], "doctor").stdout;
    let finding = format!("member {:x} m3 has data of another origin", ids[2]);
    assert!(report.contains(&finding), "{report}");
    // Probes run this command, and it fails on any alarm.
    operator.ctl(&cluster.members[0], "endpoint health");
    put(&cluster.members[1], "meanwhile");
    assert_eq!(LeaderView::of(&cluster, &[0, 1]), before);
    assert_kept_out(&cluster.members[2]);
    rebuild_third(&mut cluster, ids[2]);

    // The ID that a restore gives this member has now been removed. A survivor must not stop a restored majority for that.
    cluster.pause(0);
    operator.restore_all(&mut cluster, &[1, 2], "backup", SAME_TOKEN);
    cluster.resume(0);
    assert_stops_serving(&mut cluster.members[0]);
    put(&cluster.members[2], "restored");
}

#[test]
fn a_survivor_stops_serving_even_if_it_came_from_the_same_backup() {
    let _permit = scheduler::shared();
    let Some(operator) = Operator::new("origin::survivor") else {
        return;
    };
    let mut cluster = Plan::new(3).without_proxies().start();
    let (_, ids) = identifiers(&cluster);
    put(&cluster.members[0], "before");
    operator.ctl(&cluster.members[0], "snapshot save backup");
    let saved = contents(&cluster.members[0]);
    for survivor_was_restored in [false, true] {
        if survivor_was_restored {
            operator.restore_all(&mut cluster, &[0, 1, 2], "backup", SAME_TOKEN);
        }
        put(&cluster.members[2], "after");
        cluster.pause(2);
        operator.restore_all(&mut cluster, &[0, 1], "backup", SAME_TOKEN);
        cluster.resume(2);
        assert_stops_serving(&mut cluster.members[2]);
        assert_eq!(contents(&cluster.members[0]), saved);
    }
    cluster.respawn(2);
    assert_logs(&cluster.members[2], &[OUTVOTED]);
    assert_kept_out(&cluster.members[2]);
    rebuild_third(&mut cluster, ids[2]);
}

#[test]
fn a_member_without_the_restored_users_stays_out_until_it_is_restored_too() {
    let _permit = scheduler::shared();
    let Some(operator) = Operator::new("origin::auth") else {
        return;
    };
    let plan = Plan::new(3).without_proxies();
    let mut cluster = plan.start_with(|_, launch| launch.argument("--bcrypt-cost=4"));
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "auth enable",
        "--user=root:secret snapshot save closed",
        "--user=root:secret auth disable",
        "snapshot save open",
    ] {
        operator.ctl(&cluster.members[0], command);
    }
    cluster.kill(2);
    operator.restore_all(&mut cluster, &[0, 1], "closed", "new");

    // On an empty directory and without a peer to ask, the member writes the first entries of a new cluster, which end where a
    // restored log starts.
    std::fs::remove_dir_all(cluster.members[2].data_dir()).expect("a data directory");
    let launch = cluster.members[2].launch();
    (0..2).for_each(|member| cluster.kill(member));
    cluster.members[2] = launch.argument("--initial-cluster-token=new").spawn();
    assert_logs(&cluster.members[2], &["failed to reach the peer"]);
    (0..2).for_each(|member| cluster.respawn(member));
    assert_logs(&cluster.members[2], &[OUTVOTED]);
    assert_kept_out(&cluster.members[2]);

    operator.restore(&mut cluster.members[2], "open", "new");
    cluster.respawn(2);
    assert_logs(&cluster.members[2], &[OUTVOTED]);
    assert_kept_out(&cluster.members[2]);

    operator.restore_all(&mut cluster, &[2], "closed", "new");
    let anonymous = operator.try_ctl(&cluster.members[2], "get key").stderr;
    assert!(anonymous.contains("user name is empty"), "{anonymous}");
}
