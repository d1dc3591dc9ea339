//! `lock` and `elect`: a place in a queue, kept by a lease.

use super::Context;
use super::lease::renewed;
use crate::client::{Answer, Client};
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

/// The time to live of an election's lease, in seconds.
const ELECTION_TTL: i64 = 60;

/// Ready when somebody wants the command to end.
pub(super) fn stopped() -> Result<oneshot::Receiver<()>, Failure> {
    let signals = signal_hook::iterator::Signals::new([SIGINT, SIGTERM]);
    let mut signals = signals.map_err(|error| Failure::error(error.to_string()))?;
    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        signals.forever().next();
        let _ = sender.send(());
    });
    Ok(receiver)
}

async fn granted(client: &Client, ttl: i64) -> Result<i64, Failure> {
    let request = pb::LeaseGrantRequest { ttl, id: 0 };
    let answer = client.call(lease_methods::LEASE_GRANT, &request).await?;
    Ok(answer.read::<pb::LeaseGrantResponse>()?.id)
}

/// Renews a lease until it has ended. Whoever cannot reach the cluster learns that in time, too: others get the lock then.
async fn keep(client: &Client, lease: i64, ttl: i64) -> Failure {
    let life = |ttl: i64| Duration::from_secs(ttl.unsigned_abs());
    let mut end = Instant::now() + life(ttl);
    loop {
        let asked = Instant::now();
        match timeout_at(end, renewed(client, lease)).await {
            Ok(Ok(answer)) if answer.ttl > 0 => {
                end = asked + life(answer.ttl);
                sleep(life(ttl) / 3).await;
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

/// Gives up when the lease has ended by itself: a cluster that cannot be reached would be waited for without end.
async fn within(
    ttl: i64,
    ending: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let limit = Duration::from_secs(ttl.clamp(1, ELECTION_TTL).unsigned_abs());
    let ended = tokio::time::timeout(limit, ending).await;
    ended.unwrap_or_else(|_| Err(Failure::error("context deadline exceeded")))
}

async fn show_key(client: &Client, display: &Display, key: &Bytes) -> Result<bool, Failure> {
    let request = pb::RangeRequest {
        key: key.clone(),
        ..pb::RangeRequest::default()
    };
    let answer = client.call(kv_methods::RANGE, &request).await?;
    let is_there = !answer.read::<pb::RangeResponse>()?.kvs.is_empty();
    if is_there {
        display.show::<pb::RangeResponse>(&answer)?;
    }
    Ok(is_there)
}

pub(super) async fn lock(context: &Context, ttl: i64, words: Vec<String>) -> Result<(), Failure> {
    let Some((name, command)) = words.split_first() else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(Failure::arguments(text));
    };
    // As with etcd's client.
    let ttl = if ttl > 0 { ttl } else { ELECTION_TTL };
    let (client, display) = context.connect().await?;
    let lease = granted(&client, ttl).await?;
    let client = client.without_timeout();
    let mut stopped = stopped()?;
    let kept = keep(&client, lease, ttl);
    tokio::pin!(kept);
    let request = LockRequest {
        name: name.clone().into(),
        lease,
    };
    let locked = tokio::select! {
        locked = client.call(lock_methods::LOCK, &request) => locked,
        failure = &mut kept => Err(failure),
        _ = &mut stopped => Err(Failure::error("context canceled")),
    };
    let outcome = async {
        let locked: LockResponse = locked?.read()?;
        if !command.is_empty() {
            let revision = locked.header.map_or(0, |header| header.revision);
            let ran = run(command, &locked.key, revision);
            tokio::pin!(ran);
            let ran = tokio::select! {
                ran = &mut ran => ran,
                // The command goes on without the lock, as with etcdctl.
                _ = &mut kept => ran.await,
            };
            // What the command says counts more; and the lease would end by itself.
            let unlocked = within(ttl, unlock(&client, locked.key.clone())).await;
            return ran.and(unlocked);
        }
        if !show_key(&client, &display, &locked.key).await? {
            return Err(Failure::error("lock lost on init"));
        }
        tokio::select! {
            failure = &mut kept => Err(failure),
            _ = &mut stopped => within(ttl, unlock(&client, locked.key)).await,
        }
    };
    let outcome = outcome.await;
    let _ = within(ttl, revoke(&client, lease)).await;
    outcome
}

async fn unlock(client: &Client, key: Bytes) -> Result<(), Failure> {
    let request = UnlockRequest { key };
    client.call(lock_methods::UNLOCK, &request).await?;
    Ok(())
}

/// Runs a command while others renew the lease; its exit code becomes this one's.
async fn run(command: &[String], key: &[u8], revision: i64) -> Result<(), Failure> {
    let Some((program, arguments)) = command.split_first() else {
        return Ok(());
    };
    let mut child = Command::new(program);
    child
        .args(arguments)
        // As with etcdctl: a script that reads lines keeps them.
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
            // Without a code, it was ended by a signal.
            failure.code = code.unwrap_or(u8::MAX);
            Err(failure)
        }
        Ok(Err(error)) => Err(Failure::error(match error.kind() {
            ErrorKind::NotFound if !program.contains('/') => {
                format!("exec: {program:?}: executable file not found in $PATH")
            }
            _ => format!("fork/exec {program}: {}", describe_io_error(&error)),
        })),
        Err(_) => Err(Failure::error("the command was lost")),
    }
}

/// How a program has ended, in the words of Go.
pub(super) fn exit_text(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(SIGTERM)) => "signal: terminated".to_owned(),
        (None, Some(SIGKILL)) => "signal: killed".to_owned(),
        (None, Some(SIGINT)) => "signal: interrupt".to_owned(),
        (None, signal) => format!("signal: {}", signal.unwrap_or_default()),
    }
}

