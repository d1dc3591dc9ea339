//! The space in use for different shapes of keys and values, compared with etcd's and between the routes into a store.

use std::process::Command;

use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::*;

use reeve_testing::etcdctl::Etcdctl;
use reeve_testing::grpc::Client;
use reeve_testing::programs::{Oracle, built_program, only_for_reeve};
use reeve_testing::random::Random;
use reeve_testing::server::Launch;
use reeve_testing::{assert_success, notice, run, scheduler};

/// The approximate size of one shape's data in etcd.
const SHAPE_BYTES: usize = 600_000;

/// Keys of random bytes after a common prefix, written in random order, with incompressible values.
#[derive(Clone, Copy, Debug)]
struct Shape {
    key: usize,
    prefix: usize,
    value: usize,
}

impl Shape {
    fn matrix(keys: &[usize], values: &[usize]) -> Vec<Shape> {
        let mut shapes = Vec::new();
        for &key in keys {
            for prefix in [2, key / 2, key - 6] {
                shapes.extend(values.iter().map(|&value| Shape { key, prefix, value }));
            }
        }
        shapes
    }

    fn count(self) -> usize {
        (SHAPE_BYTES / (self.key + self.value + 50)).max(2)
    }

    /// The factor `f` of the formula in `docs/internals/storage.md`.
    fn index_factor(self) -> f64 {
        match self {
            Shape { prefix: 1024.., .. } => 5.0,
            Shape { key: 1025.., .. } => 2.0,
            _ => 1.35,
        }
    }

    /// The bytes per key according to that formula.
    fn documented_bytes(self) -> f64 {
        let index = self.index_factor() * (self.key - self.prefix + 25) as f64;
        1.1 * (self.key + self.value + 35) as f64 + index
    }

    /// Whether the documentation exempts the shape from the limit of 1.25 times etcd's space.
    fn is_exempt(self) -> bool {
        4.0 * self.index_factor() * (self.key - self.prefix) as f64 > (self.key + self.value) as f64
    }

    /// Writes the keys to all servers. Their first two bytes are `number`, so that they are apart from those of other shapes.
    async fn write(self, number: usize, clients: &mut [Client]) {
        let mut random = Random::new(number as u64);
        let mut prefix = (number as u16 + 256).to_be_bytes().to_vec();
        prefix.resize(self.prefix, b'p');
        let puts: Vec<RequestOp> = (0..self.count())
            .map(|_| RequestOp {
                request: Some(Request::RequestPut(PutRequest {
                    key: [&prefix[..], &random.bytes(self.key - self.prefix)]
                        .concat()
                        .into(),
                    value: random.bytes(self.value).into(),
                    ..PutRequest::default()
                })),
            })
            .collect();
        for puts in puts.chunks((SHAPE_BYTES / (self.key + self.value)).clamp(1, 128)) {
            let request = TxnRequest {
                success: puts.to_vec(),
                ..TxnRequest::default()
            };
            for client in &mut *clients {
                let response = client.call::<TxnResponse>(kv_methods::TXN, &request).await;
                response.expect("write failed");
            }
        }
    }
}

async fn used_bytes(client: &mut Client) -> f64 {
    let status = client
        .call::<StatusResponse>(maintenance_methods::STATUS, &())
        .await;
    status.expect("status failed").db_size_in_use as f64
}

/// The size of etcd's data. Without defragmentation, it would include a varying number of freed pages that bbolt has not released yet.
async fn etcd_bytes(etcd: &mut Client) -> f64 {
    let defragmented = etcd.call::<DefragmentResponse>(maintenance_methods::DEFRAGMENT, &());
    defragmented.await.expect("defragmentation failed");
    used_bytes(etcd).await
}

