//! Simulated clients. Each has one request in flight, sends it to a random member, and gives up after a timeout.

use super::history::{Kind, Request, Response, to_key_value, values_of};
use super::holders::Holder;
use super::options::{MILLISECOND, SECOND};
use super::world::{Event, World};
use super::{SimResult, finding, users};
use reeve_engine::apply::Applied;
use reeve_engine::auth::{AuthRefusal, AuthState, Secret};
use reeve_engine::command::{
    AUTH_FORMAT, AuthCommand, Body, Compact, Compare, CompareTarget, DeleteRange, Encoder,
    LeaseGrant, Operation, PACKED_VALUE_FORMAT, Put, RangeRequest, Refusal, Relation, RequestId,
    Txn, ValueEncoding,
};
use reeve_engine::mvcc::OperationResult;
use reeve_node::{CommandResult, LeaseRequest, LeaseResponse};
use reeve_raft::MemberId;
use std::collections::{BTreeMap, BTreeSet};

/// How long a client waits for a response.
const REQUEST_TIMEOUT: u64 = 4 * SECOND;
/// A member that lags by more than this many entries counts as catching up. Client traffic alone never causes such a lag.
const CATCH_UP_LAG: u64 = 100;

/// The state of all clients.
#[derive(Default)]
pub(crate) struct Clients {
    pub(crate) requests: Vec<Request>,
    /// In-flight requests by number: the client, the member, and that member's incarnation.
    open: BTreeMap<u64, (u64, MemberId, u64)>,
    /// In-flight commands that a leader rejected and that wait to be proposed again.
    parked: BTreeSet<u64>,
    /// The last mod revision of each key that any client has seen.
    mod_revisions: BTreeMap<Vec<u8>, i64>,
    /// Leases that were granted.
    leases: Vec<i64>,
    pub(crate) holders: BTreeMap<u64, Holder>,
    encoder: Encoder,
    pub(crate) stopped: bool,
    newest_revision: i64,
}

impl World {
    /// Sends a client's next request.
    pub(crate) fn send_request(&mut self, client: u64) -> SimResult {
        if self.clients.stopped {
            return Ok(());
        }
        let id = self.random.pick(&self.member_ids());
        if !self.members[&id].is_active(self.now) {
            // The connection is refused.
            self.schedule(100 * MILLISECOND, Event::NextRequest(client));
            return Ok(());
        }
        let kind = match self.clients.holders.get(&client) {
            Some(holder) => holder.next_request(&mut self.random),
            None => self.choose(),
        };
        let number = self.clients.requests.len() as u64 + 1;
        self.clients.requests.push(Request {
            number,
            recipient: id,
            was_behind: self.is_behind(id),
            kind: kind.clone(),
            is_from_guest: false,
            sent_at: self.now,
            applied_before: self.ledger.revision(),
            ended: None,
            response: Response::Unknown,
        });
        let incarnation = self.members[&id].incarnation;
        self.clients.open.insert(number, (client, id, incarnation));
        self.schedule(REQUEST_TIMEOUT, Event::RequestTimeout(number));
        if matches!(kind, Kind::SerializableRead(_)) {
            return self.serializable_read(id, number);
        }
        if !self.submit(id, number, &kind)? {
            self.end(number, Response::Refused);
        }
        self.run_turn(id)
    }

    /// Whether a member lags so far that it must catch up before it can respond.
    fn is_behind(&self, id: MemberId) -> bool {
        let running = self.members[&id].running.as_ref();
        running.is_some_and(|running| {
            running.node.status().applied + CATCH_UP_LAG < self.checks.committed_index()
        })
    }

