//! Measures consistent lists through a real kube-apiserver: create a ConfigMap, list the Secrets, and repeat.

use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use reeve_bench::figures::median;

use super::{Benchmark, DEFAULTS};
use crate::bench::Bench;
use crate::command::{self, Job, run};
use crate::error::{LabError, LabResult};
use crate::files;
use crate::results::{Figure, lower};
use crate::server::{Setup, free_port};

pub(crate) const LISTS: Benchmark = Benchmark {
    name: "lists",
    title: "consistent lists through kube-apiserver",
    method: "A real API server on one member creates a ConfigMap and then lists the Secrets, 60 times.",
    seconds: 13,
    measure: consistent_lists,
    ..DEFAULTS
};

const START_TIMEOUT: Duration = Duration::from_secs(120);

const API_SERVER_FLAGS: &str = "--cert-dir=. --bind-address=127.0.0.1 --advertise-address=192.0.2.1 --endpoint-reconciler-type=none \
    --token-auth-file=tokens --service-account-key-file=key --service-account-signing-key-file=key --service-account-issuer=lab \
    --service-cluster-ip-range=10.96.0.0/24";

/// Dropping it kills the API server.
struct ApiServer {
    job: Job,
    port: u16,
}

impl ApiServer {
    fn start(binary: &Path, endpoint: &str, directory: &Path) -> LabResult<Self> {
        run(Command::new("openssl")
            .args(["genrsa", "-out", "key"])
            .current_dir(directory))?;
        files::write(&directory.join("tokens"), "lab,admin,1,system:masters\n")?;
        let port = free_port()?;
        let flags =
            format!("{API_SERVER_FLAGS} --etcd-servers=http://{endpoint} --secure-port={port}");
        let log = directory.join("kube-apiserver.log");
        let job = Job::start(command::new(binary, &flags).current_dir(directory), &log)?;
        let (mut server, start) = (ApiServer { job, port }, Instant::now());
        for path in ["readyz", "api/v1/namespaces/default"] {
            while let Err(error) = run(server.add_request(&mut Command::new("curl"), path)) {
                server.job.check_running()?;
                if start.elapsed() > START_TIMEOUT {
                    return Err(error);
                }
                sleep(Duration::from_millis(200));
            }
        }
        Ok(server)
    }

    fn add_request<'a>(&self, curl: &'a mut Command, path: &str) -> &'a mut Command {
        curl.args(
            "--silent --show-error --fail --fail-early --max-time 20 --insecure --noproxy * --output /dev/null"
                .split(' '),
        )
        .args([
            "--oauth2-bearer",
            "lab",
            &format!("https://127.0.0.1:{}/{path}", self.port),
        ])
    }
}

fn consistent_lists(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let missing = || LabError::Unsupported("this benchmark needs --kube-apiserver".into());
    let binary = bench.lab.kube_apiserver.as_ref().ok_or_else(missing)?;
    let server = bench.start(Setup::members(1))?;
    let api = ApiServer::start(binary, &server.endpoints(), server.directory())?;
    let lists = bench.count(60);
    // One process sends all requests, so that they share a connection.
    let mut curl = Command::new("curl");
    for number in 0..lists {
        let object = format!(r#"{{"metadata": {{"name": "busy-{number}"}}}}"#);
        api.add_request(&mut curl, "api/v1/namespaces/default/configmaps")
            .args(["--json", &object, "--next"]);
        api.add_request(&mut curl, "api/v1/namespaces/default/secrets")
            .args(["--write-out", "%{time_total}\n"])
            .args((number + 1 < lists).then_some("--next"));
    }
    let output = run(&mut curl)?;
    let seconds = output.lines().filter_map(|line| line.parse().ok());
    let seconds =
        median(seconds.collect()).ok_or(LabError::Command(format!("curl printed {output:?}")))?;
    let name = "Consistent list of a quiet resource through kube-apiserver, p50, ms";
    Ok(vec![lower(name, seconds * 1e3)])
}
