//! A continuous backup in a mock of S3 on loopback.

use crate::archive::archived_server;
use crate::cluster::Store;
use crate::tools::{Archive, has_programs, wait_until};
use reeve_testing::http1::Http;
use reeve_testing::server::Server;
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Vec<u8>>,
    is_refusing: bool,
    deletes: usize,
}

impl Bucket {
    /// Returns the status, further headers and the body.
    fn respond(
        &mut self,
        method: &str,
        target: &str,
        range: Option<(usize, usize)>,
        body: Vec<u8>,
    ) -> (u16, String, Vec<u8>) {
        let key = target
            .strip_prefix("/bucket/")
            .filter(|key| !key.starts_with('?'));
        match (method, key, range) {
            _ if self.is_refusing => (403, String::new(), Vec::new()),
            ("GET", None, _) => {
                let object = |(key, bytes): (&String, &Vec<u8>)| {
                    format!(
                        "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                        bytes.len()
                    )
                };
                let objects: String = self.objects.iter().map(object).collect();
                (
                    200,
                    String::new(),
                    format!("<ListBucketResult>{objects}</ListBucketResult>").into(),
                )
            }
            ("PUT", Some(key), _) => {
                assert!(
                    self.objects.insert(key.to_owned(), body).is_none(),
                    "{key} was replaced"
                );
                (200, String::new(), Vec::new())
            }
            ("DELETE", Some(key), _) => {
                self.deletes += usize::from(self.objects.remove(key).is_some());
                (204, String::new(), Vec::new())
            }
            ("GET", Some(key), Some((first, last))) if self.objects.contains_key(key) => {
                let bytes = &self.objects[key];
                (
                    206,
                    format!("Content-Range: bytes {first}-{last}/{}\r\n", bytes.len()),
                    bytes[first..=last].to_vec(),
                )
            }
            _ => (404, String::new(), Vec::new()),
        }
    }
}

/// Serves one request. Returns `None` if the client has gone.
fn serve(stream: &TcpStream, bucket: &Mutex<Bucket>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = reader
        .by_ref()
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty())
        .collect();
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    let range = header("range: bytes=").and_then(|range| range.split_once('-'));
    let range = range.map(|(first, last)| (first.parse().unwrap(), last.parse().unwrap()));
    let mut words = head.first()?.split(' ');
    let (status, headers, body) =
        bucket
            .lock()
            .unwrap()
            .respond(words.next()?, words.next()?, range, body);
    let head = format!(
        "HTTP/1.1 {status} X\r\nConnection: close\r\nETag: \"1\"\r\nContent-Length: {}\r\n{headers}\r\n",
        body.len()
    );
    reader
        .into_inner()
        .write_all(&[head.as_bytes(), &body].concat())
        .ok()
}

fn archived_seconds(server: &Server) -> f64 {
    let metrics = Http::connect(&server.endpoint())
        .request("GET", "/metrics", &[], "")
        .body;
    let value = metrics
        .lines()
        .find_map(|line| line.strip_prefix("reeve_backup_archived_timestamp_seconds "));
    value.unwrap().parse().unwrap()
}

#[test]
fn an_outage_of_s3_shows_in_the_metric_and_loses_nothing() {
    if !has_programs() {
        return;
    }
    let (listener, bucket) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        Arc::new(Mutex::new(Bucket::default())),
    );
    let archive = Archive {
        place: "s3://bucket/reeve".to_owned(),
        flags: vec![format!(
            "--s3-endpoint=http://{}",
            listener.local_addr().unwrap()
        )],
    };
    let served = Arc::clone(&bucket);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            serve(&stream.unwrap(), &served);
        }
    });
    let (server, store, archiver) = archived_server(&archive, &[]);
    archive.wait_for(store.put("before", "1"));

    bucket.lock().unwrap().is_refusing = true;
    let outage_began = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    store.put("during", "2");
    archiver.wait_for_output("failed to store changes");
    let revision = store.put("during", "3");
    assert!(archived_seconds(&server) <= outage_began);

    bucket.lock().unwrap().is_refusing = false;
    archive.wait_for(revision);
    wait_until("the metric", || archived_seconds(&server) > outage_began);
    wait_until("a merge", || {
        store.put("after", "4");
        bucket.lock().unwrap().deletes > 1
    });
    archiver.stop();
    assert_eq!(archive.histories().len(), 1);
    assert_eq!(Store::new(&archive.restore(&[]).0).state(), store.state());
}
