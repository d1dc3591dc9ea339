//! A blocking gRPC connection.

use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::*;
use reeve_testing::grpc::Client;
use reeve_testing::server::Server;
use tokio::runtime::{Builder, Runtime};
use tonic::Status;
use tonic::codegen::tokio_stream;

/// The passwords that users can have. That of `root` is always the first.
pub const PASSWORDS: [&str; 2] = ["first", "second"];

pub struct Session {
    anonymous: Client,
    client: Client,
    runtime: Runtime,
    /// Once a request has timed out, later ones fail at once. Without a quorum, each would take several seconds.
    timeout: Option<Status>,
}

impl Session {
    /// Connects as `root`.
    pub fn open(server: &Server) -> Session {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let client = runtime.block_on(Client::connect(&server.endpoint()));
        let mut session = Session {
            anonymous: client.clone(),
            client,
            runtime,
            timeout: None,
        };
        session.become_user("root");
        session
    }

    pub fn call<R: Message + Default>(
        &mut self,
        path: &str,
        request: &impl Message,
    ) -> Result<R, Status> {
        let request = Bytes::from(request.encode_to_vec());
        if let Some(status) = &self.timeout {
            return Err(status.clone());
        }
        let response = self.runtime.block_on(self.client.call_raw(path, request));
        let error = response.as_ref().err();
        self.timeout = error
            .filter(|status| status.message().contains("timed out"))
            .cloned();
        Ok(R::decode(response?).unwrap())
    }

    /// Sends a request and discards the response.
    pub fn send(&mut self, path: &str, request: &impl Message) -> Result<(), Status> {
        self.call(path, request)
    }

    /// Sends one request on a stream, and passes responses to `has_more` until it returns `false` or the stream ends.
    pub fn stream<R: Message + Default>(
        &mut self,
        path: &str,
        request: &impl Message,
        mut has_more: impl FnMut(R) -> bool,
    ) -> Result<(), Status> {
        let requests = tokio_stream::once(Bytes::from(request.encode_to_vec()));
        self.runtime.block_on(async {
            let mut responses = self.client.stream_raw(path, requests).await?;
            while let Some(response) = responses.message().await?
                && has_more(R::decode(response).unwrap())
            {}
            Ok(())
        })
    }

    /// Sends later requests with the user's token, or with none if the user cannot log in. Returns the user's password.
    pub fn become_user(&mut self, name: &str) -> Option<&'static str> {
        self.client = self.anonymous.clone();
        PASSWORDS.into_iter().find(|password| {
            let request = AuthenticateRequest {
                name: name.to_owned(),
                password: (*password).to_owned(),
            };
            let response = self.call::<AuthenticateResponse>(auth_methods::AUTHENTICATE, &request);
            response.is_ok_and(|response| {
                self.client = self.anonymous.clone().with("token", response.token);
                true
            })
        })
    }

    pub fn put(&mut self, key: &'static str, lease: i64) -> Result<(), Status> {
        let request = PutRequest {
            key: key.into(),
            lease,
            ..PutRequest::default()
        };
        self.send(kv_methods::PUT, &request)
    }

    /// All keys at a revision. The read is linearizable, so the member has then applied all acknowledged requests.
    pub fn keys(&mut self, revision: i64) -> Result<RangeResponse, Status> {
        let request = RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            revision,
            ..RangeRequest::default()
        };
        self.call(kv_methods::RANGE, &request)
    }

    pub fn set_alarm(&mut self, kind: AlarmType, is_active: bool) -> Result<(), Status> {
        let action = if is_active {
            alarm_request::AlarmAction::Activate
        } else {
            alarm_request::AlarmAction::Deactivate
        };
        let request = AlarmRequest {
            action: action.into(),
            member_id: 1,
            alarm: kind.into(),
        };
        self.send(maintenance_methods::ALARM, &request)
    }
}
