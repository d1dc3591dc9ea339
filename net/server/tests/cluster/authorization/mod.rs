//! Authorization in a cluster: on members with a stale auth state, after restarts, and on the peer port.

mod access_log;
mod keep_alive;
mod peer_port;
mod revocation;
mod root_password;
mod stale;
mod tokens;

use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::{self as pb, auth_methods};

use reeve_testing::grpc::Client;
use reeve_testing::http1::{Http, HttpResponse};

const PASSWORD: &str = "secret";

fn encoded(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// Sends a request that must succeed, and returns its response.
async fn call<R: Message + Default>(client: &mut Client, path: &str, request: impl Message) -> R {
    let response = client.call(path, &request).await;
    response.expect(path)
}

async fn add_user(client: &mut Client, name: &str, is_admin: bool) {
    let user = pb::AuthUserAddRequest {
        name: name.to_owned(),
        password: PASSWORD.to_owned(),
        ..Default::default()
    };
    let _: pb::AuthUserAddResponse = call(client, auth_methods::USER_ADD, user).await;
    if is_admin {
        let (user, role) = (name.to_owned(), "root".to_owned());
        let grant = pb::AuthUserGrantRoleRequest { user, role };
        let path = auth_methods::USER_GRANT_ROLE;
        let _: pb::AuthUserGrantRoleResponse = call(client, path, grant).await;
    }
}

async fn enable_auth(client: &mut Client) {
    let path = auth_methods::AUTH_ENABLE;
    let _: pb::AuthEnableResponse = call(client, path, pb::AuthEnableRequest {}).await;
}

async fn log_in(client: &mut Client, name: &str) -> String {
    let (name, password) = (name.to_owned(), PASSWORD.to_owned());
    let request = pb::AuthenticateRequest { name, password };
    let response: pb::AuthenticateResponse =
        call(client, auth_methods::AUTHENTICATE, request).await;
    response.token
}

/// An HTTP POST to the gateway or the peer port.
fn post(endpoint: &str, path: &str, token: Option<&str>, body: &str) -> HttpResponse {
    let header = token.map(|token| format!("Authorization: {token}"));
    let headers: Vec<&str> = header.as_deref().into_iter().collect();
    Http::connect(endpoint).request("POST", path, &headers, body)
}
