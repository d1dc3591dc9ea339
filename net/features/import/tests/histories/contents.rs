//! Reads everything that a client can see of a store.

use reeve_api::etcdserverpb::*;
use tonic::{Code, Status};

use crate::session::Session;

/// The contents of a store, one fact per line.
#[derive(Debug, Default)]
pub struct Contents {
    pub lines: Vec<String>,
    /// HashKV at the current revision.
    pub hash: u32,
    /// The revision of the users and roles. etcd 3.4 does not report it.
    pub auth_revision: Option<u64>,
    /// The most seconds by which a lease's remaining TTL is below its granted TTL.
    pub lease_age: i64,
}

impl Contents {
    /// Enables authentication, in order to try the passwords.
    pub fn read(session: &mut Session) -> Result<Contents, Status> {
        let mut contents = Contents::default();
        contents.read_keys(session)?;
        contents.read_leases(session)?;
        contents.read_auth(session)?;
        Ok(contents)
    }

    fn read_keys(&mut self, session: &mut Session) -> Result<(), Status> {
        let current = session.keys(0)?.header.unwrap().revision;
        for revision in (1..=current).rev() {
            match session.keys(revision) {
                Ok(keys) => self.lines.push(format!("at {revision}: {:?}", keys.kvs)),
                Err(status) if status.code() == Code::OutOfRange => break,
                Err(status) => return Err(status),
            }
        }
        let request = HashKvRequest { revision: 0 };
        let response: HashKvResponse = session.call(maintenance_methods::HASH_KV, &request)?;
        self.hash = response.hash;
        Ok(())
    }

    fn read_leases(&mut self, session: &mut Session) -> Result<(), Status> {
        let list: LeaseLeasesResponse = session.call(lease_methods::LEASE_LEASES, &())?;
        let mut ids: Vec<i64> = list.leases.iter().map(|lease| lease.id).collect();
        ids.sort_unstable();
        for id in ids {
            let request = LeaseTimeToLiveRequest { id, keys: true };
            let mut lease: LeaseTimeToLiveResponse =
                session.call(lease_methods::LEASE_TIME_TO_LIVE, &request)?;
            if lease.granted_ttl == 0 {
                return Err(Status::data_loss(
                    "the leader does not know a lease of this member",
                ));
            }
            lease.keys.sort();
            let (ttl, keys) = (lease.granted_ttl, lease.keys);
            self.lines.push(format!("lease {id}: {ttl} s, {keys:?}"));
            self.lease_age = self.lease_age.max(ttl - lease.ttl);
        }
        Ok(())
    }

    fn read_auth(&mut self, session: &mut Session) -> Result<(), Status> {
        let status = session.call::<AuthStatusResponse>(auth_methods::AUTH_STATUS, &());
        self.auth_revision = status.ok().map(|status| status.auth_revision);
        let is_enabled = session.become_user("root").is_some();
        self.lines.push(format!("authentication: {is_enabled}"));
        let list: AuthRoleListResponse = session.call(auth_methods::ROLE_LIST, &())?;
        for role in list.roles {
            let request = AuthRoleGetRequest { role };
            let role: AuthRoleGetResponse = session.call(auth_methods::ROLE_GET, &request)?;
            let mut permissions: Vec<_> = role.perm.iter().map(|one| format!("{one:?}")).collect();
            permissions.sort();
            // etcd can store a permission twice.
            permissions.dedup();
            // Newer releases report a permission for all keys, whatever the role holds.
            permissions.retain(|_| request.role != "root");
            self.lines.push(format!("{request:?}: {permissions:?}"));
        }
        let list: AuthUserListResponse = session.call(auth_methods::USER_LIST, &())?;
        for name in list.users.clone() {
            let request = AuthUserGetRequest { name };
            let user: AuthUserGetResponse = session.call(auth_methods::USER_GET, &request)?;
            self.lines.push(format!("{request:?}: {:?}", user.roles));
        }
        session.send(auth_methods::AUTH_ENABLE, &())?;
        for name in list.users {
            // A login also fails during a leader change.
            let password = (0..3).find_map(|_| session.become_user(&name));
            self.lines.push(format!("password of {name}: {password:?}"));
        }
        // This fails if a login has timed out.
        session.become_user("root");
        session.keys(0).map(drop)
    }
}
