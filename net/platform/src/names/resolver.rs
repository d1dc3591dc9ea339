//! SRV (RFC 2782) and PTR queries to the name servers in resolv.conf(5).

use resolv_conf::ScopedIp;
use rustix::net::netdevice::name_to_index;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, TYPE};
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher as _, Hasher as _};
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV6, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

const PORT: u16 = 53;
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The maximum size of a UDP response.
const MAX_DATAGRAM: usize = 64 << 10;

/// The maximum number of search domains that are tried.
const MAX_SEARCH_DOMAINS: usize = 6;

/// An SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// The host name, without the trailing dot.
    pub target: String,
    /// The port.
    pub port: u16,
    /// Records with a lower priority value are preferred.
    pub priority: u16,
    /// The relative weight among records of the same priority.
    pub weight: u16,
}

/// A type of record that can be queried.
trait Record: Sized {
    const TYPE: TYPE;

    /// `None` for a record of another type, or one without a target.
    fn read(data: &RData<'_>) -> Option<Self>;
}

impl Record for Service {
    const TYPE: TYPE = TYPE::SRV;

    fn read(data: &RData<'_>) -> Option<Self> {
        let RData::SRV(srv) = data else { return None };
        let service = Service {
            target: srv.target.to_string(),
            port: srv.port,
            priority: srv.priority,
            weight: srv.weight,
        };
        // The target "." means that the service is not available.
        (!service.target.is_empty()).then_some(service)
    }
}

/// The host name in a PTR record.
struct PtrRecord(String);

impl Record for PtrRecord {
    const TYPE: TYPE = TYPE::PTR;

    fn read(data: &RData<'_>) -> Option<Self> {
        let RData::PTR(pointer) = data else {
            return None;
        };
        Some(PtrRecord(pointer.0.to_string()))
    }
}

/// Why a lookup failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum LookupError {
    /// The name is invalid, or there is no server to query.
    #[error("lookup {name}: {cause}")]
    Name { name: String, cause: String },
    /// A name server returned an error or did not respond.
    #[error("lookup {name} on {server}: {cause}")]
    Server {
        name: String,
        server: SocketAddr,
        /// The cause, with Go's message where Go has one.
        cause: Failure,
    },
}

/// Why a query to one server failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("no such host")]
    NoSuchHost,
    #[error("server misbehaving")]
    Misbehaving,
    #[error("i/o timeout")]
    Timeout,
    #[error("{0}")]
    Other(String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Failure::Timeout,
            _ => Failure::Other(error.to_string()),
        }
    }
}

/// The resolver settings from resolv.conf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Resolver {
    pub(super) servers: Vec<SocketAddr>,
    /// The search domains for relative names.
    pub(super) search: Vec<String>,
    /// `ndots`: a name with at least this many dots is tried as an absolute name first.
    pub(super) dots: usize,
    /// The timeout of one attempt with one server.
    pub(super) timeout: Duration,
    pub(super) attempts: u32,
    /// Use TCP instead of UDP.
    pub(super) use_tcp: bool,
}

impl Resolver {
    /// The system's settings. Without a resolv.conf, the local name server is used.
    pub(super) fn of_system() -> Self {
        Self::from_resolv_conf(&std::fs::read(RESOLV_CONF).unwrap_or_default())
    }

    /// Parses a resolv.conf. Invalid lines are ignored, as in the system's resolver.
    fn from_resolv_conf(text: &[u8]) -> Self {
        let (config, _) = resolv_conf::Config::parse_with_errors(text);
        let servers = config.get_nameservers_or_local();
        Resolver {
            servers: servers.into_iter().map(server_address).collect(),
            search: config
                .get_last_search_or_domain()
                .take(MAX_SEARCH_DOMAINS)
                .cloned()
                .collect(),
            dots: config.ndots as usize,
            timeout: Duration::from_secs(u64::from(config.timeout.clamp(1, 30))),
            attempts: config.attempts.clamp(1, 5),
            use_tcp: config.use_vc,
        }
    }

