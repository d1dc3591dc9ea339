//! `watch`, for one interval or for many that are named on the standard input.

use super::{Context, txn};
use crate::client::{Answer, Client, is_unavailable};
use crate::failure::{self, Failure};
use crate::go_json::{self, Ordered};
use crate::go_text::quoted;
use crate::options::{Format, Watch, read, usage_error};
use crate::output::{Display, print, say};
use bytes::Bytes;
use clap::Parser;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, watch_methods, watch_request::RequestUnion};
use reeve_api::mvccpb::{Event, event::EventType};
use reeve_api::schema::{Kind, method};
use reeve_cli::client::describe_io_error;
use std::collections::BTreeMap;
use std::io::BufRead as _;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

const NO_COMMANDS: &str = "bad number of arguments (found separator --, but no commands)";
const ENDED: &str = "watch is canceled by the server";

pub(super) async fn watch(context: &Context, watch: Watch) -> Result<(), Failure> {
    let environment = |name: &str| std::env::var(name).ok().filter(|it| !it.is_empty());
    let (key, end) = (
        environment("ETCDCTL_WATCH_KEY"),
        environment("ETCDCTL_WATCH_RANGE_END"),
    );
    if let (None, Some(end)) = (&key, &end) {
        return Err(Failure::arguments(format!(
            "ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end:?}"
        )));
    }
    let named: Vec<String> = key.into_iter().chain(end).collect();
    if watch.interactive {
        return interactive(context, &named).await;
    }
    // Nobody else sees a separator with nothing behind it.
    if ends_with_separator(std::env::args()) {
        return Err(Failure::arguments(NO_COMMANDS));
    }
    let request = request(&watch, &named)?;
    let (client, display) = context.connect().await?;
    let mut follower = Follower::new(&client, request);
    loop {
        let news = follower.next().await?;
        show(&display, &news, &watch.command)?;
        if news.canceled {
            return Err(Failure::interrupted(ENDED));
        }
    }
}

/// Whether the first `--` has nothing behind it.
fn ends_with_separator(words: impl Iterator<Item = String>) -> bool {
    let mut rest = words.skip_while(|word| word != "--");
    rest.next().is_some() && rest.next().is_none()
}

