//! Tests of watches and lease renewals against a server that follows a script.

use super::*;
use reeve_api::etcdserverpb::{self as pb, watch_request::RequestUnion};
use reeve_api::mvccpb;
use reeve_http2::{Config, Event};
use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Mutex;

/// A part of the server's reaction to one request message.
#[derive(Clone)]
enum Step {
    Send(Vec<u8>),
    End(Code),
    /// Ends the stream with the code `Unknown` and this text.
    Fail(&'static str),
    Disconnect,
}
use Step::{Disconnect, End, Fail};

#[derive(Default)]
struct Script {
    /// Once these are used up, the server is silent.
    reactions: VecDeque<Vec<Step>>,
    /// The endpoint and the message of each request.
    requests: Vec<(usize, Vec<u8>)>,
    streams: usize,
}

fn follow(script: &Mutex<Script>, endpoint: usize, mut socket: TcpStream) -> io::Result<()> {
    let mut connection = reeve_http2::Connection::new(Config::default(), Duration::ZERO);
    let mut buffer = vec![0; 1 << 16];
    let mut events = Vec::new();

    while let count @ 1.. = socket.read(&mut buffer)? {
        connection
            .receive(Duration::ZERO, &buffer[..count], &mut events)
            .map_err(io::Error::other)?;
        for event in events.drain(..) {
            script.lock().unwrap().streams += usize::from(matches!(event, Event::Request { .. }));
            let Event::Data { stream, piece, .. } = event else {
                continue;
            };
            // Each request is small enough to arrive in one piece.
            let Some(message) = buffer[piece.range()].get(5..) else {
                continue;
            };
            let mut script = script.lock().unwrap();
            if !connection.is_open(stream) {
                continue;
            }

            script.requests.push((endpoint, message.to_vec()));
            for step in script.reactions.pop_front().unwrap_or_default() {
                match step {
                    Step::Send(bytes) => {
                        assert!(connection.send_message(stream, &[&bytes]).unwrap())
                    }
                    End(code) => connection.send_trailers(stream, code as u32, "").unwrap(),
                    Fail(text) => connection.send_trailers(stream, 2, text).unwrap(),
                    Disconnect => return Ok(()),
                }
            }
        }
        while !connection.output().is_empty() {
            let written = socket.write(connection.output().first_slice())?;
            connection.output().written(written);
        }
    }
    Ok(())
}

/// A client of two endpoints that share the script.
fn cluster(reactions: &[&[Step]]) -> (Client, &'static Mutex<Script>) {
    let script: &Mutex<Script> = Box::leak(Box::default());
    script.lock().unwrap().reactions = reactions.iter().map(|steps| steps.to_vec()).collect();

    let endpoints = [0, 1].map(|endpoint| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for socket in listener.incoming().map_while(Result::ok) {
                std::thread::spawn(move || follow(script, endpoint, socket));
            }
        });
        address
    });
    let connection = Connection {
        limit: Duration::from_secs(60),
        ..Connection::default()
    };
    (Client::new(&connection, &endpoints).unwrap(), script)
}

fn response(revision: i64, change: impl FnOnce(&mut pb::WatchResponse)) -> Step {
    let header = Some(pb::ResponseHeader {
        cluster_id: 1,
        revision,
        ..Default::default()
    });
    let mut response = pb::WatchResponse {
        header,
        ..Default::default()
    };
    change(&mut response);
    Step::Send(response.encode_to_vec())
}

fn created(revision: i64) -> Step {
    response(revision, |response| {
        response.created = true;
        response.watch_id = 1;
    })
}

/// A response with only a header is valid for any method.
fn unary(revision: i64) -> [Step; 2] {
    [response(revision, |_| {}), End(Code::Ok)]
}

fn event(mod_revision: i64, store_revision: i64) -> Step {
    let kv = Some(mvccpb::KeyValue {
        mod_revision,
        ..Default::default()
    });
    response(store_revision, |response| {
        response.events.push(mvccpb::Event {
            kv,
            ..Default::default()
        })
    })
}

