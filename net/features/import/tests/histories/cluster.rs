//! An etcd cluster whose members can be added, stopped, upgraded and restored.

use std::fs;
use std::process::Command;

use reeve_api::etcdserverpb::*;
use reeve_testing::server::{Launch, Membership, Server};
use tonic::{Code, Status};

use crate::release::Release;
use crate::session::{PASSWORDS, Session};

/// The history cannot continue, because etcd failed or the outcome of a request is unknown. This says nothing about the import.
#[derive(Debug)]
pub struct EtcdFailed(pub String);

impl EtcdFailed {
    fn of(server: &mut Server) -> Self {
        let printed = server.printed();
        let is_fatal = |line: &&str| line.contains("panic") || line.contains("fatal");
        let reason = printed.lines().find(is_fatal).unwrap_or("timed out");
        EtcdFailed(format!("a member does not serve: {reason:.400}"))
    }
}

impl From<Status> for EtcdFailed {
    fn from(status: Status) -> Self {
        EtcdFailed(status.to_string())
    }
}

pub type Progress<T = ()> = Result<T, EtcdFailed>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Kill,
    Terminate,
}

/// A member of the cluster, or one that could be added.
pub struct Node {
    pub id: u64,
    pub is_learner: bool,
    /// Whether it has a data directory.
    pub has_joined: bool,
    pub launch: Launch,
    pub server: Option<Server>,
}

impl Node {
    /// A node with a new directory and free ports.
    pub fn new() -> Node {
        Node {
            id: 0,
            is_learner: false,
            has_joined: false,
            launch: Launch::under_test(),
            server: None,
        }
    }

    pub fn url(&self) -> String {
        self.launch.cluster_config().peer_url
    }

    pub fn name(&self) -> String {
        format!("m{}", self.launch.peer_listen_port())
    }
}

pub struct Cluster {
    pub release: Release,
    /// The first member receives all requests, and is never removed.
    pub members: Vec<Node>,
    /// Additional flags for the next start of each member.
    pub flags: Vec<String>,
    /// The steps so far, for the report of a difference.
    pub steps: Vec<String>,
}

impl Cluster {
    /// Starts a single member that has a `root` user.
    pub fn start(release: Release, flags: Vec<String>) -> Progress<Cluster> {
        let mut cluster = Cluster {
            release,
            members: vec![Node::new()],
            flags,
            steps: Vec::new(),
        };
        cluster.members[0].has_joined = true;
        cluster.start_all()?;
        let mut session = cluster.identify_first_member()?;
        let user = AuthUserAddRequest {
            name: "root".to_owned(),
            password: PASSWORDS[0].to_owned(),
            options: Some(Default::default()),
            ..AuthUserAddRequest::default()
        };
        session.send(auth_methods::USER_ADD, &user)?;
        let grant = AuthUserGrantRoleRequest {
            user: "root".to_owned(),
            role: "root".to_owned(),
        };
        session.send(auth_methods::USER_GRANT_ROLE, &grant)?;
        Ok(cluster)
    }

    fn identify_first_member(&mut self) -> Progress<Session> {
        let mut session = self.session(0);
        self.members[0].id = session.keys(0)?.header.unwrap().member_id;
        Ok(session)
    }

    pub fn session(&self, member: usize) -> Session {
        Session::open(self.members[member].server.as_ref().unwrap())
    }

    fn spawn(&mut self, member: usize) {
        let pairs = self.members.iter();
        let pairs = pairs.map(|node| format!("{}={}", node.name(), node.url()));
        let initial_cluster = pairs.collect::<Vec<_>>().join(",");
        let node = &mut self.members[member];
        let launch = node.launch.clone().membership(Membership {
            name: node.name(),
            peer_url: node.url(),
            initial_cluster,
        });
        let state = if member == 0 { "new" } else { "existing" };
        let launch = launch
            .with_program(&self.release.program("etcd"))
            .argument(format!("--initial-cluster-state={state}"));
        let common = [
            "--heartbeat-interval=50",
            "--election-timeout=500",
            "--bcrypt-cost=4",
            // The check would reject most changes before they reach the WAL, unless all members have been connected for 5 s.
            "--strict-reconfig-check=false",
        ];
        let flags = self.flags.iter().map(String::as_str).chain(common);
        node.server = Some(flags.fold(launch, Launch::argument).spawn());
    }

    fn await_ready(&mut self) -> Progress {
        for server in self.members.iter_mut().flat_map(|node| &mut node.server) {
            if !server.wait_until_ready() {
                return Err(EtcdFailed::of(server));
            }
        }
        Ok(())
    }

    /// Fails if a member has crashed.
    pub fn check_running(&mut self) -> Progress {
        for server in self.members.iter_mut().flat_map(|node| &mut node.server) {
            if !server.is_running() {
                return Err(EtcdFailed::of(server));
            }
        }
        Ok(())
    }

    pub fn start_all(&mut self) -> Progress {
        let step = format!("start {:?} {:?}", self.release, self.flags);
        self.steps.push(step);
        for member in 0..self.members.len() {
            if self.members[member].has_joined {
                self.spawn(member);
            }
        }
        self.await_ready()
    }