    /// The SRV records of a name, sorted by priority and then by weight.
    ///
    /// # Errors
    /// The [`LookupError`] of the first candidate name, if all candidates fail.
    pub(super) fn services(&self, name: &str) -> Result<Vec<Service>, LookupError> {
        let mut first = None;
        for name in self.candidates(name) {
            match self.query_all::<Service>(&name) {
                Ok(mut services) => {
                    services.sort_by_key(|service| (service.priority, u16::MAX - service.weight));
                    return Ok(services);
                }
                Err(error) => {
                    first.get_or_insert(error);
                }
            }
        }
        Err(first.unwrap_or_else(|| LookupError::Name {
            name: name.to_owned(),
            cause: "no such host".to_owned(),
        }))
    }

    /// The host names in the PTR records of an absolute name.
    pub(super) fn ptr_names(&self, name: &str) -> Result<Vec<String>, LookupError> {
        let records = self.query_all::<PtrRecord>(name)?;
        Ok(records.into_iter().map(|pointer| pointer.0).collect())
    }

    /// The names to query, in order: the name itself and the name with each search domain.
    fn candidates(&self, name: &str) -> Vec<String> {
        let Some(absolute) = name.strip_suffix('.') else {
            let mut candidates: Vec<String> = self
                .search
                .iter()
                .map(|suffix| format!("{name}.{}", suffix.trim_end_matches('.')))
                .collect();
            let bare_name_position = if name.matches('.').count() >= self.dots {
                0
            } else {
                candidates.len()
            };
            candidates.insert(bare_name_position, name.to_owned());
            return candidates;
        };
        vec![absolute.to_owned()]
    }

    /// Queries each server in turn, for the configured number of attempts.
    fn query_all<R: Record>(&self, name: &str) -> Result<Vec<R>, LookupError> {
        let invalid_name = |cause: simple_dns::SimpleDnsError| LookupError::Name {
            name: name.to_owned(),
            cause: cause.to_string(),
        };
        let query_name = Name::new(name).map_err(invalid_name)?;
        let mut last_error = None;
        for _ in 0..self.attempts {
            for &server in &self.servers {
                let cause = match self.query(server, &query_name) {
                    Ok(records) => return Ok(records),
                    Err(cause) => cause,
                };
                let is_final = cause == Failure::NoSuchHost;
                let name = name.to_owned();
                last_error = Some(LookupError::Server {
                    name,
                    server,
                    cause,
                });
                if is_final {
                    return Err(last_error.unwrap_or_else(|| unreachable!("the error must be set")));
                }
            }
        }
        Err(last_error.unwrap_or_else(|| LookupError::Name {
            name: name.to_owned(),
            cause: "no name server is configured".to_owned(),
        }))
    }

    fn query<R: Record>(&self, server: SocketAddr, name: &Name<'_>) -> Result<Vec<R>, Failure> {
        let id = random_id();
        let other = |error: simple_dns::SimpleDnsError| Failure::Other(error.to_string());
        let mut query = Packet::new_query(id);
        query.set_flags(PacketFlag::RECURSION_DESIRED);
        let (kind, class) = (QTYPE::TYPE(R::TYPE), QCLASS::CLASS(CLASS::IN));
        let question = Question::new(name.clone(), kind, class, false);
        query.questions.push(question);
        let query = query.build_bytes_vec().map_err(other)?;
        if !self.use_tcp {
            let answer = self.exchange_by_udp::<R>(server, &query, id, name)?;
            if let Some(records) = read_answer(&answer)? {
                return Ok(records);
            }
        }
        let answer = self.exchange_by_tcp(server, &query)?;
        let is_answer = is_response_to::<R>(&answer, id, name);
        let records = is_answer.then(|| read_answer(&answer)).transpose()?;
        records.flatten().ok_or(Failure::Misbehaving)
    }

    fn exchange_by_udp<R: Record>(
        &self,
        server: SocketAddr,
        query: &[u8],
        id: u16,
        name: &Name<'_>,
    ) -> Result<Vec<u8>, Failure> {
        let any: SocketAddr = match server {
            SocketAddr::V4(_) => ([0, 0, 0, 0], 0).into(),
            SocketAddr::V6(_) => ([0_u16; 8], 0).into(),
        };
        let socket = UdpSocket::bind(any)?;
        // After `connect`, the kernel drops datagrams from other addresses.
        socket.connect(server)?;
        socket.send(query)?;
        let deadline = Instant::now() + self.timeout;
        let mut buffer = vec![0; MAX_DATAGRAM];
        loop {
            socket.set_read_timeout(Some(time_left(deadline)?))?;
            let length = match socket.recv(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                received => received?,
            };
            // Skip datagrams that are spoofed or that respond to an earlier query.
            if let Some(answer) = buffer
                .get(..length)
                .filter(|bytes| is_response_to::<R>(bytes, id, name))
            {
                return Ok(answer.to_vec());
            }
        }
    }

