//! Measures consistent lists through a real kube-apiserver: create a ConfigMap, list the Secrets, and repeat.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::{Duration, Instant};

use reeve_bench::compare::median;

use super::scenarios::Bench;
use crate::build::run;
use crate::error::{LabError, LabResult};
use crate::files;
use crate::measure::{Figure, figure};
use crate::server::free_port;

const LISTS: usize = 60;
const START_TIMEOUT: Duration = Duration::from_secs(120);

const API_SERVER_FLAGS: &str = "--cert-dir=. --bind-address=127.0.0.1 --advertise-address=192.0.2.1 --endpoint-reconciler-type=none \
    --token-auth-file=tokens --service-account-key-file=key --service-account-signing-key-file=key --service-account-issuer=lab \
    --service-cluster-ip-range=10.96.0.0/24";

/// Dropping it kills the API server.
struct ApiServer {
    child: Child,
    port: u16,
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl ApiServer {
    fn start(binary: &Path, endpoint: &str, directory: &Path) -> LabResult<Self> {
        run(Command::new("openssl")
            .args(["genrsa", "-out", "key"])
            .current_dir(directory))?;
        files::write(&directory.join("tokens"), "lab,admin,1,system:masters\n")?;
        let (port, log) = (free_port()?, directory.join("kube-apiserver.log"));
        let child = Command::new(binary.canonicalize().map_err(LabError::file(binary))?)
            .args(API_SERVER_FLAGS.split_whitespace())
            .args([
                format!("--etcd-servers=http://{endpoint}"),
                format!("--secure-port={port}"),
            ])
            .current_dir(directory)
            .stderr(File::create(&log).map_err(LabError::file(&log))?)
            .spawn();
        let child = child.map_err(LabError::file(binary))?;
        let (server, start) = (ApiServer { child, port }, Instant::now());
        for path in ["readyz", "api/v1/namespaces/default"] {
            while let Err(error) = run(server.add_request(&mut Command::new("curl"), path)) {
                if start.elapsed() > START_TIMEOUT {
                    return Err(LabError::Server(format!("{error}\n{}", files::read(&log)?)));
                }
                sleep(Duration::from_millis(200));
            }
        }
        Ok(server)
    }

    fn add_request<'a>(&self, curl: &'a mut Command, path: &str) -> &'a mut Command {
        curl.args(
            "--silent --show-error --fail --fail-early --insecure --noproxy * --output /dev/null"
                .split(' '),
        )
        .args([
            "--oauth2-bearer",
            "lab",
            &format!("https://127.0.0.1:{}/{path}", self.port),
        ])
    }
}

impl Bench<'_> {
    pub(super) fn consistent_lists(&self, kube_apiserver: &Path) -> LabResult<Vec<Figure>> {
        let server = self.start(1, self.data)?;
        let api = ApiServer::start(kube_apiserver, &server.endpoints(), server.directory())?;
        // One process sends all requests, so that they share a connection.
        let mut curl = Command::new("curl");
        for number in 0..LISTS {
            let object = format!(r#"{{"metadata": {{"name": "busy-{number}"}}}}"#);
            api.add_request(&mut curl, "api/v1/namespaces/default/configmaps")
                .args(["--json", &object, "--next"]);
            api.add_request(&mut curl, "api/v1/namespaces/default/secrets")
                .args(["--write-out", "%{time_total}\n"])
                .args((number + 1 < LISTS).then_some("--next"));
        }
        let output = run(&mut curl)?;
        let seconds = output.lines().filter_map(|line| line.parse().ok());
        let seconds = median(seconds.collect())
            .ok_or(LabError::Command(format!("curl printed {output:?}")))?;
        let name = "Consistent list of a quiet resource through kube-apiserver, p50, ms";
        Ok(vec![figure(name, seconds * 1e3)])
    }
}
