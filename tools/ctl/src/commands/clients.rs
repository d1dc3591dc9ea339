//! `top --clients`: shows the load that each client connection causes.

use super::Context;
use super::rates::print_screen;
use crate::client::{Client, UNLIMITED};
use crate::failure::Failure;
use crate::go_json::{OrderedObject, escaped};
use crate::options::{Format, Top};
use crate::output::{columns, print, print_stderr, terminal};
use futures_util::future::join_all;
use reeve_api::clientspb::{self as pb, clients_methods};
use reeve_api::etcdserverpb::{MemberListRequest, MemberListResponse, cluster_methods};
use reeve_cli::human_bytes;
use std::time::Duration;
use tonic::Status;

/// The server's limits on a sample.
const MAX_INTERVAL: Duration = Duration::from_secs(60);
const MAX_ROWS: u64 = 10_000;

/// How long a member may take to respond after the interval.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Usage per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Rates {
    requests: f64,
    writes: f64,
    received_bytes: f64,
    sent_bytes: f64,
    queue_microseconds: f64,
}

impl Rates {
    fn new(usage: Option<pb::Usage>, microseconds: u64) -> Self {
        let usage = usage.unwrap_or_default();
        let rate = |total: u64| total as f64 * 1e6 / microseconds.max(1) as f64;
        Rates {
            requests: rate(usage.requests),
            writes: rate(usage.writes),
            received_bytes: rate(usage.received_bytes),
            sent_bytes: rate(usage.sent_bytes),
            queue_microseconds: rate(usage.queue_microseconds),
        }
    }

    fn add(&mut self, other: Rates) {
        self.requests += other.requests;
        self.writes += other.writes;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.queue_microseconds += other.queue_microseconds;
    }

    fn load(self) -> f64 {
        self.requests * reeve_api::REQUEST_BYTES as f64 + self.received_bytes + self.sent_bytes
    }

    /// The mean queueing time of a write.
    fn queue_ms(self) -> f64 {
        if self.writes > 0.0 {
            self.queue_microseconds / self.writes / 1e3
        } else {
            0.0
        }
    }

    fn json(self) -> OrderedObject {
        OrderedObject::default()
            .with("requests", format!("{:.1}", self.requests))
            .with("writes", format!("{:.1}", self.writes))
            .with("received_bytes", format!("{:.1}", self.received_bytes))
            .with("sent_bytes", format!("{:.1}", self.sent_bytes))
            .with("queue_ms", format!("{:.3}", self.queue_ms()))
    }

    fn cells(self, client: String) -> [String; 6] {
        [
            format!("{:.1}", self.requests),
            format!("{:.1}", self.writes),
            human_bytes(self.received_bytes as u64),
            human_bytes(self.sent_bytes as u64),
            format!("{:.1} ms", self.queue_ms()),
            client,
        ]
    }
}

struct Row<'a> {
    endpoint: &'a str,
    user: String,
    address: String,
    rates: Rates,
}

/// The samples of all members in one interval.
#[derive(Default)]
struct Round<'a> {
    rows: Vec<Row<'a>>,
    others: Rates,
}

impl<'a> Round<'a> {
    fn add(&mut self, endpoint: &'a str, response: pb::SampleResponse) {
        let rates = |usage| Rates::new(usage, response.microseconds);
        self.others.add(rates(response.others));
        let rows = response.clients.into_iter().map(|client| Row {
            endpoint,
            user: client.user,
            address: client.address,
            rates: rates(client.usage),
        });
        self.rows.extend(rows);
    }

    /// Keeps the busiest connections, and sums up the rest.
    fn truncate(&mut self, limit: usize) {
        let rows = &mut self.rows;
        rows.sort_by(|a, b| b.rates.load().total_cmp(&a.rates.load()));
        for row in rows.drain(limit.min(rows.len())..) {
            self.others.add(row.rates);
        }
    }

    fn json(&self) -> String {
        let text = |text: &str| escaped(&text.into());
        let row = |row: &Row<'_>| {
            let object = row.rates.json().with("user", text(&row.user));
            let object = object.with("address", text(&row.address));
            object.with("endpoint", text(row.endpoint)).to_string()
        };
        let rows: Vec<String> = self.rows.iter().map(row).collect();
        OrderedObject::default()
            .with("clients", format!("[{}]", rows.join(",")))
            .with("others", self.others.json())
            .to_string()
    }

    fn lines(&self, names_endpoints: bool) -> Vec<[String; 6]> {
        let (mut lines, mut total) = (Vec::new(), self.others);
        for row in &self.rows {
            let mut client = row.address.clone();
            if !row.user.is_empty() {
                client = format!("{}@{client}", row.user);
            }
            if names_endpoints {
                client = format!("{client} -> {}", row.endpoint);
            }
            lines.push(row.rates.cells(client.escape_debug().to_string()));
            total.add(row.rates);
        }
        if self.others != Rates::default() {
            lines.push(self.others.cells("(others)".to_owned()));
        }
        lines.push(total.cells("total".to_owned()));
        lines
    }
}

