//! Compares the engine's authorization decisions for random users, grants and requests with those of an independent reference
//! implementation, the oracle. The release tier makes a million decisions.

#![allow(clippy::unwrap_used, clippy::expect_used, missing_docs)]

mod changes;
mod generate;
mod oracle;

use generate::{Keys, LEASES, Request, principal};
use oracle::{Oracle, Principal, Reading};
use reeve_engine::apply::{Applied, Applier, ApplyTask};
use reeve_engine::auth::{
    AuthRefusal, AuthState, Caller, Need, PermissionCache, PermissionCheck, Secret, load_role,
    load_user, role_names, user_names,
};
use reeve_engine::btree::{Store, StoreOptions};
use reeve_engine::command::{AuthCommand, Body, Encoder, Header, Interval, LeaseGrant, Refusal};
use reeve_engine::lease::LeaseKeysTask;
use reeve_engine::mvcc::{Budget, Events, ResponseMode, Step};
use reeve_tier::Random;

/// A store and its applier.
pub(crate) struct Server {
    pub store: Store,
    pub applier: Applier,
    encoder: Encoder,
    index: u64,
}

impl Server {
    pub(crate) fn new() -> Self {
        let store = Store::in_memory(StoreOptions::default());
        Server {
            applier: Applier::open(&store).unwrap(),
            encoder: Encoder::new(),
            index: 0,
            store,
        }
    }

    pub(crate) fn apply(
        &mut self,
        identity: &Principal,
        body: &Body<'_>,
    ) -> Result<Applied, Refusal> {
        let header = Header {
            user: &identity.name,
            auth_revision: identity.revision,
            ..Header::default()
        };
        let command = self.encoder.encode(&header, body).unwrap();
        self.index += 1;
        let mut task = ApplyTask::new(self.index, 1, &command, ResponseMode::Unwanted).unwrap();
        let mut events = Events::new();
        loop {
            // A tiny budget makes the task yield often, which must not affect the result.
            let budget = &mut Budget::new(2);
            match task.step(&mut self.applier, &mut self.store, budget, &mut events) {
                Ok(Step::Done(applied)) => return Ok(applied),
                Ok(Step::Refused(refusal)) => return Err(refusal),
                Ok(Step::Yield) => {}
                Err(error) => panic!("{error:?}"),
            }
        }
    }

    pub(crate) fn change(
        &mut self,
        identity: &Principal,
        command: AuthCommand<'_>,
    ) -> Result<(), AuthRefusal> {
        match self.apply(identity, &Body::Auth(command)) {
            Ok(_) => Ok(()),
            Err(Refusal::Auth(refusal)) => Err(refusal),
            Err(other) => panic!("{other}"),
        }
    }

    pub(crate) fn state(&self) -> AuthState {
        AuthState::load(&self.store).unwrap()
    }

    /// The user `root`, with current credentials.
    pub(crate) fn root(&self) -> Principal {
        Principal {
            name: b"root".to_vec(),
            revision: self.state().revision,
        }
    }

    /// Enables authentication.
    pub(crate) fn enable(&mut self) {
        let identity = Principal {
            name: Vec::new(),
            revision: 0,
        };
        for command in [
            AuthCommand::UserAdd {
                user: b"root",
                password: Secret(b"hash"),
                no_password: false,
            },
            AuthCommand::UserGrantRole {
                user: b"root",
                role: b"root",
            },
            AuthCommand::Enable,
        ] {
            self.change(&identity, command).unwrap();
        }
    }

