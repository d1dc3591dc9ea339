//! Tests of the resolver against an in-process name server, and of parsing configurations and responses.

use super::*;
use crate::names::fuzz;
use simple_dns::ResourceRecord;
use simple_dns::rdata::SRV;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

/// A record: name, priority, weight, port, target.
type Record = (&'static str, u16, u16, u16, &'static str);

/// How the test server behaves.
#[derive(Clone, Copy, Default)]
struct Behavior {
    /// It sends only truncated responses over UDP.
    truncates: bool,
    /// It first sends garbage and a response to another query.
    sends_decoys: bool,
    /// It responds with SERVFAIL.
    fails: bool,
}

/// A name server on the loopback interface, which runs until it is dropped.
struct NameServer {
    address: SocketAddr,
    /// The number of UDP queries received.
    queries: Arc<AtomicU32>,
    stop: Arc<AtomicBool>,
    threads: Vec<std::thread::JoinHandle<()>>,
}

impl NameServer {
    fn start(records: &[Record], behavior: Behavior) -> Self {
        let (udp, tcp) = sockets();
        let address = udp.local_addr().unwrap();
        let (queries, stop) = (
            Arc::new(AtomicU32::new(0)),
            Arc::new(AtomicBool::new(false)),
        );
        let records = Arc::new(Mutex::new(records.to_vec()));
        let udp_thread = {
            let (queries, stop) = (Arc::clone(&queries), Arc::clone(&stop));
            let records = Arc::clone(&records);
            std::thread::spawn(move || {
                let mut buffer = [0; 1500];
                while !stop.load(Ordering::Relaxed) {
                    let Ok((length, from)) = udp.recv_from(&mut buffer) else {
                        continue;
                    };
                    queries.fetch_add(1, Ordering::Relaxed);
                    let query = &buffer[..length];
                    if behavior.sends_decoys {
                        udp.send_to(b"nonsense", from).unwrap();
                        let mut other = query.to_vec();
                        other[0] ^= 0xff;
                        let other = answer(&other, &records.lock().unwrap(), Behavior::default());
                        udp.send_to(&other, from).unwrap();
                    }
                    let answer = answer(query, &records.lock().unwrap(), behavior);
                    udp.send_to(&answer, from).unwrap();
                }
            })
        };
        let tcp_thread = {
            let stop = Arc::clone(&stop);
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let Ok((mut stream, _)) = tcp.accept() else {
                        std::thread::sleep(Duration::from_millis(5));
                        continue;
                    };
                    stream.set_nonblocking(false).unwrap();
                    let mut length = [0; 2];
                    stream.read_exact(&mut length).unwrap();
                    let mut query = vec![0; usize::from(u16::from_be_bytes(length))];
                    stream.read_exact(&mut query).unwrap();
                    let behavior = Behavior {
                        truncates: false,
                        ..behavior
                    };
                    let answer = answer(&query, &records.lock().unwrap(), behavior);
                    let length = u16::try_from(answer.len()).unwrap();
                    // Write in two pieces, as a network may deliver them.
                    stream.write_all(&length.to_be_bytes()).unwrap();
                    stream.write_all(&answer).unwrap();
                }
            })
        };
        NameServer {
            address,
            queries,
            stop,
            threads: vec![udp_thread, tcp_thread],
        }
    }

    fn resolver(&self) -> Resolver {
        Resolver {
            servers: vec![self.address],
            search: Vec::new(),
            dots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            use_tcp: false,
        }
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let ended = thread.join();
            assert!(ended.is_ok() || std::thread::panicking());
        }
    }
}

/// A UDP socket and a TCP listener on the same port.
fn sockets() -> (UdpSocket, TcpListener) {
    loop {
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        udp.set_read_timeout(Some(Duration::from_millis(20)))
            .unwrap();
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()) {
            tcp.set_nonblocking(true).unwrap();
            return (udp, tcp);
        }
    }
}

fn answer(query: &[u8], records: &[Record], behavior: Behavior) -> Vec<u8> {
    let query = Packet::parse(query).unwrap();
    let question = query.questions[0].clone();
    let mut answer = Packet::new_reply(query.id());
    if behavior.fails {
        *answer.rcode_mut() = RCODE::ServerFailure;
    } else if behavior.truncates {
        answer.set_flags(PacketFlag::TRUNCATION);
    } else {
        for (_, priority, weight, port, target) in records
            .iter()
            .filter(|record| Name::new(record.0).unwrap() == question.qname)
        {
            let target = Name::new(target).unwrap();
            let srv = SRV {
                priority: *priority,
                weight: *weight,
                port: *port,
                target,
            };
            let record =
                ResourceRecord::new(question.qname.clone(), CLASS::IN, 60, RData::SRV(srv));
            answer.answers.push(record);
        }
        if answer.answers.is_empty() {
            *answer.rcode_mut() = RCODE::NameError;
        }
    }
    answer.questions.push(question);
    answer.build_bytes_vec_compressed().unwrap()
}

const NAME: &str = "_etcd-server._tcp.example.org";

const RECORDS: [Record; 3] = [
    (NAME, 20, 0, 2380, "c.example.org"),
    (NAME, 10, 1, 2380, "b.example.org"),
    (NAME, 10, 9, 2381, "a.example.org"),
];

fn hosts(found: Result<Vec<Service>, LookupError>) -> Vec<String> {
    let found = found.unwrap();
    let host = |service: &Service| format!("{}:{}", service.target, service.port);
    found.iter().map(host).collect()
}

const SORTED_HOSTS: [&str; 3] = [
    "a.example.org:2381",
    "b.example.org:2380",
    "c.example.org:2380",
];

