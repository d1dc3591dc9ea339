//! Compiles the examples of the manual's page on embedding, and the other names that the page supports.

use reeve_net::bootstrap::{self, ClientOptions};
use reeve_net::embed::{Builder, Cluster, Error};
use std::time::Duration;

#[test]
#[rustfmt::skip]
fn the_example_for_a_test_runs() -> Result<(), Error> {
    let server = reeve_net::embed::Server::temporary()?;    // ready for requests, on a free port
    let endpoint = server.client_url();
    assert!(endpoint.starts_with("http://127.0.0.1:"), "{endpoint}");
    server.stop()
}

#[expect(dead_code, reason = "it needs fixed addresses and directories")]
#[allow(clippy::print_stderr)]
#[rustfmt::skip]
fn in_a_program() -> Result<(), Error> {
    let server = reeve_net::embed::Builder::new("/var/lib/app/metadata")
        .name("a")
        .client_url("http://127.0.0.1:2379")
        .peer_url("http://10.0.0.1:2380")
        .flag("initial-cluster", "a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380")
        .flag("auto-compaction-retention", "1h")
        .logger(|_level, line| eprintln!("{line}"))
        .start()?;
    server.wait()
}

#[expect(dead_code, reason = "only the names are checked")]
fn other_supported_names() -> Result<(), Box<dyn std::error::Error>> {
    let timeout = Duration::from_secs(60);
    let server = Builder::new("data").ready_timeout(timeout).spawn()?;
    server.wait_ready(timeout)?;
    server.kill()?;
    bootstrap::rebuild(server.config(), &ClientOptions::default())?;

    Cluster::temporary(3)?.restart(0)?.stop()?;
    Ok(())
}

#[test]
fn every_example_that_uses_this_crate_is_in_this_file() {
    let page = include_str!("../../../../docs/operating/embedding.md");
    let blocks = page.split("```rust\n").skip(1);
    let examples: Vec<&str> = blocks
        .filter_map(|block| block.split("```").next())
        .filter(|example| example.contains("reeve_net"))
        .collect();
    assert!(!examples.is_empty());

    let source = include_str!("manual.rs").replace("\n    ", "\n");
    for example in examples {
        assert!(source.contains(example), "not compiled:\n{example}");
    }
}
