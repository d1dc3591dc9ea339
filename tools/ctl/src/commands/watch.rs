//! `watch`: watches one key range, or several that are read from stdin.

use super::{Context, txn};
use crate::client::{Client, RawResponse, is_unavailable};
use crate::failure::{self, Failure};
use crate::go_json::{self, OrderedObject};
use crate::go_text::quoted;
use crate::key_range::argument_bytes;
use crate::options::{Format, Watch, read, usage_error};
use crate::output::{Display, print, print_stderr};
use bytes::Bytes;
use clap::Parser;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, watch_methods, watch_request::RequestUnion};
use reeve_api::mvccpb::{Event, event::EventType};
use reeve_api::schema::{Kind, method};
use reeve_cli::client::describe_io_error;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::BufRead as _;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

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
    let (client, display) = context.connect().await?;
    let mut watcher = ResumingWatch::new(&client, request);
    loop {
        let update = watcher.next().await?;
        show(&display, &update, &watch.command)?;
        if update.canceled {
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

pub(super) fn create(request: pb::WatchCreateRequest) -> Bytes {
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(request)),
    };
    request.encode_to_vec().into()
}

fn progress() -> Bytes {
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})),
    };
    request.encode_to_vec().into()
}

/// A watch stream.
pub(super) struct WatchStream {
    requests: UnboundedSender<Bytes>,
    responses: Streaming<Bytes>,
}

impl WatchStream {
    /// Opens the stream with its first request, because servers send no headers before that.
    pub(super) async fn open(client: &Client, first: Bytes) -> Result<Self, tonic::Status> {
        let (requests, receiver) = unbounded_channel();
        let _ = requests.send(first);
        let stream = UnboundedReceiverStream::new(receiver);
        let responses = client.stream(watch_methods::WATCH, stream).await?;
        Ok(WatchStream {
            requests,
            responses,
        })
    }

    /// Requests a progress notification, which the server sends after all events up to its revision.
    pub(super) fn request_progress(&self) {
        let _ = self.requests.send(progress());
    }

    pub(super) async fn next(&mut self) -> Result<pb::WatchResponse, tonic::Status> {
        let bytes = self.responses.message().await?;
        let bytes = bytes.ok_or_else(|| tonic::Status::unavailable("the stream has ended"))?;
        pb::WatchResponse::decode(bytes).map_err(|error| tonic::Status::internal(error.to_string()))
    }
}

/// A watch that reconnects and resumes after its last event when the server fails.
pub(super) struct ResumingWatch<'a> {
    client: &'a Client,
    request: pb::WatchCreateRequest,
    watch_stream: Option<WatchStream>,
    /// Whether the user has been notified that no server is reachable.
    is_waiting: bool,
}

impl<'a> ResumingWatch<'a> {
    pub(super) fn new(client: &'a Client, request: pb::WatchCreateRequest) -> Self {
        ResumingWatch {
            client,
            request,
            watch_stream: None,
            is_waiting: false,
        }
    }

    /// The next response, other than a successful `created`.
    pub(super) async fn next(&mut self) -> Result<pb::WatchResponse, Failure> {
        loop {
            let update = match &mut self.watch_stream {
                Some(watch_stream) => watch_stream.next().await,
                None => {
                    let first = create(self.request.clone());
                    match WatchStream::open(self.client, first).await {
                        Ok(watch_stream) => {
                            self.watch_stream = Some(watch_stream);
                            continue;
                        }
                        Err(status) => Err(status),
                    }
                }
            };
            match update {
                Ok(update) => {
                    self.is_waiting = false;
                    let revision = update.header.as_ref().map_or(0, |header| header.revision);
                    let next = update.events.iter().filter_map(|event| event.kv.as_ref());
                    let next = next.map(|kv| kv.mod_revision + 1).max();
                    if let Some(next) = next {
                        self.request.start_revision = next;
                    } else if update.created && self.request.start_revision == 0 {
                        self.request.start_revision = revision + 1;
                    }
                    if !update.created || update.canceled {
                        return Ok(update);
                    }
                }
                Err(status) if is_unavailable(&status) => {
                    if self.watch_stream.take().is_none() && !self.is_waiting {
                        print_stderr(&format!(
                            "{}: waiting for the server",
                            failure::describe_status(&status)
                        ));
                        self.is_waiting = true;
                    }
                }
                Err(status) => return Err(status.into()),
            }
        }
    }
}

/// One line of interactive input.
#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    watch: Watch,
}

async fn interactive(context: &Context, env_range: &[OsString]) -> Result<(), Failure> {
    let (client, display) = context.connect().await?;
    let mut lines = input();
    let mut watch_stream: Option<WatchStream> = None;
    let mut commands: BTreeMap<i64, Vec<String>> = BTreeMap::new();
    let mut count = 0;
    loop {
        let line = match &mut watch_stream {
            None => lines.recv().await,
            Some(watch_stream) => tokio::select! {
                line = lines.recv() => line,
                update = watch_stream.next() => {
                    let update = update?;
                    if !update.created || update.canceled {
                        let command = commands.get(&update.watch_id);
                        show(&display, &update, command.map_or(&[], Vec::as_slice))?;
                    }
                    continue;
                }
            },
        };
        let Some(line) = line else {
            return Err(Failure::input("error reading watch request line: EOF"));
        };
        let Some(request) = parse_line(&line, env_range)? else {
            continue;
        };
        let bytes = match request {
            InteractiveRequest::Progress => progress(),
            InteractiveRequest::Watch(mut request, command) => {
                count += 1;
                request.watch_id = count;
                commands.insert(count, command);
                create(*request)
            }
        };
        match &watch_stream {
            Some(watch_stream) => drop(watch_stream.requests.send(bytes)),
            None => watch_stream = Some(WatchStream::open(&client, bytes).await?),
        }
    }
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