    fn attached(&self, lease: i64) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let budget = &mut Budget::unlimited();
        let sink = &mut |key: &[u8]| keys.push(key.to_vec());
        let done = LeaseKeysTask::new(lease).step(&self.store, budget, sink);
        assert_eq!(done.unwrap(), Step::Done(()));
        keys
    }

    /// Builds the oracle from the store's rows.
    fn oracle(&self) -> Oracle {
        let (mut users, mut roles) = (Vec::new(), Vec::new());
        user_names(&self.store, &mut users, &mut Budget::unlimited()).unwrap();
        role_names(&self.store, &mut roles, &mut Budget::unlimited()).unwrap();
        let user = |name: Vec<u8>| {
            let record = load_user(&self.store, &name).unwrap().unwrap();
            (name, record.roles.into_iter().collect())
        };
        let role = |name: Vec<u8>| {
            let record = load_role(&self.store, &name).unwrap().unwrap();
            (name, record.permissions)
        };
        Oracle {
            users: users.into_iter().map(user).collect(),
            roles: roles.into_iter().map(role).collect(),
            attached: (1..=LEASES).map(|id| (id, self.attached(id))).collect(),
            revision: self.state().revision,
        }
    }

    /// The engine's decision on a request, without applying it.
    fn authorize(
        &self,
        cache: &mut PermissionCache,
        identity: &Principal,
        needs: &[Need<'_>],
    ) -> Option<AuthRefusal> {
        let caller = Caller {
            user: &identity.name,
            revision: identity.revision,
        };
        let mut check = PermissionCheck::default();
        loop {
            let budget = &mut Budget::new(3);
            match check.step(&self.store, cache, &self.state(), &caller, needs, budget) {
                Ok(Step::Done(())) => return None,
                Ok(Step::Refused(Refusal::Auth(refusal))) => return Some(refusal),
                Ok(Step::Yield) => {}
                other => panic!("{other:?}"),
            }
        }
    }
}

#[test]
fn decisions_match_the_oracle() {
    let seed = reeve_tier::seed(7);
    let decisions = reeve_tier::size(50_000, 200_000, 1_000_000);
    eprintln!("REEVE_SEED={seed}");
    let (mut random, keys) = (Random::new(seed), Keys::default());
    let mut server = Server::new();
    for id in 1..=LEASES {
        let identity = principal(&mut Random::new(0), 1);
        let grant = Body::LeaseGrant(LeaseGrant { id, ttl: 60 });
        server.apply(&identity, &grant).unwrap();
    }
    server.enable();
    let (mut cache, mut oracle) = (PermissionCache::default(), server.oracle());
    let (mut allowed, mut refused) = (0_u64, 0_u64);
    for decision in 0..decisions {
        if random.chance(1, 200) {
            let root = server.root();
            let _ = server.change(&root, keys.change(&mut random));
            oracle = server.oracle();
        }
        let identity = principal(&mut random, oracle.revision);
        let (expected, actual, description) = match keys.request(&mut random) {
            Request::Reading(reading, key, end) => {
                let needs = match reading {
                    Reading::Keys => [Need::Read(Interval::new(key, end))],
                    Reading::LeaseKeys(id) => [Need::ReadLease(id)],
                    Reading::KeepAlive(id) => [Need::WriteLease(id)],
                };
                let actual = server.authorize(&mut cache, &identity, &needs);
                let expected = oracle.authorize_read(&identity, reading, key, end);
                (expected, actual, format!("{reading:?} {key:?} {end:?}"))
            }
            Request::Command(body) => {
                let expected = oracle.authorize(&identity, &body);
                // Some commands are applied and not only authorized. Applying puts also attaches keys to leases.
                let actual = if random.chance(1, 8) {
                    match server.apply(&identity, &body) {
                        Err(Refusal::Auth(AuthRefusal::UserNotFound))
                            if expected != Some(AuthRefusal::UserNotFound) =>
                        {
                            // This error is about the user to be deleted rather than the caller.
                            None
                        }
                        Err(Refusal::Auth(refusal)) => Some(refusal),
                        Ok(_) | Err(_) => {
                            if let Body::LeaseRevoke(revoke) = body {
                                let id = revoke.id;
                                let grant = LeaseGrant { id, ttl: 60 };
                                server.apply(&identity, &Body::LeaseGrant(grant)).unwrap();
                            }
                            oracle.attached =
                                (1..=LEASES).map(|id| (id, server.attached(id))).collect();
                            None
                        }
                    }
                } else {
                    server.authorize(&mut cache, &identity, &Need::of(&body))
                };
                (expected, actual, format!("{body:?}"))
            }
        };
        assert_eq!(
            actual, expected,
            "decision {decision}: {identity:?}: {description}\n{oracle:#?}"
        );
        match actual {
            None => allowed += 1,
            Some(_) => refused += 1,
        }
    }
    eprintln!("{allowed} allowed, {refused} refused");
    assert!(allowed > decisions / 10 && refused > decisions / 10);
}
