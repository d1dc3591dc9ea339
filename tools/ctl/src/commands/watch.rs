//! `watch`: watches one key range, or several that are read from stdin.

use super::buffered_watch::BufferedWatch;
use super::{Context, txn};
use crate::client::UNLIMITED;
use crate::failure::Failure;
use crate::go_json::{self, OrderedObject};
use crate::go_text::quoted;
use crate::key_range::argument_bytes;
use crate::options::{Format, Watch, read, usage_error};
use crate::output::{Display, print, print_stderr};
use crate::response::RawResponse;
use clap::Parser;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, watch_methods};
use reeve_api::mvccpb::{Event, event::EventType};
use reeve_api::schema::{Kind, method};
use reeve_cli::client::describe_io_error;
use std::ffi::OsString;
use std::future::poll_fn;
use std::io::BufRead as _;
use std::task::Poll;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

const NO_COMMANDS: &str = "bad number of arguments (found separator --, but no commands)";
const CANCELED_BY_SERVER: &str = "watch is canceled by the server";

pub(super) async fn watch(context: &Context, watch: Watch) -> Result<(), Failure> {
    let environment = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let (key, end) = (
        environment("ETCDCTL_WATCH_KEY"),
        environment("ETCDCTL_WATCH_RANGE_END"),
    );
    if let (None, Some(end)) = (&key, &end) {
        return Err(Failure::arguments(format!(
            "ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end:?}"
        )));
    }
    let env_range: Vec<OsString> = key.into_iter().chain(end).collect();
    if watch.interactive {
        return interactive(context, &env_range).await;
    }
    // clap does not report a trailing `--`.
    if ends_with_separator(std::env::args_os()) {
        return Err(Failure::arguments(NO_COMMANDS));
    }
    let request = request(&watch, &env_range)?;
    let (client, display) = context.connect_retrying(UNLIMITED).await?;
    let mut watcher = BufferedWatch::new(reeve_client::Watch::new(client.inner(), request));
    loop {
        let update = watcher.next().await?;
        let is_canceled = update.canceled;
        let shown = show_on_thread(display, update, watch.command.clone());
        watcher.receive_during(shown).await?;
        if is_canceled {
            return Err(Failure::interrupted(CANCELED_BY_SERVER));
        }
    }
}

/// Whether the first `--` is the last argument.
fn ends_with_separator(words: impl Iterator<Item = OsString>) -> bool {
    let mut rest = words.skip_while(|word| word != "--");
    rest.next().is_some() && rest.next().is_none()
}

/// Builds the watch request from the arguments, or else from the environment.
fn request(watch: &Watch, env_range: &[OsString]) -> Result<pb::WatchCreateRequest, Failure> {
    let words = match (env_range, &watch.args[..]) {
        ([], []) => return Err(Failure::arguments("bad number of arguments")),
        ([], words) => words,
        (env_range, []) => env_range,
        _ => {
            let text = "bad number of arguments (found conflicting environment key)";
            return Err(Failure::arguments(text));
        }
    };
    if words.len() > 1 && watch.prefix {
        return Err(Failure::arguments(
            "`range_end` and `--prefix` are mutually exclusive",
        ));
    }
    let (key, mut range_end) = super::interval(&words[0], watch.prefix, false);
    if let Some(end) = words.get(1) {
        range_end = argument_bytes(end);
    }
    Ok(pb::WatchCreateRequest {
        key,
        range_end,
        start_revision: watch.rev,
        progress_notify: watch.progress_notify,
        prev_kv: watch.prev_kv,
        ..pb::WatchCreateRequest::default()
    })
}

/// Splits events into those of each revision.
pub(super) fn by_revision(events: &[Event]) -> impl Iterator<Item = &[Event]> {
    let revision = |event: &Event| event.kv.as_ref().map(|kv| kv.mod_revision);
    events.chunk_by(move |one, other| revision(one) == revision(other))
}

/// One line of interactive input.
#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    watch: Watch,
}

