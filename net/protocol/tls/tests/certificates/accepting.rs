//! Tests client certificate verification on the client port, on the peer port and in the gRPC proxy.

use crate::matrix::Matrix;
use crate::programs::{Program, Vendor, free_port, member_flags, programs};
use crate::wire::{is_listening, is_served};
use rustls::version::{TLS12, TLS13};
use std::net::Ipv4Addr;

pub(crate) fn check(matrix: &Matrix) -> Vec<String> {
    let servers = programs(&["etcd", "reeve"]);
    servers
        .iter()
        .flat_map(|server| check_server(matrix, server))
        .collect()
}

fn check_server(matrix: &Matrix, server: &Program) -> Vec<String> {
    let [plain, client_port, peer_port, proxy_port] = [(); 4].map(|()| free_port());
    let (ca, der_crl) = (matrix.pki.ca_file(), matrix.der_crl.display());
    // etcd reads only a single CRL in DER.
    let crls = match server.vendor {
        Vendor::Etcd => matrix.der_crl.display(),
        Vendor::Reeve => matrix.pem_crls.display(),
    };
    let (own, own_peer) = (matrix.own.flags("--"), matrix.own.flags("--peer-"));
    let flags = member_flags(
        &format!("http://127.0.0.1:{plain},https://127.0.0.1:{client_port}"),
        &format!("https://127.0.0.1:{peer_port}"),
    );
    let mut member = server.spawn(&format!(
        "{flags} {own} --client-cert-auth --trusted-ca-file={ca} --client-crl-file={der_crl} \
         {own_peer} --peer-client-cert-auth --peer-trusted-ca-file={ca} --peer-crl-file={crls}"
    ));
    let is_up = || {
        [plain, client_port, peer_port]
            .into_iter()
            .all(is_listening)
    };
    assert!(member.starts(is_up), "{}", member.output());
    // This request returns once the member is serving. etcd's proxy needs a serving member when it starts.
    assert!(is_served(
        client_port,
        &matrix.own,
        &TLS13,
        Ipv4Addr::LOCALHOST
    ));
    let mut proxy = server.spawn(&format!(
        "grpc-proxy start --endpoints=127.0.0.1:{plain} --listen-addr=127.0.0.1:{proxy_port} {own} --trusted-ca-file={ca} \
         --client-crl-file={crls} --listen-cipher-suites=TLS_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
    ));

    let mut failures = Vec::new();
    let mut roles = vec![("client port", client_port), ("peer port", peer_port)];
    if proxy.starts(|| is_listening(proxy_port)) {
        roles.push(("proxy", proxy_port));
    } else {
        failures.push(format!("the proxy failed to start: {}", proxy.output()));
    }
    for (role, port) in roles {
        for (case, version) in matrix
            .cases
            .iter()
            .flat_map(|case| [(case, &TLS12), (case, &TLS13)])
        {
            let accepted = is_served(port, &case.identity, version, Ipv4Addr::LOCALHOST);
            if accepted != case.as_client.is_accepted_by(server.vendor) {
                let (vendor, name) = (server.vendor, &case.name);
                failures.push(format!(
                    "{vendor:?} {role}, {version:?}: {name}: accepted = {accepted}"
                ));
            }
        }
    }
    member.check_wording(&mut failures);
    proxy.check_wording(&mut failures);
    failures
}
