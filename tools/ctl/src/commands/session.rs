//! The `lock` and `elect` commands. Each puts a key into the queue of the lock or election, attached to a lease that the command
//! keeps alive.

use super::Context;
use super::lease::renew;
use crate::client::{Client, RawResponse};
use crate::failure::Failure;
use crate::output::Display;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, kv_methods, lease_methods};
use reeve_api::v3electionpb::{self, election_methods};
use reeve_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, lock_methods};
use reeve_cli::client::describe_io_error;
use signal_hook::consts::{SIGINT, SIGKILL, SIGTERM};
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

/// The TTL of an election's lease, in seconds.
const ELECTION_TTL: i64 = 60;

/// Resolves on SIGINT or SIGTERM.
pub(super) fn stop_signal() -> Result<oneshot::Receiver<()>, Failure> {
    let signals = signal_hook::iterator::Signals::new([SIGINT, SIGTERM]);
    let mut signals = signals.map_err(|error| Failure::error(error.to_string()))?;
    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        signals.forever().next();
        let _ = sender.send(());
    });
    Ok(receiver)
}

async fn grant(client: &Client, ttl: i64) -> Result<i64, Failure> {
    let request = pb::LeaseGrantRequest { ttl, id: 0 };
    let response = client.call(lease_methods::LEASE_GRANT, &request).await?;
    Ok(response.read::<pb::LeaseGrantResponse>()?.id)
}

/// Keeps renewing a lease. Returns an error if the lease expires or no renewal succeeds within the TTL, because another client may
/// then hold the lock.
async fn keep_alive(client: &Client, lease: i64, ttl: i64) -> Failure {
    let ttl_duration = |ttl: i64| Duration::from_secs(ttl.unsigned_abs());
    let mut end = Instant::now() + ttl_duration(ttl);
    loop {
        let sent = Instant::now();
        match timeout_at(end, renew(client, lease)).await {
            Ok(Ok(response)) if response.ttl > 0 => {
                end = sent + ttl_duration(response.ttl);
                sleep(ttl_duration(ttl) / 3).await;
            }
            Ok(Err(_)) if Instant::now() < end => sleep(Duration::from_millis(500)).await,
            _ => return Failure::error("session expired"),
        }
    }
}

async fn revoke(client: &Client, id: i64) -> Result<(), Failure> {
    let request = pb::LeaseRevokeRequest { id };
    client.call(lease_methods::LEASE_REVOKE, &request).await?;
    Ok(())
}

/// Bounds a cleanup request by the lease's TTL, so that an unreachable cluster cannot block exiting.
async fn within_ttl(
    ttl: i64,
    cleanup: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let limit = Duration::from_secs(ttl.clamp(1, ELECTION_TTL).unsigned_abs());
    let ended = tokio::time::timeout(limit, cleanup).await;
    ended.unwrap_or_else(|_| Err(Failure::error("context deadline exceeded")))
}

async fn show_key(client: &Client, display: &Display, key: &Bytes) -> Result<bool, Failure> {
    let request = pb::RangeRequest {
        key: key.clone(),
        ..pb::RangeRequest::default()
    };
    let response = client.call(kv_methods::RANGE, &request).await?;
    let exists = !response.read::<pb::RangeResponse>()?.kvs.is_empty();
    if exists {
        display.show::<pb::RangeResponse>(&response)?;
    }
    Ok(exists)
}

pub(super) async fn lock(context: &Context, ttl: i64, args: Vec<String>) -> Result<(), Failure> {
    let Some((name, command)) = args.split_first() else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(Failure::arguments(text));
    };
    // Without a positive TTL, use the default session TTL of etcd's client.
    let ttl = if ttl > 0 { ttl } else { ELECTION_TTL };
    let (client, display) = context.connect().await?;
    let lease = grant(&client, ttl).await?;
    let client = client.without_timeout();
    let mut stop_signal = stop_signal()?;
    let expired = keep_alive(&client, lease, ttl);
    tokio::pin!(expired);
    let request = LockRequest {
        name: name.clone().into(),
        lease,
    };
    let locked = tokio::select! {
        locked = client.call(lock_methods::LOCK, &request) => locked,
        failure = &mut expired => Err(failure),
        _ = &mut stop_signal => Err(Failure::error("context canceled")),
    };
    let outcome = async {
        let locked: LockResponse = locked?.read()?;
        if !command.is_empty() {
            let revision = locked.header.map_or(0, |header| header.revision);
            let running_command = run(command, &locked.key, revision);
            tokio::pin!(running_command);
            let command_result = tokio::select! {
                result = &mut running_command => result,
                // The command keeps running after the lock is lost, as with etcdctl.
                _ = &mut expired => running_command.await,
            };
            // The command's error takes precedence over an unlock error, because the lease would expire anyway.
            let unlocked = within_ttl(ttl, unlock(&client, locked.key.clone())).await;
            return command_result.and(unlocked);
        }
        if !show_key(&client, &display, &locked.key).await? {
            return Err(Failure::error("lock lost on init"));
        }
        tokio::select! {
            failure = &mut expired => Err(failure),
            _ = &mut stop_signal => within_ttl(ttl, unlock(&client, locked.key)).await,
        }
    };
    let outcome = outcome.await;
    let _ = within_ttl(ttl, revoke(&client, lease)).await;
    outcome
}

async fn unlock(client: &Client, key: Bytes) -> Result<(), Failure> {
    let request = UnlockRequest { key };
    client.call(lock_methods::UNLOCK, &request).await?;
    Ok(())
}