/// A watch of an interactive session. Each has its own stream, because a stream keeps the token that it was opened with.
struct Watcher<'a> {
    watch: BufferedWatch<'a>,
    command: Vec<String>,
}

async fn interactive(context: &Context, env_range: &[OsString]) -> Result<(), Failure> {
    let (client, display) = context.connect_retrying(UNLIMITED).await?;
    let mut lines = input();
    let mut watchers: Vec<Watcher<'_>> = Vec::new();

    loop {
        let line = tokio::select! {
            line = lines.recv() => line,
            (index, update) = first_ready(watchers.iter_mut().map(|each| each.watch.next())) => {
                let update = update?;
                // The watcher moves to the end, so that a busy one cannot starve the others.
                let watcher = watchers.remove(index);
                let command = watcher.command.clone();
                if !update.canceled {
                    watchers.push(watcher);
                }
                tokio::select! {
                    shown = show_on_thread(display, update, command) => shown?,
                    (_, never) = first_ready(watchers.iter_mut().map(|each| each.watch.receive())) => match never {},
                }
                continue;
            }
        };

        let line = line.ok_or_else(|| Failure::input("error reading watch request line: EOF"))?;
        match parse_line(&line, env_range)? {
            Some(InteractiveRequest::Watch(request, command)) => {
                let watch = BufferedWatch::new(reeve_client::Watch::new(client.inner(), *request));
                watchers.push(Watcher { watch, command });
            }
            Some(InteractiveRequest::Progress) => {
                for watcher in &mut watchers {
                    watcher.watch.request_progress();
                }
            }
            None => {}
        }
    }
}

/// The index and the output of the first future that completes. Without futures, it waits for ever.
async fn first_ready<F: Future>(futures: impl Iterator<Item = F>) -> (usize, F::Output) {
    let mut futures: Vec<_> = futures.map(Box::pin).collect();
    poll_fn(|context| {
        for (index, future) in futures.iter_mut().enumerate() {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                return Poll::Ready((index, output));
            }
        }
        Poll::Pending
    })
    .await
}

/// Reads stdin on a separate thread, because a blocking read cannot be used in `select!`.
fn input() -> UnboundedReceiver<String> {
    let (sender, receiver) = unbounded_channel();
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines() {
            if line.map_or(true, |line| sender.send(line).is_err()) {
                return;
            }
        }
    });
    receiver
}

enum InteractiveRequest {
    Watch(Box<pb::WatchCreateRequest>, Vec<String>),
    Progress,
}

fn parse_line(line: &str, env_range: &[OsString]) -> Result<Option<InteractiveRequest>, Failure> {
    let words = txn::words(line)?;
    match words.first().map(|word| word.to_string_lossy()).as_deref() {
        None => {
            print_stderr(&format!(
                "Invalid command: {line} (watch and progress supported)"
            ));
            Ok(None)
        }
        Some("progress") => Ok(Some(InteractiveRequest::Progress)),
        Some("watch") if words.len() < 2 && env_range.is_empty() => {
            print_stderr(&format!(
                "Invalid command {line} (command type or key is not provided)"
            ));
            Ok(None)
        }
        Some("watch") => {
            if ends_with_separator(words.iter().cloned()) {
                return Err(Failure::arguments(NO_COMMANDS));
            }
            let parsed = read::<Line>(words).map_err(|error| {
                let text = usage_error(&error).unwrap_or_else(|| error.to_string());
                Failure::arguments(text)
            })?;
            match request(&parsed.watch, env_range) {
                Ok(request) => Ok(Some(InteractiveRequest::Watch(
                    Box::new(request),
                    parsed.watch.command,
                ))),
                Err(failure) => {
                    print_stderr(&format!("Invalid command {line} ({})", failure.text));
                    Ok(None)
                }
            }
        }
        Some(_) => {
            print_stderr(&format!("Invalid command {line} (only support watch)"));
            Ok(None)
        }
    }
}

