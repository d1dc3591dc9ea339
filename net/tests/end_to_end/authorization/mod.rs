//! Authorization as clients meet it, call by call: every method with every kind of caller beside etcd, tokens, passwords, and
//! the holes that etcd has had, each by its number.

mod holes;
mod methods;
mod tokens;

use bytes::Bytes;
use reeve_api::authpb::{Permission, UserAddOptions};
use reeve_api::etcdserverpb::{self as pb, auth_methods};
use reeve_testing::grpc::Client;
use reeve_testing::server::{Launch, Server};
use tonic::Status;

/// The password of everybody in these tests.
const PASSWORD: &str = "secret";

/// What a call that is refused says.
fn said(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

fn run<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(work)
}

async fn change<A: prost::Message + Default>(
    client: &mut Client,
    path: &str,
    request: impl prost::Message,
) -> A {
    let answer = client.call(path, &request).await;
    answer.unwrap_or_else(|status| panic!("{path}: {}", said(&status)))
}

async fn add_user(client: &mut Client, name: &str, no_password: bool) {
    let request = pb::AuthUserAddRequest {
        name: name.to_owned(),
        password: PASSWORD.to_owned(),
        options: Some(UserAddOptions { no_password }),
        ..Default::default()
    };
    let _: pb::AuthUserAddResponse = change(client, auth_methods::USER_ADD, request).await;
}

async fn grant_role(client: &mut Client, user: &str, role: &str) {
    let request = pb::AuthUserGrantRoleRequest {
        user: user.to_owned(),
        role: role.to_owned(),
    };
    let path = auth_methods::USER_GRANT_ROLE;
    let _: pb::AuthUserGrantRoleResponse = change(client, path, request).await;
}

/// Gives the role `role` a permission; 0 is reading, 1 writing, 2 both.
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
    let _: pb::AuthRoleGrantPermissionResponse = change(client, path, request).await;
}

async fn log_in(client: &mut Client, name: &str, password: &str) -> Result<String, Status> {
    let request = pb::AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    };
    let answer = client.call(auth_methods::AUTHENTICATE, &request).await;
    answer.map(|answer: pb::AuthenticateResponse| answer.token)
}

/// A server on which `ann` has the role `role`, which may do this; and everybody has to log in.
struct Guarded {
    server: Server,
    /// A connection without a name.
    nobody: Client,
    ann: Client,
    root: Client,
}

impl Guarded {
    async fn start(launch: Launch, rights: &[(i32, &str, &str)]) -> Guarded {
        let server = launch.start();
        let mut nobody = Client::connect(&server.endpoint()).await;
        for (user, no_password) in [("root", false), ("ann", false), ("cid", true)] {
            add_user(&mut nobody, user, no_password).await;
        }
        let role = pb::AuthRoleAddRequest {
            name: "role".to_owned(),
        };
        let _: pb::AuthRoleAddResponse = change(&mut nobody, auth_methods::ROLE_ADD, role).await;
        for (kind, key, range_end) in rights {
            grant(&mut nobody, *kind, key, range_end).await;
        }
        grant_role(&mut nobody, "ann", "role").await;
        grant_role(&mut nobody, "root", "root").await;
        for key in ["a", "b", "c"] {
            nobody.put(key.as_bytes(), b"value").await.expect("a write");
        }
        let enable = pb::AuthEnableRequest {};
        let path = auth_methods::AUTH_ENABLE;
        let _: pb::AuthEnableResponse = change(&mut nobody, path, enable).await;
        let mut with_token = async |name| {
            let token = log_in(&mut nobody, name, PASSWORD).await;
            let token = token.unwrap_or_else(|status| panic!("{name}: {}", said(&status)));
            nobody.clone().with("token", token)
        };
        Guarded {
            ann: with_token("ann").await,
            root: with_token("root").await,
            nobody,
            server,
        }
    }
}
