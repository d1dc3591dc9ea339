//! Hosts in network namespaces, and a router between them that delays, drops and limits IP packets.
//!
//! The kernel's TCP runs end to end, with its windows and retransmissions, which a delaying proxy would hide. The router needs root
//! and `/dev/net/tun`, but not netem. A host can reach only the other hosts of its router.

mod host;
mod path;

use std::fs::File;
use std::io::{Read, Write};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

pub use host::Host;
pub use path::{Link, Traffic};

use path::Path;

/// Connects each host to each other one. Links are perfect until they are set.
pub struct Router {
    pub hosts: Vec<Host>,
    /// The paths, by source and destination.
    paths: Arc<Mutex<Vec<Vec<Path>>>>,
}

/// A packet on its way.
struct Packet {
    bytes: Vec<u8>,
    due: Instant,
    /// The number of the flight that it belongs to; see [`Traffic::flights`].
    flight: u64,
}

impl Router {
    /// Creates this many hosts. Prints a skip notice and returns `None` if that is not permitted.
    pub fn new(test: &str, hosts: usize) -> Option<Router> {
        let created: Result<Vec<_>, _> = (0..hosts).map(Host::new).collect();
        let (hosts, devices): (Vec<Host>, Vec<Arc<File>>) = match created {
            Ok(created) => created.into_iter().unzip(),
            Err(error) => {
                crate::skip(&format!(
                    "{test}: cannot create a network namespace with a TUN device: {error}"
                ));
                return None;
            }
        };

        let count = hosts.len();
        let row = |from| Vec::from_iter((0..count).map(|to| Path::new((from * count + to) as u64)));
        let paths = Arc::new(Mutex::new(Vec::from_iter((0..count).map(row))));

        // The threads end when the hosts remove their devices.
        for (from, source) in devices.iter().enumerate() {
            let start_delivery = |(to, device): (usize, &Arc<File>)| {
                let (queue, packets) = mpsc::channel();
                let (device, paths) = (Arc::clone(device), Arc::clone(&paths));
                thread::spawn(move || deliver(&packets, &device, &paths, (from, to)));
                queue
            };
            let queues = Vec::from_iter(devices.iter().enumerate().map(start_delivery));
            let (source, paths) = (Arc::clone(source), Arc::clone(&paths));
            thread::spawn(move || route(&source, &queues, &paths, from));
        }
        Some(Router { hosts, paths })
    }

    /// Sets both directions of the links between this host and each other one.
    pub fn set_link(&self, host: usize, link: Link) {
        self.change_paths_of(host, |path| path.link = link);
    }

    /// Drops all packets from and to this host for `duration`, starting now.
    pub fn drop_out(&self, host: usize, duration: Duration) {
        let until = Instant::now() + duration;
        self.change_paths_of(host, |path| path.down_until = until);
    }

    /// What one host has sent to another so far.
    pub fn traffic(&self, from: usize, to: usize) -> Traffic {
        lock(&self.paths)[from][to].traffic
    }

    fn change_paths_of(&self, host: usize, change: impl Fn(&mut Path)) {
        let mut paths = lock(&self.paths);
        for other in 0..self.hosts.len() {
            change(&mut paths[host][other]);
            change(&mut paths[other][host]);
        }
    }
}

fn lock(paths: &Mutex<Vec<Vec<Path>>>) -> MutexGuard<'_, Vec<Vec<Path>>> {
    paths.lock().expect("a router thread has panicked")
}

/// Reads the packets of one host, and queues those that their path does not drop.
fn route(mut device: &File, queues: &[Sender<Packet>], paths: &Mutex<Vec<Vec<Path>>>, from: usize) {
    let mut buffer = [0; 2048];
    while let Ok(length) = device.read(&mut buffer) {
        let bytes = &buffer[..length];
        let Some(to) = host::destination(bytes).filter(|to| *to < queues.len()) else {
            continue;
        };

        let mut paths = lock(paths);
        let flight = paths[to][from].traffic.flights + 1;
        if let Some(due) = paths[from][to].admit(length, Instant::now()) {
            let bytes = bytes.to_vec();
            let _ = queues[to].send(Packet { bytes, due, flight });
        }
    }
}

/// Hands the packets of one path to their destination, each at its time.
fn deliver(
    packets: &Receiver<Packet>,
    mut device: &File,
    paths: &Mutex<Vec<Vec<Path>>>,
    (from, to): (usize, usize),
) {
    for packet in packets {
        thread::sleep(packet.due.saturating_duration_since(Instant::now()));
        lock(paths)[from][to].traffic.flights = packet.flight;
        if device.write(&packet.bytes).is_err() {
            return;
        }
    }
}
