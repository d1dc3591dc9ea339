//! An in-process DNS server, and a wrapper that makes a program use it instead of the system's.

use reeve_testing::programs::write_script;
use simple_dns::rdata::{A, RData, SRV};
use simple_dns::{CLASS, Name, Packet, PacketFlag, QTYPE, RCODE, ResourceRecord, TYPE};
use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// The address of every host in the records.
const HOST_ADDRESS: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// Serves SRV and address records until it is dropped.
pub struct NameServer {
    address: Ipv4Addr,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl NameServer {
    /// Serves `(service, host, port)` records. Without the necessary privileges, prints a skip notice and returns `None`, or panics
    /// if skipping is not allowed.
    pub fn start(test: &str, records: Vec<(String, String, u16)>) -> Option<NameServer> {
        // Resolvers use only port 53, so a number that no other test has claimed goes into the address.
        let [high, low] = reeve_testing::ports::free().to_be_bytes();
        let address = Ipv4Addr::new(127, 77, high, low);
        let bound = UdpSocket::bind((address, 53));
        let unshared = Command::new("unshare").args(["--mount", "true"]).status();
        let socket = match (bound, unshared) {
            (Ok(socket), Ok(status)) if status.success() => socket,
            (bound, unshared) => {
                let text = format!(
                    "{test}: cannot bind port 53 or create a mount namespace: {:?}, unshare: {unshared:?}",
                    bound.err()
                );
                reeve_testing::skip(&text);
                return None;
            }
        };
        let stop = Arc::new(AtomicBool::new(false));
        let thread_stop = Arc::clone(&stop);
        socket
            .set_read_timeout(Some(Duration::from_millis(50)))
            .expect("failed to set the read timeout");
        let thread = std::thread::spawn(move || {
            let mut buffer = [0; 1500];
            while !thread_stop.load(Ordering::Relaxed) {
                if let Ok((length, from)) = socket.recv_from(&mut buffer) {
                    let response = response(&buffer[..length], &records);
                    let _ = socket.send_to(&response, from);
                }
            }
        });
        Some(NameServer {
            address,
            stop,
            thread: Some(thread),
        })
    }

    /// Writes a script that runs `program` with this DNS server.
    pub fn wrapped(&self, program: &Path, folder: &Path) -> PathBuf {
        let resolv = folder.join("resolv.conf");
        fs::write(&resolv, format!("nameserver {}\n", self.address))
            .expect("failed to write the file");
        let name = program.file_name().expect("no file name").to_string_lossy();
        let inner = folder.join(format!("{name}-inside"));
        let outer = folder.join(name.as_ref());
        write_script(
            &inner,
            &format!(
                "mount --bind {} /etc/resolv.conf && exec {} \"$@\"",
                resolv.display(),
                program.display()
            ),
        );
        write_script(
            &outer,
            &format!("exec unshare --mount {} \"$@\"", inner.display()),
        );
        outer
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let join_result = thread.join();
            assert!(join_result.is_ok() || std::thread::panicking());
        }
    }
}

fn response(query: &[u8], records: &[(String, String, u16)]) -> Vec<u8> {
    let query = Packet::parse(query).expect("invalid DNS query");
    let question = query.questions[0].clone();
    let mut response = Packet::new_reply(query.id());
    response.set_flags(PacketFlag::RECURSION_AVAILABLE);
    let is_queried = |name: &str| Name::new(name).expect("invalid name") == question.qname;
    let record = |data| ResourceRecord::new(question.qname.clone(), CLASS::IN, 1, data);
    let mut is_known = false;
    for (service, host, port) in records {
        if is_queried(host) {
            is_known = true;
            if question.qtype == QTYPE::TYPE(TYPE::A) && response.answers.is_empty() {
                let a_record = A {
                    address: HOST_ADDRESS.into(),
                };
                response.answers.push(record(RData::A(a_record)));
            }
        }
        if is_queried(service) && question.qtype == QTYPE::TYPE(TYPE::SRV) {
            is_known = true;
            let srv = SRV {
                priority: 0,
                weight: 0,
                port: *port,
                target: Name::new(host).expect("invalid name"),
            };
            response.answers.push(record(RData::SRV(srv)));
        }
    }
    if !is_known {
        *response.rcode_mut() = RCODE::NameError;
    }
    response.questions.push(question.clone());
    response.build_bytes_vec().expect("no valid response")
}
