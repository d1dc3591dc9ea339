//! Tests of `reeve grpc-proxy`: authentication, TLS, registration, leases, HTTP endpoints and failover.

use super::support::{Client, Etcd, TIMEOUT, etcd, fetch_page, grpc_proxy, proxy};
use reeve_api::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
    AuthenticateRequest, AuthenticateResponse, LeaseGrantRequest, LeaseGrantResponse,
    MemberListRequest, MemberListResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    auth_methods, cluster_methods, kv_methods, lease_methods,
};
use reeve_testing::command::Signal;
use reeve_testing::timeouts;
use reeve_testing::{assert_success, ports, run, wait_until};
use std::path::Path;
use std::process::{Command, Output};

fn read(key: &'static str) -> RangeRequest {
    RangeRequest {
        key: key.into(),
        serializable: true,
        ..RangeRequest::default()
    }
}

fn write(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: value.into(),
        ..PutRequest::default()
    }
}

fn etcdctl(address: &str, args: &[&str]) -> Output {
    let mut command = Command::new(etcd("etcdctl").unwrap());
    command
        .arg(format!("--endpoints={address}"))
        .args(timeouts::client_flags(args))
        .args(args)
        .output()
        .unwrap()
}

fn stdout(output: &Output) -> String {
    assert_success!(output.status.code(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A response cached for one user is not served to a user without permission.
#[test]
#[allow(clippy::too_many_lines, reason = "one scenario")]
fn the_cache_respects_permissions() {
    let directory = tempfile::tempdir().unwrap();
    let Some(etcd) = Etcd::start(directory.path(), &[]) else {
        return;
    };
    let (_proxy, address) = grpc_proxy(&[&format!("--endpoints={}", etcd.address)]);
    run(async {
        let client = Client::new(&address);
        client
            .call::<PutResponse>(kv_methods::PUT, &write("secret", "x"))
            .await
            .unwrap();
        for name in ["root", "guest"] {
            let user = AuthUserAddRequest {
                name: name.to_owned(),
                password: "p".to_owned(),
                ..AuthUserAddRequest::default()
            };
            client
                .call::<()>(auth_methods::USER_ADD, &user)
                .await
                .unwrap();
        }
        let role = AuthRoleAddRequest {
            name: "root".to_owned(),
        };
        client
            .call::<()>(auth_methods::ROLE_ADD, &role)
            .await
            .unwrap();
        let grant = AuthUserGrantRoleRequest {
            user: "root".to_owned(),
            role: "root".to_owned(),
        };
        client
            .call::<()>(auth_methods::USER_GRANT_ROLE, &grant)
            .await
            .unwrap();
        client
            .call::<()>(auth_methods::AUTH_ENABLE, &AuthEnableRequest {})
            .await
            .unwrap();
        let mut users = Vec::new();
        for name in ["root", "guest"] {
            let login = AuthenticateRequest {
                name: name.to_owned(),
                password: "p".to_owned(),
            };
            let response: AuthenticateResponse = client
                .call(auth_methods::AUTHENTICATE, &login)
                .await
                .unwrap();
            users.push(client.with_token(&response.token));
        }
        for _ in 0..2 {
            let response: RangeResponse = users[0]
                .call(kv_methods::RANGE, &read("secret"))
                .await
                .unwrap();
            assert_eq!(response.kvs[0].value, "x");
            let refused = users[1]
                .call::<RangeResponse>(kv_methods::RANGE, &read("secret"))
                .await;
            assert_eq!(
                refused.unwrap_err().message(),
                "etcdserver: permission denied"
            );
            let refused = client
                .call::<RangeResponse>(kv_methods::RANGE, &read("secret"))
                .await;
            assert_eq!(
                refused.unwrap_err().message(),
                "etcdserver: user name is empty"
            );
        }
    });
    let (_, metrics) = fetch_page(&address, "/proxy/metrics");
    assert!(
        metrics.contains("\netcd_grpc_proxy_cache_hits_total 1\n"),
        "{metrics}"
    );
}

#[test]
fn proxies_register_and_deregister_on_shutdown() {
    let directory = tempfile::tempdir().unwrap();
    let Some(etcd) = Etcd::start(directory.path(), &[]) else {
        return;
    };
    let dead = format!("127.0.0.1:{}", ports::free());
    let endpoints = format!("--endpoints={dead},{}", etcd.address);
    let flags = [
        &*endpoints,
        "--resolver-prefix=proxies",
        "--resolver-ttl=60",
        "--namespace=ns/",
    ];
    let (first, address) = grpc_proxy(&flags);
    let (mut second, other) = grpc_proxy(&flags);
    let members = || {
        run(async {
            let client = Client::new(&address);
            let response: MemberListResponse = client
                .call(cluster_methods::MEMBER_LIST, &MemberListRequest::default())
                .await
                .unwrap();
            let mut urls: Vec<String> = response
                .members
                .into_iter()
                .flat_map(|member| member.client_ur_ls)
                .collect();
            urls.sort();
            urls
        })
    };
    let mut both = vec![address.clone(), other];
    both.sort();
    wait_until!(TIMEOUT, members() == both, "two proxies");
    // The keys are where etcd's proxies expect them.
    let keys = stdout(&etcdctl(
        &etcd.address,
        &["get", "ns/proxies/", "--prefix", "--keys-only"],
    ));
    assert!(
        both.iter()
            .all(|address| keys.contains(&format!("ns/proxies/{address}\n"))),
        "{keys}"
    );
    second.process.signal(Signal::TERM);
    assert_eq!(second.finish(TIMEOUT).code, Some(0));
    assert_eq!(members(), std::slice::from_ref(&address));
    drop(first);
}

#[test]
fn etcds_client_works_through_the_proxy() {
    let directory = tempfile::tempdir().unwrap();
    let Some(etcd) = Etcd::start(directory.path(), &[]) else {
        return;
    };
    let (proxy, address) = grpc_proxy(&[&format!("--endpoints={}", etcd.address)]);
    assert_eq!(stdout(&etcdctl(&address, &["put", "a", "1"])), "OK\n");
    assert_eq!(
        stdout(&etcdctl(&address, &["get", "a", "--print-value-only"])),
        "1\n"
    );
    run(async {
        let grant = LeaseGrantRequest { ttl: 100, id: 0x1f };
        Client::new(&address)
            .call::<LeaseGrantResponse>(lease_methods::LEASE_GRANT, &grant)
            .await
            .unwrap();
    });
    let kept = stdout(&etcdctl(&address, &["lease", "keep-alive", "--once", "1f"]));
    assert!(kept.contains("keepalived with TTL(100)"), "{kept}");
    let gone = etcdctl(&address, &["lease", "keep-alive", "--once", "20"]);
    assert!(
        String::from_utf8_lossy(&gone.stderr).contains("requested lease not found"),
        "{gone:?}"
    );
    // `etcdctl lock` runs a command while it renews the lease.
    assert_eq!(
        stdout(&etcdctl(&address, &["lock", "l", "echo", "held"])),
        "held\n"
    );
    let file = directory.path().join("snapshot");
    stdout(&etcdctl(
        &address,
        &["snapshot", "save", file.to_str().unwrap()],
    ));
    assert!(file.metadata().unwrap().len() > 10_000);
    let (status, body) = fetch_page(&address, "/health");
    assert!(
        status.ends_with("200 OK") && body == r#"{"health":"true","reason":""}"#,
        "{status} {body}"
    );
    let (status, body) = fetch_page(&address, "/proxy/health");
    assert!(
        status.ends_with("200 OK") && body.contains("true"),
        "{status} {body}"
    );
    let (status, _) = fetch_page(&address, "/nothing");
    assert!(status.contains("404"), "{status}");
    let (_, metrics) = fetch_page(&address, "/proxy/metrics");
    let puts = r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#;
    assert!(metrics.contains(puts), "{metrics}");
    drop(etcd);
    let (status, body) = fetch_page(&address, "/health");
    assert!(
        status.contains("503") && body.contains("GET ERROR:"),
        "{status} {body}"
    );
    drop(proxy);
}

/// Generates a CA and certificates signed by it.
fn certificates(directory: &Path) -> impl Fn(&str) -> String {
    let authority_key = rcgen::KeyPair::generate().unwrap();
    let mut authority = rcgen::CertificateParams::new(Vec::<String>::new()).unwrap();
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let own = authority.self_signed(&authority_key).unwrap();
    std::fs::write(directory.join("ca.pem"), own.pem()).unwrap();
    let issuer = rcgen::Issuer::new(authority, authority_key);
    for name in ["", "somebody"] {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut parameters = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        parameters.distinguished_name = rcgen::DistinguishedName::new();
        if !name.is_empty() {
            parameters
                .distinguished_name
                .push(rcgen::DnType::CommonName, name);
        }
        let certificate = parameters.signed_by(&key, &issuer).unwrap();
        std::fs::write(directory.join(format!("{name}cert.pem")), certificate.pem()).unwrap();
        std::fs::write(
            directory.join(format!("{name}key.pem")),
            key.serialize_pem(),
        )
        .unwrap();
    }
    let directory = directory.to_owned();
    move |name| directory.join(name).to_str().unwrap().to_owned()
}

#[test]
fn mutual_tls_works_towards_clients_and_the_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let path = certificates(directory.path());
    let flag = |name: &str, file: &str| format!("--{name}={}", path(file));
    let files = [
        flag("cert-file", "cert.pem"),
        flag("key-file", "key.pem"),
        flag("trusted-ca-file", "ca.pem"),
    ];
    let server = [&*files[0], &files[1], &files[2], "--client-cert-auth"];
    let Some(etcd) = Etcd::start(directory.path(), &server) else {
        return;
    };
    let endpoints = format!("--endpoints={}", etcd.address);
    let (ca, cert, key) = (
        flag("cacert", "ca.pem"),
        flag("cert", "cert.pem"),
        flag("key", "key.pem"),
    );
    let flags = [
        &*endpoints,
        &ca,
        &cert,
        &key,
        &files[0],
        &files[1],
        &files[2],
    ];
    let (_proxy, address) = grpc_proxy(&flags);
    let url = format!("https://{address}");
    assert_eq!(
        stdout(&etcdctl(&url, &[&ca, &cert, &key, "put", "a", "1"])),
        "OK\n"
    );
    let without = etcdctl(&url, &[&ca, "--command-timeout=1s", "get", "a"]);
    assert!(!without.status.success(), "{without:?}");
    // A client certificate with a common name is rejected, because the server would treat every client of the proxy as that user.
    let named = [
        flag("cert", "somebodycert.pem"),
        flag("key", "somebodykey.pem"),
    ];
    let listen_flag = format!("--listen-addr=127.0.0.1:{}", ports::free());
    let refused = proxy(&["grpc-proxy", "start", &listen_flag, &named[0], &named[1]])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&refused.stderr);
    assert!(
        text.contains("cert has non empty Common Name (somebody)"),
        "{text}"
    );
}

#[test]
fn auto_sync_logs_the_new_endpoints() {
    let directory = tempfile::tempdir().unwrap();
    let Some(etcd) = Etcd::start(directory.path(), &[]) else {
        return;
    };
    // The member list has the same address, but with a scheme.
    let endpoints = format!("--endpoints={}", etcd.address);
    let flags = [&endpoints, "--endpoints-auto-sync-interval=50ms"];
    let (proxy, _) = grpc_proxy(&flags);
    let message = "updated the endpoints from the member list";
    proxy.wait_for_log(&format!(
        r#"{message}","endpoints":["http://{}"]"#,
        etcd.address
    ));
}