/// A slow command or a full pipe must not block the thread that keeps the watches connected.
async fn show_on_thread(
    display: Display,
    update: pb::WatchResponse,
    command: Vec<String>,
) -> Result<(), Failure> {
    tokio::task::spawn_blocking(move || show(&display, &update, &command))
        .await
        .map_err(|error| Failure::error(error.to_string()))?
}

fn show(display: &Display, update: &pb::WatchResponse, command: &[String]) -> Result<(), Failure> {
    if update.canceled {
        print_stderr(&format!("watch was canceled ({})", reason(update)));
    }
    let revision = update.header.as_ref().map_or(0, |header| header.revision);
    let is_progress = update.events.is_empty()
        && !update.canceled
        && update.compact_revision == 0
        && revision != 0;
    if is_progress {
        print(format!("progress notify: {revision}"));
    }
    match display.format {
        Format::Json => print(json(update)),
        _ => display.show::<pb::WatchResponse>(&RawResponse {
            path: watch_methods::WATCH,
            bytes: pb::WatchResponse {
                watch_id: 0,
                cancel_reason: String::new(),
                ..update.clone()
            }
            .encode_to_vec()
            .into(),
        })?,
    }
    update
        .events
        .iter()
        .try_for_each(|event| run(command, revision, event))
}

/// Why a watch was canceled.
pub(super) fn reason(update: &pb::WatchResponse) -> String {
    if update.compact_revision != 0 {
        return "etcdserver: mvcc: required revision has been compacted".to_owned();
    }
    match update.cancel_reason.as_str() {
        "" => "etcdserver: mvcc: required revision is a future revision".to_owned(),
        known if known.starts_with("etcdserver: ") => known.to_owned(),
        other => format!("rpc error: code = FailedPrecondition desc = {other}"),
    }
}

/// Formats the `WatchResponse` struct of etcd's Go client, which differs from the protobuf message.
fn json(update: &pb::WatchResponse) -> String {
    let schema = method(watch_methods::WATCH).map(|method| method.response);
    let part = |number: u32, bytes: Vec<u8>| {
        let Some(Kind::Message(schema)) = schema
            .and_then(|message| message.field(number))
            .map(|field| field.kind)
        else {
            return "null".to_owned();
        };
        let object = go_json::message(schema, &bytes).unwrap_or_default();
        go_json::text(&object, schema)
    };
    let header = update.header.unwrap_or_default();
    let events = update
        .events
        .iter()
        .map(|event| part(11, event.encode_to_vec()));
    let events = match events.collect::<Vec<_>>() {
        events if events.is_empty() => "null".to_owned(),
        events => format!("[{}]", events.join(",")),
    };
    OrderedObject::default()
        .with("Header", part(1, header.encode_to_vec()))
        .with("Events", events)
        .with("CompactRevision", update.compact_revision)
        .with("Canceled", update.canceled)
        .with("Created", update.created)
        .with(
            "CancelReason",
            go_json::escaped(&update.cancel_reason.as_str().into()),
        )
        .to_string()
}

/// Runs the user's command for one event.
fn run(command: &[String], revision: i64, event: &Event) -> Result<(), Failure> {
    let Some((program, arguments)) = command.split_first() else {
        return Ok(());
    };
    let kv = event.kv.clone().unwrap_or_default();
    let kind = match event.r#type() {
        EventType::Put => "\"PUT\"",
        EventType::Delete => "\"DELETE\"",
    };
    let exit_status = std::process::Command::new(program)
        .args(arguments)
        // As with etcdctl, the command can neither wait for the script's stdin nor consume it.
        .stdin(std::process::Stdio::null())
        .env("ETCD_WATCH_REVISION", revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", kind)
        .env("ETCD_WATCH_KEY", quoted(&kv.key))
        .env("ETCD_WATCH_VALUE", quoted(&kv.value))
        .status();
    let reason = match exit_status {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => super::session::exit_text(status),
        Err(error) => describe_io_error(&error),
    };
    print_stderr(&format!("command {command:?} error ({reason})"));
    Err(Failure::silent(1))
}
