//! Applies the requests that are in etcd's WAL but not in its database, as etcd would at its next start.

use super::alarms::{Alarms, Restrictions, Verdict};
use super::messages::{Entry, InternalRequest, Request};
use super::permissions::older_etcd_may_write;
use crate::new_store::NewStore;
use crate::snapshot_file::SnapshotFile;
use crate::version::Version;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use prost::Message as _;
use reeve_api::etcdserverpb as pb;
use reeve_datadir::failure::Failure;
use reeve_engine::apply::Applier;
use reeve_engine::auth::{Access, AuthRefusal, Caller, Permission, ROOT, Secret, load_role};
use reeve_engine::command::{AuthCommand, Body, Compact, Encoder, Header, LeaseGrant, LeaseRevoke};
use reeve_engine::lease::{clamp_ttl, minimum_ttl};
use reeve_engine::mvcc::{Refusal, State};
use reeve_node::requests as convert;

/// etcd's default for `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;

const DISARM: &str = "disarm the alarm, write any key";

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
        let user = String::from_utf8_lossy(header.user);
        let what = format!("a transaction of user {user:?} that etcd 3.7 denies");
        Err(undetermined(
            index,
            &what,
            "grant the user the missing permissions, write any key",
        ))
    }

    /// Fails if the entry at `index` changes the access of a permission that shares its key with another permission of the role.
    /// etcd then either replaces the permission or keeps both versions, depending on an order that the import does not preserve.
    fn check_grant(
        &mut self,
        name: &[u8],
        new: &Permission<&[u8]>,
        index: u64,
    ) -> Result<(), Failure> {
        let role = self.store.read(|store| load_role(store, name))?;
        let (mut changes_access, mut shares_key) = (false, false);
        for old in role.iter().flat_map(|role| &role.permissions) {
            if old.key == new.key {
                changes_access |= old.range_end == new.range_end && old.access != new.access;
                shares_key |= old.range_end != new.range_end;
            }
        }
        if changes_access && shares_key {
            return Err(Failure::Source(format!(
                "WAL entry {index} changes a permission of role {:?}, and etcd may have kept the old permission too. Start etcd, \
                 write any key, and stop etcd with SIGTERM",
                String::from_utf8_lossy(name)
            )));
        }
        Ok(())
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

/// The error for a request whose outcome depends on etcd's patch release, which the files do not record.
fn undetermined(index: u64, what: &str, remedy: &str) -> Failure {
    Failure::Source(format!(
        "WAL entry {index} is {what}, but that this older etcd may have applied. Start etcd, {remedy}, and stop etcd with SIGTERM"
    ))
}

/// Applies entries that hold v3 requests. `file` is the database that error messages name, and `version` is the oldest release that can have applied them.
pub(super) fn apply_requests(
    file: &SnapshotFile,
    version: Version,
    entries: &[Entry],
    commands: &mut Commands<'_, '_>,
) -> Result<(), Failure> {
    let mut denied_writes = 0;
    let mut restrictions = Restrictions::new(&commands.outcome.alarms, version);
    for entry in entries {
        let unreadable = || file.unreadable(&format!("the request in WAL entry {}", entry.index));
        let raft_request = InternalRequest::decode(&entry.data[..]).map_err(|_| unreadable())?;
        let request = raft_request.request.ok_or_else(unreadable)?;
        if let Request::Alarm(change) = &request {
            restrictions.change(&mut commands.outcome.alarms, change);
        }
        match restrictions.verdict(&request) {
            Verdict::Apply => {}
            Verdict::Reject => continue,
            Verdict::Unknown => {
                let what = "a nested put that etcd 3.7 rejects during a NOSPACE alarm";
                return Err(undetermined(entry.index, what, DISARM));
            }
        }
        let password = password_hash(&request, entry);
        let Some(body) = body(&request, password.as_deref()) else {
            continue;
        };
        if let Body::Auth(AuthCommand::RoleGrantPermission { role, permission }) = &body {
            commands.check_grant(role, permission, entry.index)?;
        }
        let caller = raft_request.header.unwrap_or_default();
        let header = Header {
            user: &caller.user,
            auth_revision: caller.auth_revision,
            ..Header::default()
        };
        let refusal = commands.apply_as(&header, &body)?;
        if let Some(Refusal::Auth(reason)) = refusal {
            check_auth_refusal(&body, reason, restrictions, version, entry.index)?;
            denied_writes += usize::from(!matches!(body, Body::Auth(_)));
            if let Request::Txn(txn) = &request
                && version < Version::WITH_FULL_CHECKS
            {
                commands.check_denial(&header, txn, entry.index)?;
            }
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

/// Fails if an older etcd may have applied the request at `index`, which the replay has refused for `reason`.
fn check_auth_refusal(
    body: &Body<'_>,
    reason: AuthRefusal,
    restrictions: Restrictions,
    version: Version,
    index: u64,
) -> Result<(), Failure> {
    // The permission would grant nothing, but it raises the auth revision, which invalidates older tokens.
    if matches!(body, Body::Auth(AuthCommand::RoleGrantPermission { .. }))
        && reason == AuthRefusal::InvalidManagement
        && version < Version::WITH_PERMISSION_RANGE_CHECK
    {
        let what = "a permission for an empty range that etcd 3.7 rejects";
        return Err(undetermined(index, what, "write any key"));
    }
    // The other refusals of an auth command concern the user or role that it names.
    let is_denied = !matches!(body, Body::Auth(_))
        || matches!(reason, AuthRefusal::Denied | AuthRefusal::UserEmpty);
    if is_denied && restrictions.may_skip_permission_checks() {
        let what = "a request that etcd 3.7 denies during an alarm";
        return Err(undetermined(index, what, DISARM));
    }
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
