//! The `lock` and `elect` commands. Each puts a key into the queue of the lock or election, attached to a lease that the command
//! keeps alive.

use super::Context;
use super::queue::Queue;
use crate::client::Client;
use crate::failure::Failure;
use crate::output::{Display, print_stderr};
use crate::response::RawResponse;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, kv_methods, lease_methods};
use reeve_cli::client::describe_io_error;
use reeve_client::{LeaseError, LeaseKeeper};
use signal_hook::consts::{SIGINT, SIGKILL, SIGTERM};
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::Code;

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

/// If the request is repeated, the spare lease expires unused.
async fn grant(client: &Client, ttl: i64) -> Result<i64, Failure> {
    let request = pb::LeaseGrantRequest { ttl, id: 0 };
    let response = client
        .call_with_retry(lease_methods::LEASE_GRANT, &request, usize::MAX)
        .await?;
    Ok(response.read::<pb::LeaseGrantResponse>()?.id)
}

/// The state in which a release has found the lease.
enum Release {
    Revoked,
    /// The lease had expired or was revoked by another client.
    AlreadyEnded,
}

/// A client's place in a queue, and the lease that keeps it.
struct Session<'a> {
    queue: Queue<'a>,
    lease: i64,
    ttl: i64,
    keeper: LeaseKeeper<'a>,
    stop_signal: oneshot::Receiver<()>,
    /// etcdctl's error for a lost lease.
    expiry_text: &'static str,
}

impl<'a> Session<'a> {
    fn new(
        queue: Queue<'a>,
        lease: i64,
        ttl: i64,
        expiry_text: &'static str,
    ) -> Result<Self, Failure> {
        Ok(Session {
            keeper: LeaseKeeper::new(queue.client.inner(), lease),
            stop_signal: stop_signal()?,
            queue,
            lease,
            ttl,
            expiry_text,
        })
    }

    fn failure(&self, error: &LeaseError) -> Failure {
        match error {
            LeaseError::Failed(status) => {
                Failure::from(status.clone()).with_context(self.expiry_text)
            }
            _ => Failure::error(self.expiry_text),
        }
    }

    /// Waits until the session's key is the oldest and its lease is sure to be alive. Returns a read of the key.
    async fn acquire(&mut self, value: &str) -> Result<RawResponse, Failure> {
        let mut acquiring = Box::pin(self.queue.acquire(self.lease, value));
        let mut acquired = None;

        let failure = loop {
            if let Some(response) = acquired.take_if(|_| self.keeper.is_alive()) {
                return Ok(response);
            }
            tokio::select! {
                outcome = &mut acquiring, if acquired.is_none() => match outcome {
                    Ok(Some(response)) => acquired = Some(response),
                    Ok(None) => break self.failure(&LeaseError::NotFound),
                    Err(failure) => break failure,
                },
                renewed = self.keeper.renew() => match renewed {
                    // Nothing relies on the lease yet, and it may outlive the outage.
                    Ok(_) | Err(LeaseError::Overdue(_)) => {}
                    Err(error) => break self.failure(&error),
                },
                _ = &mut self.stop_signal => break Failure::error("context canceled"),
            }
        };

        let _ = self.release().await;
        Err(failure)
    }

    /// Prints the key, and keeps it until a signal arrives.
    async fn hold(&mut self, display: &Display, key: &RawResponse) -> Result<(), Failure> {
        if let Err(failure) = display.show::<pb::RangeResponse>(key) {
            let _ = self.release().await;
            return Err(failure);
        }

        loop {
            let renewed = tokio::select! {
                renewed = self.keeper.renew() => renewed,
                _ = &mut self.stop_signal => return self.release().await.map(drop),
            };
            // Scripts take this process for the holder while it runs, so no cleanup may delay its exit.
            renewed.map_err(|error| self.failure(&error))?;
        }
    }

