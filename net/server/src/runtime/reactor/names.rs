//! Forward and reverse host name lookups. They can block for a long time and cannot be cancelled, so each runs on its own thread.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::{fmt, io};

/// Lookups for unknown peers are refused while this many lookups of the same kind (forward or reverse) are in flight.
const MAX_UNKNOWN_PEER_LOOKUPS: usize = 16;

/// On whose behalf a lookup runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A known member. Such lookups are not limited, because there are few members.
    Member,
    /// An unknown peer.
    UnknownPeer,
}

/// The resolver. Clones share the lookups in flight, so concurrent requests for the same name cause one lookup.
#[derive(Clone)]
pub(crate) struct NameResolver {
    forward: Lookups<String, SocketAddr>,
    reverse: Lookups<IpAddr, String>,
}

/// A blocking lookup function.
type Resolver<K, V> = dyn Fn(&K) -> io::Result<Vec<V>> + Send + Sync;

/// The forward lookups or the reverse lookups.
#[derive(Clone)]
struct Lookups<K, V> {
    resolver: Arc<Resolver<K, V>>,
    in_flight: Arc<Mutex<BTreeMap<K, Arc<Lookup<V>>>>>,
}

/// A lookup in flight.
struct Lookup<V>(Mutex<State<V>>);

struct State<V> {
    /// The result. An error is stored as its kind and message, because `io::Error` cannot be cloned.
    found: Option<Result<Vec<V>, (io::ErrorKind, String)>>,
    waiting: Vec<Waker>,
}

impl Default for NameResolver {
    /// Uses the system resolver.
    fn default() -> Self {
        NameResolver::with(|host| Ok((host, 0_u16).to_socket_addrs()?.collect()))
    }
}

impl fmt::Debug for NameResolver {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = lock_ignoring_poison(&self.forward.in_flight)
            .keys()
            .cloned()
            .collect();
        to.debug_struct("NameResolver")
            .field("in_flight", &names)
            .finish()
    }
}

impl NameResolver {
    /// Uses `resolver` for forward lookups.
    pub(crate) fn with(
        resolver: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        NameResolver {
            forward: Lookups::new(move |host: &String| resolver(host)),
            reverse: Lookups::new(|address: &IpAddr| {
                reeve_platform::names::host_names(*address).map_err(io::Error::other)
            }),
        }
    }

    /// Uses `resolver` for reverse lookups.
    #[cfg(test)]
    pub(crate) fn with_reverse(
        mut self,
        resolver: impl Fn(&IpAddr) -> io::Result<Vec<String>> + Send + Sync + 'static,
    ) -> Self {
        self.reverse = Lookups::new(resolver);
        self
    }

    /// The addresses of a host, with port 0. Dropping the future does not cancel the lookup, and a retry joins the same lookup.
    ///
    /// # Errors
    /// The resolver fails, no thread can be started, or too many lookups for unknown peers are in flight.
    pub(crate) async fn look_up(
        &self,
        host: &str,
        requester: Requester,
    ) -> io::Result<Vec<SocketAddr>> {
        let lookup = self.forward.join(host.to_owned(), requester)?;
        poll_fn(|context| lookup.poll(context)).await
    }

    /// All host names of an unknown peer's address.
    ///
    /// # Errors
    /// As for [`look_up`](Self::look_up).
    pub(crate) async fn look_up_address(&self, address: IpAddr) -> io::Result<Vec<String>> {
        let lookup = self.reverse.join(address, Requester::UnknownPeer)?;
        poll_fn(|context| lookup.poll(context)).await
    }
}

impl<K: Clone + Ord + Send + 'static, V: Clone + Send + 'static> Lookups<K, V> {
    fn new(resolver: impl Fn(&K) -> io::Result<Vec<V>> + Send + Sync + 'static) -> Self {
        Lookups {
            resolver: Arc::new(resolver),
            in_flight: Arc::default(),
        }
    }

    fn join(&self, key: K, requester: Requester) -> io::Result<Arc<Lookup<V>>> {
        let mut in_flight = lock_ignoring_poison(&self.in_flight);
        if let Some(lookup) = in_flight.get(&key) {
            return Ok(Arc::clone(lookup));
        }
        if requester == Requester::UnknownPeer && in_flight.len() >= MAX_UNKNOWN_PEER_LOOKUPS {
            return Err(io::Error::other("too many DNS lookups are in progress"));
        }
        let lookup = Arc::new(Lookup(Mutex::new(State {
            found: None,
            waiting: Vec::new(),
        })));
        let (names, name, finished) = (self.clone(), key.clone(), Arc::clone(&lookup));
        std::thread::Builder::new()
            .name("names".to_owned())
            .spawn(move || {
                let found = (names.resolver)(&name);
                // Remove the entry, so that later requests start a new lookup. The spawning thread holds this lock until it has
                // inserted the entry.
                lock_ignoring_poison(&names.in_flight).remove(&name);
                finished.finish(found);
            })?;
        in_flight.insert(key, Arc::clone(&lookup));
        Ok(lookup)
    }
}