    /// Submits a request to a member. Returns false if the member rejects it.
    fn submit(&mut self, id: MemberId, number: u64, kind: &Kind) -> SimResult<bool> {
        let member = self.members.get_mut(&id);
        let Some(running) = member.and_then(|member| member.running.as_mut()) else {
            return Ok(false);
        };
        let lease_request = match kind {
            Kind::Read { .. } => return Ok(running.node.read(number).is_ok()),
            Kind::KeepAlive { lease } => LeaseRequest::KeepAlive(*lease),
            Kind::TimeToLive { lease } => LeaseRequest::TimeToLive(*lease),
            _ => {
                if kind.adds_data() && running.node.status().no_space {
                    self.summary.count("refused for lack of space");
                    return Ok(false);
                }
                let request = RequestId {
                    member: running.nonce,
                    sequence: number,
                };
                let auth = running.node.status().auth;
                if matches!(kind, Kind::Administer | Kind::LogIn)
                    && running.node.agreed_format() < AUTH_FORMAT
                {
                    return Ok(false);
                }
                let recorded = &mut self.clients.requests[number as usize - 1];
                recorded.is_from_guest = auth.enabled && users::is_from_guest(kind, number);
                let encoding = if running.node.agreed_format() >= PACKED_VALUE_FORMAT {
                    ValueEncoding::Compressed
                } else {
                    ValueEncoding::Plain
                };
                let command = encode((&mut self.clients.encoder, encoding), request, kind, &auth)?;
                return Ok(running.node.propose(command).is_ok());
            }
        };
        Ok(running
            .node
            .submit_lease_request(number, lease_request, None)
            .is_ok())
    }

    fn choose(&mut self) -> Kind {
        if self.options.users {
            match self.random.between(0, 99) {
                0..10 => return Kind::Administer,
                10..13 => return Kind::LogIn,
                _ => {}
            }
        }
        let number = self.random.between(0, self.options.traffic.keys - 1);
        let key = format!("key {number}").into_bytes();
        match self.random.between(0, 99) {
            0..30 => Kind::Read { key },
            30..38 => Kind::SerializableRead(key),
            38..58 => Kind::Put { key, lease: 0 },
            58..66 => Kind::PutTwo {
                first: key,
                second: b"second".to_vec(),
            },
            66..75 => Kind::Delete { key },
            75..88 => {
                let expected = self.clients.mod_revisions.get(&key).copied().unwrap_or(0);
                Kind::Swap { key, expected }
            }
            88..91 => Kind::Grant {
                seconds: self.random.between(2, 6).cast_signed(),
            },
            91..95 if !self.clients.leases.is_empty() => {
                let lease = self.random.pick(&self.clients.leases);
                Kind::Put { key, lease }
            }
            95..98 if !self.clients.leases.is_empty() => {
                let lease = self.random.pick(&self.clients.leases);
                Kind::TimeToLive { lease }
            }
            91..98 => Kind::Put { key, lease: 0 },
            _ => Kind::Compact {
                revision: (self.clients.newest_revision - 20).max(1),
            },
        }
    }

    /// Sets aside (parks) a command that a leader rejected. As in the server, the command waits on the member that received it
    /// until there is a new leader.
    pub(crate) fn park(&mut self, id: MemberId, number: u64) {
        let incarnation = self.members[&id].incarnation;
        let in_flight = self.clients.open.get(&number);
        if in_flight.is_some_and(|(_, member, open)| (*member, *open) == (id, incarnation)) {
            self.clients.parked.insert(number);
        }
    }

    /// Proposes a member's parked commands again, if it knows a leader.
    pub(crate) fn propose_parked(&mut self, id: MemberId) -> SimResult {
        let member = &self.members[&id];
        let running = member.running.as_ref();
        let has_leader = running.is_some_and(|running| running.node.consensus().leader().is_some());
        if !has_leader || !member.is_active(self.now) || self.clients.parked.is_empty() {
            return Ok(());
        }
        let open = &self.clients.open;
        let is_for_member =
            |number: &&u64| open.get(number).is_some_and(|(_, member, _)| *member == id);
        let parked = self.clients.parked.iter().filter(is_for_member);
        for number in parked.copied().collect::<Vec<_>>() {
            let kind = self.clients.requests[number as usize - 1].kind.clone();
            if self.submit(id, number, &kind)? {
                self.clients.parked.remove(&number);
                self.summary.count("commands proposed again");
            }
        }
        self.run_turn(id)
    }

    /// Ends a request with an unknown outcome if it is still in flight.
    pub(crate) fn time_out(&mut self, number: u64) {
        if self.clients.open.contains_key(&number) {
            self.end(number, Response::Unknown);
        }
    }

    /// Ends all in-flight requests to a member that has stopped.
    pub(crate) fn disconnect(&mut self, id: MemberId) {
        let open = self.clients.open.iter();
        let cut: Vec<u64> = open
            .filter(|(_, (_, member, _))| *member == id)
            .map(|(number, _)| *number)
            .collect();
        for number in cut {
            self.end(number, Response::Unknown);
        }
    }

