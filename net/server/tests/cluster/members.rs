//! Starts a cluster on this machine and controls its members.

use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use reeve_api::etcdserverpb::{
    MoveLeaderRequest, MoveLeaderResponse, StatusRequest, StatusResponse, maintenance_methods,
};
use rustix::process::Signal;
use tonic::{Code, Status};

use crate::network::Network;
use reeve_testing::cluster::membership;
use reeve_testing::grpc::Client;
use reeve_testing::server::{Launch, Membership, Server};
use reeve_testing::{env_number, ports, process, programs, run, timeouts};

/// Time limit for electing a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for one Status request.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit for one MoveLeader request. If Raft aborts the transfer, etcd waits until the client cancels the request.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// An election timeout that outlasts a stall on a busy machine. Members shorten their first timeout, so three members still elect a
/// leader after about 1 s on average.
pub const LONG_ELECTION_TIMEOUT: &str = "--election-timeout=4000";

/// The configuration of a cluster to start.
pub struct Plan {
    pub program: PathBuf,
    pub members: usize,
    /// Whether peer traffic passes through a [`Network`].
    pub through_network: bool,
    /// One-way delay between members in that network.
    pub latency: Duration,
    /// Fixed client and peer ports. If empty, free ports are used.
    pub ports: Vec<(u16, u16)>,
    /// Whether the members use [`LONG_ELECTION_TIMEOUT`].
    pub has_stable_leader: bool,
}

impl Plan {
    /// A cluster of this many servers under test.
    pub fn new(members: usize) -> Plan {
        Plan {
            program: programs::under_test(),
            members,
            through_network: true,
            latency: Duration::from_millis(env_number("REEVE_LATENCY_MS", 0)),
            ports: (0..members)
                .map(|_| (ports::free(), ports::free()))
                .collect(),
            has_stable_leader: false,
        }
    }

    /// Uses another server program.
    pub fn program(mut self, program: PathBuf) -> Plan {
        self.program = program;
        self
    }

    /// Sets the one-way delay between members.
    pub fn latency_ms(mut self, milliseconds: u64) -> Plan {
        self.latency = Duration::from_millis(milliseconds);
        self
    }

    /// Connects the members directly, without the proxy.
    pub fn without_proxies(mut self) -> Plan {
        self.through_network = false;
        self
    }

    /// Uses these client and peer ports, and connects the members directly.
    pub fn on_ports(mut self, ports: &[(u16, u16)]) -> Plan {
        self.ports = ports.to_vec();
        self.without_proxies()
    }

    /// Keeps a stall from causing an election, for tests that depend on the leader or the term.
    pub fn stable_leader(mut self) -> Plan {
        self.has_stable_leader = true;
        self
    }

    /// Starts all members.
    pub fn start(self) -> Cluster {
        self.start_with(|_, launch| launch)
    }

    /// Starts all members, after `change` has adjusted each launch.
    pub fn start_with(self, change: impl Fn(usize, Launch) -> Launch) -> Cluster {
        let peer_ports: Vec<u16> = self.ports.iter().map(|(_, peer)| *peer).collect();
        let network = self.through_network.then(|| Network::new(&peer_ports));
        if let Some(network) = &network {
            network.set_latency(self.latency);
        }
        let advertised_port = |member: usize| match &network {
            Some(network) => network.port(member),
            None => peer_ports[member],
        };
        let peer_urls = Vec::from_iter((0..self.members).map(advertised_port).map(url));
        let launches = (0..self.members).map(|member| {
            let mut launch = Launch::program(self.program.clone())
                .io_of_member(member)
                .client_port(self.ports[member].0)
                .peer_port(peer_ports[member])
                .membership(membership(member, &peer_urls, name));
            if self.has_stable_leader {
                launch = launch.argument(LONG_ELECTION_TIMEOUT);
            }
            change(member, launch)
        });
        Cluster::start(self.program.clone(), launches.collect(), network)
    }
}

/// The name of the member at this index. Names count from 1.
pub fn name(member: usize) -> String {
    format!("m{}", member + 1)
}

/// The peer URL for this port.
pub fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// Running members; dropping it kills them.
pub struct Cluster {
    pub program: PathBuf,
    pub members: Vec<Server>,
    network: Option<Network>,
}

