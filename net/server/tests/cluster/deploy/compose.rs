//! Tests `deploy/compose.yaml`. Each service's command runs in its own network namespace, where service names resolve and its
//! volume is mounted at the expected path.

use std::process::Stdio;

use yaml_rust2::{Yaml, YamlLoader};

use super::host::{Host, address};
use super::{assert_one_cluster, file, folder_with_reeve, path_with};
use reeve_testing::launch::Process;
use reeve_testing::scheduler;

/// The relevant parts of a Compose service.
struct Service {
    name: String,
    command: Vec<String>,
    /// The mount point of its volume.
    mount_point: String,
}

fn services() -> Vec<Service> {
    let documents = YamlLoader::load_from_str(&file("compose.yaml")).expect("invalid YAML");
    let services = documents[0]["services"].as_hash().expect("no services");
    let text = |yaml: &Yaml| yaml.as_str().expect("not a string").to_string();
    let service = |(name, service): (&Yaml, &Yaml)| {
        let volume = text(&service["volumes"][0]);
        let (_, mount_point) = volume.split_once(':').expect("expected VOLUME:MOUNT_POINT");
        let command = service["command"].as_vec().expect("invalid argument list");
        Service {
            name: text(name),
            command: command.iter().map(text).collect(),
            mount_point: mount_point.to_string(),
        }
    };
    services.iter().map(service).collect()
}

#[test]
fn the_compose_file_starts_three_members() {
    let _permit = scheduler::shared();
    let services = services();
    let names: Vec<&str> = services
        .iter()
        .map(|service| service.name.as_str())
        .collect();
    assert_eq!(names.len(), 3);
    let Some(hosts) = Host::several("the_compose_file_starts_three_members", &names) else {
        return;
    };
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let path = path_with(&folder_with_reeve(folder.path()));
    let mut processes = Vec::new();
    let mut endpoints = Vec::new();
    for (number, (service, host)) in services.iter().zip(&hosts).enumerate() {
        let volume = folder.path().join(&service.name);
        std::fs::create_dir(&volume).expect("mkdir failed");
        // These mounts are private, because `ip netns exec` creates a mount namespace.
        let script = r#"mount -t tmpfs none "$(dirname "$MOUNTED")" && mkdir "$MOUNTED" &&
            mount --bind "$VOLUME" "$MOUNTED" && exec "$@""#;
        let child = host
            .shell(script)
            .arg("sh")
            .args(&service.command)
            .env("PATH", &path)
            .env("VOLUME", &volume)
            .env("MOUNTED", &service.mount_point)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        processes.push(Process::from(child.expect("failed to start the shell")));
        endpoints.push(format!("{}:2379", address(number)));
    }
    let bridge_host = hosts.last().expect("no bridge host");
    bridge_host.within(|| assert_one_cluster(&endpoints));
    for service in &services {
        let data = folder.path().join(&service.name).join("data");
        assert!(data.is_dir(), "{} has no data directory", service.name);
    }
}

/// Checks the container options without which the server would fall back from io_uring or fail to start.
#[test]
fn the_compose_file_allows_io_uring() {
    let text = file("compose.yaml");
    assert!(text.contains("seccomp:./seccomp.json"), "{text}");
    assert!(text.contains("memlock: -1"), "{text}");
}
