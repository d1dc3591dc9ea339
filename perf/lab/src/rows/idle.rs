//! Row 16: CPU usage of a server whose connections are idle.

use std::time::{Duration, Instant};

use crate::error::LabResult;
use crate::measure::{Figure, Lab, figure};
use crate::server::Kind;

const CONNECTIONS: usize = 100;
/// Time for the server to finish the work caused by opening the connections.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Row 16: measures the CPU usage of an idle server.
pub(super) fn idle_cpu(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    let server = lab.server(kind)?;
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        let mut client = server.client()?;
        client.count(b"x", b"")?;
        clients.push(client);
    }
    std::thread::sleep(SETTLE_TIME);
    let (start, before) = (Instant::now(), server.cpu_seconds()?);
    std::thread::sleep(Duration::from_secs(2 * lab.scale.seconds));
    let cores = (server.cpu_seconds()? - before) / start.elapsed().as_secs_f64();
    figures.push(figure("server CPU, % of a core", cores * 100.0));
    drop(clients);
    Ok(())
}
