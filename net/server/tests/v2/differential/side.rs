//! One of the two servers, and the translation between its indexes and the numbers of the writes.

use super::generate::{Request, TTL_UNIT};
use crate::client::{Client, index};
use reeve_testing::http1::HttpResponse;
use reeve_testing::server::{Launch, Server};
use serde_json::{Value, json};

pub struct Side {
    pub server: Server,
    client: Client,
    /// The index at the start and after each successful write.
    indexes: Vec<u64>,
    /// etcd lists directories in random order unless `sorted` is set.
    lists_unsorted: bool,
}

impl Side {
    pub fn start(launch: Launch, lists_unsorted: bool) -> Self {
        let server = launch.argument("--unsafe-no-fsync").start();
        let mut client = Client::new(&server);
        client.wait_for_cluster_version();
        let indexes = vec![index(&client.keys("GET", "?quorum=true", ""))];
        Side {
            server,
            client,
            indexes,
            lists_unsorted,
        }
    }

    pub fn writes(&self) -> usize {
        self.indexes.len() - 1
    }

    /// Replaces `{n}` with this server's index of the nth write, and `[n]` with the in-order key name for that index.
    pub fn expand(&self, template: &str) -> String {
        let mut text = String::new();
        let mut rest = template;
        while let Some(start) = rest.find(['{', '[']) {
            let end = rest.find(['}', ']']).unwrap();
            let index = self.indexes[rest[start + 1..end].parse::<usize>().unwrap()];
            let width = if rest[start..].starts_with('[') {
                20
            } else {
                0
            };
            text += &format!("{}{index:0width$}", &rest[..start]);
            rest = &rest[end + 1..];
        }
        text + rest
    }

    pub fn send(&mut self, request: &Request) {
        let path = format!("/v2/keys{}?{}", request.key, request.query.join("&"));
        let (path, form) = (self.expand(&path), self.expand(&request.form.join("&")));
        self.client.send(request.method, &path, &form);
    }

    pub fn receive(&mut self, request: &Request) -> Value {
        let response = self.client.receive(request.method);
        if response.status < 300 && matches!(request.method, "PUT" | "POST" | "DELETE") {
            assert!(
                index(&response) > self.indexes[self.writes()],
                "{response:?}"
            );
            self.indexes.push(index(&response));
        }
        let mut body = serde_json::from_str(&response.body).unwrap_or(json!(response.body));
        self.normalize(&mut body);
        json!({"head": self.normalize_head(&response), "body": body})
    }

    pub fn normalize_head(&self, response: &HttpResponse) -> Value {
        let required_headers = ["x-etcd-cluster-id", "x-raft-index", "x-raft-term"];
        json!([
            response.status,
            response.header("content-type"),
            response.header("allow"),
            response
                .header("x-etcd-index")
                .map(|text| self.number_writes(text)),
            required_headers.map(|name| response.header(name).is_some()),
        ])
    }

    pub fn normalize(&self, value: &mut Value) {
        let Some(fields) = value.as_object_mut() else {
            return;
        };
        for (name, field) in fields {
            match (name.as_str(), &mut *field) {
                ("index" | "createdIndex" | "modifiedIndex", Value::Number(number)) => {
                    *field = self.number_writes(&number.to_string()).into();
                }
                ("key" | "cause", Value::String(text)) => *text = self.number_writes(text),
                ("ttl", Value::Number(ttl)) => {
                    *ttl = ttl.as_u64().unwrap().div_ceil(TTL_UNIT).into()
                }
                ("expiration", Value::String(time)) => {
                    assert!(time.len() >= 20 && time.ends_with('Z'), "{time}");
                    time.clear();
                }
                ("nodes", Value::Array(nodes)) => {
                    if self.lists_unsorted {
                        nodes.sort_by(|left, right| {
                            left["key"].as_str().cmp(&right["key"].as_str())
                        });
                    }
                    nodes.iter_mut().for_each(|node| self.normalize(node));
                }
                _ => self.normalize(field),
            }
        }
    }

    /// The inverse of `expand`. A number that is not the index of a write stays as it is.
    fn number_writes(&self, text: &str) -> String {
        let same_kind = |left: &u8, right: &u8| left.is_ascii_digit() == right.is_ascii_digit();
        let translate = |run: &[u8]| {
            let run = std::str::from_utf8(run).unwrap();
            match run.parse().map(|index| self.indexes.binary_search(&index)) {
                Ok(Ok(write)) if run.len() == 20 => format!("[{write}]"),
                Ok(Ok(write)) => format!("{{{write}}}"),
                _ => run.to_owned(),
            }
        };
        text.as_bytes().chunk_by(same_kind).map(translate).collect()
    }
}