#[test]
fn only_the_documented_shapes_need_a_quarter_more_space_than_in_etcd() {
    reeve_testing::tier::require!(Release);
    let _permit = scheduler::shared();
    let test = "space compared with etcd";
    let Some(oracle) = Oracle::find(test).filter(|_| only_for_reeve(test)) else {
        return;
    };
    let mut shapes = Shape::matrix(&[16, 64, 200, 1025, 2048, 4096], &[0, 64, 700, 5000]);
    shapes.extend(Shape::matrix(&[64, 4096], &[1_000_000]));
    let mut failures = Vec::new();
    // A new etcd for each key length, because defragmentation copies all keys.
    for shapes in shapes.chunk_by(|first, second| first.key == second.key) {
        let launches = [Launch::under_test(), Launch::program(oracle.etcd())];
        let servers = launches.map(|launch| launch.argument("--unsafe-no-fsync").start());
        run(async {
            let mut clients = Vec::new();
            for server in &servers {
                clients.push(Client::connect(&server.endpoint()).await);
            }
            let mut before = (
                used_bytes(&mut clients[0]).await,
                etcd_bytes(&mut clients[1]).await,
            );
            for (number, shape) in shapes.iter().enumerate() {
                shape.write(number, &mut clients).await;
                let after = (
                    used_bytes(&mut clients[0]).await,
                    etcd_bytes(&mut clients[1]).await,
                );
                let (reeve, etcd) = (after.0 - before.0, after.1 - before.1);
                before = after;
                let documented = shape.documented_bytes() * shape.count() as f64;
                let (ratio, share) = (reeve / etcd, reeve / documented);
                let line = format!("{shape:?}: {ratio:.2} of etcd, {share:.2} of the formula");
                notice(&line);
                // The pages at the edges of a shape's keys add a little.
                if share > 1.05 || (ratio > 1.25 && !shape.is_exempt()) {
                    failures.push(line);
                }
            }
        });
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn a_restored_or_rewritten_store_is_about_as_large_as_the_original() {
    let _permit = scheduler::shared();
    let test = "space after a restore";
    let oracle = Oracle::find(test).filter(|_| only_for_reeve(test));
    let (Some(oracle), Some(reeveutl)) = (oracle, built_program("reeveutl")) else {
        return;
    };
    let reeveutl = |arguments: &[&str]| {
        let output = Command::new(&reeveutl).args(arguments).output();
        let output = output.expect("failed to run reeveutl");
        assert_success!(output.status.code(), "{output:?}");
    };
    let measure =
        |endpoint: String| run(async { used_bytes(&mut Client::connect(&endpoint).await).await });
    for key in [64, 1025] {
        let mut server = Launch::under_test().start();
        run(async {
            let mut clients = [Client::connect(&server.endpoint()).await];
            for (number, shape) in Shape::matrix(&[key], &[0, 32]).into_iter().enumerate() {
                shape.write(number, &mut clients).await;
            }
        });
        let written = measure(server.endpoint());
        let folder = server.launch().folder().to_owned();
        let [file, copy] =
            ["snapshot.db", "copy"].map(|name| folder.join(name).display().to_string());
        let etcdctl = Etcdctl {
            program: oracle.etcdctl(),
            endpoint: server.endpoint(),
        };
        let saved = etcdctl.request(&["snapshot".to_owned(), "save".to_owned(), file.clone()]);
        assert_eq!(saved.code, Some(0));
        reeveutl(&[
            "snapshot",
            "restore",
            &file,
            "--data-dir",
            &copy,
            "--bump-revision=0",
        ]);
        let restored = Launch::under_test().data_dir(&copy).start();
        let restored = measure(restored.endpoint());
        // This builds the file in the same way as a member that receives a snapshot.
        server.terminate();
        reeveutl(&[
            "defrag",
            "--data-dir",
            &server.data_dir().display().to_string(),
        ]);
        server.restart();
        let rewritten = measure(server.endpoint());
        let sizes = format!(
            "{key}-byte keys: written {written}, restored {restored}, rewritten {rewritten}"
        );
        notice(&sizes);
        for size in [restored, rewritten] {
            assert!((0.85..1.03).contains(&(size / written)), "{sizes}");
        }
    }
}
