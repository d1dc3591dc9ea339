//! Applies the requests that are in etcd's WAL but not in its database, as etcd would at its next start.

use super::messages::{Entry, InternalRequest, Request};
use super::permissions::older_etcd_may_write;
use crate::failure::Failure;
use crate::new_store::NewStore;
use crate::snapshot_file::SnapshotFile;
use crate::version::Version;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, alarm_request::AlarmAction, request_op};
use reeve_bbolt::schema;
use reeve_engine::apply::Applier;
use reeve_engine::auth::{Access, Caller, Permission, ROOT, Secret};
use reeve_engine::command::{AuthCommand, Body, Compact, Encoder, Header, LeaseGrant, LeaseRevoke};
use reeve_engine::lease::{clamp_ttl, minimum_ttl};
use reeve_engine::mvcc::{Refusal, State};
use reeve_requests as convert;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// etcd's default for `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;

/// The result of a replay.
#[derive(Debug, Default)]
pub struct Replayed {
    /// The store's revision after the replay.
    pub revision: i64,
    /// The number of requests from the WAL.
    pub requests: usize,
    /// Whether etcd has a CORRUPT alarm.
    pub is_corrupt: bool,
    /// Messages that the operator must see.
    pub warnings: Vec<String>,
    /// The active alarms after the replay.
    pub(crate) alarms: Alarms,
}

/// Applies commands directly to an imported store that has no WAL yet. The commands do not advance the final applied index.
pub struct Commands<'a, 'b> {
    store: &'a mut NewStore<'b>,
    applier: Applier,
    encoder: Encoder,
    initial_state: State,
    outcome: Replayed,
}

impl<'a, 'b> Commands<'a, 'b> {
    pub(super) fn begin(store: &'a mut NewStore<'b>, alarms: Alarms) -> Result<Self, Failure> {
        let applier = store.read(Applier::open)?;
        Ok(Commands {
            initial_state: applier.state(),
            store,
            applier,
            encoder: Encoder::new(),
            outcome: Replayed {
                alarms,
                ..Replayed::default()
            },
        })
    }

    /// Applies a command as the root user. Returns the reason if the command was rejected.
    pub fn apply(&mut self, body: &Body<'_>) -> Result<Option<Refusal>, Failure> {
        let header = Header {
            user: ROOT,
            auth_revision: self.applier.auth().revision,
            ..Header::default()
        };
        self.apply_as(&header, body)
    }

    fn apply_as(
        &mut self,
        header: &Header<'_>,
        body: &Body<'_>,
    ) -> Result<Option<Refusal>, Failure> {
        let command = self.encoder.encode(header, body);
        let command = command.map_err(|error| self.store.failed(&error))?;
        let entry = (
            self.applier.state().applied_index + 1,
            self.initial_state.applied_term,
        );
        self.store.apply(&mut self.applier, entry, &command)
    }

    /// Fails if an older etcd may have applied and acknowledged the transaction at `index`, which the replay has denied.
    fn check_denial(
        &mut self,
        header: &Header<'_>,
        txn: &pb::TxnRequest,
        index: u64,
    ) -> Result<(), Failure> {
        let caller = Caller {
            user: header.user,
            revision: header.auth_revision,
        };
        if !older_etcd_may_write(self.store, &self.applier.auth(), &caller, txn)? {
            return Ok(());
        }
        Err(Failure::Source(format!(
            "WAL entry {index} is a transaction of user {:?} that etcd 3.7 denies, but that this older etcd may have applied. Start \
             etcd, grant the user the missing permissions, write any key, and stop etcd with SIGTERM",
            String::from_utf8_lossy(header.user)
        )))
    }

    /// Raises the revision to `revision` if it is lower. The skipped revisions have no changes.
    pub(super) fn raise_revision(&mut self, revision: i64) -> Result<(), Failure> {
        let mut state = self.applier.state();
        state.revision = state.revision.max(revision);
        self.store.change(|store| state.save(store))?;
        self.applier = self.store.read(Applier::open)?;
        Ok(())
    }

