//! etcd-client's own tests, unmodified. They need a server at `localhost:2379`.

include!(concat!(env!("ETCD_CLIENT_SOURCES"), "/tests/client.rs"));
