//! Records a history, using one thread per client and one for the watcher.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::history::{Answer, Call, Change, Found, History, Operation, Violation};
use super::{linear, revisions};
use crate::client::Client;
use crate::clock::{Nanos, nanos, now};
use crate::error::{BenchError, BenchResult};
use crate::files::{check_writable, write};
use crate::keys::prefix_end;
use crate::messages::requests::{self, Range, Txn};
use crate::messages::responses::{self, KeyValue};
use crate::method::Method;
use crate::options::VerifyOptions;
use crate::report::printer;
use crate::servers::Servers;
use crate::target::{Endpoint, Target};

/// Delay before a client reconnects.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
/// How long the final reads and the watcher try to reconnect at the end.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a connected watcher may take to catch up at the end.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs `verify` and prints its verdict.
///
/// # Errors
/// [`BenchError::Violation`] when the history could not come from a correct server; other errors
/// when it could not be recorded.
pub(crate) fn verify(options: &VerifyOptions, stop: &Arc<AtomicBool>) -> BenchResult<()> {
    if options.clients == 0 || options.keys == 0 {
        return Err(BenchError::Options(
            "--clients and --keys must be at least 1".into(),
        ));
    }
    if let Some(path) = &options.history {
        check_writable(path)?;
    }
    let servers = Servers::connect(&options.target)?;
    let history = record(options, &servers, stop)?;
    if let Some(path) = &options.history {
        write_history(path, &history)?;
    }
    let unknown = history
        .operations
        .iter()
        .filter(|operation| operation.answer.is_none())
        .count();
    printer::line(format!(
        "{} operations on {} keys by {} clients, {} of unknown outcome; the watcher saw {} changes{}",
        history.operations.len(),
        options.keys,
        options.clients,
        unknown,
        history.changes.len(),
        if history.watch_complete {
            ""
        } else {
            " and did not catch up: lost writes may go undetected"
        },
    ));
    let answered = history.operations.len() - unknown;
    if answered == 0 {
        return Err(BenchError::Partial(
            "no operation received a response".into(),
        ));
    }
    let mut violations = revisions::check(&history);
    let (linear, undecided) = linear::check(&history);
    violations.extend(linear);
    for key in undecided {
        printer::line(format!(
            "linearizability of {key}: undecided, too many unknown outcomes"
        ));
    }
    conclude(&violations)?;
    if !history.watch_complete {
        let text = "the watcher did not catch up: lost writes may go undetected";
        return Err(BenchError::Partial(text.into()));
    }
    Ok(())
}

fn conclude(violations: &[Violation]) -> BenchResult<()> {
    if violations.is_empty() {
        printer::line("linearizable, and consistent with its revisions");
        return Ok(());
    }
    for violation in violations {
        printer::line(format!(
            "VIOLATION of \"{}\": {}",
            violation.rule, violation.text
        ));
    }
    Err(BenchError::Violation(format!(
        "{} violations",
        violations.len()
    )))
}

fn write_history(path: &std::path::Path, history: &History) -> BenchResult<()> {
    let mut text = String::new();
    for operation in &history.operations {
        let line = serde_json::to_string(operation).map_err(std::io::Error::from);
        text += &line.map_err(BenchError::local(path.display().to_string()))?;
        text.push('\n');
    }
    write(path, &text)
}

/// State shared by the recording threads.
struct Shared<'a> {
    options: &'a VerifyOptions,
    target: &'a Target,
    end_time: Nanos,
    stop: &'a AtomicBool,
    clients_done: AtomicBool,
    newest_revision: AtomicU64,
    operations: Mutex<Vec<Operation>>,
}

impl Shared<'_> {
    fn is_over(&self) -> bool {
        now() >= self.end_time || self.stop.load(Ordering::Relaxed)
    }

    fn push(&self, operation: Operation) {
        if let Some(answer) = &operation.answer {
            self.newest_revision
                .fetch_max(answer.revision as u64, Ordering::Relaxed);
        }
        let mut operations = self
            .operations
            .lock()
            .unwrap_or_else(|poison| poison.into_inner());
        operations.push(operation);
    }

    fn endpoint(&self, client: usize) -> &Endpoint {
        &self.target.endpoints[client % self.target.endpoints.len()]
    }
}

fn key(options: &VerifyOptions, index: usize) -> String {
    format!("{}{index}", options.key_prefix)
}

/// Deletes the keys that the run uses, and no others under their prefix. Returns the resulting revision.
fn delete_keys(options: &VerifyOptions, servers: &Servers) -> BenchResult<i64> {
    let mut client = servers.client()?;
    let mut revision = 0;
    for index in 0..options.keys {
        let deleted = client.call(Method::DeleteRange, |out| {
            requests::delete(out, key(options, index).as_bytes(), &[]);
        })?;
        revision = responses::revision(&deleted);
    }
    Ok(revision)
}

