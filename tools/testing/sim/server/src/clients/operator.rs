//! The requests of an operator: compaction, leadership transfer, defragmentation and membership changes.

use super::client::Client;
use crate::checks::{ADMINISTER, User};
use crate::platform::{Machine, peer_url};
use crate::random::{between, chance, pick};
use crate::report;
use crate::scheduler::{MILLISECOND, now, sleep};
use crate::world::{World, initial_cluster};
use prost::Message;
use reeve_api::etcdserverpb::{self as pb, cluster_methods, kv_methods, maintenance_methods};
use std::rc::Rc;

const RETRY_DELAY: u64 = 100 * MILLISECOND;

impl Client {
    pub(super) async fn compact(&self, revision: i64) {
        let history = &self.world.history;
        if revision <= history.borrow().compaction_acknowledged {
            return;
        }
        let requested = history.borrow().compaction_requested.max(revision);
        history.borrow_mut().compaction_requested = requested;
        let request = pb::CompactionRequest {
            revision,
            physical: chance(30),
        };
        let sent_at = now();
        match self
            .call::<pb::CompactionResponse>(kv_methods::COMPACT, &request)
            .await
        {
            Ok(_) => {
                report::count("compactions");
                let history = &mut *history.borrow_mut();
                history.compaction_acknowledged = history.compaction_acknowledged.max(revision);
                let needs = [(b'-', ADMINISTER)];
                history.check_permissions(self.user, &needs, sent_at, "a compaction");
            }
            Err(failure) => {
                _ = self.check_expected_error("a compaction", &failure, &["has been compacted"])
            }
        }
    }

    /// Sends an administrative request that changes nothing, and that the router authorizes after a confirmation.
    pub(super) async fn validate_downgrade(&self) {
        let request = pb::DowngradeRequest {
            action: pb::downgrade_request::DowngradeAction::Validate.into(),
            version: "3.6".to_owned(),
        };
        let sent_at = now();
        if (self.send_admin_request(maintenance_methods::DOWNGRADE, &request)).await {
            let (history, needs) = (self.world.history.borrow(), [(b'-', ADMINISTER)]);
            history.check_permissions(self.user, &needs, sent_at, "a downgrade request");
        }
    }

    /// Sends a request and discards the response. Returns whether it succeeded.
    async fn send_admin_request(&self, path: &str, request: &impl Message) -> bool {
        self.call::<()>(path, request).await.is_ok()
    }

    pub(crate) async fn members(&self) -> Vec<pb::Member> {
        let request = pb::MemberListRequest { linearizable: true };
        loop {
            let list = self.call::<pb::MemberListResponse>(cluster_methods::MEMBER_LIST, &request);
            match list.await {
                Ok(list) => return list.members,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }
}

impl Client {
    /// Adds the machine of a new member without starting it. `members` is this client's last response, and lists that member.
    pub(crate) fn add_joiner(&self, members: &[pb::Member], format: u64) -> Rc<Machine> {
        let machine = self.world.add_machine(format);
        let is_listed = |number: &usize| {
            let url = peer_url(*number);
            members
                .iter()
                .any(|member| member.peer_ur_ls.contains(&url))
        };
        let listed = initial_cluster((1..=machine.number).filter(is_listed));
        (machine.flags).replace(vec![listed, "--initial-cluster-state=existing".to_owned()]);
        self.machine().inspect(|peer| machine.check_with(peer));
        machine
    }
}

/// The machine that a random member believes to be the leader.
pub(crate) async fn find_leader(world: &Rc<World>) -> Option<Rc<Machine>> {
    ask_for_leader(&Client::new(world, User::Root).with_timeout(150 * MILLISECOND)).await
}

/// The machine that the client's member believes to be the leader.
pub(crate) async fn ask_for_leader(client: &Client) -> Option<Rc<Machine>> {
    let request = pb::StatusRequest {};
    let status = client.call::<pb::StatusResponse>(maintenance_methods::STATUS, &request);
    let leader = status.await.ok()?.leader;
    let mut machines = client.world.machines().into_iter();
    machines.find(|machine| machine.id.get() == leader)
}

/// Asks `leader` to transfer the leadership to a random member.
pub(crate) async fn move_leader(world: &Rc<World>, leader: &Rc<Machine>) -> bool {
    let target_id = world.random_machine().id.get();
    let client = Client::new(world, User::Root).on(leader);
    let request = pb::MoveLeaderRequest { target_id };
    client
        .send_admin_request(maintenance_methods::MOVE_LEADER, &request)
        .await
}

pub(crate) async fn defragment(world: &Rc<World>, machine: &Rc<Machine>) -> bool {
    let client = Client::new(world, User::Root).on(machine);
    let request = pb::DefragmentRequest {};
    client
        .send_admin_request(maintenance_methods::DEFRAGMENT, &request)
        .await
}

/// Compacts the history until the workload ends, often up to the current revision.
pub(crate) async fn compact_repeatedly(world: Rc<World>) {
    let client = Client::new(&world, User::Root);
    while world.is_active() {
        sleep(between(0, 1500 * MILLISECOND)).await;
        client
            .compact(world.revision() - pick(&[0, 0, 5, 50]))
            .await;
    }
}

/// Removes a member.
pub(crate) async fn remove_member(world: &Rc<World>, id: u64) {
    let client = Client::new(world, User::Root);
    while client.members().await.iter().any(|member| member.id == id) {
        let request = pb::MemberRemoveRequest { id };
        if !client
            .send_admin_request(cluster_methods::MEMBER_REMOVE, &request)
            .await
        {
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Adds a learner on a new machine, and promotes it once it has caught up.
pub(crate) async fn add_member(world: &Rc<World>, format: u64) {
    let client = Client::new(world, User::Root);
    let urls = vec![peer_url(world.next_machine())];
    let (id, members) = loop {
        let members = client.members().await;
        if let Some(added) = members.iter().find(|member| member.peer_ur_ls == urls) {
            break (added.id, members);
        }
        let request = pb::MemberAddRequest {
            peer_ur_ls: urls.clone(),
            is_learner: true,
        };
        if !client
            .send_admin_request(cluster_methods::MEMBER_ADD, &request)
            .await
        {
            sleep(RETRY_DELAY).await;
        }
    };
    let machine = client.add_joiner(&members, format);
    machine.start();
    let is_learner = |member: &pb::Member| member.id == id && member.is_learner;
    while client.members().await.iter().any(is_learner) {
        sleep(RETRY_DELAY).await;
        // A follower would forward the promotion with a blocking HTTP request, which is not simulated.
        if let Some(leader) = find_leader(world).await {
            let client = Client::new(world, User::Root).on(&leader);
            let request = pb::MemberPromoteRequest { id };
            client
                .send_admin_request(cluster_methods::MEMBER_PROMOTE, &request)
                .await;
        }
    }
    report::count("members added");
}

/// Registers the address of the machine to which a member has moved.
pub(crate) async fn update_peer_url(client: &Client, machine: &Machine) {
    let request = || pb::MemberUpdateRequest {
        id: machine.id.get(),
        peer_ur_ls: vec![peer_url(machine.number)],
    };
    while !client
        .send_admin_request(cluster_methods::MEMBER_UPDATE, &request())
        .await
    {
        sleep(RETRY_DELAY).await;
    }
}
