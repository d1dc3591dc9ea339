//! Sends a request to the first endpoint that accepts a connection.

use super::Failure;
use super::options::Options;
use reeve_cli::client::{ask_password, login};
use reeve_v2::client::{Client, ClientError, Reply};
use std::time::Duration;

const DEFAULT_ENDPOINTS: &str = "http://127.0.0.1:2379,http://127.0.0.1:4001";

/// The form fields of a request.
pub(super) type Fields = Vec<(&'static str, Vec<u8>)>;

pub(super) struct Endpoints {
    client: Client,
    urls: Vec<String>,
    request_timeout: Duration,
}

impl Endpoints {
    pub(super) fn new(options: &Options) -> Result<Self, Failure> {
        let user = options.username.as_deref();
        let login = login(user, None, || ask_password("Password: ")).map_err(Failure::Arguments)?;
        let older_variable = ["ETCDCTL_ENDPOINT", "ETCDCTL_PEERS"].into_iter();
        let from_older_variable = older_variable.filter_map(|name| std::env::var(name).ok());
        let mut lists = options
            .endpoints
            .clone()
            .into_iter()
            .chain(from_older_variable);
        let list = lists.find(|list| !list.is_empty());
        let urls = list.as_deref().unwrap_or(DEFAULT_ENDPOINTS).split(',');
        Ok(Endpoints {
            client: Client {
                ca_file: options.ca_file.clone(),
                identity: options.cert_file.clone().zip(options.key_file.clone()),
                login: login.map(|(name, password)| format!("{name}:{password}")),
                connect_timeout: options.timeout.0,
            },
            urls: urls.map(base_url).collect(),
            request_timeout: options.total_timeout.0,
        })
    }

    pub(super) async fn send(
        &self,
        method: &str,
        path: &str,
        fields: &Fields,
    ) -> Result<Reply, ClientError> {
        self.with_timeout(self.send_without_timeout(method, path, fields))
            .await
    }

    /// Tries the next endpoint only if connecting fails, because a write that was already sent may have been applied.
    pub(super) async fn send_without_timeout(
        &self,
        method: &str,
        path: &str,
        fields: &Fields,
    ) -> Result<Reply, ClientError> {
        let mut failures = Vec::new();
        for url in &self.urls {
            let url = format!("{url}{path}");
            match self.client.send(method, &url, fields).await {
                Err(ClientError::Connect(failure)) => failures.push(failure),
                result => return result,
            }
        }
        Err(ClientError::Connect(failures.join("; ")))
    }

    /// Gets a URL that a member advertises. The password is not sent there.
    pub(super) async fn get_anonymously(&self, url: &str) -> Result<Reply, ClientError> {
        let client = Client {
            login: None,
            ..self.client.clone()
        };
        self.with_timeout(client.send("GET", url, &[])).await
    }

    async fn with_timeout(
        &self,
        request: impl Future<Output = Result<Reply, ClientError>>,
    ) -> Result<Reply, ClientError> {
        let timed_out = |_| ClientError::Transport("--total-timeout exceeded".to_owned());
        let result = tokio::time::timeout(self.request_timeout, request).await;
        result.map_err(timed_out)?
    }
}

/// Completes an endpoint with the default scheme and host.
fn base_url(endpoint: &str) -> String {
    let endpoint = endpoint.trim();
    let (scheme, rest) = endpoint.split_once("://").unwrap_or(("http", endpoint));
    let rest = reeve_client::with_default_host(rest.trim_end_matches('/'));
    format!("{scheme}://{rest}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_without_a_host_is_localhost() {
        for (endpoint, url) in [
            (":2379", "http://localhost:2379"),
            (" https://:2379/", "https://localhost:2379"),
            ("[::1]:2379", "http://[::1]:2379"),
            ("http://a:1/prefix/", "http://a:1/prefix"),
        ] {
            assert_eq!(base_url(endpoint), url);
        }
    }
}
