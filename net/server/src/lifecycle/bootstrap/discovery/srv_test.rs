//! Tests of SRV discovery with a fake resolver.

use super::*;

/// A record: name, port, target.
type Record = (&'static str, u16, &'static str);

/// Each test host has one address.
fn addresses(host: &str, port: u16) -> Result<BTreeSet<SocketAddr>, SrvError> {
    let address = match host {
        "a.example.org" | "localhost" | "127.0.0.1" => [127, 0, 0, 1],
        "b.example.org" => [10, 0, 0, 2],
        "c.example.org" => [10, 0, 0, 3],
        _ => return Err(SrvError::Resolver(format!("lookup {host}: no such host"))),
    };
    Ok(BTreeSet::from([(address, port).into()]))
}

fn config(name: &str, url: &str) -> Config {
    let mut config = Config::default();
    config.member.name = name.to_owned();
    config.cluster.initial_advertise_peer_urls = vec![Url::parse(url).unwrap()];
    config.discovery.srv = "example.org".to_owned();
    config
}

fn find(config: &Config, records: &[Record]) -> Result<String, SrvError> {
    let services = |name: &str| {
        let found = records.iter().filter(|record| record.0 == name);
        let found = found.map(|(_, port, target)| Service {
            target: (*target).to_owned(),
            port: *port,
            priority: 0,
            weight: 0,
        });
        match found.collect::<Vec<Service>>() {
            found if found.is_empty() => Err(format!("lookup {name} on SERVER: no such host")),
            found => Ok(found),
        }
    };
    Search {
        config,
        services: &services,
        addresses: &addresses,
    }
    .run()
}

const PLAIN: &str = "_etcd-server._tcp.example.org";
const SECURE: &str = "_etcd-server-ssl._tcp.example.org";

const THREE: [Record; 3] = [
    (PLAIN, 2380, "a.example.org"),
    (PLAIN, 2380, "b.example.org"),
    (PLAIN, 2381, "c.example.org"),
];

#[test]
fn a_member_finds_itself_by_its_addresses() {
    let own = config("m1", "http://127.0.0.1:2380");
    assert_eq!(
        find(&own, &THREE).unwrap(),
        "m1=http://a.example.org:2380,0=http://b.example.org:2380,1=http://c.example.org:2381"
    );
    // If this member's name is a number, that number is skipped for the others.
    let own = config("0", "http://c.example.org:2381");
    assert_eq!(
        find(&own, &THREE).unwrap(),
        "1=http://a.example.org:2380,2=http://b.example.org:2380,0=http://c.example.org:2381"
    );
}

#[test]
fn discovery_srv_name_selects_records_by_suffix() {
    let suffixed: [Record; 2] = [
        ("_etcd-server-one._tcp.example.org", 1, "a.example.org"),
        (PLAIN, 2, "a.example.org"),
    ];
    let mut own = config("m", "http://localhost:1");
    own.discovery.srv_name = "one".to_owned();
    assert_eq!(find(&own, &suffixed).unwrap(), "m=http://a.example.org:1");
}

#[test]
fn tls_and_plain_records_are_merged_but_the_local_scheme_must_match() {
    let both: [Record; 2] = [
        (SECURE, 2380, "b.example.org"),
        (PLAIN, 2380, "a.example.org"),
    ];
    let own = config("m", "http://127.0.0.1:2380");
    assert_eq!(
        find(&own, &both).unwrap(),
        "0=https://b.example.org:2380,m=http://a.example.org:2380"
    );
    let wrong: [Record; 1] = [(SECURE, 2380, "a.example.org")];
    let refused = find(&own, &wrong).unwrap_err().to_string();
    let expected = "error setting up initial cluster: error querying DNS SRV records for _etcd-server-ssl bootstrap at \
                    https://a.example.org:2380 from DNS for etcd-server-ssl has scheme mismatch with expected peer \
                    http://127.0.0.1:2380\nerror querying DNS SRV records for _etcd-server lookup \
                    _etcd-server._tcp.example.org on SERVER: no such host";
    assert_eq!(refused, expected);
}

#[test]
fn discovery_failures_are_reported() {
    let own = config("m", "http://127.0.0.1:2380");
    let refused = find(&own, &[]).unwrap_err().to_string();
    let expected = "error setting up initial cluster: error querying DNS SRV records for _etcd-server-ssl lookup \
                    _etcd-server-ssl._tcp.example.org on SERVER: no such host\nerror querying DNS SRV records for \
                    _etcd-server lookup _etcd-server._tcp.example.org on SERVER: no such host";
    assert_eq!(refused, expected);
    let elsewhere = find(&config("m", "http://127.0.0.1:9"), &THREE)
        .unwrap_err()
        .to_string();
    let expected =
        "error setting up initial cluster: cannot find local etcd member \"m\" in SRV records";
    assert_eq!(elsewhere, expected);
    // A host that cannot be resolved is skipped.
    let unknown: [Record; 2] = [
        (PLAIN, 2380, "unknown.example.org"),
        (PLAIN, 2380, "a.example.org"),
    ];
    assert_eq!(find(&own, &unknown).unwrap(), "m=http://a.example.org:2380");
}
