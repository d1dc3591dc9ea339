//! The etcd v3 API as protobuf messages.
//!
//! Package names, field names and field numbers are etcd's; the files under `proto/` are Reeve's own. Every `bytes` field is a
//! [`bytes::Bytes`], so decoding from a `Bytes` shares the request's memory instead of copying it. Each service has a module with
//! its method paths, for example [`etcdserverpb::kv_methods::PUT`].
//!
//! The code in `generated/` is committed, so that a build needs no protobuf compiler. The test in `generator/` checks and updates it.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

mod client_rank;
mod client_text;
pub mod clock;
mod grouping;
pub mod json;
mod key_range;
mod lease_id;

pub use client_rank::REQUEST_BYTES;
pub use client_text::LIMIT_REFUSAL;
pub use key_range::prefix_end;
pub use lease_id::lease_to_hex;

/// Declares a module with the generated messages of one package.
///
/// The generated code refers to other packages, such as etcd's header, with one `super` per component of its own package name. A
/// dotted package therefore needs that many nested modules, as in [`grpc`].
macro_rules! generated {
    ($(#[$doc:meta])* $name:ident, $package:literal) => {
        $(#[$doc])*
        #[allow(missing_docs, clippy::all, clippy::pedantic)]
        pub mod $name {
            include!(concat!("generated/", $package, ".rs"));
        }
    };
}

generated!(
    /// Users, roles and permissions.
    authpb,
    "authpb"
);
generated!(
    /// The clients of a member, and limits on them. etcd does not have this service.
    clientspb,
    "clientspb"
);
generated!(
    /// The services and messages that clients call.
    etcdserverpb,
    "etcdserverpb"
);
/// The packages that gRPC itself defines.
pub mod grpc {
    /// The gRPC health checking protocol.
    pub mod health {
        generated!(
            /// The health service of gRPC.
            v1,
            "grpc.health.v1"
        );
    }
}
pub use grpc::health::v1 as health;

generated!(
    /// The record of recently applied entries, for continuous backup and undo.
    journalpb,
    "journalpb"
);
generated!(
    /// The stored form of leases.
    leasepb,
    "leasepb"
);
generated!(
    /// Membership records.
    membershippb,
    "membershippb"
);
generated!(
    /// Keys, values and events.
    mvccpb,
    "mvccpb"
);
generated!(
    /// The settings of a cluster. etcd does not have this service.
    settingspb,
    "settingspb"
);
generated!(
    /// What takes the space of a member. etcd does not have this service.
    spacepb,
    "spacepb"
);
generated!(
    /// Leader election.
    v3electionpb,
    "v3electionpb"
);
generated!(
    /// Locks.
    v3lockpb,
    "v3lockpb"
);

pub mod policy;
pub mod quota;
pub mod schema;
pub mod settings;

#[cfg(test)]
mod lib_test;