impl Cluster {
    /// Starts the members and waits until all are ready.
    pub fn start(program: PathBuf, launches: Vec<Launch>, network: Option<Network>) -> Cluster {
        let members: Vec<Server> = launches.into_iter().map(Launch::spawn).collect();
        let mut cluster = Cluster {
            program,
            members,
            network,
        };
        for member in 0..cluster.members.len() {
            cluster.register_process(member);
        }
        for member in 0..cluster.members.len() {
            cluster.assert_ready(member);
        }
        cluster
    }

    fn register_process(&self, member: usize) {
        if let Some(network) = &self.network {
            network.set_process(member, self.members[member].pid());
        }
    }

    fn assert_ready(&mut self, member: usize) {
        let ready = self.members[member].wait_until_ready();
        assert!(
            ready,
            "timed out: {} did not become ready:\n{}",
            name(member),
            self.printed()
        );
    }

    /// The output of all members, for assertion messages.
    pub fn printed(&mut self) -> String {
        let mut text = String::new();
        for (member, server) in self.members.iter_mut().enumerate() {
            text.push_str(&format!("-- {}\n{}", name(member), server.printed()));
        }
        text
    }

    /// The network between the members.
    pub fn network(&self) -> &Network {
        self.network
            .as_ref()
            .expect("the cluster has no proxy network")
    }

