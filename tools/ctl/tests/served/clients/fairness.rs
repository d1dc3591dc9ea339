//! How a limited client shares its allowance, and how it is held back.

use super::{Site, list_request, watch_request};
use crate::servers::TIMEOUT;
use reeve_testing::wait::until_ok;
use reeve_testing::wait_until;
use reeve_testing::watch::WatchStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[test]
fn a_lister_holds_back_neither_its_watchers_nor_its_users_other_connections() {
    let site = Site::start(1, &[]).with_users(&["app", "writer"]);
    let (mut lister, writer) = (site.connect(0, "app"), site.connect(0, "writer"));
    site.fill(&writer, "/big/", 20);

    // The first list uses up the allowance of a quarter of an hour.
    site.ctl("client limit --name=app --bytes=2kB");
    let (path, request) = list_request("/big/");
    let lists = site.repeat(&lister, 1, path, request);
    wait_until!(TIMEOUT, lists.load(Relaxed) == 1, "no list was admitted");
    site.await_waiting(1);

    let watch = WatchStream::begin(&mut lister, watch_request("/small/"));
    let watch = async { tokio::time::timeout(TIMEOUT, watch).await };
    let mut watch = site
        .runtime
        .block_on(watch)
        .expect("the watch was not admitted");
    for author in [&writer, &site.connect(0, "app")] {
        let revision = site.put(author, "/small/a").unwrap();
        let events = site.runtime.block_on(watch.next()).response.events;
        assert_eq!(events[0].kv.as_ref().unwrap().mod_revision, revision);
    }
    assert_eq!(lists.load(Relaxed), 1);
}

#[test]
fn a_flooder_gets_at_most_twice_its_limit_onto_the_wire() {
    let site = Site::start(1, &[]);
    site.ctl("client limit --address=127.0.0.1 --bytes=1MB");

    // Half of the writers share a connection. Each gives up after 2 s, and tries again at once.
    let (shared, successes) = (site.anonymous(0), Arc::<AtomicU64>::default());
    let clients = (0..50).flat_map(|_| [shared.clone(), site.anonymous(0)]);
    for client in Vec::from_iter(clients) {
        let (mut client, successes) = (client.with("grpc-timeout", "2S"), Arc::clone(&successes));
        site.runtime.spawn(async move {
            loop {
                let is_written = client.put(b"/flood", &vec![b'v'; 200_000]).await.is_ok();
                successes.fetch_add(is_written.into(), Relaxed);
            }
        });
    }

    // The first request of each connection arrives within its initial window.
    until_ok(TIMEOUT, || {
        let before = successes.load(Relaxed);
        let list = site.json("client list --interval=3s --limit=100");
        let connections = list["connections"].as_array().unwrap().iter();
        let rates = connections.map(|found| found["received_bytes_per_second"].as_f64().unwrap());
        let (received, written) = (rates.sum::<f64>(), successes.load(Relaxed) - before);
        (received <= 2e6 && written >= 10)
            .then_some(())
            .ok_or((received, written))
    });

    // The requests that are held back arrive once the limit is lifted.
    site.ctl("client unlimit --all");
    let before = successes.load(Relaxed);
    wait_until!(TIMEOUT, successes.load(Relaxed) > before + 100, "stuck");
}

#[test]
fn the_probes_of_an_api_server_pass_under_any_prefix() {
    let site = Site::start(1, &[]);
    site.ctl("client limit --address=127.0.0.1 --requests=0");
    let mut client = site.anonymous(0);
    for key in ["/health", "/tenants/a/health", "/registry/health"] {
        site.runtime.block_on(client.get(key.as_bytes())).unwrap();
    }

    // A client that reads such a key in a loop is still limited.
    let (path, _) = list_request("/");
    let request = reeve_api::etcdserverpb::RangeRequest {
        key: "/app/health".into(),
        ..Default::default()
    };
    site.repeat(
        &client,
        20,
        path,
        prost::Message::encode_to_vec(&request).into(),
    );
    site.await_waiting(20);
}

#[test]
fn a_limit_on_a_mistyped_name_is_not_accepted_in_silence() {
    let site = Site::start(1, &[]).with_users(&["app"]);
    let limit = |name| site.members[0].run(&[super::ROOT, "client", "limit", name, "--requests=1"]);

    let refused = limit("--name=apq");
    assert_eq!(refused.code, Some(1));
    assert!(
        refused.stderr.contains(r#"user "apq" does not exist"#),
        "{refused:?}"
    );
    assert_eq!(site.ctl("client limits").trim(), "No limits.");

    // A user may be limited before it connects. The name of a certificate cannot be checked.
    let idle = limit("--name=app");
    assert!(idle.code == Some(0) && idle.stderr.is_empty(), "{idle:?}");
    let unknown = limit("--common-name=apq");
    assert!(
        unknown.code == Some(0) && unknown.stderr.contains("check its spelling"),
        "{unknown:?}"
    );
}
