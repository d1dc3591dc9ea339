//! An administrator who changes permissions, and users who try to use permissions and tokens that they have just lost.

use super::client::{Client, ErrorOutcome, PASSWORD};
use super::requests::{get, key, put, zone_range};
use super::watches::{WatchClient, create_request};
use crate::checks::{Grant, READ, User, WRITE, ZONES};
use crate::options::{Fault, SeedProperty, TOKEN_TTL};
use crate::platform::Machine;
use crate::random::{between, chance, pick};
use crate::report::{self, fail};
use crate::scheduler::{self, MILLISECOND, now, sleep};
use crate::world::{Phase, World};
use bytes::Bytes;
use futures_lite::future::zip;
use prost::Message;
use reeve_api::authpb::{Permission, permission::Type};
use reeve_api::etcdserverpb::{self as pb, auth_methods, cluster_methods, lease_methods};
use std::rc::Rc;

const ALL_PERMISSIONS: u8 = u8::MAX;

/// A bcrypt hash of [`PASSWORD`] at the lowest cost, in base64.
const HASHED_PASSWORD: &str =
    "JDJiJDA0JGFiY2RlZmdoaWprbG1ub3BxcnN0dXUycjlPZkpuZkNzZG5lQVhBR0huUzRVcEZGUDhXSXJX";

impl Client {
    /// Sends an auth change, whose response has only a header. Returns `None` if the change has taken effect.
    async fn change(&self, path: &str, request: &impl Message) -> Option<ErrorOutcome> {
        match self.call::<pb::AuthEnableResponse>(path, request).await {
            Err(failure) if !failure.message.contains("is not granted") => {
                Some(self.check_expected_error(path, &failure, &["already exists"]))
            }
            _ => None,
        }
    }

    /// Sends a change that sets `grant` to `permissions`, and records it. Returns whether it has taken effect.
    async fn set(&self, grant: Grant, permissions: u8, path: &str, request: &impl Message) -> bool {
        let history = &self.world.history;
        history
            .borrow_mut()
            .permissions
            .requested(grant, permissions);
        let is_applied = self.change(path, request).await.is_none();
        let recorded = &mut history.borrow_mut().permissions;
        recorded.finished(grant, permissions, is_applied);
        report::count("auth changes");
        is_applied
    }

    async fn set_zone(&self, user: User, zone: u8, permissions: u8) -> bool {
        let (grant, role) = (Grant::Zone(user, zone), user.name());
        let (key, range_end) = zone_range(zone);
        let kind = match permissions {
            0 => {
                let request = pb::AuthRoleRevokePermissionRequest {
                    role,
                    key,
                    range_end,
                };
                return self
                    .set(grant, 0, auth_methods::ROLE_REVOKE_PERMISSION, &request)
                    .await;
            }
            READ => Type::Read,
            WRITE => Type::Write,
            _ => Type::Readwrite,
        };
        let perm = Some(Permission {
            perm_type: kind.into(),
            key,
            range_end,
        });
        let request = pb::AuthRoleGrantPermissionRequest { name: role, perm };
        self.set(
            grant,
            permissions,
            auth_methods::ROLE_GRANT_PERMISSION,
            &request,
        )
        .await
    }

    async fn set_root_role(&self, user: User, has_role: bool) -> bool {
        let (grant, name, role) = (Grant::RootRole(user), user.name(), User::Root.name());
        if has_role {
            let request = pb::AuthUserGrantRoleRequest { user: name, role };
            self.set(
                grant,
                ALL_PERMISSIONS,
                auth_methods::USER_GRANT_ROLE,
                &request,
            )
            .await
        } else {
            let request = pb::AuthUserRevokeRoleRequest { name, role };
            self.set(grant, 0, auth_methods::USER_REVOKE_ROLE, &request)
                .await
        }
    }

    pub(crate) async fn enable_auth(&self) {
        self.world.needs_login.set(true);
        let request = pb::AuthEnableRequest {};
        while !self
            .set(Grant::AuthDisabled, 0, auth_methods::AUTH_ENABLE, &request)
            .await
        {
            sleep(100 * MILLISECOND).await;
        }
    }

    /// Sets the same password again as a hash, which revokes the user's tokens. Returns whether that has taken effect.
    async fn change_password(&self, user: User) -> bool {
        let request = pb::AuthUserChangePasswordRequest {
            name: user.name(),
            hashed_password: HASHED_PASSWORD.to_owned(),
            ..pb::AuthUserChangePasswordRequest::default()
        };
        let path = auth_methods::USER_CHANGE_PASSWORD;
        self.change(path, &request).await.is_none()
    }

