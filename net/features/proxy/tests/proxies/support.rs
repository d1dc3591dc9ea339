//! Test helpers that start the proxy and etcd, and a gRPC client that returns responses unmodified.

use bytes::Bytes;
use prost::Message;
use reeve_client::Raw;
use reeve_testing::command::Running;
use reeve_testing::ports;
use reeve_testing::server::{Launch, Server};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio_stream::Stream;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The path of an etcd binary, or `None` if it was not built. The test is then skipped.
pub fn etcd(name: &str) -> Option<PathBuf> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../../target/oracle")
        .join(name);
    if path.is_file() {
        return Some(path);
    }
    let text = format!("{} is missing: .ci/run build_oracle", path.display());
    reeve_testing::skip(&text);
    None
}

/// A command that runs the proxy with these arguments.
pub fn proxy(args: &[&str]) -> Command {
    // The test harness has a thread before the proxy starts, and that one must block the stop signals too.
    let mut command = Command::new("env");
    command.arg("--block-signal=TERM,INT");
    command.arg(std::env::current_exe().unwrap());
    command.args(["--exact", "program", "--nocapture"]);
    command.env("PROXY_WORDS", [&["reeve"][..], args].concat().join("\n"));
    command
}

/// Starts `reeve grpc-proxy start` and waits until it is ready. Returns the process and its address.
pub fn grpc_proxy(flags: &[&str]) -> (Running, String) {
    let address = format!("127.0.0.1:{}", ports::free());
    let listen_flag = format!("--listen-addr={address}");
    let advertise_flag = format!("--advertise-client-url={address}");
    let args = [
        &["grpc-proxy", "start", &listen_flag, &advertise_flag][..],
        flags,
    ]
    .concat();
    let process = Running::start(&mut proxy(&args));
    process.wait_for_log("started gRPC proxy");
    (process, address)
}

/// A single-member etcd cluster.
pub struct Etcd {
    process: Server,
    pub address: String,
}

impl Etcd {
    pub fn start(folder: &Path, flags: &[&str]) -> Option<Self> {
        let scheme = if flags.iter().any(|flag| flag.starts_with("--cert-file")) {
            "https"
        } else {
            "http"
        };
        let process = Launch::program(etcd("etcd")?)
            .data_dir(folder.join(format!("data-{}", ports::free())))
            .client_scheme(scheme)
            .argument("--unsafe-no-fsync")
            .arguments(flags)
            .start_serving();
        let address = process.endpoint();
        Some(Etcd { process, address })
    }

    /// Kills etcd and restarts it on the same data directory.
    pub fn restart(&mut self) {
        self.process.kill();
        self.process = self.process.launch().start_serving();
    }
}

/// A client of one endpoint.
#[derive(Clone)]
pub struct Client(Channel, Option<String>);

impl Client {
    pub fn new(address: &str) -> Self {
        Client(
            Endpoint::from_shared(format!("http://{address}"))
                .unwrap()
                .connect_lazy(),
            None,
        )
    }

    /// Returns a client that sends this auth token.
    pub fn with_token(&self, token: &str) -> Self {
        Client(self.0.clone(), Some(token.to_owned()))
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.1 {
            request
                .metadata_mut()
                .insert("token", token.parse().unwrap());
        }
        request
    }

    pub async fn grpc(&self) -> tonic::client::Grpc<Channel> {
        let mut grpc =
            tonic::client::Grpc::new(self.0.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.unwrap();
        grpc
    }

    pub async fn call<T: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<T, Status> {
        let request = self.request(request.encode_to_vec().into());
        let response = self
            .grpc()
            .await
            .unary(request, PathAndQuery::from_static(path), Raw)
            .await;
        Ok(T::decode(response?.into_inner()).unwrap())
    }

    pub async fn stream(
        &self,
        path: &'static str,
        requests: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Streaming<Bytes>, Status> {
        let request = self.request(requests);
        let response = self
            .grpc()
            .await
            .streaming(request, PathAndQuery::from_static(path), Raw)
            .await;
        Ok(response?.into_inner())
    }
}

/// Sends an HTTP GET request and returns the status line and the body.
pub fn fetch_page(address: &str, path: &str) -> (String, String) {
    use std::io::{Read as _, Write as _};
    let mut stream = std::net::TcpStream::connect(address).unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.lines().next().unwrap().to_owned(), body.to_owned())
}