    /// Adds a warning to the server's log, or to the output of `reeveutl`.
    pub fn warn(&mut self, text: impl Into<String>) {
        self.outcome.warnings.push(text.into());
    }

    pub(super) fn finish(self) -> Result<Replayed, Failure> {
        let state = State {
            applied_index: self.initial_state.applied_index,
            applied_term: self.initial_state.applied_term,
            ..self.applier.state()
        };
        self.store.change(|store| state.save(store))?;
        Ok(Replayed {
            revision: state.revision,
            ..self.outcome
        })
    }
}

/// etcd's active alarms, as `(type, member ID)`. They determine which replayed requests fail, but are not imported.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Alarms(BTreeSet<(i32, u64)>);

impl Alarms {
    pub(crate) fn read(file: &SnapshotFile) -> Result<Self, Failure> {
        let mut alarms = Alarms::default();
        file.each(schema::ALARM, |key, _| {
            let alarm = pb::AlarmMember::decode(key).map_err(|_| file.unreadable("an alarm"))?;
            alarms.0.insert((alarm.alarm, alarm.member_id));
            Ok(())
        })?;
        Ok(alarms)
    }

    fn has(&self, kind: pb::AlarmType) -> bool {
        self.0
            .iter()
            .any(|(active_kind, _)| *active_kind == kind as i32)
    }

    fn change(&mut self, request: &pb::AlarmRequest) {
        let alarm = (request.alarm, request.member_id);
        if request.action == AlarmAction::Activate as i32 {
            self.0.insert(alarm);
        } else if request.action == AlarmAction::Deactivate as i32 {
            self.0.remove(&alarm);
        }
    }

    fn would_reject(&self, request: &Request) -> bool {
        let is_put =
            |op: &pb::RequestOp| matches!(op.request, Some(request_op::Request::RequestPut(_)));
        let needs_space = match request {
            Request::Put(_) | Request::LeaseGrant(_) => true,
            Request::Txn(txn) => txn.success.iter().chain(&txn.failure).any(is_put),
            Request::DeleteRange(_) | Request::Compact(_) | Request::LeaseRevoke(_) => false,
            _ => return false,
        };
        self.has(pb::AlarmType::Corrupt) || (needs_space && self.has(pb::AlarmType::Nospace))
    }
}

/// Applies entries that hold v3 requests. `file` is the database that error messages name, and `version` is its etcd version.
pub(super) fn apply_requests(
    file: &SnapshotFile,
    version: Version,
    entries: &[Entry],
    commands: &mut Commands<'_, '_>,
) -> Result<(), Failure> {
    let mut denied_writes = 0;
    for entry in entries {
        let unreadable = || file.unreadable(&format!("the request in WAL entry {}", entry.index));
        let raft_request = InternalRequest::decode(&entry.data[..]).map_err(|_| unreadable())?;
        let request = raft_request.request.ok_or_else(unreadable)?;
        if let Request::Alarm(change) = &request {
            commands.outcome.alarms.change(change);
        }
        let password = password_hash(&request, entry);
        let body = body(&request, password.as_deref());
        let Some(body) = body.filter(|_| !commands.outcome.alarms.would_reject(&request)) else {
            continue;
        };
        let caller = raft_request.header.unwrap_or_default();
        let header = Header {
            user: &caller.user,
            auth_revision: caller.auth_revision,
            ..Header::default()
        };
        let refusal = commands.apply_as(&header, &body)?;
        let is_denied = matches!(refusal, Some(Refusal::Auth(_)));
        denied_writes += usize::from(is_denied && !matches!(body, Body::Auth(_)));
        if is_denied
            && version < Version::WITH_FULL_TXN_CHECKS
            && let Request::Txn(txn) = &request
        {
            commands.check_denial(&header, txn, entry.index)?;
        }
    }
    if denied_writes > 0 {
        commands.warn(format!(
            "{denied_writes} writes at the end of etcd's WAL fail the permission checks of etcd 3.7 and were not applied"
        ));
    }
    commands.outcome.requests = entries.len();
    commands.outcome.is_corrupt = commands.outcome.alarms.has(pb::AlarmType::Corrupt);
    Ok(())
}