    /// Whether the member accepts the client's token. `None` if it does not respond.
    async fn is_token_accepted(&self) -> Option<bool> {
        let request = pb::MemberListRequest { linearizable: true };
        let outcome = self.call::<pb::MemberListResponse>(cluster_methods::MEMBER_LIST, &request);
        match outcome.await {
            Ok(_) => Some(true),
            Err(failure) => failure
                .message
                .contains("invalid auth token")
                .then_some(false),
        }
    }
}

/// Creates the users and their roles. Call it before any fault is injected.
pub(crate) async fn create_users(world: &Rc<World>) {
    let create = |user: User| {
        let (client, name) = (Client::new(world, User::Root), user.name());
        scheduler::spawn(async move {
            let request = pb::AuthUserAddRequest {
                name: name.clone(),
                password: PASSWORD.to_owned(),
                ..pb::AuthUserAddRequest::default()
            };
            client.change(auth_methods::USER_ADD, &request).await;
            let request = pb::AuthRoleAddRequest { name: name.clone() };
            client.change(auth_methods::ROLE_ADD, &request).await;
            let request = pb::AuthUserGrantRoleRequest {
                user: name.clone(),
                role: name,
            };
            client.change(auth_methods::USER_GRANT_ROLE, &request).await;
            if matches!(user, User::Alice | User::Bob) {
                for zone in ZONES {
                    client.set_zone(user, zone, READ | WRITE).await;
                }
            }
        })
    };
    let users = [
        User::Root,
        User::Alice,
        User::Bob,
        User::Deputy,
        User::Visitor,
    ];
    scheduler::join(users.map(create).into()).await;
}

/// Enables auth, and then keeps changing permissions.
pub(crate) async fn administer(world: Rc<World>) {
    let admin = Client::new(&world, User::Root);
    sleep(pick(&[0, 0, 1500]) * MILLISECOND).await;
    admin.enable_auth().await;
    let token_expiry = scheduler::spawn(let_tokens_expire(Rc::clone(&world)));
    while world.is_active() {
        let (user, zone) = (pick(&[User::Alice, User::Bob]), pick(&ZONES));
        match between(0, 4) {
            0 => revoke_root_role(&admin).await,
            1 => revoke_zone(&admin, user, zone).await,
            2 => revoke_token(&admin).await,
            3 if chance(50) => widen_zone(&admin, user, zone).await,
            _ => {
                _ = admin
                    .set_zone(user, zone, pick(&[READ, WRITE, READ | WRITE, READ | WRITE]))
                    .await
            }
        }
        sleep(between(0, 600 * MILLISECOND)).await;
    }
    token_expiry.await;
}

/// A client of `user` on a random member, which already has a connection and a token.
async fn logged_in(world: &Rc<World>, user: User) -> Option<Client> {
    let client = Client::new(world, user).on(&world.random_machine());
    client.log_in().await.ok()?;
    Some(client)
}

/// Revokes the deputy's root role, and at once sends an administrative request to a member that may not know that yet.
async fn revoke_root_role(admin: &Client) {
    admin.set_root_role(User::Deputy, true).await;
    if let Some(deputy) = logged_in(&admin.world, User::Deputy).await {
        if chance(70) {
            admin.set_root_role(User::Deputy, false).await;
        }
        let compaction = deputy.compact(admin.world.revision() - 10);
        zip(compaction, deputy.validate_downgrade()).await;
    }
}

/// Revokes the deputy's token, and at once sends lease requests with it to a member that may not know that yet.
async fn revoke_token(admin: &Client) {
    // The renewals of other users always wait for a confirmation.
    admin.set_root_role(User::Deputy, true).await;
    let Some(deputy) = logged_in(&admin.world, User::Deputy).await else {
        return;
    };
    if !admin.change_password(User::Deputy).await {
        return;
    }

    let path = pick(&[
        lease_methods::LEASE_GRANT,
        lease_methods::LEASE_GRANT,
        lease_methods::LEASE_KEEP_ALIVE,
        lease_methods::LEASE_TIME_TO_LIVE,
    ]);
    // An empty request is valid for each of these methods.
    if deputy.call::<()>(path, &()).await.is_ok() {
        fail!(Permission, "{path} succeeded with a revoked token");
    }
    report::count("invalid tokens tried");
}

