//! The thread that sends spans to the collector, many at a time.

use super::otlp::{EXPORT, Request, Response, Span};
use crate::client::{Client, ClientError, Connection, plain_connection};
use crate::config::Tracing;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

/// Spans that go together, and how long the first of them waits for others.
const TOGETHER: usize = 512;
const PAUSE: Duration = Duration::from_secs(1);

/// The collector has this long to take them.
const PATIENCE: Duration = Duration::from_secs(10);

/// What the reactors tell.
pub(super) enum Told {
    /// A call has ended.
    Span(Span),
    /// The server ends; whoever said so waits until all has been sent.
    End(SyncSender<()>),
}

/// Sends until the server ends.
pub(super) fn run(options: &Tracing, told: &Receiver<Told>) {
    let client = match client(options) {
        Ok(client) => client,
        Err(error) => {
            return crate::warn!("failed to start the trace exporter", "error" => error.to_string());
        }
    };
    let (mut ends, mut has_failed) = (None, false);
    while ends.is_none() {
        let spans = gather(told, &mut ends);
        if !spans.is_empty() {
            let sent = client.call::<Response>(EXPORT, &Request::new(options, spans));
            if let Err(error) = &sent
                && !has_failed
            {
                let (address, error) = (&options.address, error.to_string());
                crate::warn!("failed to export traces", "address" => address, "error" => error);
            }
            has_failed = sent.is_err();
        }
    }
    if let Some(Some(waiting)) = ends {
        // It may have given up.
        let _ = waiting.try_send(());
    }
}

fn client(options: &Tracing) -> Result<Client, ClientError> {
    let connection = Connection {
        dial_timeout: PATIENCE,
        keepalive_time: Duration::from_secs(3600),
        keepalive_timeout: PATIENCE,
        limit: PATIENCE,
        ..plain_connection()
    };
    Client::new(&connection, std::slice::from_ref(&options.address))
}

/// Waits for spans, and takes what comes soon after the first. `ends` is set when the server ends, with whoever waits for it.
fn gather(told: &Receiver<Told>, ends: &mut Option<Option<SyncSender<()>>>) -> Vec<Span> {
    let mut spans = Vec::new();
    let mut until: Option<Instant> = None;
    while spans.len() < TOGETHER {
        let next = match until {
            None => told.recv().map_err(|_| RecvTimeoutError::Disconnected),
            Some(until) => told.recv_timeout(until.saturating_duration_since(Instant::now())),
        };
        match next {
            Ok(Told::Span(span)) => {
                spans.push(span);
                until.get_or_insert_with(|| Instant::now() + PAUSE);
            }
            Ok(Told::End(waiting)) => {
                *ends = Some(Some(waiting));
                break;
            }
            Err(RecvTimeoutError::Timeout) => break,
            Err(RecvTimeoutError::Disconnected) => {
                *ends = Some(None);
                break;
            }
        }
    }
    spans
}