/// Runs a command on another thread, so that renewals continue. Its exit code becomes that of `reevectl`.
async fn run(command: &[String], key: &[u8], revision: i64) -> Result<(), Failure> {
    let Some((program, arguments)) = command.split_first() else {
        return Ok(());
    };
    let mut child = Command::new(program);
    child
        .args(arguments)
        // As with etcdctl, the command cannot consume the calling script's stdin.
        .stdin(Stdio::null())
        .env("ETCD_LOCK_KEY", String::from_utf8_lossy(key).as_ref())
        .env("ETCD_LOCK_REV", revision.to_string());
    let (sender, ended) = oneshot::channel();
    std::thread::spawn(move || {
        let _ = sender.send(child.status());
    });
    match ended.await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => {
            let code = status.code().and_then(|code| u8::try_from(code).ok());
            let mut failure = Failure::error(exit_text(status));
            // There is no exit code if a signal killed it.
            failure.code = code.unwrap_or(u8::MAX);
            Err(failure)
        }
        Ok(Err(error)) => Err(Failure::error(match error.kind() {
            ErrorKind::NotFound if !program.contains('/') => {
                format!("exec: {program:?}: executable file not found in $PATH")
            }
            _ => format!("fork/exec {program}: {}", describe_io_error(&error)),
        })),
        Err(_) => Err(Failure::error("failed to wait for the command")),
    }
}

/// Formats an exit status as Go does.
pub(super) fn exit_text(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(SIGTERM)) => "signal: terminated".to_owned(),
        (None, Some(SIGKILL)) => "signal: killed".to_owned(),
        (None, Some(SIGINT)) => "signal: interrupt".to_owned(),
        (None, signal) => format!("signal: {}", signal.unwrap_or_default()),
    }
}

pub(super) async fn elect(context: &Context, listen: bool, args: &[String]) -> Result<(), Failure> {
    let (name, proposal) = match args {
        [_] if !listen => return Err(Failure::arguments("no proposal argument but -l not set")),
        [_, _] if listen => return Err(Failure::arguments("proposal given but -l is set")),
        [name] => (name, None),
        [name, proposal] => (name, Some(proposal)),
        _ => {
            let text = "elect takes one election name argument and an optional proposal argument";
            return Err(Failure::arguments(text));
        }
    };
    let (client, display) = context.connect().await?;
    let name = Bytes::from(name.clone());
    match proposal {
        None => observe(&client.without_timeout(), &display, name).await,
        Some(value) => campaign(client, &display, name, value.clone().into()).await,
    }
}

/// Prints each new leader until interrupted.
async fn observe(client: &Client, display: &Display, name: Bytes) -> Result<(), Failure> {
    let mut stop_signal = stop_signal()?;
    let request = v3electionpb::LeaderRequest { name }.encode_to_vec();
    let requests = tokio_stream::once(Bytes::from(request));
    let mut leaders = client.stream(election_methods::OBSERVE, requests).await?;
    loop {
        let next = tokio::select! {
            next = leaders.message() => next?,
            _ = &mut stop_signal => return Ok(()),
        };
        let Some(bytes) = next else {
            return Err(Failure::error("elect: observer lost"));
        };
        let leader = v3electionpb::LeaderResponse::decode(bytes);
        let leader = leader.map_err(|error| Failure::error(error.to_string()))?;
        let shown = pb::RangeResponse {
            header: leader.header,
            kvs: leader.kv.into_iter().collect(),
            ..pb::RangeResponse::default()
        };
        display.show::<pb::RangeResponse>(&RawResponse {
            path: kv_methods::RANGE,
            bytes: shown.encode_to_vec().into(),
        })?;
    }
}

async fn campaign(
    client: Client,
    display: &Display,
    name: Bytes,
    value: Bytes,
) -> Result<(), Failure> {
    let lease = grant(&client, ELECTION_TTL).await?;
    let client = client.without_timeout();
    let mut stop_signal = stop_signal()?;
    let expired = keep_alive(&client, lease, ELECTION_TTL);
    tokio::pin!(expired);
    let request = v3electionpb::CampaignRequest { name, lease, value };
    let elected = tokio::select! {
        elected = client.call(election_methods::CAMPAIGN, &request) => elected,
        failure = &mut expired => Err(failure),
        _ = &mut stop_signal => Err(Failure::error("context canceled")),
    };
    let outcome = async {
        let leader = elected?.read::<v3electionpb::CampaignResponse>()?.leader;
        let key = leader.as_ref().map(|leader| leader.key.clone());
        show_key(&client, display, &key.unwrap_or_default()).await?;
        tokio::select! {
            _ = &mut expired => return Err(Failure::error("elect: session expired")),
            _ = &mut stop_signal => {}
        }
        let request = v3electionpb::ResignRequest { leader };
        let resigned = async {
            client.call(election_methods::RESIGN, &request).await?;
            Ok::<(), Failure>(())
        };
        within_ttl(ELECTION_TTL, resigned).await
    };
    let outcome = outcome.await;
    let _ = within_ttl(ELECTION_TTL, revoke(&client, lease)).await;
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{Options, read};

    #[test]
    fn session_expires_when_the_cluster_is_unreachable() {
        // Accepts connections but never responds.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let args = ["reevectl", "lock", "name"].map(str::to_owned);
        let globals = read::<Options>(args).unwrap().globals;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let ended = runtime.block_on(async {
            let client = Client::new(&globals, &[address]).await.ok().unwrap();
            let client = client.without_timeout();
            let limit = Duration::from_secs(20);
            tokio::time::timeout(limit, keep_alive(&client, 1, 1)).await
        });
        assert_eq!(ended, Ok(Failure::error("session expired")));
    }
}