    pub fn stop_all(&mut self, stop: Stop) {
        self.steps.push(format!("{stop:?}"));
        for node in &mut self.members {
            // Dropping a server kills it.
            if let (Some(mut server), Stop::Terminate) = (node.server.take(), stop) {
                server.terminate();
            }
        }
    }

    pub fn make_leader(&self, member: usize) -> Progress {
        let status: StatusResponse = self
            .session(member)
            .call(maintenance_methods::STATUS, &())?;
        let leader = self
            .members
            .iter()
            .position(|node| node.id == status.leader);
        let request = MoveLeaderRequest {
            target_id: self.members[member].id,
        };
        let mut session = self.session(leader.unwrap_or(member));
        Ok(session.send(maintenance_methods::MOVE_LEADER, &request)?)
    }

    /// Starts a member for the first time.
    pub fn join(&mut self, member: usize) -> Progress {
        self.steps.push(format!("join {}", self.members[member].id));
        self.members[member].has_joined = true;
        self.spawn(member);
        self.await_ready()
    }

    /// Requests a membership change. Returns `None` if etcd rejects it.
    fn change<R: prost::Message + Default>(
        &mut self,
        path: &str,
        request: &(impl prost::Message + std::fmt::Debug),
    ) -> Progress<Option<R>> {
        let response = self.session(0).call(path, request);
        let error = response.as_ref().err().map(Status::message);
        self.steps.push(format!("{request:?}: {error:?}"));
        match response {
            Err(status) if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) => {
                Err(EtcdFailed(format!("{request:?}: {status}")))
            }
            response => Ok(response.ok()),
        }
    }

    /// Adds a member without starting it. Returns the node if etcd rejects it.
    pub fn add(&mut self, mut node: Node, is_learner: bool) -> Progress<Option<Node>> {
        let request = MemberAddRequest {
            peer_ur_ls: vec![node.url()],
            is_learner,
        };
        let response = self.change::<MemberAddResponse>(cluster_methods::MEMBER_ADD, &request)?;
        let Some(response) = response else {
            return Ok(Some(node));
        };
        (node.id, node.is_learner) = (response.member.unwrap().id, is_learner);
        self.members.push(node);
        Ok(None)
    }

    /// Returns the node if `id` was a member.
    pub fn remove(&mut self, id: u64) -> Progress<Option<Node>> {
        let request = MemberRemoveRequest { id };
        let response = self.change::<()>(cluster_methods::MEMBER_REMOVE, &request)?;
        let position = response.and(self.members.iter().position(|node| node.id == id));
        Ok(position.map(|position| self.members.remove(position)))
    }

    pub fn promote(&mut self, id: u64) -> Progress {
        // A follower of etcd 3.4 retries until it times out if the leader rejects the request.
        self.make_leader(0)?;
        let request = MemberPromoteRequest { id };
        let response = self.change::<()>(cluster_methods::MEMBER_PROMOTE, &request)?;
        if let Some(node) = response.and(self.members.iter_mut().find(|node| node.id == id)) {
            node.is_learner = false;
        }
        Ok(())
    }

    /// Gives a member the URL of `launch`.
    pub fn update(&mut self, id: u64, launch: Launch) -> Progress {
        let request = MemberUpdateRequest {
            id,
            peer_ur_ls: vec![launch.cluster_config().peer_url],
        };
        let response = self.change::<()>(cluster_methods::MEMBER_UPDATE, &request)?;
        if let Some(node) = response.and(self.members.iter_mut().find(|node| node.id == id)) {
            node.launch = launch;
        }
        Ok(())
    }

    /// Replaces the cluster with a single member that `release` restores from a snapshot.
    pub fn restore(&mut self, release: Release, token: &str) -> Progress {
        let mut snapshot = Vec::new();
        let append = |response: SnapshotResponse| {
            snapshot.extend(response.blob);
            true
        };
        let request = SnapshotRequest {};
        (self.session(0)).stream(maintenance_methods::SNAPSHOT, &request, append)?;
        self.stop_all(Stop::Kill);
        self.steps.push(format!("restore with token {token}"));
        self.members.truncate(1);
        self.release = release;
        let node = &self.members[0];
        let file = node.launch.folder().with_file_name("snapshot");
        fs::write(&file, snapshot).unwrap();
        fs::remove_dir_all(node.launch.folder()).unwrap();
        let tool = if release.0 == 4 { "etcdctl" } else { "etcdutl" };
        let output = Command::new(release.program(tool))
            .args(["snapshot", "restore"])
            .arg(file)
            .arg(format!("--data-dir={}", node.launch.folder().display()))
            .arg(format!("--name={}", node.name()))
            .arg(format!("--initial-cluster={}={}", node.name(), node.url()))
            .arg(format!("--initial-advertise-peer-urls={}", node.url()))
            .arg(format!("--initial-cluster-token={token}"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        self.start_all()?;
        self.identify_first_member().map(drop)
    }
}
