//! `--discovery-srv`.

use super::name_server::NameServer;
use super::{ports_for, programs_for, without_initial_cluster};
use crate::members::{Cluster, name};
use reeve_api::etcdserverpb::{MemberListRequest, MemberListResponse, cluster_methods};
use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::grpc::Client;
use reeve_testing::server::Membership;
use reeve_testing::{programs, run, scheduler};

const DOMAIN: &str = "cluster.test";

/// Names and peer URLs of the members.
async fn names_and_peer_urls(endpoint: &str) -> Vec<(String, Vec<String>)> {
    let mut client = Client::connect(endpoint).await;
    let request = MemberListRequest { linearizable: true };
    let response: MemberListResponse = client
        .call(cluster_methods::MEMBER_LIST, &request)
        .await
        .expect("member list failed");
    let members = response.members.into_iter();
    let mut names_and_peer_urls: Vec<_> = members
        .map(|member| (member.name, member.peer_ur_ls))
        .collect();
    names_and_peer_urls.sort();
    names_and_peer_urls
}

#[test]
fn members_bootstrap_from_srv_records() {
    let _permit = scheduler::shared();
    let test = "members_bootstrap_from_srv_records";
    let member_ports = ports_for(3);
    let host = |member: usize| format!("{}.{DOMAIN}", name(member));
    let service = format!("_etcd-server-blue._tcp.{DOMAIN}");
    let records = (0..3).map(|member| (service.clone(), host(member), member_ports[member].1));
    let Some(server) = NameServer::start(test, records.collect()) else {
        return;
    };
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let mut ids = Vec::new();
    for program in programs_for(test) {
        let program = server.wrapped(&program, folder.path());
        // One member advertises its IP address, and the others their host names.
        let launches = (0..3).map(|member| {
            let host = match member {
                0 => "127.0.0.1".to_owned(),
                member => host(member),
            };
            without_initial_cluster(program.clone(), &name(member), member_ports[member], &host)
                .argument(format!("--discovery-srv={DOMAIN}"))
                .argument("--discovery-srv-name=blue")
                .argument("--initial-cluster-token=blue")
        });
        let mut cluster = Cluster::start(program.clone(), launches.collect(), None);
        let leader = cluster.leader();
        let endpoints = cluster.endpoints();
        let expected: Vec<(String, Vec<String>)> = (0..3)
            .map(|member| {
                let url = format!("http://{}:{}", host(member), member_ports[member].1);
                (name(member), vec![url])
            })
            .collect();
        for endpoint in &endpoints {
            assert_eq!(
                run(names_and_peer_urls(endpoint)),
                expected,
                "{}",
                program.display()
            );
        }
        ids.push(run(cluster_id(&endpoints[leader])));
        run(async {
            let mut client = Client::connect(&endpoints[leader]).await;
            client.put(b"met", b"yes").await.expect("put failed");
        });
        // The records are read only on the first start.
        cluster.kill(leader);
        cluster.leader_other_than(Some(leader));
        cluster.restart(leader);
    }
    assert!(ids.windows(2).all(|pair| pair[0] == pair[1]), "{ids:?}");
}

#[test]
fn without_a_ca_file_discovered_peers_need_a_certificate_for_the_domain() {
    let _permit = scheduler::shared();
    let test = "without_a_ca_file_discovered_peers_need_a_certificate_for_the_domain";
    if !programs::only_for_reeve(test) {
        return;
    }
    let member_ports = ports_for(2);
    let host = |member: usize| format!("{}.elsewhere.test", name(member));
    let service = format!("_etcd-server-ssl._tcp.{DOMAIN}");
    let records = (0..2).map(|member| (service.clone(), host(member), member_ports[member].1));
    let Some(server) = NameServer::start(test, records.collect()) else {
        return;
    };
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let program = server.wrapped(&programs::under_test(), folder.path());
    let ca = CertificateAuthority::new("public");
    let ca_file = ca.write(folder.path()).display().to_string();
    let launches = |hosts: &[&str]| {
        let subject = Subject {
            hosts,
            ..Subject::LOCAL
        };
        let files = ca.issue(folder.path(), "peer", subject);
        [0, 1].map(|member| {
            let (ports, host) = (member_ports[member], host(member));
            without_initial_cluster(program.clone(), &name(member), ports, &host)
                .membership(Membership {
                    name: name(member),
                    peer_url: format!("https://{host}:{}", ports.1),
                    initial_cluster: String::new(),
                })
                .environment("SSL_CERT_FILE", &ca_file)
                .argument(format!("--discovery-srv={DOMAIN}"))
                .argument(format!("--listen-peer-urls=https://127.0.0.1:{}", ports.1))
                .argument(format!("--peer-cert-file={}", files.certificate.display()))
                .argument(format!("--peer-key-file={}", files.key.display()))
        })
    };
    let members = launches(&["*.elsewhere.test"]).map(|launch| launch.spawn());
    crate::bad_input::assert_logs(&members[0], &["failed to reach", "not cluster.test"]);
    drop(members);
    let valid = launches(&["*.elsewhere.test", DOMAIN]);
    drop(Cluster::start(program.clone(), valid.into(), None));
    // A private CA vouches only for members, so the host name is enough.
    let trusts_ca = format!("--peer-trusted-ca-file={ca_file}");
    let private = launches(&["*.elsewhere.test", "127.0.0.1"]);
    let private = private.map(|launch| launch.argument(&trusts_ca));
    Cluster::start(program.clone(), private.into(), None);
}

async fn cluster_id(endpoint: &str) -> u64 {
    let mut client = Client::connect(endpoint).await;
    let response = client.get(b"met").await.expect("get failed");
    response.header.expect("missing header").cluster_id
}
