//! An import on a file system without hard links, such as exFAT. A seccomp filter returns the same error.

use super::file;
use super::profile::run_confined;
use crate::bad_input::assert_logs;
use crate::data_directory::{count, put, shell};
use reeve_testing::programs::{self, Oracle};
use reeve_testing::scheduler;
use reeve_testing::server::Launch;

#[test]
fn an_import_copies_the_database_if_it_cannot_link_it() {
    let test = "deploy::hard_links";
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find(test).filter(|_| programs::only_for_reeve(test)) else {
        return;
    };
    let mut etcd = Launch::program(oracle.etcd()).start();
    put(&etcd, "key");
    etcd.terminate();
    shell(etcd.data_dir(), "cp member/snap/db ../db");
    let mut profile: serde_json::Value =
        serde_json::from_str(&file("seccomp.json")).expect("invalid JSON");
    for entry in profile["syscalls"].as_array_mut().expect("an array") {
        let names = entry["names"].as_array_mut().expect("an array");
        names.retain(|name| name != "link" && name != "linkat");
    }
    let launch = etcd.launch().with_program(&programs::under_test());
    let server = run_confined(&profile, || launch.start());
    assert_logs(&server, &["cannot create a hard link"]);
    assert_eq!(count(&server), 1);
    shell(etcd.data_dir(), "cmp member/etcd-original/snap/db ../db");
}