pub(super) async fn elect(
    context: &Context,
    listen: bool,
    words: &[String],
) -> Result<(), Failure> {
    let (name, proposal) = match words {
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

/// Shows each leader until the command is ended.
async fn observe(client: &Client, display: &Display, name: Bytes) -> Result<(), Failure> {
    let mut stopped = stopped()?;
    let request = v3electionpb::LeaderRequest { name }.encode_to_vec();
    let requests = tokio_stream::once(Bytes::from(request));
    let mut leaders = client.stream(election_methods::OBSERVE, requests).await?;
    loop {
        let next = tokio::select! {
            next = leaders.message() => next?,
            _ = &mut stopped => return Ok(()),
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
        display.show::<pb::RangeResponse>(&Answer {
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
    let lease = granted(&client, ELECTION_TTL).await?;
    let client = client.without_timeout();
    let mut stopped = stopped()?;
    let kept = keep(&client, lease, ELECTION_TTL);
    tokio::pin!(kept);
    let request = v3electionpb::CampaignRequest { name, lease, value };
    let elected = tokio::select! {
        elected = client.call(election_methods::CAMPAIGN, &request) => elected,
        failure = &mut kept => Err(failure),
        _ = &mut stopped => Err(Failure::error("context canceled")),
    };
    let outcome = async {
        let leader = elected?.read::<v3electionpb::CampaignResponse>()?.leader;
        let key = leader.as_ref().map(|leader| leader.key.clone());
        show_key(&client, display, &key.unwrap_or_default()).await?;
        tokio::select! {
            _ = &mut kept => return Err(Failure::error("elect: session expired")),
            _ = &mut stopped => {}
        }
        let request = v3electionpb::ResignRequest { leader };
        let resigned = async {
            client.call(election_methods::RESIGN, &request).await?;
            Ok::<(), Failure>(())
        };
        within(ELECTION_TTL, resigned).await
    };
    let outcome = outcome.await;
    let _ = within(ELECTION_TTL, revoke(&client, lease)).await;
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{Options, read};

    #[test]
    fn a_lock_ends_in_time_where_the_cluster_cannot_be_reached() {
        // Takes connections and says nothing.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let words = ["reevectl", "lock", "name"].map(str::to_owned);
        let globals = read::<Options>(words).unwrap().globals;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let ended = runtime.block_on(async {
            let client = Client::new(&globals, &[address]).await.ok().unwrap();
            let client = client.without_timeout();
            let patience = Duration::from_secs(20);
            tokio::time::timeout(patience, keep(&client, 1, 1)).await
        });
        assert_eq!(ended, Ok(Failure::error("session expired")));
    }
}
