//! The `lock` and `elect` commands. Each puts a key into the queue of the lock or election, attached to a lease that the command
//! keeps alive.

use super::Context;
use super::queue::Queue;
use crate::client::{Client, UNLIMITED};
use crate::failure::Failure;
use crate::options::Lock;
use crate::output::{Display, print_stderr};
use crate::pipe;
use crate::response::RawResponse;
use crate::supervisor::{Ending, Job, Validity};
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, kv_methods, lease_methods};
use reeve_api::mvccpb::KeyValue;
use reeve_cli::client::describe_io_error;
use reeve_client::{LeaseError, LeaseKeeper};
use signal_hook::consts::{SIGINT, SIGKILL, SIGTERM};
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use tonic::Code;

/// The TTL of an election's lease, in seconds.
const ELECTION_TTL: i64 = 60;

/// The pause before another renewal, if the cluster has refused one.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

/// How often the lease of a command is renewed per TTL. The command is stopped after 80% of the TTL, so at the default of 10 s it
/// outlasts an outage of 7 s.
const RENEWALS_PER_TTL: u32 = 10;

const KEY_DELETED: &str = "the key was deleted";

/// Resolves on SIGINT or SIGTERM.
pub(super) fn stop_signal() -> Result<oneshot::Receiver<()>, Failure> {
    let mut signals = crate::signals::take_over()?;
    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        signals.forever().next();
        let _ = sender.send(());
    });
    Ok(receiver)
}

/// Each SIGINT and SIGTERM.
fn stop_signals() -> Result<mpsc::UnboundedReceiver<i32>, Failure> {
    let mut signals = crate::signals::take_over()?;
    let (sender, receiver) = mpsc::unbounded_channel();
    std::thread::spawn(move || signals.forever().try_for_each(|signal| sender.send(signal)));
    Ok(receiver)
}

/// The holder's key, from the read with which it was acquired.
fn held_key(acquired: &RawResponse) -> Result<KeyValue, Failure> {
    let mut found: pb::RangeResponse = acquired.read()?;
    Ok(found.kvs.pop().unwrap_or_default())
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

/// What a session does once nothing reads its output.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnClosedPipe {
    Release,
    Continue,
}

impl OnClosedPipe {
    /// Resolves when the session has to end.
    async fn ending(self) -> Failure {
        match self {
            OnClosedPipe::Release => pipe::closed().await,
            OnClosedPipe::Continue => std::future::pending().await,
        }
        Failure::closed_pipe()
    }
}

/// Waits for the cluster, and grants the session's lease.
async fn begin(
    context: &Context,
    ttl: i64,
    on_closed_pipe: OnClosedPipe,
) -> Result<(Client, Display, i64), Failure> {
    let granting = async {
        let (client, display) = context.connect_retrying(UNLIMITED).await?;
        let lease = grant(&client, ttl).await?;
        Ok((client, display, lease))
    };
    tokio::select! {
        granted = granting => granted,
        failure = on_closed_pipe.ending() => Err(failure),
    }
}

/// A client's place in a queue, and the lease that keeps it.
struct Session<'a> {
    queue: Queue<'a>,
    lease: i64,
    ttl: i64,
    keeper: LeaseKeeper<'a>,
    signals: mpsc::UnboundedReceiver<i32>,
    /// etcdctl's error for a lost lease.
    expiry_text: &'static str,
}

