//! etcd-client's own namespace tests, unmodified. They need a server at `localhost:2379`.

include!(concat!(env!("ETCD_CLIENT_SOURCES"), "/tests/namespace.rs"));
