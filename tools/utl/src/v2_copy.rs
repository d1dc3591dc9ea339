//! `rollback --copy-v2-keys`: fills the v2 store of an etcd to which a cluster has gone back. etcd's snapshots cannot hold that
//! store, so the keys arrive as v3 keys and are written again through the v2 API.

use reeve_api::etcdserverpb::{self as pb, auth_methods, kv_methods};
use reeve_api::journalpb::{JournalRequest, journal_methods};
use reeve_cli::client::{Client, Connection, describe_status};
use reeve_datadir::failure::Failure;
use reeve_v2::client::{self, ClientError, Reply, encode_key};
use reeve_v2::export::{Creation, Exporter};
use serde_json::Value;
use std::time::Duration;
use tonic::Code;

const KEYS_PER_PAGE: i64 = 100;
const TIMEOUT: Duration = Duration::from_secs(10);

/// The v2 error code for a key that already exists.
const NODE_EXISTS: u16 = 105;

/// The request for all v3 keys that store v2 nodes.
pub(crate) fn stored_nodes() -> pb::RangeRequest {
    pb::RangeRequest {
        key: reeve_v2::PREFIX.into(),
        range_end: format!("{}0", reeve_v2::PREFIX.trim_end_matches('/')).into(),
        ..pb::RangeRequest::default()
    }
}

pub(crate) fn copy(connection: &Connection, endpoints: &[String]) -> Result<String, Failure> {
    let [url] = endpoints else {
        return Err(Failure::Arguments(
            "--copy-v2-keys takes one URL in --from".to_owned(),
        ));
    };
    client::parse_url(url).map_err(|error| Failure::Arguments(error.to_string()))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| Failure::Source(error.to_string()))?;
    let api = V2Api::new(connection, url.clone());
    let copied = runtime.block_on(copy_pages(connection, endpoints, &api));
    let (created, existing) = copied.map_err(|error| Failure::Source(format!("{url}: {error}")))?;
    Ok(format!(
        "v2 keys and directories: {created} created, {existing} already existed\n"
    ))
}

/// Returns the numbers of nodes that were created and that already existed.
async fn copy_pages(
    connection: &Connection,
    endpoints: &[String],
    api: &V2Api,
) -> Result<(u64, u64), String> {
    let v3 = Client::new(connection, endpoints).map_err(|error| error.to_string())?;
    check_is_etcd(&v3).await?;
    if api.client.login.is_some() || has_v3_authentication(&v3).await? {
        api.check_protected().await?;
    }
    let (mut exporter, mut created, mut existing) = (Exporter::default(), 0, 0);
    let mut request = pb::RangeRequest {
        limit: KEYS_PER_PAGE,
        ..stored_nodes()
    };
    loop {
        let page = v3.call_decoded(kv_methods::RANGE, &request).await;
        let page: pb::RangeResponse = page.map_err(|status| describe_status(&status))?;
        for node in page
            .kvs
            .iter()
            .filter_map(|stored| exporter.convert(stored))
        {
            match api.create(&node).await {
                Ok(()) => created += 1,
                Err(ClientError::Api(error)) if error.error_code == NODE_EXISTS => existing += 1,
                Err(error) => {
                    return Err(format!("cannot create the v2 key {:?}: {error}", node.key));
                }
            }
        }
        match page.kvs.last().filter(|_| page.more) {
            Some(last) => request.key = [&last.key[..], b"\0"].concat().into(),
            None => return Ok((created, existing)),
        }
    }
}

/// In Reeve, every key would already exist, and the operator would go on to delete the only copy.
async fn check_is_etcd(client: &Client) -> Result<(), String> {
    let request = JournalRequest::default();
    match client.call(journal_methods::READ, &request).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(()),
        Err(status) => Err(describe_status(&status)),
        Ok(_) => Err("this member still runs Reeve, which stores its v2 keys below /_etcd/v2/: do not delete them. Go back to etcd first, and restore etcd's binary or image before you start it".to_owned()),
    }
}

/// A client certificate can authenticate this tool without `--user`. etcd 3.4 has no `AuthStatus`, so this tries a login.
async fn has_v3_authentication(client: &Client) -> Result<bool, String> {
    let request = pb::AuthenticateRequest::default();
    match client.call(auth_methods::AUTHENTICATE, &request).await {
        Err(status) if status.message().contains("authentication is not enabled") => Ok(false),
        Err(status) if !status.message().contains("authentication failed") => {
            Err(describe_status(&status))
        }
        _ => Ok(true),
    }
}

/// The v2 API of one etcd member.
pub(crate) struct V2Api {
    url: String,
    client: client::Client,
}

impl V2Api {
    pub(crate) fn new(connection: &Connection, url: String) -> Self {
        let login = connection.login.as_ref();
        V2Api {
            url,
            client: client::Client {
                ca_file: connection.cacert.clone(),
                identity: connection.identity.clone(),
                login: login.map(|(name, password)| format!("{name}:{password}")),
                connect_timeout: TIMEOUT,
            },
        }
    }

    /// Fails if the v2 API serves clients without credentials.
    async fn check_protected(&self) -> Result<(), String> {
        let enabled = self.request("GET", "auth/enable", &[]).await;
        let enabled = enabled.and_then(|reply| reply.decode::<Value>());
        if enabled.map_err(|error| error.to_string())?["enabled"] != true {
            return Err("any client could read and change the v2 keys. Enable v2 authentication first, with the same name and password for this user".to_owned());
        }
        self.check_guest_role().await
    }

    /// etcd gives this role access to all keys when v2 authentication is enabled.
    async fn check_guest_role(&self) -> Result<(), String> {
        let reply = self.request("GET", "auth/roles/guest", &[]).await;
        let reply = reply.map_err(|error| error.to_string())?;
        if reply.status == 404 {
            return Ok(());
        }
        let role: Value = reply.decode().map_err(|_| {
            format!(
                "cannot read the v2 role guest (status {}): use a v2 user with the role root",
                reply.status
            )
        })?;
        let is_granted = |kind| {
            role["permissions"]["kv"][kind]
                .as_array()
                .is_some_and(|paths| !paths.is_empty())
        };
        if is_granted("read") || is_granted("write") {
            return Err("the v2 role guest gives clients without credentials access to keys. Run `ETCDCTL_API=2 etcdctl role remove guest` first".to_owned());
        }
        Ok(())
    }

    async fn create(&self, node: &Creation) -> Result<(), ClientError> {
        let path = format!("keys{}", encode_key(&node.key));
        let reply = self.request("PUT", &path, &node.fields).await?;
        reply.decode::<Value>().map(drop)
    }

    pub(crate) async fn request(
        &self,
        method: &str,
        path: &str,
        fields: &[(&str, Vec<u8>)],
    ) -> Result<Reply, ClientError> {
        let url = format!("{}/v2/{path}", self.url.trim_end_matches('/'));
        let reply = tokio::time::timeout(TIMEOUT, self.client.send(method, &url, fields)).await;
        reply.map_err(|error| ClientError::Transport(error.to_string()))?
    }
}
