//! Tests of lease IDs that a client has chosen, which may be small or negative.

use crate::servers::{Server, command, oracle, run_command, with_each};
use reeve_testing::assert_success;
use reeve_testing::timeouts;

const IDS: [&str; 4] = [
    "000000000000002a",
    "-00000000000002a",
    "7fffffffffffffff",
    "-7fffffffffffffff",
];

fn exported_line(id: &str) -> String {
    format!("{{\"key\":\"k\",\"value\":\"v\",\"lease\":\"{id}\",\"ttl\":900}}\n")
}

fn import_with_lease(server: &Server, id: &str) {
    let output = server.run_with_stdin(&["import"], exported_line(id).as_bytes());
    assert_success!(output.code, "{output:?}");
}

#[test]
fn lease_ids_survive_export_and_import() {
    with_each(|server, _| {
        for id in IDS {
            import_with_lease(server, id);
            assert_eq!(server.ctl("export"), exported_line(id));
            for line in ["history k", "history k -w json"] {
                let output = server.ctl(line);
                assert!(output.contains(id), "{line}: {output}");
            }
        }
    });
}

#[test]
fn twos_complement_lease_ids_of_earlier_exports_are_imported() {
    with_each(|server, _| {
        import_with_lease(server, "ffffffffffffffd6");
        assert_eq!(server.ctl("export"), exported_line("-00000000000002a"));
    });
}

#[test]
fn lease_ids_are_printed_as_by_etcdctl() {
    let Some(etcdctl) = oracle("etcdctl") else {
        return;
    };
    with_each(|server, _| {
        let expected = |line: &str| {
            let mut program = command(&etcdctl);
            program.args(timeouts::CLIENT_FLAGS);
            program.args(["--endpoints", &server.client]);
            program.args(line.split(' '));
            run_command(program, b"").stdout
        };
        let compare = |line: &str| assert_eq!(server.ctl(line), expected(line), "{line}");
        for id in IDS {
            import_with_lease(server, id);
            compare("lease list");
            compare("lease list -w fields --hex");
            compare(&format!("lease keep-alive --once -- {id}"));
            let revoke = format!("lease revoke -- {id}");
            let revoked = server.ctl(&revoke);
            import_with_lease(server, id);
            assert_eq!(revoked, expected(&revoke));
            compare(&format!("lease timetolive -- {id}"));
        }
    });
}
