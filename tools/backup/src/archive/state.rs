//! A model of everything that a restore recreates, for `backup verify`. Keys and values are kept only as hashes.

use super::change::Change;
use super::snapshot::Snapshot;
use crate::BackupError;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::authpb;
use reeve_api::journalpb::AuthChanged;
use reeve_api::journalpb::auth_changed::Action;
use reeve_api::journalpb::entry::Effect;
use reeve_api::mvccpb::KeyValue;
use reeve_bbolt::schema::{self, RevisionKey};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use twox_hash::XxHash3_64;

#[derive(Clone, Copy, PartialEq, Eq)]
struct KeyState {
    create_revision: i64,
    version: i64,
    /// The hash of the value, the lease and the mod revision.
    hash: u64,
}

#[derive(PartialEq, Eq)]
struct User {
    password_hash: Bytes,
    no_password: bool,
    roles: BTreeSet<String>,
}

/// The type of each permission, by key and range end.
type Role = BTreeMap<(Bytes, Bytes), i32>;

#[derive(Default)]
pub(super) struct State {
    keys: HashMap<[u64; 2], KeyState>,
    /// The TTL of each lease.
    leases: HashMap<i64, i64>,
    users: BTreeMap<Bytes, User>,
    roles: BTreeMap<Bytes, Role>,
    is_auth_enabled: bool,
    compacted: i64,
}

impl State {
    pub(super) fn of(snapshot: &Snapshot) -> Result<Self, BackupError> {
        let mut state = State::default();
        snapshot.each_version(|kv| {
            state.set(&kv);
        })?;
        snapshot.each_lease(|lease| {
            state.leases.insert(lease.id, lease.ttl);
        })?;
        snapshot.each(schema::AUTH_USERS, |_, value| {
            let record = authpb::User::decode(value).ok()?;
            let user = User {
                password_hash: record.password,
                no_password: record.options.is_some_and(|options| options.no_password),
                roles: record.roles.into_iter().collect(),
            };
            state.users.insert(record.name, user);
            Some(())
        })?;
        snapshot.each(schema::AUTH_ROLES, |_, value| {
            let record = authpb::Role::decode(value).ok()?;
            let permissions = record.key_permission.into_iter();
            let role =
                permissions.map(|granted| ((granted.key, granted.range_end), granted.perm_type));
            // An imported role can list a range twice. A grant changes the first.
            state.roles.insert(record.name, role.rev().collect());
            Some(())
        })?;
        snapshot.each(schema::AUTH, |key, value| {
            state.is_auth_enabled |= key == schema::AUTH_ENABLED && value == [1];
            Some(())
        })?;
        snapshot.each(schema::META, |key, value| {
            if key == schema::SCHEDULED_COMPACTION {
                state.compacted = RevisionKey::decode(value)?.main;
            }
            Some(())
        })?;
        Ok(state)
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// The names of the parts in which two states differ.
    pub(super) fn differences(&self, other: &State) -> Vec<&'static str> {
        let parts = [
            ("keys", self.keys == other.keys),
            ("leases", self.leases == other.leases),
            ("users", self.users == other.users),
            ("roles", self.roles == other.roles),
            (
                "authentication status",
                self.is_auth_enabled == other.is_auth_enabled,
            ),
            ("compacted revision", self.compacted == other.compacted),
        ];
        let differing = parts.into_iter().filter(|(_, is_equal)| !is_equal);
        differing.map(|(name, _)| name).collect()
    }

    /// Puts or deletes a key, and returns its previous state.
    fn set(&mut self, kv: &KeyValue) -> Option<KeyState> {
        let key = [0, 1].map(|seed| XxHash3_64::oneshot_with_seed(seed, &kv.key));
        if kv.version == 0 {
            return self.keys.remove(&key);
        }
        let seed = XxHash3_64::oneshot(
            [kv.lease, kv.mod_revision]
                .map(i64::to_le_bytes)
                .as_flattened(),
        );
        let state = KeyState {
            create_revision: kv.create_revision,
            version: kv.version,
            hash: XxHash3_64::oneshot_with_seed(seed, &kv.value),
        };
        self.keys.insert(key, state)
    }

    /// Returns false if the cluster cannot have made this change in this state.
    pub(super) fn apply(&mut self, change: &Change) -> bool {
        let mut kvs = change.events.iter().filter_map(|event| event.kv.as_ref());
        let keys_follow = kvs.all(|kv| match self.set(kv) {
            Some(_) if kv.version == 0 => true,
            Some(old) => (kv.create_revision, kv.version) == (old.create_revision, old.version + 1),
            None => (kv.create_revision, kv.version) == (kv.mod_revision, 1),
        });
        keys_follow
            && match &change.entry.effect {
                Some(Effect::LeaseGranted(lease)) => {
                    self.leases.insert(lease.id, lease.ttl).is_none()
                }
                Some(Effect::LeaseRevoked(lease)) => self.leases.remove(&lease.id).is_some(),
                Some(Effect::Compacted(revision)) => {
                    self.compacted = self.compacted.max(*revision);
                    *revision <= change.entry.revision
                }
                Some(Effect::AuthChanged(change)) => self.apply_auth(change).is_some(),
                // Each change holds all settings, so it follows from any state.
                Some(Effect::Settings(_)) | None => true,
            }
    }

    /// Follows the engine's rules. Returns `None` if the engine would have refused the change.
    fn apply_auth(&mut self, change: &AuthChanged) -> Option<()> {
        // These copies keep the model from holding on to the whole block.
        let copy = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
        let role_name = String::from_utf8_lossy(&change.role).into_owned();
        let range =
            |permission: &authpb::Permission| (copy(&permission.key), copy(&permission.range_end));
        match change.action() {
            Action::Unknown => return None,
            Action::AuthEnable => {
                self.users.get(&b"root"[..])?.roles.get("root")?;
                self.is_auth_enabled = true;
            }
            Action::AuthDisable => self.is_auth_enabled = false,
            Action::UserAdd => {
                let user = User {
                    password_hash: copy(&change.password_hash),
                    no_password: change.no_password,
                    roles: BTreeSet::new(),
                };
                self.users
                    .insert(copy(&change.user), user)
                    .is_none()
                    .then_some(())?;
            }
            Action::UserDelete => drop(self.users.remove(&change.user)?),
            Action::UserChangePassword => {
                let user = self.users.get_mut(&change.user)?;
                if !user.no_password {
                    user.password_hash = copy(&change.password_hash);
                }
            }
            Action::UserGrantRole => {
                (role_name == "root" || self.roles.contains_key(&change.role)).then_some(())?;
                self.users.get_mut(&change.user)?.roles.insert(role_name);
            }
            Action::UserRevokeRole => {
                drop(self.users.get_mut(&change.user)?.roles.take(&role_name)?)
            }
            Action::RoleAdd => self
                .roles
                .insert(copy(&change.role), Role::new())
                .is_none()
                .then_some(())?,
            Action::RoleDelete => {
                self.roles.remove(&change.role)?;
                for user in self.users.values_mut() {
                    user.roles.remove(&role_name);
                }
            }
            Action::RoleGrantPermission => {
                let permission = change.permission.as_ref()?;
                self.roles
                    .get_mut(&change.role)?
                    .insert(range(permission), permission.perm_type);
            }
            Action::RoleRevokePermission => {
                self.roles
                    .get_mut(&change.role)?
                    .remove(&range(change.permission.as_ref()?))?;
            }
        }
        Some(())
    }
}
