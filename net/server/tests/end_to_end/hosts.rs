//! Hosts with little disk or address space, `--unsafe-no-fsync`, and exit codes.

use reeve_testing::random::incompressible;

use reeve_api::etcdserverpb::{CompactionRequest, CompactionResponse, kv_methods};

use reeve_testing::grpc::Client;
use reeve_testing::programs::{only_for_reeve, under_test, write_script};
use reeve_testing::server::{Launch, Server};
use reeve_testing::small_disk::SmallDisk;
use reeve_testing::{run, scheduler};

/// Writes `count` keys, kills the server, and finds them all after a restart.
fn assert_survives_kill(server: &mut Server, count: u32) {
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for number in 0..count {
            client
                .put(format!("small/{number}").as_bytes(), b"value")
                .await
                .expect("put failed");
        }
    });
    server.kill();
    server.restart();
    let found = run(async {
        Client::connect(&server.endpoint())
            .await
            .count(b"small/", b"small0")
            .await
    });
    assert_eq!(found.expect("count failed"), i64::from(count));
}

#[test]
fn a_volume_of_100_mb_is_enough() {
    let test = "a_volume_of_100_mb_is_enough";
    let _permit = scheduler::shared();
    let Some(disk) = only_for_reeve(test)
        .then(|| SmallDisk::mount(test, 90))
        .flatten()
    else {
        return;
    };
    let mut server = Launch::under_test()
        .data_dir(disk.path().join("data"))
        .start();
    // The total written to the WAL exceeds the volume's size, while the store stays at about 10 MB.
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client
            .put(b"largest", &incompressible(1_500_000))
            .await
            .expect("put failed");
        let value = incompressible(100_000);
        for number in 0..1200 {
            let key = format!("large/{}", number % 80);
            let revision = client
                .put(key.as_bytes(), &value)
                .await
                .expect("put failed");
            if number % 20 == 0 {
                let request = CompactionRequest {
                    revision,
                    physical: true,
                };
                let _: CompactionResponse = client
                    .call(kv_methods::COMPACT, &request)
                    .await
                    .expect("compaction failed");
            }
        }
    });
    assert_survives_kill(&mut server, 10);
}

#[test]
fn a_limited_address_space_is_enough() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_limited_address_space_is_enough") {
        return;
    }
    for gibibytes in [512, 8] {
        let folder =
            tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
        let script = format!("ulimit -v {} && exec \"$SERVER\" \"$@\"", gibibytes << 20);
        let wrapper = folder.path().join("limited");
        write_script(&wrapper, &script);
        let launch =
            Launch::program(wrapper).environment("SERVER", &under_test().to_string_lossy());
        let mut server = launch.argument("--reactors=2").start();
        assert_survives_kill(&mut server, 10);
        assert!(server.printed().contains("max-bytes"));
    }
}

#[test]
fn unsafe_no_fsync_warns_and_survives_a_kill() {
    let _permit = scheduler::shared();
    if !only_for_reeve("unsafe_no_fsync_warns_and_survives_a_kill") {
        return;
    }
    for io in ["auto", "threads"] {
        let mut server = Launch::under_test()
            .io(io)
            .argument("--unsafe-no-fsync")
            .start();
        assert_survives_kill(&mut server, 300);
        assert!(server.printed().contains("UNSAFE: --unsafe-no-fsync"));
    }
}

#[test]
fn the_exit_code_does_not_depend_on_the_message() {
    let _permit = scheduler::shared();
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let file = folder.path().join("reeve rebuild");
    std::fs::write(&file, "not a directory").expect("failed to write the file");
    let exit = Launch::under_test().data_dir(file).run_until_exit();
    assert!(exit.stderr.contains("reeve rebuild"), "{}", exit.stderr);
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
}