/// Reads and writes for the configured duration, then reads every key once more.
///
/// # Errors
/// [`BenchError`] if the keys cannot be deleted at the start.
pub(super) fn record(
    options: &VerifyOptions,
    servers: &Servers,
    stop: &Arc<AtomicBool>,
) -> BenchResult<History> {
    let start = delete_keys(options, servers)? + 1;
    let shared = Shared {
        options,
        target: &servers.target,
        end_time: now() + nanos(options.duration),
        stop,
        clients_done: AtomicBool::new(false),
        newest_revision: AtomicU64::new(0),
        operations: Mutex::new(Vec::new()),
    };
    let (changes, watch_complete) = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| watch(&shared, start));
        let clients: Vec<_> = (0..options.clients)
            .map(|client| {
                let shared = &shared;
                scope.spawn(move || run_client(shared, client))
            })
            .collect();
        for client in clients {
            let _ = client.join();
        }
        final_reads(&shared);
        shared.clients_done.store(true, Ordering::Relaxed);
        watcher.join().unwrap_or_default()
    });
    let mut operations = shared
        .operations
        .into_inner()
        .unwrap_or_else(|poison| poison.into_inner());
    operations.sort_by_key(|operation| (operation.invoked, operation.client));
    for (id, operation) in operations.iter_mut().enumerate() {
        operation.id = id;
    }
    Ok(History {
        operations,
        changes,
        watch_complete,
    })
}

/// A client, and the last state it saw of each key, which its conditional writes compare against.
struct Recorder<'a> {
    shared: &'a Shared<'a>,
    client: usize,
    connection: Option<Client>,
    random: fastrand::Rng,
    written: u64,
    seen: BTreeMap<String, (i64, Option<String>)>,
}

impl<'a> Recorder<'a> {
    fn new(shared: &'a Shared<'a>, client: usize) -> Self {
        let seed = shared
            .options
            .seed
            .wrapping_mul(1_000_003)
            .wrapping_add(client as u64);
        Self {
            shared,
            client,
            connection: None,
            random: fastrand::Rng::with_seed(seed),
            written: 0,
            seen: BTreeMap::new(),
        }
    }

    fn key(&self, index: usize) -> String {
        key(self.shared.options, index)
    }

    fn draw_call(&mut self, key: &str) -> Call {
        self.written += 1;
        let value = format!("{}-{}", self.client, self.written);
        match self.random.u32(0..100) {
            0..32 => Call::Put { value },
            32..68 => Call::Get {
                serializable: false,
            },
            68..78 => Call::Get { serializable: true },
            78..86 => Call::Delete,
            _ => match self.seen.get(key).cloned() {
                Some((expected, expected_value)) => Call::Swap {
                    expected,
                    expected_value,
                    value,
                },
                None => Call::Get {
                    serializable: false,
                },
            },
        }
    }

    /// Sends and records one request. Returns false if the client could not connect.
    fn perform(&mut self, key: &str, call: Call) -> bool {
        let endpoint = self.shared.endpoint(self.client);
        if self.connection.is_none() {
            let timeout = self.shared.options.timeout;
            let Ok(connection) = Client::connect(self.shared.target, endpoint, timeout) else {
                return false;
            };
            self.connection = Some(connection);
        }
        let Some(connection) = &mut self.connection else {
            return false;
        };
        let invoked = now();
        let outcome = send(connection, key, &call);
        let returned = now();
        let answer = match outcome {
            Ok(answer) => Some(answer),
            Err(_) => {
                self.connection = None;
                None
            }
        };
        if let Some(answer) = &answer
            && matches!(call, Call::Get { .. } | Call::Swap { .. })
            && !answer.wrote
        {
            let seen = answer.found.as_ref();
            let state = seen.map_or((0, None), |f| (f.mod_revision, Some(f.value.clone())));
            self.seen.insert(key.to_owned(), state);
        }
        self.shared.push(Operation {
            id: 0,
            client: self.client,
            endpoint: endpoint.authority.clone(),
            key: key.to_owned(),
            call,
            invoked,
            returned: answer.is_some().then_some(returned),
            answer,
        });
        true
    }
}

fn run_client(shared: &Shared<'_>, client: usize) {
    let mut recorder = Recorder::new(shared, client);
    while !shared.is_over() {
        let index = recorder.random.usize(..shared.options.keys);
        let key = recorder.key(index);
        let call = recorder.draw_call(&key);
        if !recorder.perform(&key, call) {
            std::thread::sleep(RECONNECT_DELAY);
        }
    }
}