async fn next_revision(watch: &mut Watch<'_>) -> i64 {
    let response = timeout(Duration::from_secs(60), watch.next())
        .await
        .unwrap()
        .unwrap();
    response.events[0].kv.as_ref().unwrap().mod_revision
}

#[tokio::test]
async fn a_watch_resumes_after_its_creation_its_last_event_or_its_progress() {
    // The reaction after each creation is to the progress request of the idle watch.
    let (client, script) = cluster(&[
        &[created(10)],
        &[Disconnect],
        &[created(20)],
        &[End(Code::Ok)],
        &[created(20), event(12, 20)],
        &[Disconnect],
        &[created(20)],
        &[
            response(30, |response| response.watch_id = -1),
            End(Code::Unavailable),
        ],
        &[created(31), event(31, 31)],
    ]);
    let mut watch = Watch::new(&client, Default::default());
    assert_eq!(next_revision(&mut watch).await, 12);
    assert_eq!(next_revision(&mut watch).await, 31);

    let script = script.lock().unwrap();
    let starts = script.requests.iter().filter_map(|(_, bytes)| {
        match pb::WatchRequest::decode(&bytes[..])
            .unwrap()
            .request_union?
        {
            RequestUnion::CreateRequest(request) => Some(request.start_revision),
            _ => None,
        }
    });
    assert_eq!(Vec::from_iter(starts), [0, 11, 11, 13, 31]);
    assert!(
        script
            .requests
            .windows(2)
            .any(|pair| pair[0].0 != pair[1].0)
    );
}

#[tokio::test]
async fn a_watch_accepts_a_lagging_member_but_not_a_restored_cluster() {
    let (client, _) = cluster(&[
        &[created(10), End(Code::Unavailable)],
        &[created(5), event(11, 11), End(Code::Unavailable)],
        &unary(10),
        &[created(5)],
        &unary(5),
    ]);
    let mut watch = Watch::new(&client, Default::default());

    assert_eq!(next_revision(&mut watch).await, 11);
    let status = watch.next().await.unwrap_err();
    assert!(
        status.message().ends_with("went back from 11 to 5"),
        "{status}"
    );
}

#[tokio::test]
async fn a_refused_token_ends_a_watch_only_if_it_cannot_be_renewed() {
    let refused = [response(1, |response| {
        response.created = true;
        response.canceled = true;
        response.cancel_reason =
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token".into();
    })];

    let (mut client, _) = cluster(&[&unary(1), &refused, &unary(1), &[created(1), event(2, 2)]]);
    client.login = Some(("root".into(), "secret".into()));
    assert_eq!(
        next_revision(&mut Watch::new(&client, Default::default())).await,
        2
    );

    let (client, _) = cluster(&[&refused]);
    let mut watch = Watch::new(&client, Default::default());
    assert!(watch.next().await.unwrap().canceled);
    assert!(watch.next().await.is_err());
}

fn renewed(ttl: i64) -> [Step; 1] {
    [Step::Send(
        pb::LeaseKeepAliveResponse {
            ttl,
            ..Default::default()
        }
        .encode_to_vec(),
    )]
}

#[tokio::test]
async fn an_overdue_lease_is_not_alive_until_it_is_renewed_again() {
    let (client, script) = cluster(&[&renewed(1)]);
    let mut keeper = LeaseKeeper::new(&client, 1);
    assert!(!keeper.is_alive());
    keeper.renew().await.unwrap();

    assert!(matches!(keeper.renew().await, Err(LeaseError::Overdue(_))));
    assert!(!keeper.is_alive());

    // An abandoned attempt may still use up a reaction.
    let mut reactions = vec![vec![Disconnect], vec![End(Code::Unavailable)]];
    reactions.resize(5, renewed(600).to_vec());
    script.lock().unwrap().reactions = reactions.into();
    keeper.renew().await.unwrap();
    assert!(keeper.is_alive());
}

