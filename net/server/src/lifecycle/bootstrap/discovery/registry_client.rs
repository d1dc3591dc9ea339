//! Registers this member with the discovery cluster and waits for the other members.

use super::error::DiscoveryError;
use super::registry::{Keys, Registration, Registry, RegistryError, read_size};
use crate::config::Discovery;
use crate::runtime::client::{Client, ClientError, Connection, plain_connection};
use bytes::Bytes;
use reeve_api::etcdserverpb::{PutRequest, PutResponse, RangeRequest, RangeResponse, kv_methods};
use reeve_platform::backoff::Backoff;
use std::path::PathBuf;
use std::time::Duration;

/// The interval between polls of the registry. A poll reads one short key-value per member, which is cheaper than keeping a watch
/// open across restarts of the discovery cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The first and the longest delay between retries, as in etcd.
const MIN_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(256);

/// Registers the member with this ID and these addresses (`name=url,...`), and blocks until all members have registered. Returns
/// them in the format of `--initial-cluster`.
///
/// # Errors
/// Why this member cannot join, with etcd's message. An unreachable discovery cluster is retried indefinitely.
pub(crate) fn join(
    discovery: &Discovery,
    member: u64,
    addresses: &str,
) -> Result<String, DiscoveryError> {
    let failed = |error: DiscoveryError| {
        let text = format!("failed to join discovery cluster ({error})");
        crate::warn!(
            "failed to bootstrap; discovery token was already used",
            "discovery-token" => discovery.token,
            "discovery-endpoints" => discovery.endpoints,
            "error" => text,
        );
        crate::warn!("do not reuse discovery token; generate a new one to bootstrap a cluster");
        error
    };
    let login = discovery.login();
    let non_empty = |path: &PathBuf| Some(path.clone()).filter(|path| !path.as_os_str().is_empty());
    let (certificate, ca) = (non_empty(&discovery.cert), non_empty(&discovery.cacert));
    let connection = Connection {
        is_secure: !discovery.insecure_transport
            || discovery.insecure_skip_tls_verify
            || certificate.is_some()
            || ca.is_some(),
        cacert: ca,
        skips_verification: discovery.insecure_skip_tls_verify,
        identity: certificate.map(|certificate| (certificate, discovery.key.clone())),
        dial_timeout: discovery.dial_timeout,
        keepalive_time: discovery.keepalive_time,
        keepalive_timeout: discovery.keepalive_timeout,
        limit: discovery.request_timeout,
        login: login.map(|(name, password)| (name.to_owned(), password.to_owned())),
        ..plain_connection()
    };
    let client = Client::new(&connection, &discovery.endpoints)
        .map_err(|error| failed(DiscoveryError::Client(error)))?;
    let keys = Keys::new(&discovery.token);
    let session = DiscoverySession {
        own_key: keys.member(member),
        keys,
        client,
        addresses,
    };
    let joined = session.run();
    joined.map_err(|error| failed(error.into()))
}

struct DiscoverySession<'a> {
    client: Client,
    keys: Keys,
    /// The key of this member.
    own_key: String,
    addresses: &'a str,
}

impl DiscoverySession<'_> {
    fn run(self) -> Result<String, RegistryError> {
        let size = self.retry("cluster status check", Self::size)?;
        self.poll(size)?;
        self.retry("register member itself", Self::register);
        let mut found = 0;
        loop {
            let registry = self.poll(size)?;
            if registry.len() != found {
                found = registry.len();
                for member in registry.iter() {
                    crate::info!(
                        "found peer from discovery service",
                        "memberKey" => member.key,
                        "memberInfo" => member.addresses,
                    );
                }
                let message = if found < size {
                    "waiting for peers from discovery service"
                } else {
                    "found all needed peers from discovery service"
                };
                crate::info!(message, "clusterSize" => size, "found-peers" => found);
            }
            if found >= size {
                return registry.cluster(size);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Reads the registry, and checks that this member is among the first `size` or can still register.
    fn poll(&self, size: usize) -> Result<Registry, RegistryError> {
        let registry = self.retry("cluster status check", Self::registry);
        registry.check_capacity(size, &self.own_key)?;
        Ok(registry)
    }

    fn size(&self) -> Result<Result<usize, RegistryError>, ClientError> {
        let request = RangeRequest {
            key: Bytes::from(self.keys.size.clone()),
            ..RangeRequest::default()
        };
        let response: RangeResponse = self.client.call(kv_methods::RANGE, &request)?;
        Ok(read_size(response.kvs.first().map(|kv| &kv.value[..])))
    }

    fn registry(&self) -> Result<Registry, ClientError> {
        // The range end for this prefix: its last letter, `s`, becomes `t`.
        let mut end = self.keys.members.clone().into_bytes();
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        let request = RangeRequest {
            key: Bytes::from(self.keys.members.clone()),
            range_end: Bytes::from(end),
            ..RangeRequest::default()
        };
        let response: RangeResponse = self.client.call(kv_methods::RANGE, &request)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let registered = response.kvs.iter().map(|kv| Registration {
            key: text(&kv.key),
            addresses: text(&kv.value),
            create_revision: kv.create_revision,
        });
        Ok(Registry::new(registered, &mut |member, why| {
            crate::warn!(
                why,
                "memberKey" => member.key,
                "memberInfo" => member.addresses,
            );
        }))
    }

    fn register(&self) -> Result<(), ClientError> {
        let request = PutRequest {
            key: Bytes::from(self.own_key.clone()),
            value: Bytes::from(self.addresses.to_owned()),
            ..PutRequest::default()
        };
        let _: PutResponse = self.client.call(kv_methods::PUT, &request)?;
        crate::info!(
            "register member itself successfully",
            "memberKey" => self.own_key,
            "memberInfo" => self.addresses,
        );
        Ok(())
    }

    /// Retries a request with exponential backoff until it succeeds.
    fn retry<T>(&self, step: &'static str, request: impl Fn(&Self) -> Result<T, ClientError>) -> T {
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let error = match request(self) {
                Ok(response) => return response,
                Err(error) => error,
            };
            let pause = backoff.next_delay();
            crate::warn!(
                "retry connecting to discovery service",
                "reason" => step,
                "backoff" => pause,
                "error" => error.to_string(),
            );
            std::thread::sleep(pause);
        }
    }
}
