//! Authentication and authorization through the API: every method compared with etcd, tokens, passwords, and etcd's past CVEs.

mod cves;
mod methods;
mod tokens;

use bytes::Bytes;
use reeve_api::authpb::{Permission, UserAddOptions};
use reeve_api::etcdserverpb::{self as pb, auth_methods};
use reeve_testing::grpc::Client;
use reeve_testing::server::{Launch, Server};
use tonic::Status;

/// The password of every test user.
const PASSWORD: &str = "open-sesame";

/// Formats an error's code and message.
fn describe(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

fn run<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Runtime::new().expect("failed to start tokio");
    runtime.block_on(work)
}

async fn call_ok<A: prost::Message + Default>(
    client: &mut Client,
    path: &str,
    request: impl prost::Message,
) -> A {
    let response = client.call(path, &request).await;
    response.unwrap_or_else(|status| panic!("{path}: {}", describe(&status)))
}

async fn add_user(client: &mut Client, name: &str, no_password: bool) {
    let request = pb::AuthUserAddRequest {
        name: name.to_owned(),
        password: PASSWORD.to_owned(),
        options: Some(UserAddOptions { no_password }),
        ..Default::default()
    };
    let _: pb::AuthUserAddResponse = call_ok(client, auth_methods::USER_ADD, request).await;
}

async fn grant_role(client: &mut Client, user: &str, role: &str) {
    let request = pb::AuthUserGrantRoleRequest {
        user: user.to_owned(),
        role: role.to_owned(),
    };
    let path = auth_methods::USER_GRANT_ROLE;
    let _: pb::AuthUserGrantRoleResponse = call_ok(client, path, request).await;
}

/// Grants a permission to the role `role`. `perm_type` is 0 for read, 1 for write and 2 for both.
async fn grant(client: &mut Client, perm_type: i32, key: &str, range_end: &str) {
    let request = pb::AuthRoleGrantPermissionRequest {
        name: "role".to_owned(),
        perm: Some(Permission {
            perm_type,
            key: Bytes::copy_from_slice(key.as_bytes()),
            range_end: Bytes::copy_from_slice(range_end.as_bytes()),
        }),
    };
    let path = auth_methods::ROLE_GRANT_PERMISSION;
    let _: pb::AuthRoleGrantPermissionResponse = call_ok(client, path, request).await;
}

async fn log_in(client: &mut Client, name: &str, password: &str) -> Result<String, Status> {
    let request = pb::AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    };
    let response = client.call(auth_methods::AUTHENTICATE, &request).await;
    response.map(|response: pb::AuthenticateResponse| response.token)
}

/// A server with auth enabled, on which the user `ann` has the role `role` with the given permissions.
struct AuthServer {
    server: Server,
    /// A connection without a token.
    anonymous: Client,
    ann: Client,
    root: Client,
}

impl AuthServer {
    async fn start(launch: Launch, permissions: &[(i32, &str, &str)]) -> AuthServer {
        let server = launch.start();
        let mut anonymous = Client::connect(&server.endpoint()).await;
        for (user, no_password) in [("root", false), ("ann", false), ("cid", true)] {
            add_user(&mut anonymous, user, no_password).await;
        }
        let role = pb::AuthRoleAddRequest {
            name: "role".to_owned(),
        };
        let _: pb::AuthRoleAddResponse =
            call_ok(&mut anonymous, auth_methods::ROLE_ADD, role).await;
        for (kind, key, range_end) in permissions {
            grant(&mut anonymous, *kind, key, range_end).await;
        }
        grant_role(&mut anonymous, "ann", "role").await;
        grant_role(&mut anonymous, "root", "root").await;
        for key in ["a", "b", "c"] {
            anonymous
                .put(key.as_bytes(), b"value")
                .await
                .expect("put failed");
        }
        let enable = pb::AuthEnableRequest {};
        let path = auth_methods::AUTH_ENABLE;
        let _: pb::AuthEnableResponse = call_ok(&mut anonymous, path, enable).await;
        let mut with_token = async |name| {
            let token = log_in(&mut anonymous, name, PASSWORD).await;
            let token = token.unwrap_or_else(|status| panic!("{name}: {}", describe(&status)));
            anonymous.clone().with("token", token)
        };
        AuthServer {
            ann: with_token("ann").await,
            root: with_token("root").await,
            anonymous,
            server,
        }
    }
}