impl<V: Clone> Lookup<V> {
    fn poll(&self, context: &Context<'_>) -> Poll<io::Result<Vec<V>>> {
        let mut state = lock_ignoring_poison(&self.0);
        if let Some(found) = &state.found {
            let found = found.clone();
            return Poll::Ready(found.map_err(|(kind, text)| io::Error::new(kind, text)));
        }
        let waker = context.waker();
        if !state.waiting.iter().any(|known| known.will_wake(waker)) {
            state.waiting.push(waker.clone());
        }
        Poll::Pending
    }

    fn finish(&self, found: io::Result<Vec<V>>) {
        let waiting = {
            let mut state = lock_ignoring_poison(&self.0);
            state.found = Some(found.map_err(|error| (error.kind(), error.to_string())));
            std::mem::take(&mut state.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }
}

/// Locks a mutex and ignores poisoning, since a panic cannot leave the data inconsistent.
fn lock_ignoring_poison<T>(lock: &Mutex<T>) -> MutexGuard<'_, T> {
    lock.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, or, poll_once, zip};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    fn found() -> Vec<SocketAddr> {
        vec![([10, 0, 0, 1], 0).into()]
    }

    /// A resolver that blocks on names containing "slow" until the sender releases it, and a count of its lookups.
    fn slow_names() -> (NameResolver, mpsc::Sender<()>, Arc<AtomicUsize>) {
        let (answer, answers) = mpsc::channel::<()>();
        let (answers, lookup_count) = (Mutex::new(answers), Arc::new(AtomicUsize::new(0)));
        let count = Arc::clone(&lookup_count);
        let names = NameResolver::with(move |host| {
            count.fetch_add(1, Ordering::SeqCst);
            if host.contains("slow") {
                // Dropping the sender at the end of the test also releases it.
                let _ = lock_ignoring_poison(&answers).recv();
            }
            if host.contains("bad") {
                Err(io::Error::new(io::ErrorKind::NotFound, "no such host"))
            } else {
                Ok(found())
            }
        });
        (names, answer, lookup_count)
    }

    #[test]
    fn concurrent_requests_share_one_lookup() {
        let (names, answer, lookup_count) = slow_names();
        block_on(async {
            for _ in 0..10 {
                let abandoned = names.look_up("slow.example", Requester::Member);
                assert!(poll_once(abandoned).await.is_none());
            }
            let both = zip(
                names.look_up("slow.example", Requester::Member),
                names.look_up("slow.example", Requester::UnknownPeer),
            );
            let answered = async {
                let other = names.look_up("other.example", Requester::Member).await;
                assert_eq!(
                    other.unwrap(),
                    found(),
                    "a slow lookup must not block others"
                );
                answer.send(()).unwrap();
                std::future::pending().await
            };
            let (one, other) = or(both, answered).await;
            assert_eq!((one.unwrap(), other.unwrap()), (found(), found()));
        });
        assert_eq!(lookup_count.load(Ordering::SeqCst), 2);
        assert!(lock_ignoring_poison(&names.forward.in_flight).is_empty());
    }

    #[test]
    fn results_are_not_cached() {
        let (names, _answer, lookup_count) = slow_names();
        for _ in 0..3 {
            let error = block_on(names.look_up("bad.example", Requester::Member)).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::NotFound);
            assert_eq!(error.to_string(), "no such host");
        }
        assert_eq!(lookup_count.load(Ordering::SeqCst), 3);
    }

    #[test]
    fn lookups_for_unknown_peers_are_limited() {
        let (names, _answer, _) = slow_names();
        block_on(async {
            let ask = |number: usize, requester| {
                let (names, host) = (names.clone(), format!("slow{number}.example"));
                async move { poll_once(names.look_up(&host, requester)).await }
            };
            for number in 0..MAX_UNKNOWN_PEER_LOOKUPS {
                assert!(ask(number, Requester::UnknownPeer).await.is_none());
            }
            let refused = ask(MAX_UNKNOWN_PEER_LOOKUPS, Requester::UnknownPeer).await;
            assert!(refused.is_some_and(|answer| answer.is_err()));
            assert!(
                ask(MAX_UNKNOWN_PEER_LOOKUPS, Requester::Member)
                    .await
                    .is_none()
            );
            assert!(
                ask(0, Requester::UnknownPeer).await.is_none(),
                "joining a lookup in flight must succeed"
            );
        });
    }
}