#[test]
fn records_are_sorted_by_priority_and_weight() {
    let server = NameServer::start(&RECORDS, Behavior::default());
    assert_eq!(hosts(server.resolver().services(NAME)), SORTED_HOSTS);
    let absolute = format!("{NAME}.");
    assert_eq!(hosts(server.resolver().services(&absolute)), SORTED_HOSTS);
}

#[test]
fn a_truncated_response_is_retried_over_tcp() {
    let truncates = Behavior {
        truncates: true,
        ..Behavior::default()
    };
    let server = NameServer::start(&RECORDS, truncates);
    assert_eq!(hosts(server.resolver().services(NAME)), SORTED_HOSTS);
    let tcp_only = Resolver {
        use_tcp: true,
        ..server.resolver()
    };
    assert_eq!(hosts(tcp_only.services(NAME)), SORTED_HOSTS);
    assert_eq!(server.queries.load(Ordering::Relaxed), 1);
}

#[test]
fn responses_to_other_queries_are_ignored() {
    let sends_decoys = Behavior {
        sends_decoys: true,
        ..Behavior::default()
    };
    let server = NameServer::start(&RECORDS, sends_decoys);
    assert_eq!(hosts(server.resolver().services(NAME)), SORTED_HOSTS);
}

#[test]
fn error_messages_match_go() {
    let server = NameServer::start(&RECORDS, Behavior::default());
    let address = server.address;
    let resolver = server.resolver();
    let refused = resolver.services("_none._tcp.example.org").unwrap_err();
    let expected = format!("lookup _none._tcp.example.org on {address}: no such host");
    assert_eq!(refused.to_string(), expected);
    assert_eq!(
        server.queries.load(Ordering::Relaxed),
        1,
        "NXDOMAIN must not be retried"
    );
    let fails = Behavior {
        fails: true,
        ..Behavior::default()
    };
    let broken = NameServer::start(&RECORDS, fails);
    let refused = broken.resolver().services(NAME).unwrap_err();
    let expected = format!("lookup {NAME} on {}: server misbehaving", broken.address);
    assert_eq!(refused.to_string(), expected);
    assert_eq!(
        broken.queries.load(Ordering::Relaxed),
        2,
        "SERVFAIL must be retried"
    );
    // After a failure, the next server is queried.
    let both = Resolver {
        servers: vec![broken.address, address],
        ..resolver
    };
    assert_eq!(hosts(both.services(NAME)), SORTED_HOSTS);
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let short_timeout = Resolver {
        servers: vec![silent.local_addr().unwrap()],
        timeout: Duration::from_millis(20),
        ..both
    };
    let refused = short_timeout.services(NAME).unwrap_err().to_string();
    assert!(refused.ends_with(": i/o timeout"), "{refused}");
}

#[test]
fn resolv_conf_settings_are_used() {
    let text =
        b"# made by hand\nnameserver 192.0.2.7\nnameserver ::1\nsearch a.example b.example\n\
                 options ndots:3 timeout:2 attempts:4 use-vc\nnonsense\n";
    let resolver = Resolver::from_resolv_conf(text);
    let expected = Resolver {
        servers: vec!["192.0.2.7:53".parse().unwrap(), "[::1]:53".parse().unwrap()],
        search: vec!["a.example".to_owned(), "b.example".to_owned()],
        dots: 3,
        timeout: Duration::from_secs(2),
        attempts: 4,
        use_tcp: true,
    };
    assert_eq!(resolver, expected);
    assert_eq!(
        resolver.candidates("x.y.z"),
        ["x.y.z.a.example", "x.y.z.b.example", "x.y.z"]
    );
    assert_eq!(
        resolver.candidates("w.x.y.z"),
        ["w.x.y.z", "w.x.y.z.a.example", "w.x.y.z.b.example"]
    );
    assert_eq!(resolver.candidates("x.y."), ["x.y"]);
    let without = Resolver::from_resolv_conf(b"");
    assert_eq!(without.servers[0], "127.0.0.1:53".parse().unwrap());
}

/// A link-local address is unreachable without its zone.
#[test]
fn the_zone_of_a_name_server_is_kept() {
    let text = b"nameserver fe80::1%7\nnameserver fe80::2%lo\nnameserver fe80::3%nosuch\n";
    let servers = Resolver::from_resolv_conf(text).servers;
    let at = |address: &str, zone| SocketAddrV6::new(address.parse().unwrap(), PORT, 0, zone);
    // On Linux, the loopback interface always has index 1.
    let expected = [at("fe80::1", 7), at("fe80::2", 1), at("fe80::3", 0)];
    assert_eq!(servers, expected.map(SocketAddr::V6));
}

#[test]
fn an_invalid_name_is_rejected() {
    let server = NameServer::start(&[], Behavior::default());
    let long = "x".repeat(64);
    let refused = server.resolver().services(&long).unwrap_err();
    assert!(refused.to_string().starts_with("lookup xxx"), "{refused}");
}

#[test]
fn fuzz_answers() {
    let query = {
        let mut query = Packet::new_query(7);
        let (kind, class) = (QTYPE::TYPE(TYPE::SRV), QCLASS::CLASS(CLASS::IN));
        let name = Name::new(NAME).unwrap();
        query
            .questions
            .push(Question::new(name, kind, class, false));
        query.build_bytes_vec().unwrap()
    };
    let seed = answer(&query, &RECORDS, Behavior::default());
    fuzz::run("answer of a name server", &[seed], |bytes| {
        let name = Name::new(NAME).unwrap();
        let is_answer = is_response_to::<Service>(bytes, 7, &name);
        let read = match read_answer::<Service>(bytes) {
            Ok(None) => 1,
            Ok(Some(services)) => 2 + services.len() as u64,
            Err(_) => 0,
        };
        read * 2 + u64::from(is_answer)
    });
}
