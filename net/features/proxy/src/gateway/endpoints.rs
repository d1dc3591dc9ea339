//! Chooses the member for each connection. A member that fails is deactivated until it is reachable again.

use reeve_platform::log;
use reeve_platform::names::{Service, authority};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Timeout for connecting to a member. A host that is powered off never refuses the connection.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// One member's endpoint.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) service: Service,
    failed: AtomicBool,
}

impl Endpoint {
    pub(super) fn new(service: Service) -> Self {
        Endpoint {
            service,
            failed: AtomicBool::new(false),
        }
    }

    /// Parses an address. A scheme is ignored.
    pub(super) fn read(text: &str) -> Result<Self, String> {
        let authority = text.split_once("://").map_or(text, |(_, rest)| rest);
        let authority =
            reeve_client::with_default_host(authority.split('/').next().unwrap_or_default());
        let parts = authority.rsplit_once(':');
        let parts = parts.and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
        let (host, port) = parts
            .filter(|(host, _)| !host.is_empty())
            .ok_or_else(|| format!("error parsing endpoint {text:?}: expected HOST:PORT"))?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        Ok(Self::new(Service {
            target: host.to_owned(),
            port,
            priority: 0,
            weight: 0,
        }))
    }

    fn name(&self) -> String {
        authority(&self.service.target, self.service.port)
    }

    async fn dial(&self) -> io::Result<TcpStream> {
        let dial = TcpStream::connect((&*self.service.target, self.service.port));
        let stream = timeout(DIAL_TIMEOUT, dial).await;
        stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }
}

/// The endpoints of all members.
#[derive(Debug)]
pub(super) struct Endpoints {
    all: Vec<Endpoint>,
    /// The round-robin counter.
    round_robin: AtomicUsize,
    retry_delay: Duration,
}

impl Endpoints {
    pub(super) fn new(all: Vec<Endpoint>, retry_delay: Duration) -> Self {
        Endpoints {
            all,
            round_robin: AtomicUsize::new(0),
            retry_delay,
        }
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.all.iter().map(Endpoint::name).collect()
    }

    /// Connects to the first reachable member. Deactivated members are tried last.
    pub(super) async fn connect(&self) -> Option<TcpStream> {
        for endpoint in self.order() {
            match endpoint.dial().await {
                Ok(stream) => {
                    endpoint.failed.store(false, Ordering::Relaxed);
                    return Some(stream);
                }
                Err(error) => {
                    if !endpoint.failed.swap(true, Ordering::Relaxed) {
                        log::warn!(
                            "deactivated endpoint",
                            "address" => endpoint.name(),
                            "interval" => format!("{:?}", self.retry_delay),
                            "error" => error.to_string(),
                        );
                    }
                }
            }
        }
        None
    }

    /// Orders members by priority, then randomly by weight, then round-robin (RFC 2782).
    fn order(&self) -> Vec<&Endpoint> {
        let count = self.all.len();
        let round_robin = self.round_robin.fetch_add(1, Ordering::Relaxed) % count;
        let (head, tail) = self.all.split_at(round_robin);
        let mut order: Vec<&Endpoint> = tail.iter().chain(head).collect();
        // Weighted random sampling: the sort key is a random number to the power of 1/weight.
        let weighted_random_key = |endpoint: &Endpoint| match endpoint.service.weight {
            0 => 0.0,
            weight => fastrand::f64().powf(1.0 / f64::from(weight)),
        };
        let mut keyed: Vec<_> = order
            .drain(..)
            .map(|endpoint| {
                (
                    endpoint.failed.load(Ordering::Relaxed),
                    endpoint.service.priority,
                    -weighted_random_key(endpoint),
                    endpoint,
                )
            })
            .collect();
        // The sort is stable, so members without weights keep the round-robin order.
        keyed.sort_by(|a, b| (a.0, a.1).cmp(&(b.0, b.1)).then(a.2.total_cmp(&b.2)));
        keyed
            .into_iter()
            .map(|(_, _, _, endpoint)| endpoint)
            .collect()
    }

    /// Periodically probes deactivated members. Runs until dropped.
    pub(super) async fn monitor(self: Arc<Self>) {
        // A zero delay would cause a busy loop.
        let pause = self.retry_delay.max(Duration::from_millis(10));
        loop {
            tokio::time::sleep(pause).await;
            let failed = self
                .all
                .iter()
                .filter(|endpoint| endpoint.failed.load(Ordering::Relaxed));
            for endpoint in failed {
                match endpoint.dial().await {
                    Ok(_) => {
                        endpoint.failed.store(false, Ordering::Relaxed);
                        log::info!("activated", "address" => endpoint.name());
                    }
                    Err(error) => log::warn!(
                        "failed to activate endpoint (stay inactive for another interval)",
                        "address" => endpoint.name(),
                        "interval" => format!("{pause:?}"),
                        "error" => error.to_string(),
                    ),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(all: &[(u16, u16, u16)]) -> Endpoints {
        let all = all.iter().map(|&(port, priority, weight)| {
            Endpoint::new(Service {
                target: "h".to_owned(),
                port,
                priority,
                weight,
            })
        });
        Endpoints::new(all.collect(), Duration::from_secs(1))
    }

    fn ports(order: &[&Endpoint]) -> Vec<u16> {
        order.iter().map(|endpoint| endpoint.service.port).collect()
    }

    #[test]
    fn parses_addresses_with_and_without_a_scheme() {
        let read = |text| Endpoint::read(text).map(|endpoint| endpoint.name());
        assert_eq!(read("127.0.0.1:1").unwrap(), "127.0.0.1:1");
        assert_eq!(read("http://a.example:2379/").unwrap(), "a.example:2379");
        assert_eq!(read("[::1]:5").unwrap(), "[::1]:5");
        assert_eq!(read(":1").unwrap(), "localhost:1");
        for text in ["a", "a:x", "a:70000"] {
            assert!(read(text).unwrap_err().contains(text), "{text}");
        }
    }

    #[test]
    fn order_is_round_robin_with_failed_members_last() {
        let all = endpoints(&[(1, 0, 0), (2, 0, 0), (3, 1, 0)]);
        assert_eq!(ports(&all.order()), [1, 2, 3]);
        assert_eq!(ports(&all.order()), [2, 1, 3]);
        all.all[0].failed.store(true, Ordering::Relaxed);
        for _ in 0..3 {
            assert_eq!(ports(&all.order()), [2, 3, 1]);
        }
    }

    #[test]
    fn selection_is_proportional_to_weight() {
        let all = endpoints(&[(1, 0, 10), (2, 0, 30), (3, 0, 0)]);
        let first = (0..4000).filter(|_| ports(&all.order())[0] == 2).count();
        // The expected count is 3000, with a standard deviation of 27.
        assert!(
            (2800..3200).contains(&first),
            "the first endpoint was chosen {first} times"
        );
    }
}