#[tokio::test]
async fn only_a_repeatable_request_is_resent_after_a_broken_connection() {
    let (client, _) = cluster(&[
        &unary(1),
        &[Disconnect],
        &[Disconnect],
        &unary(1),
        &[End(Code::Unknown)],
    ]);
    let path = pb::kv_methods::RANGE;
    client.call(path, &()).await.unwrap();

    assert!(is_unavailable(&client.call(path, &()).await.unwrap_err()));
    client.call_with_retry(path, &(), usize::MAX).await.unwrap();
    let status = client
        .call_with_retry(path, &(), usize::MAX)
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::Unknown);
}

#[tokio::test]
async fn a_server_that_ignores_the_watch_id_gets_no_progress_request() {
    let (client, script) = cluster(&[&[response(1, |response| response.created = true)]]);
    let mut watch = Watch::new(&client, Default::default());
    watch.request_progress();

    // Each wait spans several idle intervals.
    let mut waits_since_creation = 0;
    while waits_since_creation < 2 {
        let waited = timeout(Duration::from_millis(300), watch.next()).await;
        assert!(waited.is_err());
        waits_since_creation += usize::from(watch.supports_progress().is_some());
    }
    assert_eq!(watch.supports_progress(), Some(false));
    assert_eq!(script.lock().unwrap().requests.len(), 1);
}

#[tokio::test]
async fn renewals_share_a_stream_until_the_member_sends_the_client_away() {
    let not_primary = [Fail("not a primary lessor")];
    let (client, script) = cluster(&[&renewed(600), &renewed(600), &not_primary, &renewed(600)]);
    let mut keeper = LeaseKeeper::new(&client, 1);
    for streams in [1, 1, 2] {
        keeper.renew().await.unwrap();
        assert_eq!(script.lock().unwrap().streams, streams);
        keeper.make_renewal_due();
    }

    let requests = &script.lock().unwrap().requests;
    assert_ne!(requests[2].0, requests[3].0);
}

#[tokio::test]
async fn the_first_request_is_retried_only_by_a_client_that_awaits_the_start() {
    // etcd's gRPC proxy drops the code.
    let no_leader = [Fail("etcdserver: no leader")];
    let wrong_password = [Fail("etcdserver: authentication failed")];
    let (client, _) = cluster(&[&no_leader, &no_leader, &unary(1), &wrong_password]);
    let read = async |client: &Client| {
        let path = pb::kv_methods::RANGE;
        let outcome = client.call_with_retry(path, &(), usize::MAX).await;
        outcome.map(drop).map_err(|status| status.code())
    };

    assert_eq!(read(&client).await, Err(Code::Unavailable));
    let client = client.retrying_for(Duration::from_secs(600));
    assert_eq!(read(&client).await, Ok(()));
    assert_eq!(read(&client).await, Err(Code::Unknown));
}

#[tokio::test]
async fn a_failed_handshake_is_final_although_another_endpoint_is_down() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let down = tokio::net::TcpSocket::new_v4().unwrap();
    down.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let endpoints = [listener.local_addr(), down.local_addr()]
        .map(|address| format!("https://{}", address.unwrap()));
    std::thread::spawn(move || {
        for mut socket in listener.incoming().map_while(Result::ok) {
            let _ = socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
            let _ = io::copy(&mut socket, &mut io::sink());
        }
    });

    let connection = Connection {
        skips_verification: true,
        limit: Duration::from_millis(500),
        ..Connection::default()
    };
    let client = Client::new(&connection, &endpoints).unwrap();
    let client = client.retrying_forever();
    let call = client.call_with_retry(pb::kv_methods::RANGE, &(), usize::MAX);
    let status = timeout(Duration::from_secs(60), call).await.unwrap();
    assert!(status.unwrap_err().message().contains(&endpoints[0]));
}
