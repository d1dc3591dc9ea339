//! Measures one client's put latency during floods of writes, with `reeve-bench bystander`.

use std::process::Command;

use serde::Deserialize;

use super::scenarios::Bench;
use crate::build::run;
use crate::error::LabResult;
use crate::files::read_json;
use crate::measure::{Figure, figure};

#[derive(Deserialize)]
struct Latency {
    p50_ms: f64,
}

#[derive(Deserialize)]
struct FloodResult {
    bystander_during_flood: Latency,
    flood_alone_puts_per_second: f64,
    flood_with_bystander_puts_per_second: f64,
}

impl Bench<'_> {
    /// With three members, the flood arrives at the leader and the bystander uses a follower.
    pub(super) fn floods(&self) -> LabResult<Vec<Figure>> {
        let mut figures = Vec::new();
        for (members, cluster) in [(1, "One member"), (3, "Three members")] {
            for flood in ["small", "large"] {
                let server = self.start(members, self.data)?;
                let (flooded, bystander) = match members {
                    1 => (server.endpoints(), server.endpoints()),
                    _ => server.leader_and_follower()?,
                };
                let json = server.directory().join("result.json");
                run(Command::new(&self.generator.binary)
                    .args(["bystander", "--duration=3s", "--floods", flood])
                    .args(["--endpoints", &bystander, "--flood-endpoints", &flooded])
                    .arg("--json")
                    .arg(&json))?;
                let [result]: [FloodResult; 1] = read_json(&json)?;
                let named =
                    |name, value| figure(&format!("{cluster}, {flood} flood: {name}"), value);
                figures.extend([
                    named(
                        "bystander's put p50, ms",
                        result.bystander_during_flood.p50_ms,
                    ),
                    named("puts/s alone", result.flood_alone_puts_per_second),
                    named(
                        "puts/s with the bystander",
                        result.flood_with_bystander_puts_per_second,
                    ),
                ]);
            }
        }
        Ok(figures)
    }
}
