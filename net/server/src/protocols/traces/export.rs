//! The thread that sends spans to the collector in batches.

use super::otlp::{EXPORT, Request, Response, Span};
use crate::config::Tracing;
use crate::runtime::client::{Client, ClientError, Connection, plain_connection};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

/// The maximum batch size, and how long the first span of a batch waits for more.
const MAX_BATCH: usize = 512;
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// The timeout of an export request.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// A message to the exporter thread.
pub(super) enum ExportMessage {
    /// A finished span.
    Span(Span),
    /// The server is shutting down. The sender is notified when all spans have been sent.
    End(SyncSender<()>),
}

/// Exports spans until the server shuts down.
pub(super) fn run(options: &Tracing, messages: &Receiver<ExportMessage>) {
    let client = match client(options) {
        Ok(client) => client,
        Err(error) => {
            return crate::warn!("failed to start the trace exporter", "error" => error.to_string());
        }
    };
    let (mut shutdown, mut has_failed) = (None, false);
    while shutdown.is_none() {
        let spans = gather(messages, &mut shutdown);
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
    if let Some(Some(waiting)) = shutdown {
        // The waiter may have timed out.
        let _ = waiting.try_send(());
    }
}

fn client(options: &Tracing) -> Result<Client, ClientError> {
    let connection = Connection {
        dial_timeout: EXPORT_TIMEOUT,
        keepalive_time: Duration::from_secs(3600),
        keepalive_timeout: EXPORT_TIMEOUT,
        limit: EXPORT_TIMEOUT,
        ..plain_connection()
    };
    Client::new(&connection, std::slice::from_ref(&options.address))
}

/// Collects the next batch of spans. If the server is shutting down, sets `shutdown` to `Some`, with the channel to notify if there
/// is one.
fn gather(
    messages: &Receiver<ExportMessage>,
    shutdown: &mut Option<Option<SyncSender<()>>>,
) -> Vec<Span> {
    let mut spans = Vec::new();
    let mut until: Option<Instant> = None;
    while spans.len() < MAX_BATCH {
        let next = match until {
            None => messages.recv().map_err(|_| RecvTimeoutError::Disconnected),
            Some(until) => messages.recv_timeout(until.saturating_duration_since(Instant::now())),
        };
        match next {
            Ok(ExportMessage::Span(span)) => {
                spans.push(span);
                until.get_or_insert_with(|| Instant::now() + BATCH_DELAY);
            }
            Ok(ExportMessage::End(waiting)) => {
                *shutdown = Some(Some(waiting));
                break;
            }
            Err(RecvTimeoutError::Timeout) => break,
            Err(RecvTimeoutError::Disconnected) => {
                *shutdown = Some(None);
                break;
            }
        }
    }
    spans
}