    /// The client endpoint of each member.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(Server::endpoint).collect()
    }

    /// Starts an additional member, waits until it is ready, and returns its index.
    pub fn start_member(&mut self, launch: Launch) -> usize {
        // The new member exits if it fetches the member list from a member that has not applied the change.
        await_applied(&self.endpoints());
        self.members.push(launch.spawn());
        let index = self.members.len() - 1;
        self.assert_ready(index);
        index
    }

    /// Kills a member (SIGKILL).
    pub fn kill(&mut self, member: usize) {
        self.members[member].kill();
    }

    /// Restarts a stopped member and waits until it is ready.
    pub fn restart(&mut self, member: usize) {
        self.respawn(member);
        self.assert_ready(member);
    }

    /// Restarts a stopped member without waiting for it.
    pub fn respawn(&mut self, member: usize) {
        assert!(
            !self.members[member].is_running(),
            "{} is still running",
            name(member)
        );
        self.members[member] = self.members[member].launch().spawn();
        self.register_process(member);
    }

    /// Pauses a member (SIGSTOP).
    pub fn pause(&self, member: usize) {
        process::signal(self.members[member].pid(), Signal::STOP);
    }

    /// Resumes a paused member.
    pub fn resume(&self, member: usize) {
        process::signal(self.members[member].pid(), Signal::CONT);
    }

    /// Panics if a member has exited.
    pub fn assert_all_running(&mut self) {
        let exited_member =
            (0..self.members.len()).find(|member| !self.members[*member].is_running());
        if let Some(member) = exited_member {
            panic!("{} exited:\n{}", name(member), self.printed());
        }
    }

    /// Waits until a majority agrees on a leader, and returns its index.
    pub fn leader(&mut self) -> usize {
        self.leader_other_than(None)
    }

    /// Waits until a majority agrees on a leader other than `old`, and returns its index.
    pub fn leader_other_than(&mut self, old: Option<usize>) -> usize {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let endpoints = self.endpoints();
            let statuses = run(statuses(&endpoints));
            let found = agreed_leader(&statuses).filter(|leader| Some(*leader) != old);
            if let Some(leader) = found {
                return leader;
            }
            assert!(
                Instant::now() < deadline,
                "timed out: no leader in {LEADER_TIMEOUT:?}: {statuses:?}\n{}",
                self.printed()
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Transfers leadership to this member.
    pub fn make_leader(&mut self, member: usize) {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let leader = self.leader();
            if leader == member {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "timed out: leadership was not transferred:\n{}",
                self.printed()
            );
            run(move_leader(&self.endpoints(), leader, member));
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until every member serves a linearizable read, and has therefore applied all entries committed so far.
    pub fn await_caught_up(&self) {
        self.await_members_caught_up(0..self.members.len());
    }

    /// Like [`Cluster::await_caught_up`], but only for the members at these indexes.
    pub fn await_members_caught_up(&self, members: Range<usize>) {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        for endpoint in self.members[members].iter().map(Server::endpoint) {
            while let Err(error) = run(linearizable_read(&endpoint)) {
                let is_retryable = error.code() == Code::Unavailable
                    || timeouts::is_timeout_error(error.message())
                    || error.message().contains("not supported for learner");
                assert!(is_retryable, "{endpoint}: {error}");
                assert!(Instant::now() < deadline, "timed out: {endpoint}: {error}");
                std::thread::sleep(POLL_INTERVAL);
            }
        }
    }

    /// Waits until the initial members of an etcd cluster have set their cluster and storage versions. All members must be running.
    pub fn wait_for_etcd_versions(&self) {
        self.members.iter().for_each(Server::wait_for_etcd_versions);
    }

    /// The index of a follower.
    pub fn follower(&mut self) -> usize {
        (self.leader() + 1) % self.members.len()
    }
}

/// The launch settings of a member that has been added to the cluster and is about to join.
pub fn new_member(cluster: &Cluster, name: &str, client_port: u16, peer_port: u16) -> Launch {
    let existing_members = cluster.members.iter();
    let existing_members =
        existing_members.map(|server| format!("{}={}", server.name(), url(server.peer_port())));
    let own_entry = format!("{name}={}", url(peer_port));
    let initial_cluster: Vec<String> = existing_members.chain([own_entry]).collect();
    Launch::program(cluster.program.clone())
        .client_port(client_port)
        .peer_port(peer_port)
        .membership(Membership {
            name: name.to_string(),
            peer_url: url(peer_port),
            initial_cluster: initial_cluster.join(","),
        })
        .argument("--initial-cluster-state=existing")
}

/// Gives the responding members a few seconds to apply what any of them has applied. This needs no quorum.
pub fn await_applied(endpoints: &[String]) {
    let applied = || {
        let responses = run(statuses(endpoints)).into_iter().flatten();
        responses.map(|status| status.raft_applied_index)
    };
    let (target, deadline) = (applied().max(), Instant::now() + Duration::from_secs(5));
    while applied().min() < target && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The status of each member, or `None` if it does not respond quickly.
pub async fn statuses(endpoints: &[String]) -> Vec<Option<StatusResponse>> {
    let queries = endpoints
        .iter()
        .map(|endpoint| tokio::time::timeout(STATUS_TIMEOUT, status(endpoint)));
    let mut responses = Vec::new();
    for query in queries {
        responses.push(query.await.ok().flatten());
    }
    responses
}

async fn linearizable_read(endpoint: &str) -> Result<(), Status> {
    let connected = Client::try_connect(endpoint, STATUS_TIMEOUT).await;
    let mut client = connected.map_err(|error| Status::unavailable(error.to_string()))?;
    client.get(b"any").await.map(drop)
}

async fn move_leader(endpoints: &[String], from: usize, to: usize) {
    let statuses = statuses(endpoints).await;
    let target = statuses[to]
        .as_ref()
        .and_then(|status| status.header.as_ref());
    let Some(target) = target.map(|header| header.member_id) else {
        return;
    };
    let mut client = Client::connect(&endpoints[from]).await;
    let request = MoveLeaderRequest { target_id: target };
    // This can fail if the leader has just changed. The caller checks and retries.
    let transfer = client.call::<MoveLeaderResponse>(maintenance_methods::MOVE_LEADER, &request);
    let _moved = tokio::time::timeout(TRANSFER_TIMEOUT, transfer).await;
}

async fn status(endpoint: &str) -> Option<StatusResponse> {
    let mut client = Client::try_connect(endpoint, STATUS_TIMEOUT).await.ok()?;
    let request = StatusRequest::default();
    client
        .call(maintenance_methods::STATUS, &request)
        .await
        .ok()
}

/// The member that a majority, including that member, reports as the leader of the same term.
fn agreed_leader(statuses: &[Option<StatusResponse>]) -> Option<usize> {
    let position = |leader: u64| {
        statuses.iter().position(|status| {
            let header = status.as_ref().and_then(|status| status.header.as_ref());
            header.is_some_and(|header| header.member_id == leader)
        })
    };
    let term = statuses
        .iter()
        .flatten()
        .map(|status| status.raft_term)
        .max()?;
    let in_term = || {
        let known_statuses = statuses.iter().flatten();
        known_statuses.filter(|status| status.raft_term == term && status.leader != 0)
    };
    let leader = in_term().next()?.leader;
    let followers = in_term().filter(|status| status.leader == leader).count();
    let leader_index = position(leader)?;
    let agrees = statuses[leader_index]
        .as_ref()
        .is_some_and(|status| status.leader == leader && status.raft_term == term);
    (agrees && followers * 2 > statuses.len()).then_some(leader_index)
}