    /// Keeps the key while a command runs. As with etcdctl, losing the lease does not stop the command.
    async fn hold_during(
        &mut self,
        command: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        tokio::pin!(command);
        let mut is_overdue = false;
        let outcome = loop {
            let renewed = tokio::select! {
                outcome = &mut command => break outcome,
                renewed = self.keeper.renew() => renewed,
            };
            match renewed {
                Ok(_) => is_overdue = false,
                Err(LeaseError::Overdue(_)) if is_overdue => {}
                Err(error) => {
                    print_stderr(&format!(
                        "Warning: the command may be running without the lock: {error}"
                    ));
                    is_overdue = matches!(error, LeaseError::Overdue(_));
                    if !is_overdue {
                        return command.await.and(Err(self.failure(&error)));
                    }
                }
            }
        };

        // A lease that still exists has held the lock all along. The command's own error takes precedence.
        if !self.keeper.is_alive()
            && let Err(error) = self.keeper.renew().await
        {
            return outcome.and(Err(self.failure(&error)));
        }

        match self.release().await {
            Ok(Release::Revoked) => {}
            Ok(Release::AlreadyEnded) => {
                return outcome.and(Err(self.failure(&LeaseError::NotFound)));
            }
            // The command has run under the lock, and an error would make its caller run it again.
            Err(failure) => print_stderr(&format!(
                "Warning: the lock may stay held until its lease expires: {}",
                failure.text
            )),
        }
        outcome
    }

    /// Revokes the lease, which deletes the key. It waits for at most the TTL, so that an unreachable cluster cannot block exiting.
    async fn release(&self) -> Result<Release, Failure> {
        let request = pb::LeaseRevokeRequest { id: self.lease };
        let client = self.queue.client;
        let mut attempts = 0_u64;
        let revoked = client.inner().retry(async || {
            attempts += 1;
            client.try_call(lease_methods::LEASE_REVOKE, &request).await
        });
        let limit = Duration::from_secs(self.ttl.clamp(1, ELECTION_TTL).unsigned_abs());

        let outcome = tokio::time::timeout(limit, revoked).await;
        match outcome {
            Ok(Err(status)) if status.code() != Code::NotFound => Err(status.into()),
            Ok(Err(_)) if attempts == 1 => Ok(Release::AlreadyEnded),
            // If a retry finds no lease, an earlier attempt has probably revoked it.
            Ok(_) => Ok(Release::Revoked),
            Err(_) => Err(Failure::error("context deadline exceeded")),
        }
    }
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
    let client = &client.retrying_forever();

    let mut session = Session::new(Queue { client, name }, lease, ttl, "session expired")?;
    let acquired = session.acquire("").await?;
    if command.is_empty() {
        return session.hold(&display, &acquired).await;
    }

    let key = session.queue.key(lease);
    let header = acquired.read::<pb::RangeResponse>()?.header;
    session
        .hold_during(run(command, &key, header.unwrap_or_default().revision))
        .await
}

/// Runs a command on another thread, so that renewals continue. Its exit code becomes that of `reevectl`.
async fn run(command: &[String], key: &str, revision: i64) -> Result<(), Failure> {
    let Some((program, arguments)) = command.split_first() else {
        return Ok(());
    };
    let mut child = Command::new(program);
    child
        .args(arguments)
        // As with etcdctl, the command cannot consume the calling script's stdin.
        .stdin(Stdio::null())
        .env("ETCD_LOCK_KEY", key)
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
    let Some(proposal) = proposal else {
        let client = &client.retrying_forever();
        return observe(Queue { client, name }, &display).await;
    };

    let lease = grant(&client, ELECTION_TTL).await?;
    let client = &client.retrying_forever();
    let queue = Queue { client, name };
    let mut session = Session::new(queue, lease, ELECTION_TTL, "elect: session expired")?;
    let acquired = session.acquire(proposal).await?;
    session.hold(&display, &acquired).await
}

/// Prints each new leader until interrupted.
async fn observe(queue: Queue<'_>, display: &Display) -> Result<(), Failure> {
    let stop_signal = stop_signal()?;
    let observing = queue.observe(|header, leader| {
        let shown = pb::RangeResponse {
            header: Some(header),
            kvs: vec![leader.clone()],
            ..pb::RangeResponse::default()
        };
        display.show::<pb::RangeResponse>(&RawResponse {
            path: kv_methods::RANGE,
            bytes: shown.encode_to_vec().into(),
        })
    });

    tokio::select! {
        outcome = observing => outcome,
        _ = stop_signal => Ok(()),
    }
}