/// The password hash that a request sets. `None` if the request sets no password, or if etcd would reject it.
fn password_hash(request: &Request, entry: &Entry) -> Option<Vec<u8>> {
    let (plain, hashed) = match request {
        Request::UserAdd(add) if add.options.is_some_and(|options| options.no_password) => {
            return Some(Vec::new());
        }
        Request::UserAdd(add) => (&add.password, &add.hashed_password),
        Request::UserChangePassword(change) => (&change.password, &change.hashed_password),
        _ => return None,
    };
    if plain.is_empty() || !hashed.is_empty() {
        return BASE64.decode(hashed).ok();
    }
    // etcd 3.4 writes the plaintext password to its WAL. Every import of the entry must produce the same hash, so the salt is
    // derived from the entry, which contains a unique request ID.
    let salt = *digest(&SHA256, &entry.data).as_ref().first_chunk()?;
    let hash = bcrypt::hash_with_salt(plain, BCRYPT_COST, salt).ok()?;
    Some(hash.format_for_version(bcrypt::Version::TwoA).into_bytes())
}

/// Converts an etcd request to the equivalent Reeve command. `None` if the request does not affect the imported data.
fn body<'a>(request: &'a Request, password: Option<&'a [u8]>) -> Option<Body<'a>> {
    Some(match request {
        Request::Put(put) => Body::Put(convert::put(put)),
        Request::DeleteRange(delete) => Body::DeleteRange(convert::delete_range(delete)),
        Request::Txn(txn) => Body::Txn(convert::txn(txn)),
        Request::Compact(compact) => Body::Compact(Compact {
            revision: compact.revision,
            physical: false,
        }),
        Request::LeaseGrant(grant) => Body::LeaseGrant(LeaseGrant {
            id: grant.id,
            // etcd's minimum TTL with its default heartbeat interval and election timeout.
            ttl: clamp_ttl(grant.ttl, minimum_ttl(100, 1000)),
        }),
        Request::LeaseRevoke(revoke) => Body::LeaseRevoke(LeaseRevoke {
            id: revoke.id,
            expired_in_term: 0,
        }),
        request => Body::Auth(auth_command(request, password)?),
    })
}

fn auth_command<'a>(request: &'a Request, password: Option<&'a [u8]>) -> Option<AuthCommand<'a>> {
    Some(match request {
        Request::AuthEnable(_) => AuthCommand::Enable,
        Request::AuthDisable(_) => AuthCommand::Disable,
        Request::UserAdd(add) => AuthCommand::UserAdd {
            user: add.name.as_bytes(),
            password: Secret(password?),
            no_password: add.options.is_some_and(|options| options.no_password),
        },
        Request::UserDelete(delete) => AuthCommand::UserDelete {
            user: delete.name.as_bytes(),
        },
        Request::UserChangePassword(change) => AuthCommand::UserChangePassword {
            user: change.name.as_bytes(),
            password: Secret(password?),
        },
        Request::UserGrantRole(grant) => AuthCommand::UserGrantRole {
            user: grant.user.as_bytes(),
            role: grant.role.as_bytes(),
        },
        Request::UserRevokeRole(revoke) => AuthCommand::UserRevokeRole {
            user: revoke.name.as_bytes(),
            role: revoke.role.as_bytes(),
        },
        Request::RoleAdd(add) => AuthCommand::RoleAdd {
            role: add.name.as_bytes(),
        },
        Request::RoleDelete(delete) => AuthCommand::RoleDelete {
            role: delete.role.as_bytes(),
        },
        Request::RoleGrantPermission(grant) => {
            let permission = grant.perm.as_ref()?;
            AuthCommand::RoleGrantPermission {
                role: grant.name.as_bytes(),
                permission: Permission {
                    access: Access::from_number(u8::try_from(permission.perm_type).ok()?)?,
                    key: &permission.key,
                    range_end: &permission.range_end,
                },
            }
        }
        Request::RoleRevokePermission(revoke) => AuthCommand::RoleRevokePermission {
            role: revoke.role.as_bytes(),
            key: &revoke.key,
            range_end: &revoke.range_end,
        },
        _ => return None,
    })
}
