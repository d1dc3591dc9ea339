//! `--discovery URL`: etcd's v2 discovery protocol. The URL names a directory of a v2 keys API.
//!
//! ```text
//! URL/_config/size    the number of members, set by the operator
//! URL/<id>            name=url,name=url of the member with this ID (hex), created by that member
//! ```

use super::error::DiscoveryError;
use super::registry::{Registration, Registry, read_size};
use reeve_platform::backoff::Backoff;
use reeve_v2::client::{Client, ClientError};
use reeve_v2::{Event, Node};
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(64);

/// v2 error codes.
const KEY_NOT_FOUND: u16 = 100;
const KEY_EXISTS: u16 = 105;
const FIRST_SERVER_ERROR: u16 = 300;

/// Registers this member with its `addresses` (`name=url,...`), and blocks until all members have registered. Returns them in
/// the format of `--initial-cluster`. An unreachable service is retried indefinitely.
pub(crate) fn join_v2(url: &str, member: u64, addresses: &str) -> Result<String, DiscoveryError> {
    Service::new(url)?.join(member, addresses)
}

struct Service<'a> {
    url: &'a str,
    runtime: tokio::runtime::Runtime,
}

impl<'a> Service<'a> {
    fn new(url: &'a str) -> Result<Self, DiscoveryError> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        Ok(Service {
            url: url.trim_end_matches('/'),
            runtime: runtime.enable_all().build()?,
        })
    }

    fn join(&self, member: u64, addresses: &str) -> Result<String, DiscoveryError> {
        let id = format!("{member:x}");
        let size = self.value("_config/size")?;
        let size = read_size(size.as_ref().map(String::as_bytes))?;
        self.registry()?.check_capacity(size, &id)?;
        self.register(&id, addresses)?;
        let mut found = 0;
        loop {
            let registry = self.registry()?;
            registry.check_capacity(size, &id)?;
            if registry.len() >= size {
                return cluster_of(&registry, size);
            }
            if registry.len() != found {
                found = registry.len();
                let message = "waiting for peers from discovery service";
                crate::info!(message, "clusterSize" => size, "found-peers" => found);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn register(&self, id: &str, addresses: &str) -> Result<(), DiscoveryError> {
        let fields = [("value", addresses.into()), ("prevExist", "false".into())];
        match self.request("PUT", &format!("/{id}"), &fields) {
            Ok(_) => Ok(()),
            // An identical entry is this member's own, from a retried request or a start that was interrupted.
            Err(ClientError::Api(error)) if error.error_code == KEY_EXISTS => {
                let is_own = self.value(id)?.as_deref() == Some(addresses);
                is_own.then_some(()).ok_or(DiscoveryError::DuplicateId)
            }
            Err(error) => Err(DiscoveryError::Endpoint(error)),
        }
    }

    fn value(&self, name: &str) -> Result<Option<String>, DiscoveryError> {
        match self.request("GET", &format!("/{name}"), &[]) {
            Ok(node) => Ok(node.value),
            Err(ClientError::Api(error)) if error.error_code == KEY_NOT_FOUND => Ok(None),
            Err(error) => Err(DiscoveryError::Endpoint(error)),
        }
    }

    fn registry(&self) -> Result<Registry, DiscoveryError> {
        let directory = self.request("GET", "", &[]);
        let nodes = directory.map_err(DiscoveryError::Endpoint)?.nodes;
        let registered = nodes.into_iter().map(|node| Registration {
            key: node.key.rsplit('/').next().unwrap_or_default().to_owned(),
            addresses: node.value.unwrap_or_default(),
            create_revision: i64::try_from(node.created_index).unwrap_or(i64::MAX),
        });
        Ok(Registry::new(registered, &mut |member, problem| {
            crate::warn!(problem, "memberKey" => member.key, "memberInfo" => member.addresses);
        }))
    }

    /// Repeats a request with exponential backoff until the service gives a final response.
    fn request(
        &self,
        method: &str,
        path: &str,
        fields: &[(&str, Vec<u8>)],
    ) -> Result<Node, ClientError> {
        let client = Client {
            connect_timeout: REQUEST_TIMEOUT,
            ..Client::default()
        };
        let url = format!("{}{path}", self.url);
        let mut backoff = Backoff::new(POLL_INTERVAL, MAX_BACKOFF);
        loop {
            let delay = backoff.next_delay();
            let result = self.runtime.block_on(async {
                let reply =
                    tokio::time::timeout(REQUEST_TIMEOUT, client.send(method, &url, fields));
                let timed_out = |_| ClientError::Transport("timed out".to_owned());
                reply.await.map_err(timed_out)??.decode::<Event>()
            });
            match result {
                Err(error) if is_retryable(&error) => crate::warn!(
                    "retry connecting to discovery service",
                    "backoff" => delay,
                    "error" => error.to_string(),
                ),
                result => return result.map(|event| event.node.unwrap_or_default()),
            }
            std::thread::sleep(delay);
        }
    }
}

fn is_retryable(error: &ClientError) -> bool {
    match error {
        ClientError::Connect(_) | ClientError::Transport(_) => true,
        ClientError::Api(error) => error.error_code >= FIRST_SERVER_ERROR,
        ClientError::Unexpected(status) => status.is_server_error(),
        ClientError::Configuration(_) => false,
    }
}

fn cluster_of(registry: &Registry, size: usize) -> Result<String, DiscoveryError> {
    let members = registry.iter().take(size);
    let names = members.map(|member| member.addresses.split('=').next());
    if names.collect::<std::collections::BTreeSet<_>>().len() < size {
        return Err(DiscoveryError::DuplicateName);
    }
    crate::info!("found all needed peers from discovery service", "clusterSize" => size);
    Ok(registry.cluster(size)?)
}