/// What is to be watched, by the arguments or else by the environment.
fn request(watch: &Watch, named: &[String]) -> Result<pb::WatchCreateRequest, Failure> {
    let words = match (named, &watch.words[..]) {
        ([], []) => return Err(Failure::arguments("bad number of arguments")),
        ([], words) => words,
        (named, []) => named,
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
        range_end = end.clone().into();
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

/// One stream of watches.
pub(super) struct Watching {
    requests: UnboundedSender<Bytes>,
    answers: Streaming<Bytes>,
}

impl Watching {
    /// Servers answer when the first watch is there.
    pub(super) async fn open(client: &Client, first: Bytes) -> Result<Self, tonic::Status> {
        let (requests, receiver) = unbounded_channel();
        let _ = requests.send(first);
        let stream = UnboundedReceiverStream::new(receiver);
        let answers = client.stream(watch_methods::WATCH, stream).await?;
        Ok(Watching { requests, answers })
    }

    /// Has the server tell its revision as soon as it has told all changes up to there.
    pub(super) fn ask_for_progress(&self) {
        let _ = self.requests.send(progress());
    }

    pub(super) async fn next(&mut self) -> Result<pb::WatchResponse, tonic::Status> {
        let bytes = self.answers.message().await?;
        let bytes = bytes.ok_or_else(|| tonic::Status::unavailable("the stream has ended"))?;
        pb::WatchResponse::decode(bytes).map_err(|error| tonic::Status::internal(error.to_string()))
    }
}

/// One watch that goes on where it was when its server has gone.
pub(super) struct Follower<'a> {
    client: &'a Client,
    request: pb::WatchCreateRequest,
    watching: Option<Watching>,
    /// Somebody was told that there is no server.
    is_waiting: bool,
}

impl<'a> Follower<'a> {
    pub(super) fn new(client: &'a Client, request: pb::WatchCreateRequest) -> Self {
        Follower {
            client,
            request,
            watching: None,
            is_waiting: false,
        }
    }

    /// The next news; that the watch was created is none.
    pub(super) async fn next(&mut self) -> Result<pb::WatchResponse, Failure> {
        loop {
            let news = match &mut self.watching {
                Some(watching) => watching.next().await,
                None => {
                    let first = create(self.request.clone());
                    match Watching::open(self.client, first).await {
                        Ok(watching) => {
                            self.watching = Some(watching);
                            continue;
                        }
                        Err(status) => Err(status),
                    }
                }
            };
            match news {
                Ok(news) => {
                    self.is_waiting = false;
                    let revision = news.header.as_ref().map_or(0, |header| header.revision);
                    let next = news.events.iter().filter_map(|event| event.kv.as_ref());
                    let next = next.map(|pair| pair.mod_revision + 1).max();
                    if let Some(next) = next {
                        self.request.start_revision = next;
                    } else if news.created && self.request.start_revision == 0 {
                        self.request.start_revision = revision + 1;
                    }
                    if !news.created || news.canceled {
                        return Ok(news);
                    }
                }
                Err(status) if is_unavailable(&status) => {
                    if self.watching.take().is_none() && !self.is_waiting {
                        say(&format!(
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

/// A line of the standard input.
#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    watch: Watch,
}

async fn interactive(context: &Context, named: &[String]) -> Result<(), Failure> {
    let (client, display) = context.connect().await?;
    let mut lines = input();
    let mut watching: Option<Watching> = None;
    let mut commands: BTreeMap<i64, Vec<String>> = BTreeMap::new();
    let mut count = 0;
    loop {
        let line = match &mut watching {
            None => lines.recv().await,
            Some(watching) => tokio::select! {
                line = lines.recv() => line,
                news = watching.next() => {
                    let news = news?;
                    if !news.created || news.canceled {
                        let command = commands.get(&news.watch_id);
                        show(&display, &news, command.map_or(&[], Vec::as_slice))?;
                    }
                    continue;
                }
            },
        };
        let Some(line) = line else {
            return Err(Failure::input("error reading watch request line: EOF"));
        };
        let Some(request) = requested(&line, named)? else {
            continue;
        };
        let bytes = match request {
            Requested::Progress => progress(),
            Requested::Watch(mut request, command) => {
                count += 1;
                request.watch_id = count;
                commands.insert(count, command);
                create(*request)
            }
        };
        match &watching {
            Some(watching) => drop(watching.requests.send(bytes)),
            None => watching = Some(Watching::open(&client, bytes).await?),
        }
    }
}

/// The lines of the standard input, which cannot be waited for beside something else.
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

enum Requested {
    Watch(Box<pb::WatchCreateRequest>, Vec<String>),
    Progress,
}

fn requested(line: &str, named: &[String]) -> Result<Option<Requested>, Failure> {
    let words = txn::words(line)?;
    match words.first().map(String::as_str) {
        None => {
            say(&format!(
                "Invalid command: {line} (watch and progress supported)"
            ));
            Ok(None)
        }
        Some("progress") => Ok(Some(Requested::Progress)),
        Some("watch") if words.len() < 2 && named.is_empty() => {
            say(&format!(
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
            match request(&parsed.watch, named) {
                Ok(request) => Ok(Some(Requested::Watch(
                    Box::new(request),
                    parsed.watch.command,
                ))),
                Err(failure) => {
                    say(&format!("Invalid command {line} ({})", failure.text));
                    Ok(None)
                }
            }
        }
        Some(_) => {
            say(&format!("Invalid command {line} (only support watch)"));
            Ok(None)
        }
    }
}

fn show(display: &Display, news: &pb::WatchResponse, command: &[String]) -> Result<(), Failure> {
    if news.canceled {
        say(&format!("watch was canceled ({})", reason(news)));
    }
    let revision = news.header.as_ref().map_or(0, |header| header.revision);
    let is_progress =
        news.events.is_empty() && !news.canceled && news.compact_revision == 0 && revision != 0;
    if is_progress {
        print(format!("progress notify: {revision}"));
    }
    match display.format {
        Format::Json => print(json(news)),
        _ => display.show::<pb::WatchResponse>(&Answer {
            path: watch_methods::WATCH,
            bytes: pb::WatchResponse {
                watch_id: 0,
                cancel_reason: String::new(),
                ..news.clone()
            }
            .encode_to_vec()
            .into(),
        })?,
    }
    news.events
        .iter()
        .try_for_each(|event| run(command, revision, event))
}

/// Why a watch was canceled.
pub(super) fn reason(news: &pb::WatchResponse) -> String {
    if news.compact_revision != 0 {
        return "etcdserver: mvcc: required revision has been compacted".to_owned();
    }
    match news.cancel_reason.as_str() {
        "" => "etcdserver: mvcc: required revision is a future revision".to_owned(),
        known if known.starts_with("etcdserver: ") => known.to_owned(),
        other => format!("rpc error: code = FailedPrecondition desc = {other}"),
    }
}

/// The struct of etcd's client, which is no message.
fn json(news: &pb::WatchResponse) -> String {
    let shape = method(watch_methods::WATCH).map(|method| method.response);
    let part = |number: u32, bytes: Vec<u8>| {
        let Some(Kind::Message(shape)) = shape.and_then(|it| it.field(number)).map(|it| it.kind)
        else {
            return "null".to_owned();
        };
        let object = go_json::message(shape, &bytes).unwrap_or_default();
        go_json::text(&object, shape)
    };
    let header = news.header.unwrap_or_default();
    let events = news
        .events
        .iter()
        .map(|event| part(11, event.encode_to_vec()));
    let events = match events.collect::<Vec<_>>() {
        events if events.is_empty() => "null".to_owned(),
        events => format!("[{}]", events.join(",")),
    };
    Ordered::default()
        .with("Header", part(1, header.encode_to_vec()))
        .with("Events", events)
        .with("CompactRevision", news.compact_revision)
        .with("Canceled", news.canceled)
        .with("Created", news.created)
        .with(
            "CancelReason",
            go_json::escaped(&news.cancel_reason.as_str().into()),
        )
        .to_string()
}

/// Runs the command that goes with a watch.
fn run(command: &[String], revision: i64, event: &Event) -> Result<(), Failure> {
    let Some((program, arguments)) = command.split_first() else {
        return Ok(());
    };
    let pair = event.kv.clone().unwrap_or_default();
    let kind = match event.r#type() {
        EventType::Put => "\"PUT\"",
        EventType::Delete => "\"DELETE\"",
    };
    let ran = std::process::Command::new(program)
        .args(arguments)
        .env("ETCD_WATCH_REVISION", revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", kind)
        .env("ETCD_WATCH_KEY", quoted(&pair.key))
        .env("ETCD_WATCH_VALUE", quoted(&pair.value))
        .status();
    let why = match ran {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => super::session::exit_text(status),
        Err(error) => describe_io_error(&error),
    };
    say(&format!("command {command:?} error ({why})"));
    Err(Failure::said(1))
}
