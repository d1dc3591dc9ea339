//! Tests the files in `deploy/` by running their exact command lines. The Procfile and the Compose file must each start three
//! members, the image's command must start one member, and a member must be able to serve under the seccomp profile.
//! Compose files and systemd units that were written for etcd must work too.
//!
//! No container engine is needed: network namespaces replace the container network, and the tests load the seccomp profile
//! themselves.

mod client;
mod compose;
mod default_host;
mod hard_links;
mod host;
mod image;
mod image_data;
mod machine;
mod procfile;
mod profile;
mod public_compose;
mod public_units;
mod rpm;
mod sandbox;
mod seccomp;
mod systemd;

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::members::statuses;
use reeve_testing::grpc::Client;
use reeve_testing::{programs, run, wait};

/// Time limit for three members to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads a file in `deploy/`.
fn file(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../deploy")
        .join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Reads a file in `public/`.
fn public_file(name: &str) -> String {
    file(&format!("../net/server/tests/cluster/deploy/public/{name}"))
}

/// Creates a directory that contains the server under test as `reeve`, the name that the files use.
fn folder_with_reeve(below: &Path) -> PathBuf {
    let folder = below.join("bin");
    std::fs::create_dir(&folder).expect("mkdir failed");
    std::os::unix::fs::symlink(programs::under_test(), folder.join("reeve"))
        .expect("failed to create the link");
    folder
}

/// Returns `PATH` with `folder` prepended.
fn path_with(folder: &Path) -> String {
    let path = std::env::var("PATH").unwrap_or_default();
    format!("{}:{path}", folder.display())
}

/// Asserts that the endpoints form one working cluster: a write through one can be read through all.
fn assert_one_cluster(endpoints: &[String]) {
    let clusters: Vec<_> = wait::until_ok(START_TIMEOUT, || {
        let statuses = run(statuses(endpoints));
        let with_leader = statuses
            .iter()
            .map(|status| status.clone().filter(|status| status.leader != 0));
        with_leader.collect::<Option<_>>().ok_or(statuses)
    });
    let header = |index: usize| clusters[index].header.expect("missing header");
    let mut members: Vec<u64> = Vec::new();
    for index in 0..endpoints.len() {
        assert_eq!(header(index).cluster_id, header(0).cluster_id);
        assert_eq!(clusters[index].leader, clusters[0].leader);
        members.push(header(index).member_id);
    }
    members.sort_unstable();
    members.dedup();
    assert_eq!(
        members.len(),
        endpoints.len(),
        "two members have the same ID"
    );
    run(async {
        for (number, endpoint) in endpoints.iter().enumerate() {
            let value = format!("value {number}");
            let mut client = Client::connect(endpoint).await;
            client
                .put(b"key", value.as_bytes())
                .await
                .expect("put failed");
            for endpoint in endpoints {
                let mut client = Client::connect(endpoint).await;
                let response = client.get(b"key").await.expect("get failed");
                assert_eq!(response.kvs[0].value, value.as_bytes(), "{endpoint}");
            }
        }
    });
}
