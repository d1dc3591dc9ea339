//! A member in standby whose client port serves both TLS and plaintext.

use super::rolling::{FORWARDING, etcd_cluster};
use super::{as_reeve, await_log, oracle, try_ctl};
use reeve_testing::assert_success;
use reeve_testing::etcdctl::Etcdctl;
use reeve_testing::scheduler;

#[test]
fn the_first_byte_decides_where_a_connection_is_served() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::shared_port") else {
        return;
    };
    let mut cluster = etcd_cluster(&oracle, 3);
    cluster.kill(0);
    let address = format!("127.0.0.1:{}", cluster.members[0].client_port());
    let urls = format!("--listen-client-urls=https://{address},http://{address}");
    let standby = as_reeve(&cluster.members[0])
        .argument(urls)
        .argument("--auto-tls")
        .spawn();
    await_log(&standby, FORWARDING);
    let _silent = std::net::TcpStream::connect(&address).expect("failed to connect");
    let forwarded = try_ctl(&oracle, &standby, "get key --consistency=s");
    assert_success!(
        forwarded.code,
        "{}",
        String::from_utf8_lossy(&forwarded.stderr)
    );
    // No etcd member serves TLS, so the standby server rejects this request itself.
    let secure = Etcdctl {
        program: oracle.etcdctl(),
        endpoint: format!("https://{address}"),
    };
    let rejected = secure.run(
        &[
            "put",
            "a",
            "1",
            "--insecure-skip-tls-verify",
            "--command-timeout=30s",
            "--dial-timeout=30s",
        ]
        .map(str::to_owned),
        "",
    );
    let error = String::from_utf8_lossy(&rejected.stderr);
    assert!(error.contains("switching from etcd"), "{error}");
}
