//! Another file takes the last bytes of a volume. After a restart, the member must still serve reads, deletes and compactions,
//! however its data directory was created.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use reeve_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, kv_methods,
};
use reeve_testing::grpc::Client;
use reeve_testing::programs::{Oracle, built_program, only_for_reeve, under_test};
use reeve_testing::server::{Launch, Server};
use reeve_testing::{await_until, run, scheduler};
use rustix::fs::{FallocateFlags, fallocate, syncfs};

use super::{formatted, value};

const KEYS: u64 = 30;

async fn write(server: &Server) {
    let mut client = Client::connect(&server.endpoint()).await;
    for number in 0..KEYS {
        let key = number.to_string();
        let written = client.put(key.as_bytes(), &value(number)).await;
        written.expect("put failed");
    }
}

fn succeed(command: &mut Command) {
    let output = command.output().expect("failed to run the command");
    assert!(output.status.success(), "{command:?}: {output:?}");
}

fn new(data: &Path) -> Option<Server> {
    let server = Launch::under_test().data_dir(data).start();
    run(write(&server));
    Some(server)
}

fn restored(data: &Path) -> Option<Server> {
    let mut save = Command::new(built_program("reevectl")?);
    let mut restore = Command::new(built_program("reeveutl")?);
    let original = Launch::under_test().start();
    run(write(&original));
    let file = original.data_dir().join("snapshot.db");
    save.args(["--endpoints", &original.endpoint()]);
    succeed(save.args(["snapshot", "save"]).arg(&file));
    restore.args(["snapshot", "restore"]).arg(&file);
    succeed(restore.arg("--data-dir").arg(data));
    Some(Launch::under_test().data_dir(data).start())
}

fn converted(data: &Path) -> Option<Server> {
    let oracle = Oracle::find("a converted member on a full volume")?;
    let mut etcd = Launch::program(oracle.etcd()).data_dir(data).start();
    run(write(&etcd));
    etcd.terminate();
    Some(etcd.launch().with_program(&under_test()).start())
}

/// Extends `filler` until not even one block is free.
fn fill(filler: &File) {
    // A file system may free the space of deleted files only when it commits.
    syncfs(filler).expect("syncfs failed");
    let mut step = 256 << 20;
    while step >= 4096 {
        let length = filler.metadata().expect("stat failed").len();
        if let Err(error) = fallocate(filler, FallocateFlags::empty(), length, step) {
            assert_eq!(error, rustix::io::Errno::NOSPC);
            step /= 4;
        }
    }
}

/// Checks that exactly the keys from `first` on exist, deletes ten of them, and compacts.
async fn read_and_delete(server: &Server, first: u64) {
    let mut client = Client::connect(&server.endpoint()).await;
    for number in 0..KEYS {
        let response = client.get(number.to_string().as_bytes()).await;
        let response = response.expect("get failed");
        let found = response.kvs.first().map(|pair| pair.value.to_vec());
        assert!(
            found == (number >= first).then(|| value(number)),
            "key {number}"
        );
    }
    let mut compaction = CompactionRequest {
        revision: 0,
        physical: true,
    };
    for number in first..first + 10 {
        let request = DeleteRangeRequest {
            key: number.to_string().into(),
            ..DeleteRangeRequest::default()
        };
        let response = client.call(kv_methods::DELETE_RANGE, &request).await;
        let response: DeleteRangeResponse = response.expect("delete failed");
        compaction.revision = response.header.expect("missing header").revision;
    }
    let compacted = client.call::<CompactionResponse>(kv_methods::COMPACT, &compaction);
    compacted.await.expect("compaction failed");
}

fn restarts_when_full(kind: &str, create: fn(&Path) -> Option<Server>) {
    let test = "a restart on a full volume";
    let _permit = scheduler::shared();
    if !only_for_reeve(test) {
        return;
    }
    let Some((_image, disk)) = formatted(test, kind) else {
        return;
    };
    let Some(mut server) = create(&disk.0.path().join("data")) else {
        return;
    };
    let filler_path = disk.0.path().join("filler");
    let filler = File::create(&filler_path).expect("failed to create the file");
    let stops: [fn(&mut Server); 3] = [Server::kill, Server::terminate, Server::kill];
    for (stop, first) in stops.into_iter().zip([0, 10, 20]) {
        stop(&mut server);
        fill(&filler);
        server.restart();
        run(read_and_delete(&server, first));
    }
    drop(filler);
    fs::remove_file(filler_path).expect("failed to remove the file");
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        await_until!(
            Duration::from_secs(60),
            client.put(b"key", b"fits again").await.is_ok(),
            "puts still fail"
        );
    });
}

macro_rules! on_each_file_system {
    ($($kind:ident),*) => {$(
        mod $kind {
            #[test]
            fn a_new_member_restarts() {
                super::restarts_when_full(stringify!($kind), super::new);
            }

            #[test]
            fn a_restored_member_restarts() {
                super::restarts_when_full(stringify!($kind), super::restored);
            }

            #[test]
            fn a_converted_member_restarts() {
                super::restarts_when_full(stringify!($kind), super::converted);
            }
        }
    )*};
}

on_each_file_system!(ext4, xfs, btrfs);
