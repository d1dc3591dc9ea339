//! Compiles the `.proto` files to Rust, without needing `protoc`.

#[path = "build/schema.rs"]
mod schema;

use std::fmt::Write as _;

/// The files to compile, relative to `../proto`.
const PROTO_FILES: &[&str] = &[
    "authpb/auth.proto",
    "clientspb/clients.proto",
    "mvccpb/kv.proto",
    "membershippb/membership.proto",
    "etcdserverpb/header.proto",
    "etcdserverpb/kv.proto",
    "etcdserverpb/watch.proto",
    "etcdserverpb/lease.proto",
    "etcdserverpb/cluster.proto",
    "etcdserverpb/maintenance.proto",
    "etcdserverpb/auth.proto",
    "v3lockpb/lock.proto",
    "v3electionpb/election.proto",
    "journalpb/journal.proto",
    "settingspb/settings.proto",
    "health/health.proto",
    "spacepb/space.proto",
    "leasepb/lease.proto",
];

/// Generates a module for each service with its method paths and an enum of its methods. Code that must handle every method matches
/// on the enum, so it cannot miss one.
struct MethodPaths;

impl prost_build::ServiceGenerator for MethodPaths {
    fn generate(&mut self, service: prost_build::Service, into: &mut String) {
        let full_name = format!("{}.{}", service.package, service.proto_name);
        let module = snake_case(&service.proto_name);
        let _ = writeln!(
            into,
            "/// Method paths of `{full_name}`.\npub mod {module}_methods {{"
        );
        for method in &service.methods {
            let constant = snake_case(&method.proto_name).to_uppercase();
            let path = format!("/{full_name}/{}", method.proto_name);
            let _ = writeln!(into, "    /// `{path}`");
            let _ = writeln!(into, "    pub const {constant}: &str = {path:?};");
        }
        let names = service.methods.iter().map(|method| &method.proto_name);
        let (mut variants, mut arms) = (String::new(), String::new());
        for name in names {
            let path = format!("/{full_name}/{name}");
            let _ = writeln!(variants, "        /// `{path}`\n        {name},");
            let _ = writeln!(arms, "                {path:?} => Some(Method::{name}),");
        }
        let _ = writeln!(
            into,
            "    /// A method of the service.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Method {{\n{variants}    }}
    impl Method {{
        /// The method with this path.
        #[must_use]
        pub fn from_path(path: &str) -> Option<Self> {{
            match path {{\n{arms}                _ => None,
            }}
        }}
    }}
}}"
        );
    }
}

/// `HashKV` becomes `hash_kv`, `LeaseGrant` becomes `lease_grant`, `KV` becomes `kv`.
fn snake_case(name: &str) -> String {
    let mut out = String::new();
    let mut previous_lower = false;
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && previous_lower {
            out.push('_');
        }
        previous_lower = letter.is_ascii_lowercase();
        out.push(letter.to_ascii_lowercase());
    }
    out
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=../proto");
    println!("cargo:rerun-if-changed=build");
    let descriptors = protox::compile(PROTO_FILES, ["../proto"])?;
    let tables = std::path::Path::new(&std::env::var("OUT_DIR")?).join("schema.rs");
    std::fs::write(tables, schema::tables(&descriptors)?)?;
    prost_build::Config::new()
        .bytes(["."])
        .service_generator(Box::new(MethodPaths))
        .compile_fds(descriptors)?;
    Ok(())
}
