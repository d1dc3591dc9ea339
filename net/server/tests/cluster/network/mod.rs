//! A TCP proxy between the members. Each member is reached through its own proxy port, and the traffic in each direction can be
//! held, delayed or cut.
//!
//! The proxy identifies the source of a connection by asking the kernel which process owns the socket, so it works with any server
//! and peer protocol.

mod owner;
mod pump;
mod recorder;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use reeve_testing::ports;

use recorder::Recorder;

/// How the proxy treats the traffic from one member to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rule {
    /// Forwards it.
    #[default]
    Open,
    /// Forwards it in order, after this delay.
    Slow(Duration),
    /// Holds it until the rule changes. This resembles total packet loss followed by TCP retransmission.
    Held,
    /// Holds it from the first chunk that is larger than a packet, as TCP does on a link with a wrong MTU.
    SmallPackets,
    /// Closes existing and new connections between the two members, in both directions.
    Cut,
}

/// The rules, indexed by `from * members + to`.
#[derive(Clone)]
struct Rules {
    members: usize,
    rules: Vec<Rule>,
    /// One-way delay between any two members whose rule is [`Rule::Open`].
    latency: Duration,
}

impl Rules {
    fn get(&self, direction: Direction) -> Rule {
        // No rule applies to connections from the tests themselves.
        let Some(from) = direction.from else {
            return Rule::Open;
        };
        let Some(to) = direction.to else {
            return Rule::Open;
        };
        match self.rules[from * self.members + to] {
            Rule::Open if !self.latency.is_zero() => Rule::Slow(self.latency),
            rule => rule,
        }
    }

    fn is_cut(&self, direction: Direction) -> bool {
        self.get(direction) == Rule::Cut || self.get(direction.back()) == Rule::Cut
    }
}

/// The source and destination of peer traffic. A source of `None` is a process that is not a member.
#[derive(Clone, Copy, Debug)]
struct Direction {
    from: Option<usize>,
    to: Option<usize>,
}

impl Direction {
    fn back(self) -> Direction {
        Direction {
            from: self.to,
            to: self.from,
        }
    }
}

/// The proxy, which stops when it is dropped.
pub struct Network {
    rules: watch::Sender<Rules>,
    processes: Arc<Mutex<Vec<Option<u32>>>>,
    ports: Vec<u16>,
    recorder: Recorder,
    /// The runtime of the proxy's tasks.
    _runtime: tokio::runtime::Runtime,
}

const ATTEMPTS: usize = 20;

/// Listens on a free port. Retries, because another process may take the port first.
async fn listen() -> (u16, TcpListener) {
    for _ in 0..ATTEMPTS {
        let port = ports::free();
        if let Ok(listener) = TcpListener::bind(("127.0.0.1", port)).await {
            return (port, listener);
        }
    }
    panic!("failed to listen on a free port in {ATTEMPTS} attempts");
}

impl Network {
    /// A network whose members listen on these ports.
    pub fn new(listening: &[u16]) -> Network {
        let members = listening.len();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("failed to start tokio");
        let (rules, rules_receiver) = watch::channel(Rules {
            members,
            rules: vec![Rule::Open; members * members],
            latency: Duration::ZERO,
        });
        let processes = Arc::new(Mutex::new(vec![None; members]));
        let recorder = Recorder::default();
        let mut ports = Vec::new();
        for (member, target) in listening.iter().enumerate() {
            let (port, listener) = runtime.block_on(listen());
            let proxy = MemberProxy {
                member,
                port,
                target: SocketAddr::from(([127, 0, 0, 1], *target)),
                rules: rules_receiver.clone(),
                processes: Arc::clone(&processes),
                recorder: recorder.clone(),
            };
            runtime.spawn(proxy.serve(listener));
            ports.push(port);
        }
        Network {
            rules,
            processes,
            ports,
            recorder,
            _runtime: runtime,
        }
    }

    /// The proxy port through which the others reach a member.
    pub fn port(&self, member: usize) -> u16 {
        self.ports[member]
    }

    /// The recorder of peer traffic. It is inactive until started.
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Registers the current process ID of a member.
    pub fn set_process(&self, member: usize, process: u32) {
        let processes = self.processes.lock();
        let mut processes = processes.unwrap_or_else(PoisonError::into_inner);
        processes[member] = Some(process);
    }

    /// Sets the rule for one direction.
    pub fn set(&self, from: usize, to: usize, rule: Rule) {
        self.rules.send_modify(|rules| {
            let index = from * rules.members + to;
            rules.rules[index] = rule;
        });
    }

    /// Sets the rule for both directions between a member and each of the others.
    pub fn isolate(&self, member: usize, rule: Rule) {
        for other in (0..self.ports.len()).filter(|other| *other != member) {
            self.set(member, other, rule);
            self.set(other, member, rule);
        }
    }

    /// Sets the one-way delay between members. [`Network::heal`] does not reset it.
    pub fn set_latency(&self, latency: Duration) {
        self.rules.send_modify(|rules| rules.latency = latency);
    }

    /// Resets all rules to [`Rule::Open`].
    pub fn heal(&self) {
        self.rules.send_modify(|rules| rules.rules.fill(Rule::Open));
    }
}

/// The proxy port of one member.
#[derive(Clone)]
struct MemberProxy {
    member: usize,
    port: u16,
    target: SocketAddr,
    rules: watch::Receiver<Rules>,
    processes: Arc<Mutex<Vec<Option<u32>>>>,
    recorder: Recorder,
}

impl MemberProxy {
    async fn serve(self, listener: TcpListener) {
        while let Ok((stream, from)) = listener.accept().await {
            tokio::spawn(self.clone().forward(stream, from));
        }
    }

    /// Proxies one connection until it closes.
    async fn forward(mut self, near: TcpStream, from: SocketAddr) {
        let processes = || {
            let processes = self.processes.lock();
            processes.unwrap_or_else(PoisonError::into_inner).clone()
        };
        let direction = Direction {
            from: owner::find(from.port(), self.port, processes).await,
            to: Some(self.member),
        };
        let mut rules = self.rules.clone();
        let forwarding = async {
            // Wait while either direction is held, because a TCP handshake could not complete then.
            for direction in [direction, direction.back()] {
                let is_not_held = |rules: &Rules| rules.get(direction) != Rule::Held;
                if self.rules.wait_for(is_not_held).await.is_err() {
                    return;
                }
            }
            let Ok(far) = TcpStream::connect(self.target).await else {
                return;
            };
            let recording = self.recorder.recording(self.member);
            pump::both_directions(near, far, direction, &self.rules, recording).await;
        };
        tokio::select! {
            () = forwarding => {}
            _ = rules.wait_for(|rules| rules.is_cut(direction)) => {}
        }
    }
}