/// Renews the lease when that is due. A refusal is final only once the lease may have expired, because tools change a permission
/// with a revoke and a grant.
async fn renew_through_gap(keeper: &mut LeaseKeeper<'_>) -> Result<(), LeaseError> {
    let (refusal, expiry) = match (keeper.validity(), keeper.renew().await) {
        (Some((expiry, _)), Err(refusal @ LeaseError::Failed(_))) => (refusal, expiry),
        (_, outcome) => return outcome.map(drop),
    };
    print_stderr(&format!(
        "Warning: cannot renew the lease: {refusal}; retrying"
    ));

    let retries = async {
        loop {
            tokio::time::sleep(REFUSAL_PAUSE).await;
            match keeper.renew().await {
                Err(LeaseError::Failed(_)) => {}
                outcome => return outcome.map(drop),
            }
        }
    };
    let outcome = tokio::time::timeout_at(expiry, retries).await;
    outcome.unwrap_or(Err(refusal))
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
            signals: stop_signals()?,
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

    fn validity(&self) -> Option<Validity> {
        let (expiry, ttl) = self.keeper.validity()?;
        let expiry = expiry.into_std();
        Some(Validity { expiry, ttl })
    }

    /// Waits until the session's key is the oldest and its lease has half of its TTL left. Returns a read of the key.
    async fn acquire(
        &mut self,
        value: &str,
        on_closed_pipe: OnClosedPipe,
    ) -> Result<(RawResponse, Validity), Failure> {
        let mut acquiring = Box::pin(self.queue.acquire(self.lease, value));
        let mut acquired = None;

        let failure = loop {
            if let Some(validity) = self.validity()
                && Instant::now() + validity.ttl / 2 <= validity.expiry
                && let Some(response) = acquired.take()
            {
                return Ok((response, validity));
            }
            tokio::select! {
                outcome = &mut acquiring, if acquired.is_none() => match outcome {
                    Ok(Some(response)) => acquired = Some(response),
                    Ok(None) => break self.failure(&LeaseError::NotFound),
                    Err(failure) => break failure,
                },
                renewed = renew_through_gap(&mut self.keeper) => match renewed {
                    // Nothing relies on the lease yet, and it may outlive the outage.
                    Ok(()) | Err(LeaseError::Overdue(_)) => {}
                    Err(error) => break self.failure(&error),
                },
                _ = self.signals.recv() => break Failure::error("context canceled"),
                failure = on_closed_pipe.ending() => break failure,
            }
        };

        let _ = self.release().await;
        Err(failure)
    }

    /// Prints the key, and keeps it until a signal arrives or it is lost.
    async fn hold(
        &mut self,
        display: &Display,
        key: &RawResponse,
        on_closed_pipe: OnClosedPipe,
    ) -> Result<(), Failure> {
        if let Err(failure) = display.show::<pb::RangeResponse>(key) {
            let _ = self.release().await;
            return Err(failure);
        }

        let held = held_key(key)?;
        let mut loss = pin!(self.queue.loss_of(&held));
        loop {
            let renewed = tokio::select! {
                renewed = renew_through_gap(&mut self.keeper) => renewed,
                () = &mut loss => return Err(Failure::error(format!("{} ({KEY_DELETED})", self.expiry_text))),
                _ = self.signals.recv() => return self.release().await.map(drop),
                failure = on_closed_pipe.ending() => {
                    // The script may believe that it still holds the key.
                    print_stderr(&format!("Releasing {}, because stdout was closed", self.queue.name));
                    return self.release().await.and(Err(failure));
                }
            };
            // Scripts take this process for the holder while it runs, so no cleanup may delay its exit.
            renewed.map_err(|error| self.failure(&error))?;
        }
    }

    /// Renews the lease and watches the key until the command has ended. Also returns the reason if the lock is known to be lost.
    async fn keep_until_end(&mut self, job: &mut Job, held: &KeyValue) -> (Ending, Option<String>) {
        let mut loss = pin!(self.queue.loss_of(held));
        let mut lost = None;
        let mut has_warned = false;
        let mut pause = Duration::ZERO;

        loop {
            let renewal = async {
                tokio::time::sleep(std::mem::take(&mut pause)).await;
                self.keeper.renew().await
            };
            let (reason, is_final) = tokio::select! {
                ending = job.ending() => return (ending, lost),
                Some(signal) = self.signals.recv() => {
                    job.forward(signal);
                    continue;
                }
                () = &mut loss, if lost.is_none() => (KEY_DELETED.to_owned(), true),
                // The command relies on the lease, so only the loss of the lock ends the renewals.
                renewed = renewal, if lost.is_none() => match renewed {
                    Ok(_) => {
                        if let Some(validity) = self.validity() {
                            job.extend(validity);
                        }
                        has_warned = false;
                        continue;
                    }
                    Err(error) => {
                        if matches!(error, LeaseError::Failed(_)) {
                            pause = REFUSAL_PAUSE;
                        }
                        (error.to_string(), matches!(error, LeaseError::NotFound))
                    }
                },
            };

            let warning = if job.is_supervised() {
                "failed to keep the lock"
            } else {
                "the command may be running without the lock"
            };
            if is_final {
                job.stop();
            }
            if !std::mem::replace(&mut has_warned, true) {
                print_stderr(&format!("Warning: {warning}: {reason}"));
            }
            lost = is_final.then_some(reason);
        }
    }

    /// Keeps the key while a command runs. The command's exit code becomes that of `reevectl`.
    async fn hold_during(
        &mut self,
        mut job: Job,
        program: &str,
        held: &KeyValue,
    ) -> Result<(), Failure> {
        let (ending, lost) = self.keep_until_end(&mut job, held).await;
        let expiry_text = self.expiry_text;
        let outcome = match ending {
            Ending::Exited(status) => exit_outcome(ExitStatus::from_raw(status)),
            Ending::NotStarted(number) => Err(start_failure(program, number)),
            Ending::SupervisorDied => Err(Failure::error(
                "the command was killed, because its supervisor process has died",
            )),
            // The key is gone or the cluster is unreachable, so a release would only delay the exit.
            Ending::Stopped => {
                let reason = lost.as_deref();
                let reason = reason.unwrap_or("the lease was not renewed in time");
                let text = format!("{expiry_text} ({reason}): the command was stopped");
                return Err(Failure::error(text));
            }
        };
        if let Some(reason) = lost {
            return outcome.and(Err(Failure::error(format!("{expiry_text} ({reason})"))));
        }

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

pub(super) async fn lock(context: &Context, options: &Lock) -> Result<(), Failure> {
    let Some((name, command)) = options.args.split_first() else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(Failure::arguments(text));
    };
    // Without a positive TTL, use the default session TTL of etcd's client.
    let ttl = if options.ttl > 0 {
        options.ttl
    } else {
        ELECTION_TTL
    };

    // A command must run although nothing reads its output.
    let while_waiting = match command {
        [] => OnClosedPipe::Release,
        _ => OnClosedPipe::Continue,
    };
    let (client, display, lease) = begin(context, ttl, while_waiting).await?;
    let client = &client;

    let mut session = Session::new(Queue { client, name }, lease, ttl, "session expired")?;
    if !command.is_empty() {
        session.keeper = session.keeper.renewing(RENEWALS_PER_TTL);
    }
    let (acquired, validity) = session.acquire("", while_waiting).await?;
    let Some((program, arguments)) = command.split_first() else {
        // A script can read the key, close the pipe and go on under the lock.
        return session
            .hold(&display, &acquired, OnClosedPipe::Continue)
            .await;
    };

    let header = acquired.read::<pb::RangeResponse>()?.header;
    let environment = [
        ("ETCD_LOCK_KEY", session.queue.key(lease)),
        (
            "ETCD_LOCK_REV",
            header.unwrap_or_default().revision.to_string(),
        ),
    ];
    let started = if options.keep_running {
        Ok(Job::unsupervised(program, arguments, environment))
    } else {
        Job::supervised(program, arguments, environment, validity)
    };
    match started {
        Ok(job) => {
            session
                .hold_during(job, program, &held_key(&acquired)?)
                .await
        }
        Err(error) => {
            let _ = session.release().await;
            let reason = describe_io_error(&error);
            Err(Failure::error(format!(
                "failed to start the command's supervisor: {reason}"
            )))
        }
    }
}

fn exit_outcome(status: ExitStatus) -> Result<(), Failure> {
    if status.success() {
        return Ok(());
    }
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    let mut failure = Failure::error(exit_text(status));
    // There is no exit code if a signal killed it.
    failure.code = code.unwrap_or(u8::MAX);
    Err(failure)
}

fn start_failure(program: &str, error_number: i32) -> Failure {
    let error = std::io::Error::from_raw_os_error(error_number);
    Failure::error(match error.kind() {
        ErrorKind::NotFound if !program.contains('/') => {
            format!("exec: {program:?}: executable file not found in $PATH")
        }
        _ => format!("fork/exec {program}: {}", describe_io_error(&error)),
    })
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
    let Some(proposal) = proposal else {
        return pipe::while_open(observe(context, name)).await;
    };

    let (client, display, lease) = begin(context, ELECTION_TTL, OnClosedPipe::Release).await?;
    let client = &client;
    let queue = Queue { client, name };
    let mut session = Session::new(queue, lease, ELECTION_TTL, "elect: session expired")?;
    let (acquired, _) = session.acquire(proposal, OnClosedPipe::Release).await?;
    session
        .hold(&display, &acquired, OnClosedPipe::Release)
        .await
}

/// Prints each new leader until interrupted.
async fn observe(context: &Context, name: &str) -> Result<(), Failure> {
    let (client, display) = &context.connect_retrying(UNLIMITED).await?;
    let queue = Queue { client, name };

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