pub(super) async fn clients(context: &Context, top: &Top) -> Result<(), Failure> {
    let interval = top.interval.0;
    if !(Duration::from_millis(100)..=MAX_INTERVAL).contains(&interval) {
        let text = "--interval must be between 100ms and 1m with --clients";
        return Err(Failure::arguments(text));
    }
    let display = context.display()?;
    if !matches!(display.format, Format::Simple | Format::Json) {
        return Err(display.unsupported());
    }

    let mut members = Vec::new();
    for endpoint in endpoints(context, top.cluster).await? {
        let client = Client::before_login(&context.globals, std::slice::from_ref(&endpoint))?;
        members.push((endpoint, client.retrying_forever().without_timeout()));
    }

    let limit = top.grouping.limit.min(MAX_ROWS);
    let request = pb::SampleRequest {
        milliseconds: interval.as_millis() as u32,
        limit: limit as u32,
    };
    for _ in (1..).take_while(|round| top.rounds == 0 || *round <= top.rounds) {
        let mut round = sample_all(&members, request).await?;
        // Reserve lines for the header, the "others" row, the total and two blank lines.
        let max_rows = terminal().map_or(usize::MAX, |(lines, _)| lines.saturating_sub(5).max(1));
        round.truncate(max_rows.min(limit as usize));
        if display.format == Format::Json {
            print(round.json());
        } else {
            let names = [
                "REQUESTS/S",
                "WRITES/S",
                "IN/S",
                "OUT/S",
                "QUEUED",
                "CLIENT",
            ];
            print_screen(columns(names, &round.lines(members.len() > 1)));
        }
    }
    Ok(())
}

/// The configured endpoints, or with `cluster` those of all members.
async fn endpoints(context: &Context, cluster: bool) -> Result<Vec<String>, Failure> {
    if !cluster {
        return Ok(context.globals.endpoints.clone());
    }

    let (client, _) = context.connect_retrying(UNLIMITED).await?;
    let request = MemberListRequest { linearizable: true };
    let response = client.call_with_retry(cluster_methods::MEMBER_LIST, &request, usize::MAX);
    let members = response
        .await?
        .read::<MemberListResponse>()?
        .members
        .into_iter();
    Ok(members.flat_map(|member| member.client_ur_ls).collect())
}

/// Samples all members at once. If none responds, tries again unless every failure is final.
async fn sample_all(
    members: &[(String, Client)],
    request: pb::SampleRequest,
) -> Result<Round<'_>, Failure> {
    loop {
        let samples = members.iter().map(|(_, client)| sample(client, request));
        let mut round = Round::default();
        let mut failures = Vec::new();
        let mut should_retry = false;
        for ((endpoint, client), sample) in members.iter().zip(join_all(samples).await) {
            match sample {
                Ok(response) => round.add(endpoint, response),
                Err(status) => {
                    should_retry |= client.inner().should_retry(&status);
                    failures.push(Failure::of_extension(status).with_context(endpoint));
                }
            }
        }

        let has_sample = failures.len() < members.len();
        let fatal = failures.pop_if(|_| !has_sample && !should_retry);
        for failure in failures {
            print_stderr(&failure.text);
        }
        if has_sample || !should_retry {
            return fatal.map_or(Ok(round), Err);
        }
        tokio::time::sleep(Duration::from_millis(request.milliseconds.into())).await;
    }
}

async fn sample(client: &Client, request: pb::SampleRequest) -> Result<pb::SampleResponse, Status> {
    let timeout = Duration::from_millis(request.milliseconds.into()) + RESPONSE_TIMEOUT;
    let call = client
        .inner()
        .call_decoded(clients_methods::SAMPLE, &request);
    let response = tokio::time::timeout(timeout, call).await;
    response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(seconds: u64, user: &str, writes: u64) -> pb::SampleResponse {
        let usage = Some(pb::Usage {
            requests: writes,
            writes,
            queue_microseconds: 1500 * writes,
            ..pb::Usage::default()
        });
        let (user, address) = (user.to_owned(), "10.0.0.1:5".to_owned());
        pb::SampleResponse {
            microseconds: seconds * 1_000_000,
            clients: vec![pb::Client {
                user,
                address,
                usage,
            }],
            others: None,
        }
    }

    #[test]
    fn members_are_merged_by_rate_and_user_names_are_escaped() {
        let mut round = Round::default();
        round.add("m1", response(4, "slow", 40));
        round.add("m2", response(1, "fast\x1b[J", 30));
        round.truncate(1);
        let lines = round.lines(true);
        let rates: Vec<&str> = lines.iter().map(|line| line[1].as_str()).collect();
        assert_eq!(rates, ["30.0", "10.0", "40.0"]);
        let [.., queued, client] = &lines[0];
        assert_eq!(queued, "1.5 ms");
        assert!(client.starts_with("fast") && client.ends_with("@10.0.0.1:5 -> m2"));
        assert!(!client.contains('\x1b'));
    }
}
