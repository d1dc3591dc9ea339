//! Tests of reactors that share a thread. A busy machine can end a loan at any time, so each test repeats its attempt until one
//! has run without that.

use super::{TIME_SLICE, sleep, spawn, spawn_blocking, yield_to_requests};
use crate::runtime::reactor::{
    Background, Capacity, MailboxReceiver, MailboxSender, Priority, Reactors, Watched, mailbox,
};
use std::cell::Cell;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(2);
const TIME_LIMIT: Duration = Duration::from_secs(120);

/// What the host does before it responds; `None` ends it.
type Request = Option<Box<dyn FnOnce() + Send>>;

/// The guest's side of an exchange with the host, like that of a reactor with the sequencer.
struct Client {
    requests: MailboxSender<Request>,
    responses: MailboxReceiver<()>,
    own_thread: ThreadId,
    started_at: Instant,
}

impl Client {
    fn send(&self, request: Request) {
        assert!(self.requests.send(Priority::Client, request).is_ok());
    }

    async fn response(&mut self) {
        self.responses.ready().await;
        self.responses.drain(1, |_, ()| {});
    }

    async fn round_trip(&mut self) {
        assert!(
            self.started_at.elapsed() < TIME_LIMIT,
            "no attempt succeeded"
        );
        self.send(Some(Box::new(|| {})));
        self.response().await;
    }

    fn is_lent(&self) -> bool {
        thread::current().id() != self.own_thread
    }

    async fn until_lent(&mut self) {
        loop {
            self.round_trip().await;
            if self.is_lent() {
                return;
            }
            sleep(PAUSE).await;
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.send(None);
    }
}

async fn respond(mut requests: MailboxReceiver<Request>, responses: MailboxSender<()>) {
    loop {
        requests.ready().await;
        let mut next = None;
        requests.drain(1, |_, request| next = request);
        let Some(work) = next else { return };
        work();
        responses.send(Priority::Client, ()).unwrap();
    }
}

/// Runs `test` on the second of two reactors.
fn as_guest<F: Future<Output = ()> + 'static>(test: fn(Client) -> F) {
    let capacity = Capacity {
        system: 1,
        client: 4,
    };
    let (requests, from_guest) = mailbox(capacity);
    let (to_guest, responses) = mailbox(capacity);
    let hosts_ends = Arc::new(Mutex::new(Some((from_guest, to_guest))));
    let guests_ends = Arc::new(Mutex::new(Some((requests, responses))));

    let body = move |index| {
        let (hosts_ends, guests_ends) = (Arc::clone(&hosts_ends), Arc::clone(&guests_ends));
        async move {
            if index == 0 {
                let (requests, responses) = hosts_ends.lock().unwrap().take().unwrap();
                return respond(requests, responses).await;
            }
            let (requests, responses) = guests_ends.lock().unwrap().take().unwrap();
            let client = Client {
                requests,
                responses,
                own_thread: thread::current().id(),
                started_at: Instant::now(),
            };
            test(client).await;
        }
    };
    Reactors::start(2, body).unwrap().join().unwrap();
}

/// How often this thread has gone to sleep.
fn sleeps() -> u64 {
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
    let count = |line: &str| {
        line.strip_prefix("voluntary_ctxt_switches:\t")?
            .parse()
            .ok()
    };
    status.lines().find_map(count).unwrap()
}

#[test]
fn a_round_trip_between_reactors_on_one_thread_needs_no_sleep() {
    as_guest(|mut client| async move {
        loop {
            client.until_lent().await;
            let (before, mut was_lent) = (sleeps(), true);
            for _ in 0..3 {
                client.round_trip().await;
                was_lent &= client.is_lent();
            }
            if was_lent && sleeps() == before {
                return;
            }
        }
    });
}

/// If the host missed one of these wakeups, the guest's own thread would find it when the loan ends.
#[test]
fn timers_sockets_and_other_threads_wake_a_lent_reactor() {
    as_guest(|mut client| async move {
        let (near, far) = UnixStream::pair().unwrap();
        far.set_nonblocking(true).unwrap();
        let (near, far) = (Arc::new(near), Watched::new(far));

        for source in ["timer", "socket", "thread"] {
            loop {
                client.until_lent().await;
                let near = Arc::clone(&near);
                match source {
                    "timer" => sleep(PAUSE).await,
                    "thread" => spawn_blocking(|| thread::sleep(PAUSE)).await,
                    _ => {
                        drop(spawn_blocking(move || (&*near).write_all(b"a").unwrap()));
                        far.readable().await.unwrap();
                        far.get_ref().read_exact(&mut [0]).unwrap();
                    }
                }
                if client.is_lent() {
                    break;
                }
            }
        }
    });
}