    /// Records a request's outcome and schedules the client's next request.
    pub(crate) fn end(&mut self, number: u64, response: Response) {
        let Some((client, ..)) = self.clients.open.remove(&number) else {
            return;
        };
        self.clients.parked.remove(&number);
        let request = &mut self.clients.requests[number as usize - 1];
        match &response {
            Response::Unknown => self.summary.count("unanswered"),
            _ => self.summary.count("answered"),
        }
        if response != Response::Unknown {
            request.ended = Some(self.now);
        }
        let (kind, kept) = (request.kind.clone(), response.clone());
        request.response = response;
        self.clients.observe_response(number, kind, &kept);
        let mut pause = self
            .random
            .between(MILLISECOND, self.options.traffic.max_think_time);
        if let Some(holder) = self.clients.holders.get_mut(&client) {
            pause = holder.observe_response(number, &kept, &mut self.random);
        }
        self.schedule(pause, Event::NextRequest(client));
    }

    /// Serves a linearizable read from the state that the member has published to readers.
    pub(crate) fn respond_to_read(&mut self, id: MemberId, number: u64) -> SimResult {
        let Some((_, recipient, incarnation)) = self.clients.open.get(&number).copied() else {
            return Ok(());
        };
        let member = &self.members[&id];
        let Kind::Read { key } = &self.clients.requests[number as usize - 1].kind else {
            return Err(finding!(
                "member {id} returned a read result for a non-read request"
            ));
        };
        if (recipient, incarnation) != (id, member.incarnation) {
            return Err(finding!(
                "member {id} responded to a read sent to another member or incarnation"
            ));
        }
        let Some(running) = &member.running else {
            return Ok(());
        };
        let reply = running.read(key);
        let Some((revision, found)) = self.unless_corrupt(id, reply)? else {
            return Ok(());
        };
        self.summary.count("linearizable reads");
        self.end(number, Response::Saw { revision, found });
        Ok(())
    }

    /// Serves a serializable read from the member's current state.
    fn serializable_read(&mut self, id: MemberId, number: u64) -> SimResult {
        let Kind::SerializableRead(key) = &self.clients.requests[number as usize - 1].kind else {
            return Ok(());
        };
        let Some(running) = &self.members[&id].running else {
            return Ok(());
        };
        let reply = running.read(key);
        if let Some((revision, found)) = self.unless_corrupt(id, reply)? {
            self.summary.count("serializable reads");
            self.end(number, Response::Saw { revision, found });
        }
        Ok(())
    }

    /// Delivers the response to a keep-alive or time-to-live request.
    pub(crate) fn respond_to_lease_request(&mut self, number: u64, reply: LeaseResponse) {
        self.summary.count("lease responses");
        self.end(
            number,
            match reply {
                LeaseResponse::KeptAlive(ttl) => Response::KeptAlive { ttl },
                LeaseResponse::TimeToLive(ttls) => Response::TimeToLive { ttls },
            },
        );
    }

    /// Delivers the response to a command.
    pub(crate) fn respond_to_command(&mut self, id: MemberId, answered: CommandResult) {
        let number = answered.request.sequence;
        let incarnation = self.members[&id].incarnation;
        let in_flight = self.clients.open.get(&number);
        if in_flight.is_none_or(|(_, member, open)| (*member, *open) != (id, incarnation)) {
            return;
        }
        if matches!(answered.outcome, Ok(Applied::Auth { .. })) {
            self.summary.count("auth changes");
        }
        if matches!(answered.outcome, Err(Refusal::Auth(AuthRefusal::Denied))) {
            self.summary.count("permission denials");
        }
        let response = match answered.outcome {
            Ok(applied) => response_of(applied),
            Err(_) => Response::Refused,
        };
        self.end(number, response);
    }
}

impl Clients {
    /// Updates the clients' knowledge of keys and leases from a response.
    fn observe_response(&mut self, number: u64, kind: Kind, response: &Response) {
        let (Response::Wrote { revision }
        | Response::Saw { revision, .. }
        | Response::Done { revision }) = response
        else {
            return;
        };
        self.newest_revision = self.newest_revision.max(*revision);
        let mod_revision = match response {
            Response::Saw { found, .. } => found.as_ref().map_or(0, |found| found.mod_revision),
            _ if matches!(kind, Kind::Delete { .. }) => 0,
            _ => *revision,
        };
        match kind {
            Kind::Grant { .. } => self.leases.push(number.cast_signed()),
            Kind::Compact { .. }
            | Kind::Administer
            | Kind::LogIn
            | Kind::SerializableRead(_)
            | Kind::KeepAlive { .. }
            | Kind::TimeToLive { .. } => {}
            Kind::PutTwo {
                first: key, second, ..
            } => {
                self.mod_revisions.insert(key, mod_revision);
                self.mod_revisions.insert(second, mod_revision);
            }
            Kind::Read { key }
            | Kind::Put { key, .. }
            | Kind::Delete { key }
            | Kind::Swap { key, .. } => {
                self.mod_revisions.insert(key, mod_revision);
            }
        }
    }
}

