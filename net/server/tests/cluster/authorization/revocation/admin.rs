//! The administrator, who changes users and roles.

use prost::Message;
use reeve_api::authpb::Permission;
use reeve_api::etcdserverpb::{self as pb, auth_methods};
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;

use super::super::{add_user, call, enable_auth, log_in};
use super::streams::KEY;

/// The key and the range end that stand for all keys.
pub(super) const ALL_KEYS: (&str, &str) = ("\0", "\0");

pub(super) struct Admin {
    anonymous: Client,
    /// Has a current token, once authentication is enabled.
    pub(super) client: Client,
    pub(super) token: Option<String>,
}

impl Admin {
    pub(super) async fn new(endpoint: &str) -> Self {
        let mut client = Client::connect(endpoint).await;
        add_user(&mut client, "root", true).await;
        Admin {
            anonymous: client.clone(),
            client,
            token: None,
        }
    }

    pub(super) async fn enable_auth(&mut self) {
        enable_auth(&mut self.client).await;
        self.renew_token().await;
    }

    pub(super) async fn renew_token(&mut self) {
        let token = self.token_of("root").await;
        self.client = self.anonymous.clone().with("token", &token);
        self.token = Some(token);
    }

    pub(super) async fn token_of(&mut self, user: &str) -> String {
        log_in(&mut self.anonymous, user).await
    }

    /// Sends an auth change, which makes a JWT too old for keys.
    pub(super) async fn change(&mut self, path: &str, request: impl Message) {
        let _: pb::AuthEnableResponse = call(&mut self.client, path, request).await;
        if self.token.is_some() {
            self.renew_token().await;
        }
    }

    /// Adds a user, and a role of the same name that may read and write `keys`.
    pub(super) async fn add_user(&mut self, name: &str, keys: (&'static str, &'static str)) {
        add_user(&mut self.client, name, false).await;
        self.add_role(name, name, keys).await;
    }

    pub(super) async fn add_role(
        &mut self,
        user: &str,
        role: &str,
        keys: (&'static str, &'static str),
    ) {
        let name = role.to_owned();
        self.change(auth_methods::ROLE_ADD, pb::AuthRoleAddRequest { name })
            .await;
        self.grant(role, keys).await;
        self.grant_role(user, role).await;
    }

    pub(super) async fn grant_role(&mut self, user: &str, role: &str) {
        let (user, role) = (user.to_owned(), role.to_owned());
        self.change(
            auth_methods::USER_GRANT_ROLE,
            pb::AuthUserGrantRoleRequest { user, role },
        )
        .await;
    }

    pub(super) async fn revoke_role(&mut self, user: &str, role: &str) {
        let (name, role) = (user.to_owned(), role.to_owned());
        self.change(
            auth_methods::USER_REVOKE_ROLE,
            pb::AuthUserRevokeRoleRequest { name, role },
        )
        .await;
    }

    pub(super) async fn delete_role(&mut self, role: &str) {
        let role = role.to_owned();
        self.change(
            auth_methods::ROLE_DELETE,
            pb::AuthRoleDeleteRequest { role },
        )
        .await;
    }

    pub(super) async fn grant(&mut self, role: &str, (key, end): (&'static str, &'static str)) {
        let perm = Some(Permission {
            perm_type: 2,
            key: key.into(),
            range_end: end.into(),
        });
        let request = pb::AuthRoleGrantPermissionRequest {
            name: role.to_owned(),
            perm,
        };
        self.change(auth_methods::ROLE_GRANT_PERMISSION, request)
            .await;
    }

    pub(super) async fn revoke(&mut self, role: &str, (key, end): (&'static str, &'static str)) {
        let request = pb::AuthRoleRevokePermissionRequest {
            role: role.to_owned(),
            key: key.into(),
            range_end: end.into(),
        };
        self.change(auth_methods::ROLE_REVOKE_PERMISSION, request)
            .await;
    }

    pub(super) async fn delete_user(&mut self, user: &str) {
        let name = user.to_owned();
        self.change(
            auth_methods::USER_DELETE,
            pb::AuthUserDeleteRequest { name },
        )
        .await;
    }

    pub(super) async fn change_password(&mut self, user: &str) {
        self.set_password(user, "another").await;
    }

    pub(super) async fn set_password(&mut self, user: &str, password: &str) {
        let request = pb::AuthUserChangePasswordRequest {
            name: user.to_owned(),
            password: password.to_owned(),
            ..Default::default()
        };
        self.change(auth_methods::USER_CHANGE_PASSWORD, request)
            .await;
    }

    pub(super) async fn put(&mut self, key: &str, value: &str) -> i64 {
        let written = self.client.put(key.as_bytes(), value.as_bytes()).await;
        written.expect("put failed")
    }

    /// Writes to the keys of the v3 and v2 streams.
    pub(super) async fn write(&mut self, endpoint: &str, value: &str) {
        self.put(KEY, value).await;

        let token = (self.token.as_ref()).map(|token| format!("Authorization: {token}"));
        let path = format!("/v2/keys/key?value={}", value.replace(' ', "%20"));
        let mut http = Http::connect(endpoint);
        let response = http.request("PUT", &path, token.as_deref().as_slice(), "");
        assert!(response.status < 300, "{response:?}");
    }
}
