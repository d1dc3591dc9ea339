//! Row 20: the effect of a follower with a slow disk on puts through the other two members.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::device;
use crate::error::{LabError, LabResult};
use crate::files::write;
use crate::generator::operation;
use crate::measure::{Figure, Lab, figure};
use crate::server::{Kind, Setup};

const WRITES_PER_SECOND: u32 = 100;

/// A cgroup that limits the writes to one device, and is removed on drop.
struct Throttle(PathBuf);

impl Throttle {
    fn new(device: &str) -> LabResult<Self> {
        let (v1, v2) = (
            Path::new("/sys/fs/cgroup/blkio"),
            Path::new("/sys/fs/cgroup"),
        );
        let (root, file, unit) = if v1.is_dir() {
            (v1, "blkio.throttle.write_iops_device", "")
        } else {
            write(&v2.join("cgroup.subtree_control"), "+io")?;
            (v2, "io.max", "wiops=")
        };
        let group = Self(root.join(format!("reeve-lab-slow-{}", std::process::id())));
        fs::create_dir_all(&group.0).map_err(LabError::file(&group.0))?;
        write(
            &group.0.join(file),
            &format!("{device} {unit}{WRITES_PER_SECOND}"),
        )?;
        Ok(group)
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

/// Row 20: measures put latency before and after one follower's writes are throttled.
pub(super) fn put_latency(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    // Declared first, so that it is removed after the server has exited.
    let throttle = Throttle::new(&device::number(&lab.data)?)?;
    let setup = Setup {
        members: 3,
        ..Setup::default()
    };
    let server = lab.server_with(kind, setup, None)?;
    let (_, follower) = server.leader_and_follower()?;
    let (slow, others): (Vec<usize>, _) =
        (0..3).partition(|member| server.endpoint_of(*member) == follower);
    let others: Vec<String> = others
        .into_iter()
        .map(|member| server.endpoint_of(member))
        .collect();
    let workload = format!(
        "put --conns=10 --clients=100 --rate=2000 --duration={}s",
        lab.scale.seconds
    );
    let mut measure = |disks: &str| {
        std::thread::sleep(Duration::from_secs(1));
        let result = lab
            .generator
            .run_at(&server, &others.join(","), &workload)?;
        let latency = operation(&result, "put")?.latency_us;
        figures.push(figure(&format!("put p50 us, {disks}"), latency.p50));
        figures.push(figure(&format!("put p99 us, {disks}"), latency.p99));
        Ok(())
    };
    measure("three good disks")?;
    write(
        &throttle.0.join("cgroup.procs"),
        &server.pids()[slow[0]].to_string(),
    )?;
    measure("one slow disk")
}