fn response_of(applied: Applied) -> Response {
    match applied {
        Applied::DeleteRange {
            revision,
            deleted: 0,
            ..
        } => Response::Saw {
            revision,
            found: None,
        },
        Applied::Put { revision, .. } | Applied::DeleteRange { revision, .. } => {
            Response::Wrote { revision }
        }
        Applied::Txn { revision, result } => match result.results.first() {
            Some(OperationResult::Range { pairs, .. }) => Response::Saw {
                revision,
                found: pairs.iter().next().as_ref().map(to_key_value),
            },
            _ => Response::Wrote { revision },
        },
        Applied::Compacted { revision, .. }
        | Applied::Auth { revision, .. }
        | Applied::LeaseGranted { revision, .. }
        | Applied::LeaseRevoked { revision, .. } => Response::Done { revision },
        Applied::MemberAttributes(_)
        | Applied::ClusterVersion(_)
        | Applied::Settings
        | Applied::Downgrade(_)
        | Applied::QuotaChanged
        | Applied::MembersChanged
        | Applied::AlarmRaised(_)
        | Applied::AlarmEnded(_) => {
            unreachable!("got a response to a request that simulated clients never send")
        }
        Applied::TooLargeToAnswer => unreachable!("a response exceeded the size limit"),
    }
}

/// A transaction that runs `put` if `key` has the mod revision `expected`, and otherwise reads `key`.
fn put_if<'a>(key: &'a [u8], expected: i64, put: Put<'a>) -> Body<'a> {
    Body::Txn(Txn {
        compares: vec![Compare {
            key,
            range_end: &[],
            target: CompareTarget::Mod(expected),
            relation: Relation::Equal,
        }],
        success: vec![Operation::Put(put)],
        failure: vec![Operation::Range(RangeRequest {
            key,
            ..RangeRequest::default()
        })],
    })
}

fn encode(
    (encoder, encoding): (&mut Encoder, ValueEncoding),
    request: RequestId,
    kind: &Kind,
    auth: &AuthState,
) -> SimResult<bytes::Bytes> {
    let values = values_of(request.sequence);
    // Use only a few names, so that later commands refer to existing users and roles.
    let name = format!("user {}", request.sequence % 5).into_bytes();
    let put = |key, lease| Put {
        key,
        value: &values[0],
        lease,
        ..Put::default()
    };
    let body = match kind {
        Kind::Read { .. }
        | Kind::SerializableRead(_)
        | Kind::KeepAlive { .. }
        | Kind::TimeToLive { .. } => {
            return Err(finding!("{kind:?} is not a command"));
        }
        Kind::PutTwo { first, second } => Body::Txn(Txn {
            compares: Vec::new(),
            success: vec![
                Operation::Put(put(first, 0)),
                Operation::Put(Put {
                    value: &values[1],
                    ..put(second, 0)
                }),
            ],
            failure: Vec::new(),
        }),
        Kind::Put { key, lease } => Body::Put(put(key, *lease)),
        Kind::Delete { key } => Body::DeleteRange(DeleteRange {
            key,
            ..DeleteRange::default()
        }),
        Kind::Swap { key, expected } => put_if(key, *expected, put(key, 0)),
        Kind::Grant { seconds } => Body::LeaseGrant(LeaseGrant {
            id: request.sequence.cast_signed(),
            ttl: *seconds,
        }),
        Kind::Compact { revision } => Body::Compact(Compact {
            revision: *revision,
            physical: false,
        }),
        Kind::Administer => Body::Auth(users::change(request.sequence, &name, auth)),
        Kind::LogIn => Body::Auth(AuthCommand::Authenticate {
            user: users::GUEST,
            token: Secret(&name),
        }),
    };
    let header = users::header(request, kind, auth);
    let encoded = encoder.encode_as(&header, &body, encoding);
    encoded.map_err(|error| finding!("a command cannot be encoded: {error}"))
}