/// Revokes a user's permissions on a zone, and at once uses them through a member that may not know that yet.
async fn revoke_zone(admin: &Client, user: User, zone: u8) {
    let world = &admin.world;
    admin.set_zone(user, zone, READ | WRITE).await;
    let Some(client) = logged_in(world, user).await else {
        return;
    };
    admin.set_zone(user, zone, 0).await;
    match between(0, 3) {
        0 => _ = client.execute(put(world, zone)).await,
        1 => _ = client.execute(get((key(zone, 0), Bytes::new()))).await,
        _ => {
            let mut watch_client = WatchClient::new(client);
            if let Ok(call) = watch_client.open().await {
                watch_client.create(&call, create_request(zone_range(zone)));
                admin.execute(put(world, zone)).await;
                // The stream is expected to fail.
                let _ = watch_client.receive_for(&call, 200 * MILLISECOND).await;
            }
        }
    }
}

/// Replaces a user's permission on a zone with a revoke and a grant, as Terraform does. That must not end the user's watch.
async fn widen_zone(admin: &Client, user: User, zone: u8) {
    let world = &admin.world;
    admin.set_zone(user, zone, READ).await;
    let Some(client) = logged_in(world, user).await else {
        return;
    };
    let mut watch_client = WatchClient::new(client);
    let Ok(call) = watch_client.open().await else {
        return;
    };
    watch_client.create(&call, create_request(zone_range(zone)));

    let change = async {
        sleep(50 * MILLISECOND).await;
        admin.set_zone(user, zone, 0).await;
        admin.execute(put(world, zone)).await;
        admin.set_zone(user, zone, READ | WRITE).await;
    };
    // The client reads during the gap too, so that an event that arrives before the grant fails the permission check.
    let (received, ()) = zip(watch_client.receive_for(&call, 300 * MILLISECOND), change).await;
    let is_revoked = received.is_err_and(|end| end.message.contains("has lost its authorization"));
    if is_revoked && world.options.is_fault_free() {
        fail!(
            Availability,
            "a short gap in a permission has ended a watch"
        );
    }
    report::count("gaps in permissions");
}

/// A token that a member has accepted and that has not been used since.
struct IdleToken {
    token: String,
    machine: Rc<Machine>,
    expires_at: u64,
    /// The machine's start count when it last rejected the token.
    starts_at_last_rejection: u64,
}

/// Checks that `machine` does not accept `token`, which is invalid because of `reason`. Returns whether the machine responded.
async fn check_invalid(
    world: &Rc<World>,
    machine: &Rc<Machine>,
    token: &str,
    reason: &str,
) -> bool {
    let client = Client::new(world, User::Visitor).on(machine);
    client.token.replace(Some(token.to_owned()));
    let is_accepted = client.is_token_accepted().await;
    report::count("invalid tokens tried");
    if is_accepted == Some(true) {
        fail!(
            Permission,
            "machine {} accepts a token that {reason}",
            machine.number
        );
    }
    is_accepted.is_some()
}

/// In a run with crashes, kills and restarts a member, so that it replays the login of a token that it has just rejected.
fn restart(world: &World, machine: &Rc<Machine>) {
    let has_crashes =
        world.options.has(SeedProperty::Crashes) && world.phase.get() == Phase::Faults;
    if has_crashes && machine.is_running() {
        report::count(Fault::Kill.name());
        machine.kill();
        machine.start_in(10 * MILLISECOND);
    }
}

/// Checks that tokens stay invalid after a password change and after they have expired, also across restarts.
async fn let_tokens_expire(world: Rc<World>) {
    let admin = Client::new(&world, User::Root);
    let mut idle: Vec<IdleToken> = Vec::new();
    // A password change revokes all tokens, so it comes before any token is left to expire.
    let (mut changes_password, mut may_restart) = (true, true);
    while world.is_active() {
        if idle.len() < 2 * world.options.voters
            && let Some(client) = logged_in(&world, User::Visitor).await
            && client.is_token_accepted().await == Some(true)
            && let (Some(token), Some(machine)) = (client.token.take(), client.machine())
        {
            if !changes_password {
                let expires_at = now() + TOKEN_TTL + 10 * MILLISECOND;
                idle.push(IdleToken {
                    token,
                    machine,
                    expires_at,
                    starts_at_last_rejection: 0,
                });
            } else if admin.change_password(User::Visitor).await {
                changes_password = false;
                let reason = "was issued before a password change";
                check_invalid(&world, &world.random_machine(), &token, reason).await;
            }
        }
        for idle in idle.iter_mut().filter(|idle| idle.expires_at < now()) {
            let starts = idle.machine.starts.get();
            if idle.starts_at_last_rejection != starts
                && check_invalid(&world, &idle.machine, &idle.token, "has expired").await
            {
                idle.starts_at_last_rejection = starts;
                if std::mem::take(&mut may_restart) {
                    restart(&world, &idle.machine);
                }
            }
        }
        sleep(between(0, 500 * MILLISECOND)).await;
    }
}
