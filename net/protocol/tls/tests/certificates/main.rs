//! Differential tests: Reeve's programs must accept and reject the same `openssl` certificates as etcd's, both as TLS clients and
//! as TLS servers. Each case lists its expected result, so Reeve is tested even if etcd has not been built.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test code")]

mod accepting;
mod dialing;
mod identities;
mod matrix;
mod migration;
mod names;
mod pki;
mod programs;
mod wire;

#[test]
fn clients_and_servers_accept_the_same_chains_as_etcd() {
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
