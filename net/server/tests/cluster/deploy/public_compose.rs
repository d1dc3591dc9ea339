//! Changes only the image in compose files like those that etcd's users have published. Each file in `public/compose` names its
//! source. A service whose name has `@N@` stands for three.

use std::path::Path;

use yaml_rust2::{Yaml, YamlLoader};

use super::client::Client;
use super::host::{Host, address};
use super::machine::{Machine, Processes, Product};
use super::{file, public_file};
use reeve_testing::programs::{Oracle, only_for_reeve};
use reeve_testing::scheduler;

struct Service {
    name: String,
    /// Empty for the image's default.
    command: Vec<String>,
    /// As `NAME=VALUE`.
    environment: Vec<String>,
    /// The mount point of its volume.
    volume: Option<String>,
}

impl Service {
    fn parse(text: &str) -> Service {
        let document = YamlLoader::load_from_str(text).expect("invalid YAML");
        let services = document[0]["services"].as_hash().expect("no services");
        let (name, service) = services.front().expect("no service");

        let string = |yaml: &Yaml| yaml.as_str().expect("not a string").to_owned();
        let words = |key: &str| match &service[key] {
            Yaml::Array(items) => items.iter().map(string).collect(),
            Yaml::String(line) => line.split_whitespace().map(str::to_owned).collect(),
            _ => Vec::<String>::new(),
        };
        let mount_point = |volume: &String| Some(volume.split_once(':')?.1.to_owned());
        Service {
            name: string(name),
            command: [words("entrypoint"), words("command")].concat(),
            environment: words("environment"),
            volume: words("volumes").first().and_then(mount_point),
        }
    }

    /// The command of process 1. etcd works in `/`, as in its older images. For Bitnami's files, Reeve's script starts etcd too.
    fn command_line(&self, product: Product) -> Vec<String> {
        let image = file("Dockerfile");
        let instructions = |name| {
            image
                .lines()
                .filter_map(move |line| line.strip_prefix(name))
        };
        let directory = match product {
            Product::Etcd => "/",
            Product::Reeve => instructions("WORKDIR ").next_back().expect("no WORKDIR"),
        };
        let default = instructions("CMD ").next_back().expect("no CMD");
        let mut command = self.command.clone();
        if command.is_empty() {
            command = serde_json::from_str(default).expect("invalid argument list");
        }

        let mut line = ["env", "-i", "-C", directory].map(str::to_owned).to_vec();
        line.extend(instructions("ENV ").map(str::to_owned));
        line.extend(self.environment.iter().cloned());
        // The control is a newer etcd, which knows only the new name of this flag.
        line.extend(command.into_iter().map(|word| match (product, &*word) {
            (Product::Etcd, "--log-output") => "--log-outputs".to_owned(),
            _ => word,
        }));
        line
    }
}

/// The containers of one file.
struct Project {
    oracle: Oracle,
    services: Vec<Service>,
    hosts: Vec<Host>,
}

impl Project {
    /// Creates new containers, with their volumes in `volumes`.
    fn up(&self, product: Product, volumes: &Path) -> Vec<(Processes, Machine)> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/image/reeve-start");
        let start = |(service, host): (&Service, &Host)| {
            let mut machine = Machine::new(&self.oracle, product);
            for directory in ["/var/lib/etcd", "/var/lib/reeve"] {
                std::fs::create_dir_all(machine.path(directory)).expect("mkdir failed");
            }
            let installed = machine.path("/usr/local/bin/reeve-start");
            std::os::unix::fs::symlink("/opt/reeve-start", installed).expect("failed to link");
            machine.mount(&script, "/opt/reeve-start");

            if let Some(mount_point) = &service.volume {
                let volume = volumes.join(&service.name);
                std::fs::create_dir_all(&volume).expect("mkdir failed");
                machine.mount(&volume, mount_point);
            }
            let command = service.command_line(product);
            (machine.start(host, &service.name, &command), machine)
        };
        self.services.iter().zip(&self.hosts).map(start).collect()
    }

    /// A client of one service, on another host.
    fn client(&self, number: usize) -> Client<'_> {
        let variables = self.services[number].environment.iter();
        let passwords = variables.filter_map(|line| line.strip_prefix("ETCD_ROOT_PASSWORD="));
        let users = passwords.map(|password| format!("--user=root:{password}"));
        let endpoint = format!("--endpoints={}:2379", address(number));
        Client {
            oracle: &self.oracle,
            host: self.hosts.last().expect("no bridge host"),
            flags: users.chain([endpoint]).collect(),
        }
    }
}

/// Reeve must have the members that etcd has, both on new volumes and on etcd's.
fn change_the_image(name: &str) {
    let _permit = scheduler::shared();
    let text = public_file(&format!("compose/{name}.yaml"));
    let count = if text.contains("@N@") { 3 } else { 1 };
    let service = |number: usize| Service::parse(&text.replace("@N@", &number.to_string()));
    let services: Vec<Service> = (1..=count).map(service).collect();
    let names: Vec<&str> = services.iter().map(|service| &*service.name).collect();
    let oracle = Oracle::find(name).filter(|_| only_for_reeve(name));
    let Some((oracle, hosts)) = oracle.zip(Host::several(name, &names)) else {
        return;
    };
    let project = Project {
        oracle,
        services,
        hosts,
    };
    let (first, last) = (project.client(0), project.client(count - 1));
    let volumes = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("no temp dir");
    let (old, new) = (volumes.path().join("old"), volumes.path().join("new"));

    let containers = project.up(Product::Etcd, &old);
    first.run("put key etcd");
    let members = first.members(count);
    drop(containers);

    let containers = project.up(Product::Reeve, &new);
    assert_eq!(first.members(count), members);
    first.run("put key reeve");
    assert_eq!(last.value("key"), "reeve");
    drop(containers);

    let volume = std::fs::read_dir(old.join(&project.services[0].name));
    if volume.is_ok_and(|mut files| files.next().is_some()) {
        let _containers = project.up(Product::Reeve, &old);
        assert_eq!(first.members(count), members);
        assert_eq!(last.value("key"), "etcd");
    }
}

macro_rules! files {
    ($($name:ident),*) => {
        $(#[test]
        fn $name() {
            change_the_image(stringify!($name));
        })*
    };
}

files!(
    bitnami_cluster,
    bitnami_data_volume,
    bitnami_root_password,
    bitnami_with_v2,
    default_peer_url,
    entry_point,
    flags_and_variables,
    former_flag_name,
    name_only,
    relative_data_directory
);