#[test]
fn long_work_continues_on_the_reactors_own_thread() {
    as_guest(|mut client| async move {
        client.until_lent().await;
        let began = Instant::now();
        while began.elapsed() < TIME_SLICE {}
        yield_to_requests().await;
        assert!(!client.is_lent());
    });
}

#[test]
fn background_tasks_never_run_on_the_hosts_thread() {
    as_guest(|mut client| async move {
        client.until_lent().await;
        let handshake = Background::new(100).spawn(async { thread::current().id() });
        assert_eq!(handshake.await, client.own_thread);
    });
}

#[test]
fn a_reactor_without_handovers_returns_to_its_own_thread() {
    as_guest(|mut client| async move {
        client.until_lent().await;
        while client.is_lent() {
            assert!(client.started_at.elapsed() < TIME_LIMIT);
            sleep(10 * PAUSE).await;
        }
    });
}

#[test]
fn a_blocked_host_does_not_stop_its_guests() {
    as_guest(|mut client| async move {
        client.until_lent().await;
        let (unblock, unblocked) = mpsc::channel();
        client.send(Some(Box::new(move || {
            unblocked.recv_timeout(TIME_LIMIT).unwrap();
        })));
        sleep(PAUSE).await;
        unblock.send(()).unwrap();
        client.response().await;
    });
}

#[test]
fn tasks_keep_their_state_and_wakeups_when_their_reactor_moves() {
    as_guest(|mut client| async move {
        let ticks = Rc::new(Cell::new(0));
        let counted = Rc::clone(&ticks);
        let _ticker = spawn(async move {
            loop {
                sleep(PAUSE).await;
                counted.set(counted.get() + 1);
            }
        });

        for _ in 0..3 {
            client.until_lent().await;
            // A host that is behind ends all loans.
            client.send(Some(Box::new(|| thread::sleep(5 * PAUSE))));
            client.response().await;
            assert!(!client.is_lent());

            let before = ticks.get();
            while ticks.get() == before {
                client.round_trip().await;
            }
        }
    });
}

/// Appends the declarations of thread-local variables in the sources under `path`.
fn find_thread_locals(path: &Path, found: &mut Vec<String>) {
    if let Ok(entries) = path.read_dir() {
        return entries.for_each(|entry| find_thread_locals(&entry.unwrap().path(), found));
    }
    let is_source = path.components().any(|part| part.as_os_str() == "src");
    if !is_source || path.extension().is_none_or(|extension| extension != "rs") {
        return;
    }

    let source = std::fs::read_to_string(path).unwrap();
    for block in source.split(concat!("thread_local", "! {")).skip(1) {
        let lines = block.lines().map(str::trim).take_while(|line| *line != "}");
        let declarations = lines.filter_map(|line| line.split_once("static ")?.1.split_once(" ="));
        found.extend(declarations.map(|(declaration, _)| declaration.to_owned()));
    }
}

/// A loan is sound only if no task holds an `Rc` or a borrow that it has from a thread-local variable.
#[test]
fn every_thread_local_variable_was_checked() {
    const CHECKED: [&str; 9] = [
        // These are exchanged for each turn, or only the simulator sets them.
        "CURRENT: RefCell<Option<Rc<Local>>>",
        "CURRENT: RefCell<Option<Environment>>",
        "TASKS: RefCell<Option<Rc<Tasks>>>",
        // These are `Send`, and are borrowed only within one call.
        "CURRENT: RefCell<Option<Arc<Scope>>>",
        "SINK: RefCell<Option<Sink>>",
        "THREAD_CELLS: Arc<Cells>",
        "CACHED_VERSIONS: RefCell<Vec<String>>",
        "DECOMPRESSOR: RefCell<DCtx<'static>>",
        "FAULTS: RefCell<Faults>",
    ];
    let (workspace, mut found) = (
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."),
        Vec::new(),
    );
    for folder in ["raft", "engine", "net"] {
        find_thread_locals(&workspace.join(folder), &mut found);
    }
    assert!(found.iter().any(|found| found == CHECKED[0]));

    let is_plain = |found: &str| {
        found.contains("Cell<") && !found.contains("RefCell<") && !found.contains("Rc<")
    };
    let is_for_tests = |found: &str| found.starts_with("USED_LANES");
    found.retain(|found| {
        !is_plain(found) && !is_for_tests(found) && !CHECKED.contains(&found.as_str())
    });
    assert!(
        found.is_empty(),
        "check {found:?} against the argument at `Loan`"
    );
}
