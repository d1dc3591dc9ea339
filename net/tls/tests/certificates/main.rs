//! Differential tests: certificates made by `openssl` must get the same verdict from Reeve's programs as from etcd's, in every
//! role. The expected verdicts are in the tables, so Reeve is also tested where etcd has not been built.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test code")]

mod accepting;
mod dialing;
mod identities;
mod matrix;
mod names;
mod pki;
mod programs;
mod wire;

#[test]
fn every_role_accepts_the_same_chains_as_etcd() {
    let matrix = &matrix::Matrix::generate();
    println!("{} chains", matrix.cases.len());
    let roles = [
        accepting::check,
        dialing::check_clients,
        dialing::check_proxies,
        dialing::check_members,
    ];
    let failures = std::thread::scope(|scope| {
        let running = roles.map(|check| scope.spawn(move || check(matrix)));
        running.map(|role| role.join().unwrap()).concat()
    });
    programs::assert_none(&failures);
}