/// Reads every key at the end, so that the loss of a final write is also detected.
fn final_reads(shared: &Shared<'_>) {
    let mut recorder = Recorder::new(shared, shared.options.clients);
    for index in 0..shared.options.keys {
        let key = recorder.key(index);
        let deadline = now() + nanos(RECONNECT_TIMEOUT);
        while !recorder.perform(
            &key,
            Call::Get {
                serializable: false,
            },
        ) && now() < deadline
        {
            std::thread::sleep(RECONNECT_DELAY);
        }
    }
}

fn send(connection: &mut Client, key: &str, call: &Call) -> BenchResult<Answer> {
    let bytes = key.as_bytes();
    let range = Range {
        key: bytes,
        ..Range::default()
    };
    let (message, wrote, found) = match call {
        Call::Put { value } => {
            let message = connection.call(Method::Put, |out| {
                requests::put(out, bytes, value.as_bytes(), 0)
            })?;
            (message, true, None)
        }
        Call::Get { serializable } => {
            let range = Range {
                serializable: *serializable,
                ..range
            };
            let message = connection.call(Method::Range, |out| range.write(out))?;
            let found = responses::range_keys(&message)
                .next()
                .map(|key| found(&key));
            (message, false, found)
        }
        Call::Delete => {
            let message =
                connection.call(Method::DeleteRange, |out| requests::delete(out, bytes, &[]))?;
            let deleted = responses::number_of(&message, 2) > 0;
            (message, deleted, None)
        }
        Call::Swap {
            expected, value, ..
        } => {
            let message = connection.call(Method::Txn, |out| {
                Txn(out)
                    .if_revision(bytes, *expected)
                    .then_put(bytes, value.as_bytes(), 0)
                    .else_range(&range);
            })?;
            let wrote = responses::txn_succeeded(&message);
            let found = responses::txn_keys(&message).next().map(|key| found(&key));
            (message, wrote, found.filter(|_| !wrote))
        }
    };
    Ok(Answer {
        revision: responses::revision(&message),
        wrote,
        found,
    })
}

fn found(key: &KeyValue<'_>) -> Found {
    Found {
        value: text(key.value),
        mod_revision: key.mod_revision,
        create_revision: key.create_revision,
        version: key.version,
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Watches all keys from revision `start` until the clients have finished and their newest write has arrived. Returns the events
/// and whether the watcher caught up.
fn watch(shared: &Shared<'_>, start: i64) -> (Vec<Change>, bool) {
    let prefix = shared.options.key_prefix.as_bytes();
    let mut changes: Vec<Change> = Vec::new();
    let mut done_at: Option<Nanos> = None;
    // Compare with the last acknowledged write, not the store's revision, which writes to other keys may have raised.
    let mut caught_up = false;
    while !caught_up {
        let from = changes.last().map_or(start, |change| change.revision + 1);
        let endpoint = &shared.target.endpoints[0];
        let Ok(mut client) = Client::connect(shared.target, endpoint, Duration::from_millis(200))
        else {
            if shared.clients_done.load(Ordering::Relaxed)
                && timed_out(&mut done_at, RECONNECT_TIMEOUT)
            {
                break;
            }
            std::thread::sleep(RECONNECT_DELAY);
            continue;
        };
        let ended = client.watch(
            |out| requests::watch_create(out, prefix, &prefix_end(prefix), from, false),
            |message| record_events(message, &mut changes),
            |events| {
                if !shared.clients_done.load(Ordering::Relaxed) {
                    return true;
                }
                caught_up = expected_writes_seen(shared, events);
                !caught_up && !timed_out(&mut done_at, CATCH_UP_TIMEOUT)
            },
        );
        if ended.is_ok() || reconnect_deadline_passed(done_at) {
            break;
        }
    }
    (changes, caught_up)
}

fn record_events(message: &[u8], changes: &mut Vec<Change>) -> i64 {
    for (deletion, key) in responses::watch_events(message) {
        changes.push(Change {
            key: text(key.key),
            revision: key.mod_revision,
            value: (!deletion).then(|| text(key.value)),
        });
    }
    changes.last().map_or(0, |change| change.revision)
}

/// Whether the watcher has received the newest acknowledged write.
fn expected_writes_seen(shared: &Shared<'_>, newest_event: i64) -> bool {
    let operations = shared
        .operations
        .lock()
        .unwrap_or_else(|poison| poison.into_inner());
    let newest_write = operations
        .iter()
        .filter_map(|operation| operation.answer.as_ref())
        .filter(|answer| answer.wrote)
        .map(|answer| answer.revision)
        .max();
    newest_write.is_none_or(|newest| newest_event >= newest)
}

fn timed_out(done_at: &mut Option<Nanos>, timeout: Duration) -> bool {
    let since = *done_at.get_or_insert_with(now);
    now() - since > nanos(timeout)
}

fn reconnect_deadline_passed(done_at: Option<Nanos>) -> bool {
    done_at.is_some_and(|since| now() - since > nanos(RECONNECT_TIMEOUT))
}
