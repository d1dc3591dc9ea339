//! A v2 client that shows tests the raw responses.

use base64::Engine as _;
use reeve_testing::http1::{Http, HttpResponse};
use reeve_testing::server::Server;
use reeve_testing::{timeouts, wait_until};
use serde_json::Value;
use std::time::Duration;

pub struct Client {
    http: Http,
    pub authorization: Option<String>,
}

pub fn base64(text: &str) -> String {
    base64::engine::general_purpose::STANDARD.encode(text)
}

pub fn json(response: &HttpResponse) -> Value {
    serde_json::from_str(&response.body).unwrap_or_else(|error| panic!("{error}: {response:?}"))
}

pub fn index(response: &HttpResponse) -> u64 {
    response.header("x-etcd-index").unwrap().parse().unwrap()
}

pub fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    wait_until!(Duration::from_secs(60), holds(), "waiting until {what}");
}

#[track_caller]
pub fn assert_no_timeout(response: &HttpResponse) {
    if response.status >= 500 && timeouts::is_timeout_error(&response.body) {
        panic!("timed out: {response:?}");
    }
}

impl Client {
    pub fn new(server: &Server) -> Self {
        Client {
            http: Http::connect(&server.endpoint()),
            authorization: None,
        }
    }

    /// `login` is `name:password`.
    pub fn with_login(server: &Server, login: &str) -> Self {
        Client {
            authorization: Some(format!("Basic {}", base64(login))),
            ..Client::new(server)
        }
    }

    pub fn send(&mut self, method: &str, path: &str, body: &str) {
        let content_type = if body.starts_with('{') {
            "application/json"
        } else {
            "application/x-www-form-urlencoded"
        };
        let authorization = self.authorization.as_ref();
        let authorization = authorization.map(|value| format!("Authorization: {value}\r\n"));
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {content_type}\r\n\
             Content-Length: {}\r\n{}\r\n{body}",
            body.len(),
            authorization.unwrap_or_default(),
        );
        self.http.send(request.as_bytes());
    }

    pub fn receive(&mut self, method: &str) -> HttpResponse {
        self.http.response(method)
    }

    pub fn request(&mut self, method: &str, path: &str, body: &str) -> HttpResponse {
        self.send(method, path, body);
        self.receive(method)
    }

    /// `key` may include a query string.
    pub fn keys(&mut self, method: &str, key: &str, form: &str) -> HttpResponse {
        self.request(method, &format!("/v2/keys{key}"), form)
    }

    /// A keys request that must succeed.
    pub fn ok(&mut self, method: &str, key: &str, form: &str) -> Value {
        let response = self.keys(method, key, form);
        assert_no_timeout(&response);
        assert!(response.status < 300, "{method} {key}: {response:?}");
        json(&response)
    }

    /// The `errorCode` of a keys request that must fail.
    pub fn error(&mut self, method: &str, key: &str, form: &str) -> u64 {
        let response = self.keys(method, key, form);
        assert_no_timeout(&response);
        let code = json(&response)["errorCode"].as_u64();
        code.unwrap_or_else(|| panic!("{method} {key}: {response:?}"))
    }

    /// A request to the JSON gateway that must succeed.
    pub fn v3(&mut self, path: &str, request: Value) -> Value {
        let response = self.request("POST", &format!("/v3/{path}"), &request.to_string());
        assert_no_timeout(&response);
        assert_eq!(response.status, 200, "{path}: {response:?}");
        json(&response)
    }

    /// Waits until the cluster version is set. etcd may set it after it is ready, which consumes an index.
    pub fn wait_for_cluster_version(&mut self) {
        eventually("the cluster version is set", || {
            !self
                .request("GET", "/version", "")
                .body
                .contains("not_decided")
        });
    }

    /// Starts a `wait=true` request, and returns once the server has registered it.
    pub fn wait(mut self, key: &str, query: &str) -> Waiter {
        self.send("GET", &format!("/v2/keys{key}?wait=true&{query}"), "");
        let head = self.http.head();
        assert_eq!(head.status, 200, "wait for {key}: {head:?}");
        Waiter {
            http: self.http,
            head,
            text: Vec::new(),
        }
    }
}

pub struct Waiter {
    http: Http,
    pub head: HttpResponse,
    text: Vec<u8>,
}

impl Waiter {
    /// The next event, or `None` at the end of the response.
    pub fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.text.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.text.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).unwrap());
            }
            self.text.extend(self.http.chunk()?);
        }
    }

    /// The action and key of the next event.
    pub fn next_summary(&mut self) -> String {
        let event = self.next().unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        format!("{} {}", text(&event["action"]), text(&event["node"]["key"]))
    }
}