    fn exchange_by_tcp(&self, server: SocketAddr, query: &[u8]) -> Result<Vec<u8>, Failure> {
        let deadline = Instant::now() + self.timeout;
        let mut stream = TcpStream::connect_timeout(&server, time_left(deadline)?)?;
        let length = u16::try_from(query.len())
            .map_err(|_| Failure::Other("the name is too long".to_owned()))?;
        let mut framed = length.to_be_bytes().to_vec();
        framed.extend_from_slice(query);
        stream.set_write_timeout(Some(time_left(deadline)?))?;
        stream.write_all(&framed)?;
        let mut length = [0; 2];
        read_with_deadline(&mut stream, &mut length, deadline)?;
        let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
        read_with_deadline(&mut stream, &mut answer, deadline)?;
        Ok(answer)
    }
}

/// The socket address of a name server. A link-local address needs its zone.
fn server_address(server: ScopedIp) -> SocketAddr {
    match server {
        ScopedIp::V6(address, Some(zone)) => {
            SocketAddrV6::new(address, PORT, 0, zone_index(&zone)).into()
        }
        server => SocketAddr::new(server.into(), PORT),
    }
}

/// The index of a zone that is given as a number or an interface name; 0 if there is no such interface.
fn zone_index(zone: &str) -> u32 {
    let interface_index = || {
        let any = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).ok()?;
        name_to_index(&any, zone).ok()
    };
    zone.parse()
        .ok()
        .or_else(interface_index)
        .unwrap_or_default()
}

fn read_with_deadline(
    stream: &mut TcpStream,
    into: &mut [u8],
    deadline: Instant,
) -> Result<(), Failure> {
    let mut filled = 0;
    while filled < into.len() {
        stream.set_read_timeout(Some(time_left(deadline)?))?;
        let Some(rest) = into.get_mut(filled..) else {
            break;
        };
        match stream.read(rest) {
            Ok(0) => return Err(Failure::Misbehaving),
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn time_left(deadline: Instant) -> Result<Duration, Failure> {
    let time_left = deadline.saturating_duration_since(Instant::now());
    if time_left.is_zero() {
        return Err(Failure::Timeout);
    }
    Ok(time_left)
}

/// An unpredictable query ID, which makes spoofing a response harder.
fn random_id() -> u16 {
    let random = RandomState::new().build_hasher().finish();
    (random & 0xffff) as u16
}

/// Whether these bytes are the response to this query.
fn is_response_to<R: Record>(bytes: &[u8], id: u16, name: &Name<'_>) -> bool {
    let Ok(packet) = Packet::parse(bytes) else {
        return false;
    };
    let is_same =
        |question: &Question<'_>| question.qname == *name && question.qtype == QTYPE::TYPE(R::TYPE);
    packet.id() == id
        && packet.has_flags(PacketFlag::RESPONSE)
        && packet.questions.first().is_some_and(is_same)
}

/// The records in a response; `None` if it was truncated and the query must be repeated over TCP.
fn read_answer<R: Record>(bytes: &[u8]) -> Result<Option<Vec<R>>, Failure> {
    let packet = Packet::parse(bytes).map_err(|_| Failure::Misbehaving)?;
    if packet.has_flags(PacketFlag::TRUNCATION) {
        return Ok(None);
    }
    match packet.rcode() {
        RCODE::NoError => {}
        RCODE::NameError => return Err(Failure::NoSuchHost),
        _ => return Err(Failure::Misbehaving),
    }
    let records: Vec<R> = packet
        .answers
        .iter()
        .filter_map(|record| R::read(&record.rdata))
        .collect();
    if records.is_empty() {
        return Err(Failure::NoSuchHost);
    }
    Ok(Some(records))
}

#[cfg(test)]
#[path = "resolver_test.rs"]
mod resolver_test;
